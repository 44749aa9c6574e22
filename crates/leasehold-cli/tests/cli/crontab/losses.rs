//! What the monitor and the runner say after Redis has returned to its last snapshot.

use std::time::Duration;

use leasehold::blocking::Client;
use leasehold_testkit::servers::{Data, RedisServer};

use super::{
    ask, command, daily, deploy, due_now, job,
    late::{add_history, add_old_run, run_by_hand},
    minutes_ago, seconds, write,
};
use crate::kit::{Running, Said, Store, wait_until};
#[cfg(feature = "serve")]
use crate::{browser::Browser, serve::Page};

const PAUSE_HINT: &str = "pause or resume the job again";
const RUN_HINT: &str = "read the hosts' logs before you run the job by hand";

fn server() -> (RedisServer, Store) {
    let server = RedisServer::start_with(&["--appendonly", "no"]);
    let store = Store::at(&server.url());
    (server, store)
}

fn cli(store: &Store, line: &str) -> Said {
    store.ask(line.split(' '))
}

/// The crash loses a failure of `export`, and the resume of `paused` and `new`. The record of
/// `daily` is complete, and `new` has none. Returns the jobs' schedule too.
fn crashed() -> (RedisServer, Store, String) {
    let (mut server, store) = server();
    let schedule = minutes_ago(2);
    add_old_run(&server, &store, "export", &schedule, 24);
    for name in ["daily", "paused"] {
        run_by_hand(&store, name, &schedule);
    }
    let lines = ["paused", "new"].map(|it| job(it, &schedule, "true"));
    write(&store, &lines.concat());
    assert_eq!(ask(&store, "jobs --pause --for 2d --crontab").code(), 0);
    server.cli(&["SAVE"]);
    assert_eq!(cli(&store, "jobs --resume paused new").code(), 0);
    let export = ["run", "export", "--cron", &schedule, "--timezone=UTC"];
    assert_eq!(
        store.ask(export.into_iter().chain(["-c", "exit 3"])).code(),
        3
    );
    server.restart(Data::Kept);
    (server, store, schedule)
}

/// Makes the crash two hours old, and gives `paused` and `new` a pause from before it that has skipped
/// a run since.
fn outlast_the_crash(server: &RedisServer, store: &Store) {
    assert_eq!(cli(store, "jobs --resume paused new").code(), 0);
    assert_eq!(cli(store, "jobs --forget paused").code(), 0);
    let schedule = minutes_ago(30);
    add_old_run(server, store, "paused", &schedule, 24);
    let key = server.cli(&["KEYS", "*~fence:epoch"]);
    let epoch = server.cli(&["GET", key.trim()]);
    let (head, _) = epoch.rsplit_once('@').unwrap();
    let epoch = format!("{head}@{}000000", seconds() - 7200);
    server.cli(&["SET", key.trim(), &epoch]);
    let (set, until) = (seconds() - 3 * 3600, seconds() + 3600);
    let client = Client::connect(&store.url()).unwrap();
    for name in ["paused", "new"] {
        let marker = format!("run1,pause,occurrence={until},token=1,started={set},first={set}");
        let note = format!(
            "job1,paused,token=1,start={set}000,elapsed=0,period=86400000,first={set}000,last={until}000"
        );
        for (prefix, label) in [("run", marker), ("job", note)] {
            let lock = client.rw_lock(format!("leasehold-{prefix}.{name}"));
            let lock = lock.with_label(label).with_ttl(Duration::from_hours(1));
            let _lease = lock.read().unwrap().into_lease().unwrap();
        }
    }
}

#[test]
fn after_a_crash_only_what_may_be_lost_fails_the_check_until_it_is_confirmed() {
    let (server, store, schedule) = &crashed();
    assert_eq!(cli(store, "jobs --check daily paused new").code(), 0);
    let listing = cli(store, "jobs").stdout;
    assert!(
        listing.contains("unconfirmed, last known run succeeded"),
        "{listing}"
    );
    assert_eq!(listing.matches("unconfirmed: ").count(), 1, "{listing}");
    assert_explained(store, "export", RUN_HINT);
    let persistence = server.cli(&["INFO", "persistence"]);
    assert!(
        persistence.contains("rdb_changes_since_last_save:0"),
        "{persistence}"
    );
    run_by_hand(store, "export", schedule);
    assert_eq!(cli(store, "jobs --check").code(), 0);
}

