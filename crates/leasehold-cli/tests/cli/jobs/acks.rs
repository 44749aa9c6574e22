//! `leasehold jobs --ack`.

use std::time::{Duration, UNIX_EPOCH};

use leasehold_testkit::on_deployments;

use super::{ask, history::miss_and_fail, plant, record, start};
use crate::kit::Store;

/// Gives the hourly job `job` a success three hours and this minute ago. Returns its schedule.
pub(crate) fn overdue(store: &Store) -> String {
    let minute = UNIX_EPOCH.elapsed().unwrap().as_secs() / 60;
    let cron = format!("{} * * * *", minute % 60);
    let start = (minute - 180) * 60_000;
    let plan = format!("token=1,start={start},elapsed=0,period=3600000,cron={cron} UTC");
    let label = format!("job1,succeeded,{plan}");
    plant(store, "leasehold-job.job", &label, Duration::from_hours(1));
    cron
}

on_deployments! {
    an_acknowledgement_closes_a_failure_and_a_miss_until_the_next_failure: jobs => |kind| {
        acknowledge(&Store::on(kind));
    };
}

fn acknowledge(store: &Store) {
    miss_and_fail(store);
    assert_eq!(ask(store, "jobs --check job").code(), 1);
    let said = ask(store, "jobs --ack job");
    assert_eq!(said.code(), 0, "{said:?}");
    for line in [": failed (status 3)\n", ": missed 2, the last at "] {
        assert!(said.stdout.contains(line), "{said:?}");
    }
    let said = ask(store, "jobs --check --history job");
    assert_eq!(said.code(), 0, "{said:?}");
    assert!(
        said.stdout
            .contains("acknowledged, last run failed (status 3)")
    );
    assert_eq!(said.stdout.matches("; acknowledged by ").count(), 2);
    assert!(
        ask(store, "status job")
            .stdout
            .contains("  acknowledged: by ")
    );
    let job = record(store);
    assert!(job["acknowledged"]["by"].is_string() && job["failed"] == false);
    assert_eq!(job["last_run"]["outcome"], "failed");

    let again = ask(store, "jobs --ack job");
    assert!(again.code() == 1 && again.stderr.contains("nothing to acknowledge"));
    let run = "run job --cron @daily --timezone UTC --now -- false";
    assert_eq!(ask(store, run).code(), 1);
    assert_eq!(ask(store, "jobs --check job").code(), 1);
}

#[test]
fn a_prefix_selects_the_jobs_that_fail_the_check() {
    let store = &Store::new();
    overdue(store);
    for (name, command) in [("job-2", "false"), ("job-3", "true"), ("other", "false")] {
        ask(store, &format!("run {name} --once-per 1d -- {command}"));
    }
    let said = ask(store, "jobs --ack --name-prefix job --json").json();
    let [overdue, failed] = &said["changed"].as_array().unwrap()[..] else {
        panic!("{said}");
    };
    assert_eq!(overdue["misses"][0]["miss"]["count"], 2, "{said}");
    assert_eq!(failed["runs"][0]["status"], 1, "{said}");
    assert_eq!(ask(store, "jobs --check --name-prefix job").code(), 0);
    assert_eq!(ask(store, "jobs --check other").code(), 1);
    assert_eq!(ask(store, "jobs --ack --name-prefix job").code(), 1);
}

#[test]
fn a_monitors_own_allowance_applies_if_it_is_given() {
    let store = &Store::new();
    overdue(store);
    assert_eq!(ask(store, "jobs --ack job").code(), 0);
    assert_eq!(ask(store, "jobs --check job --overdue-after 0s").code(), 1);
    assert_eq!(ask(store, "jobs --ack job --overdue-after 0s").code(), 0);
    assert_eq!(ask(store, "jobs --check job --overdue-after 0s").code(), 0);
}

#[test]
fn an_unknown_job_or_a_wrong_selection_is_an_error() {
    let store = &Store::new();
    start(store, "", "false").end();
    for options in ["typo", "", "job --check", "job --resume", "job --for 1h"] {
        let said = ask(store, format!("jobs --ack {options}").trim());
        assert_eq!(said.code(), 2, "{options}: {said:?}");
    }
    assert_eq!(ask(store, "jobs --check job").code(), 1);
}

#[test]
fn a_killed_run_names_its_signal() {
    let store = &Store::new();
    start(store, "", "kill -KILL $$").end();
    assert_eq!(record(store)["summary"], "failed (status 137, SIGKILL)");
}
