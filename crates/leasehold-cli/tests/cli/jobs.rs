//! Job records, `leasehold jobs`, and running a job by hand.

use std::time::Duration;

use leasehold::blocking::Client;
use leasehold_testkit::servers::{KubernetesServer, RedisServer};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::{
    kit::{Running, Said, Store, wait_until},
    terminal::Terminal,
};

pub(crate) mod acks;
#[cfg(feature = "serve")]
mod alerts;
mod clocks;
mod cron;
mod crontab;
mod daemon;
#[cfg(feature = "serve")]
mod dashboard;
#[cfg(feature = "serve")]
mod dashboard_words;
mod endings;
mod failures;
mod history;
mod mistakes;
mod notes;
#[cfg(feature = "serve")]
mod on_call;
mod pauses;
mod periods;
mod systemd;
mod verdicts;

fn ask(store: &Store, line: &str) -> Said {
    store.ask(line.split(' '))
}

/// Starts the daily job `job`.
fn start(store: &Store, options: &str, script: &str) -> Running {
    let line = format!("run job --once-per 1d {options} -- sh -c");
    store.start(line.split_whitespace().chain([script]))
}

/// Stores an entry of a record or a run marker, as an earlier run would have.
fn plant(store: &Store, lock: &str, label: &str, lifetime: Duration) {
    let client = Client::connect(&store.url()).unwrap();
    let lock = client.rw_lock(lock).with_label(label).with_ttl(lifetime);
    let _lease = lock.read().unwrap().into_lease().unwrap();
}

fn record(store: &Store) -> Value {
    ask(store, "jobs job --json").json()["jobs"][0].clone()
}

fn wait_for(store: &Store, outcome: &str) {
    wait_until(outcome, || record(store)["last_run"]["outcome"] == outcome);
}

#[test]
fn a_failure_is_shown_and_checked_until_a_rerun_succeeds() {
    let store = &Store::new();
    assert_eq!(ask(store, "jobs --check").code(), 1);
    assert_eq!(ask(store, "jobs --check job").code(), 1);
    let said = start(
        store,
        "--label secret",
        "echo $LEASEHOLD_FENCING_TOKEN; exit 123 # secret",
    )
    .end();
    let note = "note: lock \"job\": the run did not succeed, and retries of this period are skipped \
                without --retry-failed\n";
    assert_eq!((said.code(), said.stderr.as_str()), (123, note));
    assert_eq!(record(store)["last_run"]["fencing_token"], said.json());
    assert!(
        !store
            .status("leasehold-job.job")
            .to_string()
            .contains("secret")
    );
    for (line, code) in [
        ("jobs", 0),
        ("jobs --check", 1),
        ("status job", 0),
        ("list", 0),
        ("list j", 0),
    ] {
        let said = ask(store, line);
        assert_eq!(said.code(), code, "{line}");
        assert!(said.stdout.contains("failed (status 123)"), "{said:?}");
        assert!(!said.stdout.contains("leasehold-job"), "{said:?}");
    }
    assert_eq!(start(store, "--now", "echo again").end().stdout, "again\n");
    assert_eq!(ask(store, "jobs --check job").code(), 0);
    assert_eq!(record(store)["last_success"]["manual"], true);
    assert_eq!(ask(store, "jobs --forget job").code(), 0);
    let again = ask(store, "jobs --forget job");
    let note = format!("note: job has no record in {}\n", store.url());
    assert_eq!((again.code(), again.stderr), (1, note));
    let late = start(store, "", "echo late").end();
    assert_eq!(
        (late.code(), late.stdout + &late.stderr),
        (0, String::new())
    );
}

#[test]
fn a_manual_run_of_a_free_job_uses_up_no_period() {
    let store = &Store::new();
    let manual = start(store, "--now --no-record", &store.script());
    store.wait_begun();
    assert_eq!(start(store, "-E 9", "true").end().code(), 9);
    let second = start(store, "--now", "true").end();
    assert_eq!(second.code(), 124);
    assert!(
        second.stderr.contains("release --force job --yes"),
        "{second:?}"
    );
    store.let_end();
    assert_eq!(manual.end().code(), 0);
    assert_eq!(record(store), Value::Null);
    assert_eq!(start(store, "", "echo night").end().stdout, "night\n");
}

#[test]
fn each_way_to_stop_a_run_is_recorded() {
    let stopped = |stop: fn(&Store, &Running)| {
        let store = &Store::new();
        let run = start(store, "", &store.script());
        store.wait_begun();
        wait_for(store, "running");
        assert_eq!(store.status("job")["holders"][0]["state"], "running");
        stop(store, &run);
        run.end();
        wait_until("it has failed", || record(store)["failed"] == true);
        record(store)["summary"].take()
    };
    assert_eq!(stopped(|_, run| run.signal(Signal::SIGTERM)), "terminated");
    assert_eq!(stopped(|_, run| run.signal(Signal::SIGKILL)), "crashed");
    let forced = stopped(|store, _| drop(ask(store, "release --force job --yes")));
    assert_eq!(forced, "terminated (force-released)");
    let store = &Store::new();
    start(store, "--max-hold 100ms", "exec sleep 300").end();
    assert_eq!(record(store)["summary"], "terminated");
}

