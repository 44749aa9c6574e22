//! What `run` and `jobs` say when a record is at risk of being wrong.

use std::process::Command;

use leasehold_testkit::servers::{PostgresServer, RedisServer, require};
use serde_json::json;

use super::{ask, record, start, wait_for};
use crate::kit::{Store, finish};

#[test]
fn a_missing_script_fails_the_check_until_a_host_runs_the_job() {
    let store = &Store::new();
    let missing = |options: &str| {
        ask(
            store,
            &format!("run job --once-per 1d{options} -- /no/such/script"),
        )
    };
    for options in [" --now", " --no-record"] {
        assert_eq!(
            (missing(options).code(), record(store).is_null()),
            (127, true)
        );
    }
    assert_eq!(missing("").code(), 127);
    assert_eq!(record(store)["summary"], "failed to start (status 127)");
    assert_eq!(start(store, "", "echo ran").end().stdout, "ran\n");
    assert_eq!(missing("").code(), 127);
    assert_eq!(ask(store, "jobs --check job").code(), 0);
}

#[test]
fn a_result_that_an_outage_keeps_from_the_record_is_reported() {
    let server = RedisServer::start();
    let store = &Store::at(&server.url());
    let run = start(store, "--ttl 1h --call-timeout 1s", &store.script());
    wait_for(store, "running");
    server.cli(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    store.let_end();
    let said = run.end();
    assert_eq!(said.code(), 0);
    assert!(
        said.stderr
            .contains("succeeded, but the store is unavailable"),
        "{said:?}"
    );
}

#[test]
fn jobs_takes_a_prefix_a_jobs_own_allowance_and_fails_a_check_of_nothing() {
    let store = &Store::new();
    ask(store, "run a/1 --once-per 1h --overdue-after 2d -- true");
    ask(store, "run b/1 --once-per 1h -- false");
    for (options, code) in [("a/", 0), ("b/", 1), ("c/", 1)] {
        let said = ask(store, &format!("jobs --check --name-prefix {options}"));
        assert_eq!(said.code(), code, "{options}: {said:?}");
    }
    let jobs = ask(store, "jobs --json").json()["jobs"].take();
    assert_eq!(
        [&jobs[0]["overdue_after_ms"], &jobs[1]["overdue_after_ms"]],
        [172_800_000, 360_000]
    );
}

/// `damage` spoils the record of the job `a`.
fn a_damaged_record_hides_no_other(store: &Store, damage: impl Fn()) {
    for name in ["a", "job"] {
        ask(store, &format!("run {name} --once-per 1h -- true"));
    }
    damage();
    assert_eq!(ask(store, "jobs --json").json()["jobs"][0]["name"], "job");
    let said = ask(store, "jobs --check");
    assert!(
        said.code() == 2 && said.stderr.contains("record of a is damaged"),
        "{said:?}"
    );
    let said = ask(store, "jobs a job --json");
    assert_eq!((said.code(), &said.json()["damaged"]), (2, &json!(["a"])));
    assert_eq!(said.json()["jobs"][0]["name"], "job");
    assert_eq!(ask(store, "jobs --forget a job").code(), 2);
    assert!(record(store).is_null());
}

#[test]
fn a_damaged_record_in_a_file_hides_no_other() {
    let store = &Store::new();
    a_damaged_record_hides_no_other(store, || {
        let update = "UPDATE holders SET owner = 'junk' WHERE name = 'leasehold-job.a'";
        let said = finish(
            Command::new(require("sqlite3"))
                .arg(store.file())
                .arg(update),
        );
        assert_eq!(said.code(), 0, "{said:?}");
    });
}

#[test]
#[ignore = "slow"]
fn a_damaged_record_in_postgres_hides_no_other() {
    let server = PostgresServer::start();
    a_damaged_record_hides_no_other(&Store::at(&server.url()), || {
        server.sql("UPDATE leasehold.locks SET entry = 'junk' WHERE name = 'leasehold-job.a'");
    });
}
