//! `jobs --pause` and `jobs --resume`, and how a skipped job is shown.

use leasehold_testkit::{
    on_deployments,
    servers::{PostgresServer, RedisServer},
};
use nix::sys::signal::Signal;
use serde_json::Value;

use super::{ask, cron::Daily, record, wait_for};
use crate::kit::{Store, finish};
#[cfg(feature = "serve")]
use crate::{browser::Browser, serve::Page};

#[track_caller]
fn expect(store: &Store, line: &str, code: i32, text: &str) {
    let said = finish(store.command(line.split(' ')).env("SUDO_USER", "ops"));
    assert_eq!(said.code(), code, "{said:?}");
    assert!(
        said.stdout.contains(text) || said.stderr.contains(text),
        "{text}: {said:?}"
    );
}

/// A schedule with a later occurrence stands for the passing of time.
fn pause_and_resume(store: &Store) {
    let [first, second] = [30, 20].map(Daily::minutes_ago);
    assert!(first.runs(store, "", 0));
    expect(store, "jobs --pause job --for 2d", 0, "skipped: 2 runs");
    assert!(!second.runs(store, "", 0));
    expect(store, "jobs --check", 0, "SKIPPED");
    expect(store, "jobs --check", 0, " by ops@");
    assert!(second.runs(store, "--now", 0));
    assert!(record(store)["pause"]["until"].is_string());
    expect(store, "jobs --forget job", 0, "stays paused");
    assert!(ask(store, "status job").stdout.contains("paused: until"));
    assert!(!ask(store, "list").stdout.contains("leasehold-run"));
    expect(store, "jobs --resume job", 0, "next run: ");
    expect(store, "jobs --resume job", 1, "is not paused");
}

on_deployments! {
    #[ignore = "soak"]
    a_pause_outlasts_a_manual_run_and_the_record: jobs => |kind| pause_and_resume(&Store::on(kind));
    short: file redis;
    slow: postgres etcd;
}

fn pause_for_weeks(store: &Store) {
    let [first, second] = [30, 20].map(Daily::minutes_ago);
    assert!(first.runs(store, "", 0) && second.runs(store, "", 3));
    let before = record(store);
    for days in [14, 300] {
        expect(
            store,
            &format!("jobs --pause job --for {days}d"),
            0,
            "paused until",
        );
        let after = record(store);
        for field in ["last_run", "last_success", "cron", "summary"] {
            assert_eq!(after[field], before[field], "{field}");
        }
        let entries = store.status("leasehold-job.job");
        let entries = entries["holders"].as_array().unwrap();
        let outlasts = |it: &Value| it["remaining_ms"].as_u64() > Some((days + 1) * 86_400_000);
        assert!(entries.len() >= 3, "{entries:?}");
        let mut runs = entries
            .iter()
            .filter(|it| !it.to_string().contains("displaced"));
        assert!(runs.all(outlasts), "{entries:?}");
    }
}

on_deployments! {
    #[ignore = "soak"]
    a_pause_of_weeks_keeps_the_host_process_and_times_of_the_last_runs: jobs =>
        |kind| pause_for_weeks(&Store::on(kind));
    short: file redis;
    slow: postgres etcd;
}

#[test]
fn the_copy_of_an_entry_that_a_pause_would_outlast_names_the_same_process() {
    let store = &Store::new();
    let start = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
    let label =
        format!("job1,succeeded,token=1,start={start},elapsed=0,period=60000,cron=@daily UTC");
    let script = store.script();
    let writer = store.start([
        "run",
        "leasehold-job.job",
        "-s",
        "--label",
        &label,
        "-c",
        &script,
    ]);
    store.wait_begun();
    expect(store, "jobs --pause job --for 30d", 0, "paused until");
    assert!(
        store
            .status("leasehold-job.job")
            .to_string()
            .contains("hold=")
    );
    assert_eq!(record(store)["last_run"]["pid"], writer.pid().as_raw());
}

#[test]
fn a_change_names_the_pause_that_it_replaces_or_ends() {
    let store = &Store::new();
    assert!(Daily::minutes_ago(30).runs(store, "", 0));
    let change = |user: &str, options: &str| {
        let line = format!("jobs job --json {options}");
        let said = finish(store.command(line.split(' ')).env("SUDO_USER", user));
        said.json()["changed"][0].take()
    };
    let long = change("oncall", "--pause --for 3d");
    assert!(long["previous_pause"].is_null() && long["may_be_running"] == false);
    assert_eq!(
        change("deploy", "--pause --for 10m")["previous_pause"],
        long["pause"]
    );
    expect(
        store,
        "jobs --pause job --for 1h",
        0,
        "replaced: the pause by deploy@",
    );
    expect(store, "jobs --resume job", 0, "ended: the pause by ops@");
}

