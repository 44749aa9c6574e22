//! What the monitor and the runner say after Redis has returned to its last snapshot.

use leasehold_testkit::servers::{Data, RedisServer};

use super::{
    ask, daily, deploy, due_now, job,
    late::{add_history, add_old_run, run_by_hand},
    minutes_ago, seconds, write,
};
use crate::kit::{Said, Store, wait_until};
#[cfg(feature = "serve")]
use crate::{browser::Browser, serve::Page};

const RUN_HINT: &str = "read the hosts' logs before you run the job by hand";
const PAUSE_HINT: &str = "pause or resume the job again";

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

#[test]
fn after_a_crash_only_what_may_be_lost_fails_the_check_until_it_is_confirmed() {
    let (server, store, schedule) = &crashed();
    assert_eq!(cli(store, "jobs --check daily").code(), 0);
    let listing = cli(store, "jobs").stdout;
    assert!(
        listing.contains("unconfirmed, last known run succeeded"),
        "{listing}"
    );
    assert_eq!(listing.matches("unconfirmed: ").count(), 3, "{listing}");
    for (name, hint) in [
        ("export", RUN_HINT),
        ("paused", PAUSE_HINT),
        ("new", PAUSE_HINT),
    ] {
        let check = cli(store, &format!("jobs --check {name}"));
        assert_eq!(check.code(), 1, "{check:?}");
        for said in [check, cli(store, &format!("status {name}"))] {
            assert_eq!(said.stdout.matches(hint).count(), 1, "{said:?}");
        }
    }
    let persistence = server.cli(&["INFO", "persistence"]);
    assert!(
        persistence.contains("rdb_changes_since_last_save:0"),
        "{persistence}"
    );

    assert_eq!(cli(store, "jobs --pause --for 1h new").code(), 0);
    assert_eq!(cli(store, "jobs --check new").code(), 0);
    assert_eq!(cli(store, "jobs --check export").code(), 1);
    assert_eq!(cli(store, "jobs --resume paused").code(), 0);
    run_by_hand(store, "export", schedule);
    assert_eq!(cli(store, "jobs --check").code(), 0);
}

#[test]
#[cfg(feature = "serve")]
fn the_metrics_and_the_json_show_which_jobs_are_unconfirmed() {
    let (_server, store, _) = &crashed();
    let metrics = Page::start(store, &[]).get("/metrics").text;
    assert!(
        metrics.contains("_unconfirmed{name=\"new\"} 1"),
        "{metrics}"
    );
    for (name, is_unconfirmed) in [("export", true), ("paused", true), ("daily", false)] {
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
#[ignore = "deep: needs a browser"]
fn the_dashboard_marks_an_unconfirmed_job_and_says_what_to_do() {
    let (_server, store, _) = &crashed();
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
#[ignore = "deep: waits for the first half of a minute"]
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
