//! The chaos driver on the file store and on Redis.

use std::{
    path::Path,
    thread::sleep,
    time::{Duration, Instant},
};

use leasehold_testkit::{
    checker::Check,
    history::Record,
    proxy::Proxy,
    servers::{Data, RedisServer},
};
use leasehold_tests::{
    chaos::{Actors, Chaos, Fault, Workload, assert_none, dice, now, span},
    holder::file_url,
    is_deep,
    waits::{self, Terms},
};
use tempfile::tempdir;
use tokio::runtime::Runtime;

use crate::common::{ACTOR, HISTORIES};

pub(crate) fn start(url: &str, workload: Workload) -> Actors {
    Actors::start_with(ACTOR, url, workload, dice())
}

/// Ends a run whose faults are over, and returns its checked history.
pub(crate) fn check(actors: Actors) -> Vec<Record> {
    actors.check(&Runtime::new().unwrap(), now(), Path::new(HISTORIES))
}

/// Waits until only the fencing counters are left.
pub(crate) fn nothing_left(server: &RedisServer) {
    let begun = Instant::now();
    loop {
        let keys = server.cli(&["KEYS", "*"]);
        if keys.lines().all(|key| key.contains("}~fence")) {
            return;
        }
        assert!(begun.elapsed() < Duration::from_secs(60), "left: {keys}");
        sleep(Duration::from_millis(50));
    }
}

fn process_faults() -> Chaos<'static> {
    Chaos {
        faults: &[Fault::Kill, Fault::Pause, Fault::Pause],
        proxies: &[],
        span: span(),
        ttl_ms: 1000,
        resets: false,
    }
}

#[test]
fn processes_at_a_file_exclude_each_other_whatever_befalls_them() {
    let home = tempdir().unwrap();
    let mut actors = start(&file_url(home.path()), Workload::MIXED);
    process_faults().run(&mut actors, drop);
    check(actors.with_idle_limit(Duration::from_secs(30)));
}

#[test]
fn processes_at_a_server_exclude_each_other_whatever_befalls_the_network() {
    let (dice, runtime, mut server) = (dice(), Runtime::new().unwrap(), RedisServer::start());
    let proxies = [runtime.block_on(Proxy::start(server.address()))];
    let url = format!("redis://{}", proxies[0].address());
    let mut actors = Actors::start(ACTOR, &url, 4, dice.split());
    let chaos = Chaos {
        faults: &[
            Fault::Kill,
            Fault::Pause,
            Fault::Network(Proxy::cut),
            Fault::Network(Proxy::lose_server),
            Fault::Network(Proxy::lose_client),
            Fault::Network(Proxy::swallow_replies),
            Fault::Partition,
            Fault::Delay,
            Fault::Server,
        ],
        proxies: &proxies,
        ..process_faults()
    };
    chaos.run(&mut actors, |fault| {
        if matches!(fault, Fault::Server) {
            server.pause();
            sleep(dice.millis(1000));
            server.resume();
        }
        if dice.chance(100) {
            server.restart(Data::Kept);
        }
        b04_every_entry_ends_by_itself(&server);
    });
    check(actors);
}

/// No lock, queue or waiter is without an expiry; the fencing counter alone stays.
fn b04_every_entry_ends_by_itself(server: &RedisServer) {
    let keys = server.cli(&["KEYS", "*"]);
    for key in keys.lines().filter(|key| !key.contains("}~fence")) {
        assert_ne!(server.cli(&["PTTL", key]), "-1", "{key} has no expiry");
    }
}

/// The control of these tests: a store that forgets who holds is noticed.
#[test]
fn b34_a_store_that_forgets_is_noticed() {
    let server = RedisServer::start();
    let mut actors = start(&server.url(), Workload::MIXED);
    for round in 1..=40 {
        actors.wait_for_grants(round * 5);
        server.cli(&["FLUSHALL"]);
    }
    let (_, violations) = actors.finish(&Runtime::new().unwrap(), now());
    let overlaps = violations.iter().any(|it| it.check == Check::Overlap);
    assert!(overlaps, "{violations:?}");
}

/// Runs readers, writers and permits under `chaos`, and also checks how long each waited.
fn check_lock_types(url: &str, chaos: Chaos) {
    let (processes, seconds, grace) = if is_deep() { (50, 60, 0) } else { (8, 8, 20) };
    let workload = Workload {
        names: &["rw", "pool", "x"],
        processes,
        ..Workload::MIXED
    };
    let (mut actors, span) = (start(url, workload), Duration::from_secs(seconds));
    let outages = Chaos { span, ..chaos }.run(&mut actors, drop);
    let records = check(actors);
    let terms = Terms {
        ttl: workload.ttl,
        patience: Duration::from_secs(1),
        grace: Duration::from_secs(grace),
    };
    let (longest, violations) = waits::check(&records, &outages, terms);
    eprintln!("{} records, the longest wait {longest:?}", records.len());
    assert_none(&violations, &records, Path::new(HISTORIES));
}

#[test]
fn readers_writers_and_permits_at_a_file_keep_apart_and_nobody_waits_too_long() {
    let home = tempdir().unwrap();
    check_lock_types(&file_url(home.path()), process_faults());
}

#[test]
fn readers_writers_and_permits_at_a_server_keep_apart_and_nobody_waits_too_long() {
    let (runtime, server) = (Runtime::new().unwrap(), RedisServer::start());
    let proxies = [runtime.block_on(Proxy::start(server.address()))];
    let network = [Proxy::cut, Proxy::swallow_replies, Proxy::black_hole].map(Fault::Network);
    let chaos = Chaos {
        faults: &[process_faults().faults, &network].concat(),
        proxies: &proxies,
        // A half-open connection would add the call timeout to a wait.
        resets: true,
        ..process_faults()
    };
    check_lock_types(&format!("redis://{}", proxies[0].address()), chaos);
    nothing_left(&server);
}