#[test]
fn a_pause_by_prefix_says_what_it_leaves_out() {
    let store = &Store::new();
    assert!(Daily::minutes_ago(30).runs(store, "", 0));
    assert_eq!(ask(store, "run job-2 --once-per 1h -- true").code(), 0);
    for text in [
        "only the cron jobs that have a record",
        "keep running: job-2",
    ] {
        expect(store, "jobs --pause --name-prefix job --for 1h", 0, text);
    }
    expect(store, "jobs --resume --name-prefix job", 0, "job: resumed");
    expect(store, "jobs --resume --name-prefix job", 1, "no paused job");
}

#[test]
fn a_pause_names_an_overlapping_run_even_if_a_later_one_has_failed() {
    let store = &Store::new();
    let [first, second] = [30, 20].map(Daily::minutes_ago);
    let run = first.start(store, "--allow-overlap", &["sh", "-c", &store.script()]);
    store.wait_begun();
    let text = format!("may still be running: process {} on ", run.pid());
    expect(store, "jobs --pause job --for 1h", 0, &text);
    assert!(second.runs(store, "--allow-overlap --now", 3));
    let changed = ask(store, "jobs --resume job --json").json()["changed"][0].take();
    assert_eq!(changed["overlapping_run"]["pid"], run.pid().as_raw());
    assert!(changed["may_be_running"] == true && changed["held_by"].is_null());
    store.let_end();
    assert_eq!(run.end().code(), 0);
}

#[test]
fn a_blocked_manual_run_is_not_advised_to_wait_longer() {
    let store = &Store::new();
    assert_eq!(ask(store, "acquire disk --ttl 1h").code(), 0);
    let options = "--also disk --wait 20s --now";
    let said = Daily::minutes_ago(30).call(store, options, 0).end();
    let hint = "does not wait: see the holder with leasehold status disk";
    assert!(said.code() == 124 && said.stderr.contains(hint), "{said:?}");
}

#[test]
fn a_pause_names_the_retry_that_it_prevents() {
    let store = &Store::new();
    assert!(Daily::minutes_ago(30).runs(store, "--retry-failed", 3));
    expect(
        store,
        "jobs --pause job --for 1h",
        0,
        "no late start or retry",
    );
}

#[test]
fn a_pause_that_would_not_work_is_refused() {
    let store = &Store::new();
    assert!(Daily::minutes_ago(30).runs(store, "", 0));
    assert_eq!(ask(store, "run rollup --once-per 1h -- true").code(), 0);
    for (options, text) in [
        ("--pause typo --for 1h", "not a known cron job in file:"),
        ("--pause --name-prefix typo --for 1h", "no cron job"),
        ("--pause rollup --for 1h", "has a period"),
        ("--pause job --for 301d", "to 300d"),
        ("--pause job --for 0s", "from 1s"),
        ("--pause job", "--for"),
        ("--pause --for 1h", "NAME"),
        ("job --for 1h", "--pause"),
        ("--resume job --for 1h", "--for"),
    ] {
        expect(store, &format!("jobs {options}"), 2, text);
    }
    assert!(record(store)["pause"].is_null());
}

#[test]
fn a_pause_names_a_run_that_is_still_alive() {
    let store = &Store::new();
    let run = Daily::minutes_ago(30).start(store, "", &["sh", "-c", &store.script()]);
    store.wait_begun();
    expect(
        store,
        "jobs --pause job --for 1h",
        0,
        "still running: process",
    );
    let changed = ask(store, "jobs --resume job --json").json()["changed"][0].take();
    assert!(
        changed["skipped"] == 0 && changed["held_by"].is_string(),
        "{changed}"
    );
    store.let_end();
    assert_eq!(run.end().code(), 0);
}

