//! A line that has never run passes the check until its first deadline, however often it is copied.

use std::process::Command;

use leasehold_testkit::{
    on_deployments,
    servers::{RedisServer, require},
};
use serde_json::json;

use super::{ask, command, deploy, job, minutes_ago, write};
use crate::kit::{Running, Store, finish, wait_until};

fn check(store: &Store) -> i32 {
    ask(store, "jobs --check --crontab").code()
}

/// A line whose deadline has passed two hours ago.
fn backup() -> String {
    job("backup", &minutes_ago(180), "true")
}

on_deployments! {
    #[ignore = "soak"]
    copying_a_crontab_changes_no_verdict: jobs => |kind| copy(&Store::on(kind));
    short: file;
    slow: postgres etcd;
}

fn copy(store: &Store) {
    let line = backup();
    deploy(store, &line, 72);
    assert_eq!(check(store), 1);
    deploy(store, &(line + &job("new", &minutes_ago(180), "true")), 0);
    let said = ask(store, "jobs --check --json --crontab");
    let report = said.json();
    assert_eq!(
        json!([said.code(), report["missing"], report["pending"]]),
        json!([1, ["backup"], ["new"]])
    );
    assert_eq!(store.ask(["list", "--json"]).json()["locks"], json!([]));
    assert_eq!(store.ask(["jobs", "--forget", "backup"]).code(), 0);
    assert_eq!(check(store), 0);
}

#[test]
fn another_schedule_is_new_even_if_the_line_has_had_it_before() {
    let store = &Store::new();
    let (first, second) = (backup(), job("backup", &minutes_ago(240), "true"));
    // The third is a host that still has the first file.
    let steps = [
        (&first, 72, 1),
        (&second, 48, 1),
        (&first, 72, 1),
        (&second, 0, 1),
        (&first, 0, 0),
    ];
    for (step, (line, hours, status)) in steps.into_iter().enumerate() {
        deploy(store, line, hours);
        assert_eq!(check(store), status, "step {step}");
    }
}

#[test]
fn a_listing_stores_no_age() {
    let (store, line) = (&Store::new(), backup());
    deploy(store, &line, 72);
    assert_eq!(ask(store, "jobs --crontab").code(), 0);
    deploy(store, &line, 0);
    assert_eq!(check(store), 0);
}

#[test]
fn a_monitor_that_may_use_only_the_records_goes_by_its_own_file() {
    let server = RedisServer::start();
    let user = "ACL SETUSER monitor on >secret ~lock:{* ~lock:leasehold-job.* %R~* &* +@all";
    server.cli(&Vec::from_iter(user.split(' ')));
    let store = &Store::at(&format!("redis://monitor:secret@{}", server.address()));
    for (hours, status) in [(0, 0), (72, 1)] {
        deploy(store, &backup(), hours);
        let said = ask(store, "jobs --check --crontab");
        assert_eq!((said.code(), &*said.stderr), (status, ""), "{said:?}");
    }
}

#[test]
fn the_runner_stores_the_age_of_its_file() {
    let (store, line) = (&Store::new(), backup());
    deploy(store, &line, 72);
    let runner = Running::start(&mut command(store, "crontab run -v"));
    wait_until("it has used the store", || {
        runner.stderr().contains("is available")
    });
    deploy(store, &line, 0);
    assert_eq!(check(store), 1);
}

#[test]
fn the_runner_stores_the_age_of_a_line_that_is_added_and_under_cron_that_of_a_new_file() {
    let store = &Store::new();
    let has_age = |name| store.ask(["jobs", "--forget", name]).code() == 0;
    super::avoid_the_full_hour();
    for (hours, expected) in [(72, false), (0, true)] {
        deploy(store, &backup(), hours);
        assert_eq!(ask(store, "crontab run --once").code(), 0);
        assert_eq!(has_age("backup"), expected);
    }
    let _runner = Running::start(&mut command(store, "crontab run"));
    wait_until("the file is loaded", || has_age("backup"));
    write(store, &job("added", &minutes_ago(180), "true"));
    wait_until("the file is reloaded", || has_age("added"));
}

/// A store that was down or emptied in the file's first minute gets the age within an hour.
#[test]
#[ignore = "needs faketime"]
fn under_cron_the_runner_stores_the_age_of_an_old_file_at_the_full_hour() {
    let (store, line) = (&Store::new(), backup());
    deploy(store, &line, 72);
    for (minute, expected) in [(59, false), (0, true), (1, false)] {
        let ahead = (minute * 60 + 3605 - super::seconds() % 3600) % 3600;
        let mut runner = Command::new(require("faketime"));
        runner.args(["-m", "--exclude-monotonic", "-f", &format!("+{ahead}")]);
        runner.args([
            env!("CARGO_BIN_EXE_leasehold"),
            "crontab",
            "run",
            "--once",
            super::FILE,
        ]);
        runner.current_dir(store.path()).env("HOME", store.path());
        let said = finish(runner.env("NO_FAKE_STAT", "1"));
        assert_eq!(said.code(), 0, "{said:?}");
        // A copy is new, unless the store has the age of the original.
        deploy(store, &line, 0);
        let listing = ask(store, "jobs --json --crontab").json();
        assert_eq!(
            listing["missing"] == json!(["backup"]),
            expected,
            "{minute}"
        );
        store.ask(["jobs", "--forget", "backup"]);
        deploy(store, &line, 72);
    }
}
