//! Semi-synchronous replication, and what `doctor` says about replicas.

use std::{thread::sleep, time::Duration};

use leasehold_testkit::servers::MariadbServer;

use super::{Run, cycle, primary, refusal, replica, until, user};
use crate::harness::doctor;

/// A primary with the documented settings, so commits are invisible until a replica has them.
pub(super) fn lossless_primary() -> MariadbServer {
    let page = include_str!("../../../../../docs/stores/mysql.md");
    let settings = page.lines().filter(|it| it.starts_with("rpl_semi_sync"));
    let options: Vec<_> = settings
        .map(|it| format!("--{}", it.replace(' ', "")))
        .collect();
    let mut options: Vec<&str> = options.iter().map(String::as_str).collect();
    // The short timeout lets the server start alone.
    options.push("--rpl-semi-sync-master-timeout=500");
    primary(&options)
}

const WAITING: &str = "FROM information_schema.processlist WHERE state LIKE '%semi-sync ACK%'";

/// A server whose commits wait for a replica that never comes, and a URL. `x`, `y` and `z` have rows.
fn without_its_replica(server: MariadbServer, role: &str) -> (MariadbServer, String) {
    let url = user(&server);
    cycle(&url, "x --also y --also z");
    server.sql(&format!(
        "SET GLOBAL rpl_semi_sync_{role}_timeout = 4294967295, \
         GLOBAL rpl_semi_sync_{role}_enabled = 1"
    ));
    (server, url)
}

#[test]
#[ignore = "slow"]
fn an_absent_replica_does_not_use_up_connections() {
    let (server, url) = without_its_replica(primary(&[]), "master");
    let mut waiter = Run::start(&url, "x --wait=30s");
    let mut most = 0;
    while !waiter.has_ended() {
        let count = server.sql(&format!("SELECT count(*) {WAITING}"));
        most = count.parse::<u32>().unwrap().max(most);
        sleep(Duration::from_secs(1));
    }
    assert_eq!(most, 1, "{}", waiter.stderr());
    assert!(waiter.stderr().contains("semi-sync"), "{}", waiter.stderr());
    server.sql("SET GLOBAL rpl_semi_sync_master_enabled = 0");
    cycle(&url, "other");
}

/// A single lock is one statement, and two are a transaction.
fn cancel_the_wait(server: &MariadbServer, url: &str, role: &str) {
    for names in ["x", "y --also z"] {
        let mut run = Run::start(url, &format!("{names} --no-wait"));
        let thread = || server.sql(&format!("SELECT id {WAITING}"));
        until("the grant waits", || !thread().is_empty());
        server.sql(&format!("KILL QUERY {}", thread()));
        assert_eq!(run.token(), None, "{names}: {}", run.stderr());
        let set = |value| {
            server.sql(&format!(
                "SET GLOBAL rpl_semi_sync_{role}_enabled = {value}"
            ))
        };
        set(0);
        until("nothing waits", || thread().is_empty());
        set(1);
    }
}

#[test]
#[ignore = "slow"]
fn a_cancelled_wait_for_the_replica_is_no_grant() {
    let (server, url) = without_its_replica(primary(&[]), "master");
    cancel_the_wait(&server, &url, "master");
}

#[test]
#[ignore = "needs MySQL"]
fn mysql_a_cancelled_wait_for_the_replica_is_no_grant() {
    let server = MariadbServer::mysql(&["--plugin-load-add=semisync_source.so"]);
    let (server, url) = without_its_replica(server, "source");
    cancel_the_wait(&server, &url, "source");
}

#[test]
#[ignore = "slow"]
fn a_fallback_to_asynchronous_replication_is_reported_or_refused() {
    let server = lossless_primary();
    let url = user(&server);
    let strict = format!("{url}?semi_sync=require");
    let logged = Run::holding(&url, "x").0.finish();
    assert!(logged.contains("fallen back to asynchronous"), "{logged}");
    let logged = refusal(&strict);
    assert!(logged.contains("no semi-synchronous replica"), "{logged}");

    server.sql("SET GLOBAL rpl_semi_sync_master_timeout = 60000");
    let _replica = replica(&server, &["--rpl-semi-sync-slave-enabled"]);
    cycle(&strict, "y");
    assert_eq!(doctor(&strict).warnings(), [""; 0]);
    assert_eq!(doctor(&url).warnings(), ["risk: replicas"]);
}

#[test]
#[ignore = "slow"]
fn doctor_reports_each_replica_that_a_commit_does_not_wait_for() {
    let server = primary(&[]);
    let url = user(&server);
    let expect = |url: &str, warnings: &[&str], seen: &str| {
        let report = doctor(url);
        assert_eq!(report.warnings(), warnings, "{report:?}");
        assert!(report.seen("replicas").contains(seen), "{report:?}");
    };
    expect(&url, &[], "none");
    let first = replica(&server, &["--rpl-semi-sync-slave-enabled"]);
    expect(&url, &["risk: replicas"], "1, all asynchronous");
    server.sql(
        "SET GLOBAL rpl_semi_sync_master_timeout = 4294967295, \
         GLOBAL rpl_semi_sync_master_wait_point = AFTER_SYNC, \
         GLOBAL rpl_semi_sync_master_enabled = 1",
    );
    first.sql("STOP SLAVE; START SLAVE");
    first.catch_up(&server);
    expect(&url, &[], "commits wait for each");
    let second = replica(&server, &[]);
    expect(&url, &["risk: replicas"], "1 of 2, 1 semi-synchronous");

    second.sql("SET GLOBAL read_only = 0");
    let url = format!("mysql://app:secret@{}/test", second.address());
    expect(&url, &["risk: primaries"], "none");
}
