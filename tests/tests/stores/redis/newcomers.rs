//! A few holders of every lock type on stock deployments, and newcomers that arrive during an outage.
//! A newcomer knows nothing of the former server, and is often the first to reach the next.

#![allow(clippy::disallowed_methods)] // an outage has a duration

use std::{thread, time::Duration};

use leasehold_testkit::{
    checker::{Check, Violation},
    history::{Record, What},
    servers::{Data, RedisCluster, RedisServer, SentinelSet},
    sim::dice::Dice,
};
use leasehold_tests::chaos::{Actors, Workload, now};

use super::rollbacks::check_history_except;
use crate::common::ACTOR;

/// All names are in one slot of a cluster, and have the default TTL.
const HOLDERS: Workload = Workload {
    names: &["a{s}", "rw{s}", "pool{s}", "leader{s}", "x{s}+y{s}"],
    processes: 2,
    tasks: 2,
    cycles: 0,
    ttl: Duration::ZERO,
    hold_ms: Some(3000),
};

/// About half of these holds last through a failover.
const LONG_HOLDERS: Workload = Workload {
    hold_ms: Some(55_000),
    ..HOLDERS
};

const NEWCOMER: Workload = Workload {
    processes: 1,
    tasks: 3,
    cycles: 1,
    hold_ms: Some(500),
    ..HOLDERS
};

/// After so long, the holders reconnect less often than a newcomer tries to connect.
const OUTAGE: Duration = Duration::from_secs(2);

fn progress(actors: &mut Actors, grants: usize) {
    let before = actors.grants();
    actors.wait_for_grants(before + grants);
}

/// A rollback restores a reader or a permit whose client has exited, and others join it under its old
/// token. The manual names this exception.
fn is_restored_phase(violation: &Violation) -> bool {
    let later = violation.seen.rsplit("; then ").next().unwrap();
    violation.check == Check::TokenOrder && !later.contains("(Exclusive)")
}

/// The test kit loads the acquire scripts into each server, but no real replica has them.
fn flush_scripts(server: &RedisServer) {
    server.cli(&["SCRIPT", "FLUSH"]);
}

/// Counts the holds that began on a short lease as one of the long `outages` did, and could never
/// extend it. The manual names this exception too.
fn interrupted_hand_offs(history: &[Record], outages: &[u64]) -> usize {
    const SECOND: u64 = 1_000_000_000;
    let is_interrupted = |grant: &&Record| {
        let What::Granted { deadline, .. } = grant.what else {
            return false;
        };
        let is_own = |it: &&Record| (&it.process, it.op) == (&grant.process, grant.op);
        let mut own = history.iter().filter(is_own);
        // A multi-lock has a grant for each name, but only one loss.
        let is_counted =
            |it: &Record| matches!(&it.what, What::Asked { name, .. } if name != "y{s}");
        (5 * SECOND..=9 * SECOND).contains(&deadline.saturating_sub(grant.at))
            && (outages.iter()).any(|it| (it - SECOND / 4..it + SECOND).contains(&grant.at))
            && own.clone().any(is_counted)
            && own.any(|it| it.what == What::Release { deadline } && it.at >= deadline)
    };
    history.iter().filter(is_interrupted).count()
}

/// `outages` has the start of each outage that outlasts a short lease.
fn check(mut actors: Actors, outages: &[u64]) {
    let errors = actors.stop().iter();
    let losses = Vec::from_iter(errors.filter(|it| it.starts_with("error Lost")).cloned());
    let history = check_history_except(actors, is_restored_phase);
    let accepted = interrupted_hand_offs(&history, outages);
    assert_eq!(losses.len(), accepted, "{losses:#?}");
}

/// The server keeps only what `SAVE` has written, and its user has these `permissions`.
fn crash_thirty_times(permissions: &[&str], data: Data) {
    let user = ["--user", "app", "on", ">secret", "~*", "&*"];
    let settings = [
        &["--appendonly", "no", "--save", ""],
        &user[..],
        permissions,
    ]
    .concat();
    let mut server = RedisServer::start_with(&settings);
    let url = format!("redis://app:secret@{}", server.address());
    let mut actors = Actors::start_with(ACTOR, &url, HOLDERS, Dice::new(now()));
    progress(&mut actors, 5);
    for _ in 0..30 {
        server.cli(&["SAVE"]);
        progress(&mut actors, 3);
        server.kill();
        actors.add(NEWCOMER);
        thread::sleep(OUTAGE);
        server.start_again(data);
        progress(&mut actors, 8);
    }
    check(actors, &[]);
}

#[test]
#[ignore = "slow"]
fn no_holder_is_stopped_or_joined_on_an_emptied_server() {
    crash_thirty_times(&["+@all"], Data::Lost);
}

#[test]
#[ignore = "slow"]
fn no_holder_is_stopped_or_joined_after_a_rollback() {
    crash_thirty_times(&["+@all"], Data::Kept);
}

#[test]
#[ignore = "slow"]
fn no_holder_is_stopped_or_joined_without_info() {
    crash_thirty_times(&["+@all", "-@dangerous"], Data::Kept);
}

/// `fail_over` kills the primary, and returns when the deployment is whole again.
fn fail_over_ten_times(url: &str, mut fail_over: impl FnMut() + Send) {
    let mut actors = Actors::start_with(ACTOR, url, LONG_HOLDERS, Dice::new(now()));
    let mut outages = Vec::new();
    for _ in 0..10 {
        progress(&mut actors, 2);
        outages.push(now());
        thread::scope(|scope| {
            scope.spawn(&mut fail_over);
            thread::sleep(OUTAGE);
            actors.add(NEWCOMER);
        });
    }
    check(actors, &outages);
}

#[test]
#[ignore = "slow"]
fn no_holder_is_stopped_or_joined_with_the_stock_timeouts_of_sentinel() {
    let mut set = SentinelSet::start();
    for (name, millis) in [
        ("down-after-milliseconds", "30000"),
        ("failover-timeout", "180000"),
    ] {
        set.tell_all(&["SENTINEL", "SET", "main", name, millis]);
    }
    // Only one stands for election, because a split vote would delay the failover for six minutes.
    set.tell_all(&["SENTINEL", "SET", "main", "quorum", "4"]);
    set.tell(&["SENTINEL", "SET", "main", "quorum", "2"]);
    (0..3).for_each(|index| flush_scripts(set.server(index)));
    fail_over_ten_times(&set.url(), || {
        let former = set.primary();
        set.kill_primary();
        // Sentinel would correct a replica's restored setting only after its failover-timeout.
        let port = set.server(set.primary()).address().port().to_string();
        set.server(former).cli(&["REPLICAOF", "127.0.0.1", &port]);
        set.wait_until_whole();
    });
}

#[test]
#[ignore = "slow"]
fn no_holder_is_stopped_or_joined_with_the_stock_timeouts_of_a_cluster() {
    let mut cluster = RedisCluster::start();
    (0..6).for_each(|index| flush_scripts(cluster.server(index)));
    fail_over_ten_times(&cluster.url(), || {
        // A restarted server has the test kit's timeout again.
        for server in (0..6).map(|index| cluster.server(index)) {
            server.cli(&["CONFIG", "SET", "cluster-node-timeout", "15000"]);
        }
        cluster.kill_primary("{s}");
        cluster.wait_until_whole();
    });
}
