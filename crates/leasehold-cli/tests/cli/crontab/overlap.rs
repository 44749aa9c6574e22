//! `--allow-overlap`, for `run --cron` and for a line.

use leasehold_testkit::{
    on_deployments,
    platform::require_linux,
    servers::{Data, RedisServer},
};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::{ask, due_now, job, minutes_ago, write};
use crate::kit::{Marker, Running, Store, wait_until};

fn start(store: &Store, schedule: &str, options: &str, script: &str) -> Running {
    let line = format!("run job --timezone UTC --allow-overlap {options}");
    store.start((line.split_whitespace()).chain(["--cron", schedule, "-c", script]))
}

/// The status of the check, and the job's summary.
fn check(store: &Store) -> Value {
    let said = store.ask("jobs --check --json job".split(' '));
    json!([said.code(), said.json()["jobs"][0]["summary"]])
}

/// Each new schedule has a later occurrence, which stands for the passing of time.
fn overlap(store: &Store) {
    let [first, second] = [30, 20].map(minutes_ago);
    let slow = start(store, &first, "", &format!("{}; exit 3", store.script()));
    store.wait_begun();
    assert_eq!(check(store), json!([0, "running"]));
    let race = [(); 2].map(|()| start(store, &second, "", "echo ran$LEASEHOLD_HELD"));
    let race = race.map(Running::end);
    assert!(race.iter().all(|it| it.code() == 0), "{race:?}");
    assert_eq!(race.map(|it| it.stdout).concat(), "ran\n");
    store.let_end();
    assert_eq!(slow.end().code(), 3);
    assert_eq!(
        check(store),
        json!([1, "succeeded, previously failed (status 3)"])
    );
}

on_deployments! {
    #[ignore = "soak"]
    runs_overlap_and_a_late_failure_fails_the_check: jobs => |kind| overlap(&Store::on(kind));
    short: file redis;
    slow: postgres etcd;
}

#[test]
fn a_line_leaves_its_background_processes_but_max_hold_ends_them_with_the_command() {
    require_linux();
    let (store, due) = (&Store::new(), &due_now());
    let (worker, stubborn) = (Marker::new(), Marker::new());
    let lines = [
        job(
            "quick --allow-overlap --max-hold 1h",
            due,
            &format!("sleep {} >&- 2>&- &", worker.text()),
        ),
        job(
            "job --allow-overlap --max-hold 500ms --grace 200ms",
            due,
            &format!("(trap '' TERM; sleep {}) & wait", stubborn.text()),
        ),
    ];
    write(store, &lines.concat());
    let said = ask(store, "crontab run --once");
    let alive = (worker.alive(), stubborn.alive());
    worker.kill();
    assert_eq!((said.code(), alive), (1, (1, 0)), "{said:?}");
    assert!(
        said.stderr.ends_with("job: failed (status 123)\n"),
        "{said:?}"
    );
    assert_eq!(check(store), json!([1, "terminated"]));
}

#[test]
fn neither_an_outage_nor_a_force_release_nor_a_killed_wrapper_ends_the_command() {
    let mut server = RedisServer::start();
    let store = &Store::at(&server.url());
    // It outlasts the TTL.
    let script = format!("{}; sleep 2.5; echo done", store.script());
    let runs = [30, 20].map(|minutes| {
        let run = start(store, &minutes_ago(minutes), "--ttl 2s", &script);
        store.wait_begun();
        std::fs::remove_file(store.path().join("begun")).unwrap();
        run
    });
    store.ask("release --force job --yes".split(' '));
    server.kill();
    runs[0].signal(Signal::SIGKILL);
    store.let_end();
    let [killed, said] = runs.map(Running::end);
    assert_eq!(killed.stdout, "done\n");
    assert_eq!((said.code(), &*said.stdout), (0, "done\n"), "{said:?}");
}

fn crash(store: &Store) {
    let run = start(store, &minutes_ago(30), "--ttl 3s", &store.script());
    store.wait_begun();
    run.signal(Signal::SIGKILL);
    wait_until("the check fails", || check(store) == json!([1, "crashed"]));
    let job = store.ask("jobs --json job".split(' ')).json()["jobs"][0].take();
    assert_eq!(job["last_success"], Value::Null);
    store.let_end();
    assert_eq!(start(store, &minutes_ago(20), "", "true").end().code(), 0);
    assert_eq!(check(store), json!([1, "succeeded, previously crashed"]));
}

on_deployments! {
    #[ignore = "soak"]
    a_killed_run_is_no_success_and_fails_the_check: jobs => |kind| crash(&Store::on(kind));
    short: file redis;
    slow: postgres etcd;
}

#[test]
fn options_that_need_the_lock_are_refused() {
    let store = &Store::new();
    for line in [
        "run job --cron @daily --timezone UTC --also other -c true",
        "run job --cron @daily --timezone UTC --retry-failed -c true",
        "run job --cron @daily --timezone UTC --skip-if-busy -c true",
        "run job --cron @daily --timezone UTC --on-lost term -c true",
        "hold job --cron @daily --timezone UTC",
        "run job --once-per 1h -c true",
        "run job -c true",
    ] {
        let said = store.ask(line.split(' ').chain(["--allow-overlap"]));
        let is_named = said.stderr.contains("--allow-overlap") || said.stderr.contains("--cron");
        assert!(said.code() == 125 && is_named, "{line}: {said:?}");
    }
}

#[test]
fn a_blocked_line_and_one_that_waits_for_its_background_process_name_the_option() {
    require_linux();
    let (store, due, worker) = (&Store::new(), &due_now(), Marker::new());
    let line = "run blocked --ttl 1h --timezone UTC --now -c";
    let script = store.script();
    let earlier = store.start(line.split(' ').chain([&*script, "--cron", "@yearly"]));
    store.wait_begun();
    let lines = [
        job("blocked --wait 0s", due, "true"),
        job("waits", due, &format!("sleep {} &", worker.text())),
    ];
    write(store, &lines.concat());
    let runner = Running::start(&mut super::command(store, "crontab run --once"));
    wait_until("both name it", || {
        runner.stderr().matches("--allow-overlap").count() == 2
    });
    assert!(runner.stderr().contains("--skip-if-busy"));
    worker.kill();
    store.let_end();
    assert!(!runner.end().stderr.contains("--leave-daemons"));
    assert_eq!(earlier.end().code(), 0);
}

#[test]
fn an_occurrence_that_a_restart_has_left_unconfirmed_gets_no_advice_about_overlaps() {
    let mut server = RedisServer::start_with(&["--appendonly", "no"]);
    // A snapshot with the key of an earlier process shows that later writes may be lost.
    server.cli(&["SET", "lock:{3560}~fence:epoch", "earlier@1@0@0"]);
    server.cli(&["SAVE"]);
    server.restart(Data::Kept);
    let schedule = minutes_ago(5);
    let options = ["--cron", &schedule, "--timezone=UTC", "-c", "true"];
    let said = Store::at(&server.url()).ask(["run", "job"].into_iter().chain(options));
    assert_eq!(said.code(), 124, "{said:?}");
    assert!(
        said.stderr.ends_with("leasehold jobs --ack job\n"),
        "{said:?}"
    );
}