#[test]
fn a_job_that_exits_with_0_when_told_to_stop_is_terminated() {
    let store = &Store::new();
    let script = format!("trap 'exit 0' TERM; {}", store.script());
    let run = start(store, "--retry-failed", &script);
    store.wait_begun();
    run.signal(Signal::SIGTERM);
    let said = run.end();
    assert!(
        said.code() == 0 && said.stderr.contains("again with --now"),
        "{said:?}"
    );
    assert_eq!(record(store)["summary"], "terminated");
    assert_eq!(store.status("job")["holders"][0]["kind"], "kept");
}

#[test]
fn a_signal_after_the_command_has_ended_leaves_the_jobs_status() {
    let server = RedisServer::start();
    let store = &Store::at(&server.url());
    let run = start(store, "--ttl 1h", &store.script());
    wait_for(store, "running");
    wait_until("the start is recorded", || {
        store
            .status("leasehold-job.job")
            .to_string()
            .contains("kept")
    });
    server.cli(&["CONFIG", "RESETSTAT"]);
    server.cli(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    store.let_end();
    wait_until("a write is refused", || {
        server.cli(&["INFO", "errorstats"]).contains("NOREPLICAS")
    });
    run.signal(Signal::SIGTERM);
    server.cli(&["CONFIG", "SET", "min-replicas-to-write", "0"]);
    assert_eq!(run.end().code(), 0);
    assert_eq!(record(store)["summary"], "succeeded");
}

#[test]
fn a_skipped_call_explains_itself_on_a_terminal() {
    let store = &Store::new();
    start(store, "", "exit 3").end();
    let mut terminal = Terminal::new(store);
    terminal.press("$LEASEHOLD run job --once-per 1d -- true; echo exit $?\n");
    terminal.wait_for("exit 0");
    let host = record(store)["last_run"]["host"].take();
    for text in [
        "failed (status 3)",
        host.as_str().unwrap(),
        " ago at ",
        "add --now",
    ] {
        assert!(terminal.text().contains(text), "{text}");
    }
}

#[test]
fn long_names_have_records_of_their_own_and_similar_locks_stay_listed() {
    let (store, long) = (&Store::new(), format!("x{}", "é".repeat(250)));
    for (command, outcome) in [("true", "succeeded"), ("false", "failed")] {
        ask(
            store,
            &format!("run {long}{command} --once-per 1d -- {command}"),
        );
        assert_eq!(
            store.status(&format!("{long}{command}"))["job"]["last_run"]["outcome"],
            outcome
        );
    }
    ask(store, "acquire leasehold-job.job --ttl 1h");
    let said = start(store, "", "true").end();
    assert_eq!((said.code(), said.stderr.as_str()), (0, ""));
    let locks = ask(store, "list --json").json()["locks"].take();
    let states: Vec<_> = locks
        .as_array()
        .unwrap()
        .iter()
        .map(|it| &it["holders"][0]["state"])
        .collect();
    assert_eq!(states, ["kept", "held", "finished", "finished"]);
}

#[test]
fn the_documented_stored_form_is_read() {
    let page = include_str!("../../../leasehold/src/backend/wire-protocol.md");
    let label = page.lines().find(|it| it.starts_with("job1,")).unwrap();
    let store = &Store::new();
    ask(
        store,
        &format!("acquire leasehold-job.job --ttl 1h --label {label},later=1"),
    );
    let job = record(store);
    assert_eq!(job["summary"], "overdue, last run failed (status 3)");
    assert_eq!(job["last_run"]["duration_ms"], 2500);
    assert_eq!(job["due_at"], "2025-01-02T03:00:00.000Z");
    let patient = ask(store, "jobs --json --overdue-after 36500d").json();
    assert_eq!(patient["jobs"][0]["overdue"], false);
}

fn runs_silently_without_a_record(store: &Store) {
    let said = start(store, "", "sleep 0.2; echo ran").end();
    assert_eq!(
        (said.code(), said.stdout + &said.stderr),
        (0, "ran\n".into())
    );
    assert_eq!(store.status("job")["holders"][0]["state"], "kept");
    assert_eq!(ask(store, "jobs --check job").code(), 2);
    let doctor = ask(store, "doctor").stdout;
    assert!(doctor.contains("job records: cannot write"), "{doctor}");
    assert!(doctor.contains("run markers: cannot write"), "{doctor}");
}

#[test]
fn a_narrow_redis_acl_costs_only_the_record() {
    let server = RedisServer::start();
    let user =
        "ACL SETUSER cron on >pw +@all &* ~lock:job ~lock:leasehold-doctor ~lock:{* ~lock:~*";
    assert_eq!(server.cli(&user.split(' ').collect::<Vec<_>>()), "OK");
    runs_silently_without_a_record(&Store::at(&server.url().replace("://", "://cron:pw@")));
}

#[test]
#[ignore = "slow"]
fn a_narrow_kubernetes_role_costs_only_the_record() {
    let server = KubernetesServer::start();
    let namespace = server.namespace();
    let allow = |names: &[&str]| {
        let rule = json!({ "verbs": ["get", "update"], "resourceNames": names });
        server.grant(&namespace, "cron", &rule);
    };
    allow(&["job", "leasehold-doctor"]);
    server.grant(&namespace, "cron", &json!({ "verbs": ["create", "watch"] }));
    let identity = server.authority().client("cron");
    let user = json!({ "client-certificate": identity.cert, "client-key": identity.key });
    let store = &Store::at(&server.url_as(&namespace, &user));
    runs_silently_without_a_record(store);
    allow(&["leasehold-job.job"]);
    assert_eq!(start(store, "--now", "true").end().code(), 0);
    assert_eq!(ask(store, "jobs --check job").code(), 0);
}
