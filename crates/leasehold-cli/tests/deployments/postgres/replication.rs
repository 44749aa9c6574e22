//! Synchronous standbys, and URLs with several hosts.

use std::{net::TcpListener, thread};

use leasehold_testkit::servers::PostgresServer;

use super::{
    LONG_TTL, await_standbys, await_waiters, deployment,
    job::{Job, leasehold, stderr, token, until},
    reconfigure, server, url, with_standby,
};
use crate::harness::{doctor, proxy};

const STUCK: &str = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'";

/// Makes commits wait for a standby that does not exist.
fn lose_standby(server: &PostgresServer) {
    reconfigure(server, "synchronous_standby_names = 'gone'");
    // The checkpointer turns the wait on, and has read the setting once it has done this.
    server.sql("CHECKPOINT");
}

#[test]
#[ignore = "slow"]
fn a_failover_to_a_synchronous_standby_loses_no_lock() {
    let (mut primary, standby) = with_standby(&["synchronous_commit=local"]);
    reconfigure(&primary, "synchronous_standby_names = '*'");
    deployment(&[standby.address(), primary.address()])
        .ttl(LONG_TTL)
        .allow_errors()
        .run(|_| {
            primary.kill();
            standby.promote();
        });
}

#[test]
#[ignore = "slow"]
fn a_commit_whose_wait_for_the_standby_is_cancelled_is_no_grant() {
    let server = server(&["client_min_messages=error"]);
    let url = url(&[server.address()]);
    token(&url, "warm-up");
    lose_standby(&server);
    let (mut job, mut cancelled) = (Job::start(&url, "payroll --no-wait"), false);
    until("the attempt has ended", || {
        let cancel = format!("SELECT pg_cancel_backend(pid) {STUCK}");
        cancelled |= server.sql(&cancel).contains('t');
        job.has_ended() || job.started().is_some()
    });
    assert!(
        cancelled && job.started().is_none(),
        "{}",
        job.read("stderr")
    );
}

#[test]
#[ignore = "slow"]
fn a_hand_off_whose_wait_for_the_standby_is_cancelled_is_no_grant() {
    let server = server(&[]);
    let url = url(&[server.address()]);
    let lease = String::from_utf8(leasehold(&url, "acquire payroll --ttl 1h").stdout).unwrap();
    let waiter = Job::start(&url, "payroll");
    await_waiters(&server, 1);
    lose_standby(&server);
    let cancel = || server.sql(&format!("SELECT pg_cancel_backend(pid) {STUCK}"));
    thread::scope(|scope| {
        let release = scope.spawn(|| leasehold(&url, &format!("release {}", lease.trim())));
        until("the release has ended", || {
            cancel();
            release.is_finished()
        });
    });
    await_waiters(&server, 0);
    until("the waiter has written since", || cancel().contains('t'));
    assert_eq!(waiter.started(), None);
    reconfigure(&server, "synchronous_standby_names = ''");
    waiter.finish();
}

#[test]
#[ignore = "slow"]
fn an_absent_synchronous_standby_costs_one_backend() {
    let server = server(&[]);
    let url = url(&[server.address()]);
    token(&url, "warm-up");
    lose_standby(&server);
    let run = |job: u32| leasehold(&url, &format!("run job-{job} --no-wait -- true"));
    let last = [0, 1, 2, 3].map(run)[3].clone();
    assert_eq!(server.sql(&format!("SELECT count(*) {STUCK}")).trim(), "1");
    assert!(stderr(&last).contains("synchronous standby"), "{last:?}");
    let report = String::from_utf8(leasehold(&url, "doctor").stdout).unwrap();
    assert!(report.contains("danger: quorum"), "{report}");
    reconfigure(&server, "synchronous_standby_names = ''");
    token(&url, "job-3");
}

#[test]
#[ignore = "slow"]
fn doctor_reports_an_asynchronous_standby_beside_a_synchronous_one() {
    let (primary, first) = with_standby(&[]);
    let url = url(&[primary.address()]);
    let (host, port) = (primary.address().ip(), primary.address().port());
    let source = format!("host={host} port={port} user=postgres application_name=near");
    reconfigure(&first, &format!("primary_conninfo = '{source}'"));
    reconfigure(&primary, "synchronous_standby_names = 'near'");
    until("it is synchronous", || {
        (primary.sql("SELECT sync_state FROM pg_stat_replication")).trim() == "sync"
    });
    assert_eq!(doctor(&url).warnings(), [""; 0]);
    let _second = primary.standby();
    await_standbys(&primary, 2);
    assert_eq!(doctor(&url).warnings(), ["risk: standbys"]);
}

#[test]
#[ignore = "slow"]
fn a_silent_host_costs_no_job() {
    let server = server(&[]);
    let hung = TcpListener::bind("127.0.0.1:0").unwrap();
    let (hung_at, primary) = (hung.local_addr().unwrap(), server.address());
    for url in [url(&[hung_at, primary]), url(&[primary, hung_at])] {
        token(&url, "job --no-wait");
        assert!(doctor(&url).seen("hosts").contains(&hung_at.to_string()));
    }
    token(&url(&[hung_at, primary]), "hourly --once-per 1h");
}

#[test]
#[ignore = "slow"]
fn hosts_that_are_not_one_store_are_refused() {
    let (primary, standby) = with_standby(&[]);
    let (other, route) = (server(&[]), proxy(primary.address()));
    token(&url(&[route.address(), primary.address()]), "two-routes");
    let refused = |hosts: [&PostgresServer; 2], cause: &str| {
        let url = url(&hosts.map(PostgresServer::address));
        let warnings = doctor(&url).warnings();
        assert!(
            warnings.iter().any(|it| it.starts_with("danger")),
            "{cause}"
        );
        // On a busy machine the second host can count as silent.
        until(cause, || {
            let output = leasehold(&url, "run job --no-wait -- true");
            !output.status.success() && stderr(&output).contains(cause)
        });
    };
    refused([&primary, &other], "different PostgreSQL clusters");
    refused([&standby, &other], "different PostgreSQL clusters");
    standby.promote();
    refused([&primary, &standby], "are writable");
}