#[test]
fn a_pause_does_not_call_a_crashed_run_alive() {
    let server = RedisServer::start();
    let store = &Store::at(&server.url());
    let run = Daily::minutes_ago(30).start(store, "--ttl 4s", &["sleep", "300"]);
    wait_for(store, "running");
    run.signal(Signal::SIGKILL);
    wait_for(store, "crashed");
    let said = ask(store, "jobs --pause job --for 1h").stdout;
    assert!(
        said.contains("  may still be running: process ") && said.contains("seems to have crashed"),
        "{said}"
    );
    let changed = ask(store, "jobs --resume job --json").json()["changed"][0].take();
    assert!(
        changed["may_be_running"] == true && changed["held_by"].is_string(),
        "{changed}"
    );
}

#[test]
fn a_skip_of_a_busy_job_is_shown_until_its_next_run() {
    let store = &Store::new();
    let [first, second] = [30, 20].map(Daily::minutes_ago);
    assert!(first.runs(store, "", 0));
    assert_eq!(ask(store, "acquire disk --ttl 1h").code(), 0);
    assert!(!second.runs(store, "--also disk --skip-if-busy", 0));
    expect(store, "jobs --check", 0, "SKIPPED");
    assert!(ask(store, "status job").stdout.contains("skipped: "));
    assert!(record(store)["last_skip"].is_string());
    assert!(second.runs(store, "", 0));
    assert!(record(store)["last_skip"].is_null());
}

#[test]
fn the_restore_runbook_repeats_no_finished_run() {
    const PAGE: &str = include_str!("../../../../../docs/operations.md");
    let runbook = PAGE
        .split("\n## ")
        .find(|it| it.starts_with("After a failover"))
        .unwrap();
    let server = PostgresServer::start();
    let store = &Store::at(&server.url());
    let [first, second] = [30, 20].map(Daily::minutes_ago);
    assert!(first.runs(store, "", 0));
    let backup = server.dump();
    assert!(second.runs(store, "", 0));
    server.restore(&backup);

    let statement = runbook.split("```").find(|it| it.contains("INSERT INTO"));
    let statement = statement.unwrap().trim_start_matches("sql").trim();
    assert!(statement.ends_with(';'), "psql would not send it");
    server.sql(&statement.replace(", N", ", 0"));
    let steps = runbook
        .split('`')
        .filter_map(|it| it.strip_prefix("leasehold "));
    // This job is neither paused nor in a crontab.
    for step in steps.filter(|it| !it.contains("FILE") && !it.contains("NAME")) {
        let said = ask(store, &step.replace("''", ""));
        // The test server's settings are not durable.
        assert!(
            said.code() <= i32::from(step == "doctor"),
            "{step}: {said:?}"
        );
    }
    assert!(!second.runs(store, "", 0));
    assert_eq!(ask(store, "jobs --check job").code(), 0);
}

#[cfg(feature = "serve")]
#[test]
#[ignore = "needs a browser"]
fn the_dashboard_and_the_metrics_show_a_pause_and_a_failed_run() {
    let store = &Store::new();
    let [first, second] = [30, 20].map(Daily::minutes_ago);
    let script = format!("{}; exit 3", store.script());
    let run = first.start(store, "", &["sh", "-c", &script]);
    store.wait_begun();
    let page = Page::start(store, &[]);
    let mut browser = Browser::start(1200, 700);
    browser.open(&format!("http://{}/#job", page.address));
    let mut shows = |id: &str, text: &str| {
        browser.wait_for(&format!("by({id:?}).textContent.includes({text:?})"));
    };
    shows("sums", "0 held, 1 more by running jobs");
    shows("zone", "Times are in ");
    store.let_end();
    assert_eq!(run.end().code(), 3);
    shows("history", ": failed");
    expect(store, "jobs --pause job --for 1h", 0, "paused until");
    assert!(!second.runs(store, "", 0));
    shows("jobs", " by ops@");
    shows("jobs", "skipped: ");
    let file = "CRON_TZ=UTC\n# leasehold: new\n@daily true\n";
    std::fs::write(store.path().join("app.cron"), file).unwrap();
    let line = format!(
        "jobs --pause --for 14d --crontab {}/app.cron",
        store.path().display()
    );
    expect(store, &line, 0, "new: paused until");
    shows("jobs", "newno recordpaused: until");
    shows("job-sums", "2 paused");
    let metrics = page.get("/metrics").text;
    for series in [
        r#"leasehold_job_paused{name="job"} 1"#,
        r#"leasehold_job_pause_end_timestamp_seconds{name="job",set_by="ops@"#,
        r#"leasehold_job_last_skip_timestamp_seconds{name="job"} "#,
    ] {
        assert!(metrics.contains(series), "{series}: {metrics}");
    }
}