fn assert_explained(store: &Store, name: &str, hint: &str) {
    let check = cli(store, &format!("jobs --check {name}"));
    assert_eq!(check.code(), 1, "{check:?}");
    for said in [check, cli(store, &format!("status {name}"))] {
        assert_eq!(said.stdout.matches(hint).count(), 1, "{said:?}");
        assert!(
            said.stdout
                .contains(&format!("leasehold jobs --ack {name}"))
        );
    }
}

#[test]
fn a_pause_that_outlasts_the_crash_fails_the_check_until_it_is_changed_or_acknowledged() {
    for change in ["--pause --for 1h", "--resume", "--ack"] {
        let (server, store, _) = &crashed();
        outlast_the_crash(server, store);
        for name in ["paused", "new"] {
            assert_explained(store, name, PAUSE_HINT);
            assert_eq!(cli(store, &format!("jobs {change} {name}")).code(), 0);
            let said = cli(store, &format!("jobs {name}"));
            assert!(!said.stdout.contains("unconfirmed"), "{change}: {said:?}");
        }
    }
}

#[test]
fn an_acknowledged_line_passes_the_check_and_its_occurrence_is_still_not_started() {
    let (_server, store, schedule) = &crashed();
    write(store, &job("export", schedule, "echo ran"));
    let said = ask(store, "jobs --ack --crontab");
    assert!(
        said.code() == 0 && said.stdout.contains("\n  due "),
        "{said:?}"
    );
    assert_eq!(ask(store, "jobs --check --crontab").code(), 0);
    let run = [
        "run",
        "export",
        "--cron",
        schedule,
        "--timezone=UTC",
        "--",
        "echo",
        "ran",
    ];
    let said = store.ask(run);
    assert_eq!((said.code(), &*said.stdout), (124, ""), "{said:?}");
}

#[test]
fn a_runner_marks_the_jobs_of_an_emptied_store_as_unconfirmed() {
    super::avoid_the_full_hour();
    let (server, store) = &server();
    let lines = job("export", &minutes_ago(120), "false");
    write(store, &lines);
    assert_eq!(ask(store, "crontab run --now export").code(), 1);
    let runner = Running::start(&mut command(store, "crontab run -v"));
    wait_until("it has probed", || runner.stderr().contains("is available"));
    server.cli(&["FLUSHALL"]);
    // The monitor's own copy of the file is new, so the line seems not to be due yet.
    assert_eq!(ask(store, "jobs --check --crontab").code(), 0);
    // It is a contact that needs no wait for the next minute.
    wait_until("it has noticed", || {
        write(store, &format!("{lines}# {}\n", seconds() / 3));
        runner.stderr().contains("has lost data")
    });
    for said in [
        ask(store, "jobs --check --crontab"),
        cli(store, "jobs --check"),
    ] {
        assert_eq!(said.code(), 1, "{said:?}");
        assert!(
            said.stdout.contains("export: unconfirmed, no record"),
            "{said:?}"
        );
    }
    #[cfg(feature = "serve")]
    assert_metric(store, "unconfirmed");
    #[cfg(feature = "serve")]
    assert_eq!(Page::start(store, &[]).json("/api/jobs")["unhealthy"], 1);
    wait_until("it is done", || {
        runner.stderr().matches("is available").count() > 1
    });
    assert_eq!(cli(store, "jobs --ack export").code(), 0);
    assert_eq!(ask(store, "jobs --check --crontab").code(), 0);
    for check in ["jobs --check export", "jobs --check"] {
        assert_eq!(cli(store, check).code(), 0, "{check}");
    }
    #[cfg(feature = "serve")]
    assert_metric(store, "acknowledged");
}

#[cfg(feature = "serve")]
fn assert_metric(store: &Store, gauge: &str) {
    let metrics = Page::start(store, &[]).get("/metrics").text;
    let line = format!("\nleasehold_job_{gauge}{{name=\"export\"}} 1\n");
    assert!(metrics.contains(&line), "{metrics}");
}

#[test]
#[ignore = "slow"]
fn a_runner_notices_an_emptied_redis_in_the_next_minute_in_which_it_calls() {
    let (mut server, store) = server();
    let lines = [
        job("export", &minutes_ago(120), "false"),
        job("tick", "* * * * *", "true"),
    ];
    write(&store, &lines.concat());
    assert_eq!(ask(&store, "crontab run --now export").code(), 1);
    // A minute has no probe if the last one is still running.
    wait_until("the minute is young", || seconds() % 60 <= 25);
    let runner = Running::start(&mut command(&store, "crontab run -v"));
    wait_until("it has probed", || runner.stderr().contains("is available"));
    server.restart(Data::Lost);
    let minute = seconds() / 60;
    while seconds() / 60 == minute {
        std::thread::sleep(Duration::from_millis(100));
    }
    wait_until("it has noticed", || {
        runner.stderr().contains("has lost data")
    });
    let said = ask(&store, "jobs --check --json --crontab");
    assert!(
        said.code() == 1 && said.json()["unconfirmed"][0] == "export",
        "{said:?}"
    );
}

