//! A few holders of every lock type on stock deployments, and newcomers that arrive during an outage.
//! A newcomer knows nothing of the former server, and is often the first to reach the next.

#![allow(clippy::disallowed_methods)] // an outage has a duration

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    thread,
    time::Duration,
};

use leasehold::backend::Mode;
use leasehold_testkit::{
    checker::{Check, Violation},
    history::{Record, What},
    servers::{Data, RedisCluster, RedisServer, SentinelSet},
    sim::dice::Dice,
};
use leasehold_tests::chaos::{Actors, Workload, now};

use super::rollbacks::check_history_except;
use crate::common::{ACTOR, rounds};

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

/// The records of each hold, by process and operation. The two names of a multi-lock are one hold.
fn holds(history: &[Record]) -> BTreeMap<(&str, u64), Vec<&Record>> {
    let is_second = |it: &&Record| matches!(&it.what, What::Asked { name, .. } if name == "y{s}");
    let seconds = BTreeSet::from_iter(history.iter().filter(is_second).map(key));
    let mut holds = BTreeMap::<_, Vec<_>>::new();
    for record in history {
        let op = record.op - u64::from(seconds.contains(&key(record)));
        holds
            .entry((&*record.process, op))
            .or_default()
            .push(record);
    }
    holds
}

fn key(record: &Record) -> (&str, u64) {
    (&record.process, record.op)
}

/// Whether a name of `hold` began on a short lease that one of the `outages` kept it from extending.
/// The manual names this exception too.
fn is_interrupted_hand_off(hold: &[&Record], outages: &[Range<u64>]) -> bool {
    const SHORT_LEASE: u64 = 9_000_000_000;
    hold.iter().any(|grant| {
        let What::Granted { deadline, .. } = grant.what else {
            return false;
        };
        let has_expired = |it: &&Record| {
            it.op == grant.op && it.what == What::Release { deadline } && it.at >= deadline
        };
        deadline <= grant.at + SHORT_LEASE
            && (outages.iter()).any(|it| it.start < deadline && grant.at < it.end)
            && hold.iter().any(has_expired)
    })
}

/// `outages` has each outage that outlasts a short lease.
fn check(mut actors: Actors, outages: &[Range<u64>]) {
    let errors = actors.stop().iter();
    let losses = Vec::from_iter(errors.filter(|it| it.starts_with("error Lost")).cloned());
    let history = check_history_except(actors, is_restored_phase);
    let (excused, mut others): (Vec<_>, Vec<_>) =
        (holds(&history).into_values()).partition(|it| is_interrupted_hand_off(it, outages));
    let is_named = |it: &&Record| matches!(&it.what, What::Asked { name, .. } if losses.iter().any(|it| it.contains(name)));
    others.retain(|hold| hold.iter().any(is_named));
    let others = Vec::from_iter(others.iter().map(|it| format!("{it:?}")));
    assert!(
        losses.len() == excused.len(),
        "{losses:#?}\noutages: {outages:?}\nexcused: {excused:?}\nother holds of those names:\n{}",
        others.join("\n")
    );
}

#[test]
fn only_a_short_lease_that_an_outage_has_outlasted_is_excused() {
    // The first name has its full TTL. The second has a lease of `lease` seconds from second 10.
    let is_excused = |lease: u64, extension: u64, outage: Range<u64>| {
        let seconds = |count: u64| count * 1_000_000_000;
        let mut history = Vec::new();
        for (op, name, lease, extension) in [(1, "x{s}", 30, 0), (2, "y{s}", lease, extension)] {
            let (name, manner, renewed) = (name.into(), Mode::Exclusive.into(), true);
            let (token, deadline) = (1, seconds(10 + lease));
            let last = deadline + seconds(extension);
            let records = [
                (
                    0,
                    What::Asked {
                        name,
                        manner,
                        renewed,
                    },
                ),
                (10, What::Granted { token, deadline }),
                (39, What::Release { deadline: last }),
            ];
            history.extend(records.map(|(at, what)| Record {
                at: seconds(at),
                process: "p".into(),
                op,
                what,
            }));
        }
        let outage = seconds(outage.start)..seconds(outage.end);
        let holds = Vec::from_iter(holds(&history).into_values());
        assert_eq!(holds.len(), 1);
        is_interrupted_hand_off(&holds[0], &[outage])
    };
    assert!(is_excused(8, 0, 12..45));
    assert!(!is_excused(8, 5, 12..45), "it was extended");
    assert!(!is_excused(20, 0, 12..45), "the lease is not short");
    assert!(!is_excused(8, 0, 19..45), "it had expired before");
    assert!(!is_excused(8, 0, 1..9), "the outage was over");
}

/// The server keeps only what `SAVE` has written, and its user has these `permissions`.
fn crash_repeatedly(permissions: &[&str], data: Data) {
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
    for _ in 0..rounds(8, 30) {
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
    crash_repeatedly(&["+@all"], Data::Lost);
}

#[test]
#[ignore = "slow"]
fn no_holder_is_stopped_or_joined_after_a_rollback() {
    crash_repeatedly(&["+@all"], Data::Kept);
}

#[test]
#[ignore = "slow"]
fn no_holder_is_stopped_or_joined_without_info() {
    crash_repeatedly(&["+@all", "-@dangerous"], Data::Kept);
}

/// `fail_over` kills the primary, and returns when the deployment is whole again.
fn fail_over_repeatedly(url: &str, mut fail_over: impl FnMut() + Send) {
    let mut actors = Actors::start_with(ACTOR, url, LONG_HOLDERS, Dice::new(now()));
    let mut outages = Vec::new();
    for _ in 0..rounds(3, 10) {
        progress(&mut actors, 2);
        let began = now();
        thread::scope(|scope| {
            scope.spawn(&mut fail_over);
            thread::sleep(OUTAGE);
            actors.add(NEWCOMER);
        });
        outages.push(began..now());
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
    fail_over_repeatedly(&set.url(), || {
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
    fail_over_repeatedly(&cluster.url(), || {
        // A restarted server has the test kit's timeout again.
        for server in (0..6).map(|index| cluster.server(index)) {
            server.cli(&["CONFIG", "SET", "cluster-node-timeout", "15000"]);
        }
        cluster.kill_primary("{s}");
        cluster.wait_until_whole();
    });
}
