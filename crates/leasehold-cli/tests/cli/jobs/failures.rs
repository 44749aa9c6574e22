//! The last failure of a job that has recovered.

use std::{fs, path::Path, process::Command};

use leasehold_testkit::{on_deployments, platform::unshare, servers::previous_cli};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::{ask, record, wait_for};
use crate::kit::{Running, Store, finish, wait_until};

const CURRENT: &str = env!("CARGO_BIN_EXE_leasehold");

/// Calls the job on a machine that is named `host`, until a call is not skipped.
fn run_on(store: &Store, host: &str, options: &str, script: &str) -> Running {
    let line = format!("run job --once-per 1d --retry-failed {options} -c");
    let (has_run, mut started) = (store.path().join("ran"), None);
    wait_until("the job starts", || {
        let mut command = unshare("--uts");
        command.args(["sh", "-c", "hostname \"$0\" && exec \"$@\"", host, CURRENT]);
        command.args(line.split_whitespace());
        command.arg(format!("touch {}; {script}", has_run.display()));
        let run = started.insert(Running::start(command.env("LEASEHOLD_URL", store.url())));
        wait_until("the call decides", || has_run.exists() || run.has_ended());
        fs::remove_file(&has_run).is_ok()
    });
    started.unwrap()
}

/// The status of the check by `cli`, and what it says about the runs.
fn verdicts(store: &Store, cli: &Path) -> Value {
    let line = ["jobs", "--check", "job", "--json", "--url", &store.url()];
    let said = finish(Command::new(cli).args(line));
    let job = said.json()["jobs"][0].take();
    let runs = ["last_run", "last_finished", "last_success", "last_failure"].map(|it| {
        json!([
            job[it]["outcome"],
            job[it]["host"],
            job[it]["fencing_token"]
        ])
    });
    json!([
        said.code(),
        job["failed"],
        job["overdue"],
        job["due_at"],
        runs
    ])
}

/// The `other` CLI must agree with this one after each run.
fn fail_crash_and_recover(store: &Store, other: Option<&Path>) {
    let check = |code: i32| {
        let current = verdicts(store, Path::new(CURRENT));
        assert_eq!(current[0], code, "{current}");
        if let Some(cli) = other {
            assert_eq!(verdicts(store, cli), current);
        }
        ask(store, "status job").stdout
    };
    assert_eq!(run_on(store, "web-1", "", "exit 3").end().code(), 3);
    assert!(!check(1).contains("last failure"), "it is the last run");
    assert_eq!(record(store)["last_failure"]["status"], 3);

    let run = run_on(store, "web-2", "--ttl 4s", "exec sleep 300");
    wait_for(store, "running");
    let status = ask(store, "status job").stdout;
    assert!(
        status.contains("last failure: failed (status 3) after "),
        "{status}"
    );
    run.signal(Signal::SIGKILL);
    run.end();
    wait_for(store, "crashed");
    check(1);
    let crash = record(store)["last_run"].take();

    for options in ["", "--now"] {
        assert_eq!(run_on(store, "web-3", options, "true").end().code(), 0);
        let status = check(0);
        assert!(
            status.contains("  last failure: crashed on web-2, started "),
            "{status}"
        );
        assert_eq!(record(store)["last_failure"], crash);
    }
    assert_eq!(record(store)["last_run"]["manual"], true);
    let table = ask(store, "jobs").stdout;
    assert!(
        table.contains("web-3") && !table.contains("web-2"),
        "{table}"
    );
}

on_deployments! {
    #[ignore = "soak"]
    status_names_the_crash_after_the_job_has_recovered: jobs =>
        |kind| fail_crash_and_recover(&Store::on(kind), None);
    short: file;
    slow: postgres etcd;
}

on_deployments! {
    #[ignore = "release"]
    released_and_new_clis_give_the_same_verdicts_beside_a_kept_failure: jobs => |kind| {
        fail_crash_and_recover(&Store::on(kind), Some(&previous_cli()));
    };
}