#[test]
#[cfg(feature = "serve")]
fn the_metrics_and_the_json_show_which_jobs_are_unconfirmed() {
    let (server, store, _) = &crashed();
    assert_metric(store, "unconfirmed");
    let job = &cli(store, "status export --json").json()["job"];
    assert_eq!([&job["unconfirmed"], &job["healthy"]], [true, false]);
    outlast_the_crash(server, store);
    let metrics = Page::start(store, &[]).get("/metrics").text;
    assert!(
        metrics.contains("_unconfirmed{name=\"new\"} 1"),
        "{metrics}"
    );
    for (name, is_unconfirmed) in [("paused", true), ("daily", false)] {
        let value = u8::from(is_unconfirmed);
        let line = format!("\nleasehold_job_unconfirmed{{name=\"{name}\"}} {value}\n");
        assert!(metrics.contains(&line), "{metrics}");
        let job = &cli(store, &format!("status {name} --json")).json()["job"];
        assert_eq!(
            [&job["unconfirmed"], &job["healthy"]],
            [is_unconfirmed, !is_unconfirmed]
        );
    }
}

#[test]
#[cfg(feature = "serve")]
#[ignore = "needs a browser"]
fn the_dashboard_marks_an_unconfirmed_job_and_says_what_to_do() {
    let (server, store, _) = &crashed();
    outlast_the_crash(server, store);
    add_old_run(server, store, "export", &minutes_ago(180), 48);
    let page = Page::start(store, &[]);
    let mut browser = Browser::start(1280, 720);
    browser.open(&format!("http://{}/#export", page.address));
    browser.wait_for(&format!("by('job-facts').innerText.includes({RUN_HINT:?})"));
    assert_eq!(
        browser.run("by('jobs').querySelectorAll('.job.unhealthy').length"),
        3
    );
    assert_eq!(browser.run(r"/\dZ/.test(document.body.innerText)"), false);
    for name in ["paused", "new"] {
        browser.run(&format!("choose('{name}')"));
        browser.wait_for(&format!(
            "by('job-facts').innerText.includes({PAUSE_HINT:?})"
        ));
    }
    browser.wait_for("by('job-sums').innerText.includes('3 of 4 unhealthy')");
}

#[test]
fn a_new_schedule_that_was_due_before_the_crash_is_unconfirmed() {
    let (mut server, store) = server();
    add_old_run(&server, &store, "a", &minutes_ago(180), 3);
    deploy(&store, &job("a", &minutes_ago(2), "true"), 1);
    server.cli(&["SAVE"]);
    server.restart(Data::Kept);
    assert_eq!(cli(&store, "jobs --check a").code(), 0);
    let said = ask(&store, "jobs --check --crontab");
    assert!(
        said.code() == 1 && said.stdout.contains(RUN_HINT),
        "{said:?}"
    );
}

#[test]
fn a_blocked_line_that_has_run_before_announces_a_late_start() {
    let (server, store) = &server();
    cli(store, "acquire disk --ttl 1h");
    let due = &due_now();
    add_history(server, store, "a", due);
    write(store, &job("a --also disk --wait 0s", due, "true"));
    let log = ask(store, "crontab run --once").stderr;
    assert!(log.contains("a late start may follow until"), "{log}");
}

#[test]
#[ignore = "slow"]
fn the_runner_announces_no_late_start_for_an_occurrence_from_before_a_restart() {
    let (mut server, store) = server();
    wait_until("the minute is young", || seconds() % 60 <= 25);
    let due = &daily(seconds() / 60);
    add_old_run(&server, &store, "a", due, 24);
    write(&store, &job("a", due, "echo ran"));
    server.cli(&["SAVE"]);
    server.restart(Data::Kept);
    let said = ask(&store, "crontab run --once");
    assert!(said.stderr.contains("is unconfirmed"), "{said:?}");
    assert!(
        said.stdout.is_empty() && !said.stderr.contains("late start"),
        "{said:?}"
    );
}
