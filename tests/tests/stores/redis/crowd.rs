//! Sixty-four waiters in eight processes on one lock.

use std::time::{Duration, Instant};

use leasehold_testkit::{
    pushes::LossyPushes,
    servers::{Data, RedisServer},
    sim::dice::Dice,
};
use leasehold_tests::{
    chaos::{Actors, Workload, grants},
    holder::Holder,
};
use tokio::runtime::Runtime;

use crate::faults::chaos::{self, check, nothing_left};

const WAITERS: usize = 64;
/// Far more than anything takes that ends at all.
const LONG: Duration = Duration::from_secs(60);

fn start(url: &str, cycles: usize, ttl_seconds: u64) -> Actors {
    let workload = Workload {
        tasks: WAITERS / Workload::CONTENDED.processes,
        cycles,
        ttl: Duration::from_secs(ttl_seconds),
        hold_ms: Some(5),
        ..Workload::CONTENDED
    };
    chaos::start(url, workload)
}

/// How many commands clients sent; those that scripts gave are not among these.
fn client_calls(server: &RedisServer) -> u64 {
    let sent = [
        "evalsha",
        "eval",
        "subscribe",
        "info",
        "role",
        "script|exists",
        "script|load",
        "client|id",
        "hello",
    ];
    super::cost::calls_of(server, &sent)
}

#[test]
fn everybody_gets_its_turn_and_a_hand_off_costs_two_calls() {
    assert_calls_per_grant(9, 2);
}

/// A brief hold ends before the hand-off's nine seconds are extended to the full TTL.
#[test]
fn a_hand_off_with_a_longer_ttl_costs_two_calls_too() {
    assert_calls_per_grant(30, 2);
}

fn assert_calls_per_grant(ttl_seconds: u64, expected: u64) {
    let server = RedisServer::start();
    let records = check(start(&server.url(), 32, ttl_seconds).without_errors());
    let holds = grants(&records);
    assert_eq!(holds.len(), WAITERS * 32);
    let waited = Duration::from_nanos(holds[holds.len() - 1].2 - records[0].at).as_secs();
    nothing_left(&server);
    let calls = client_calls(&server);
    let grants = holds.len() as u64;
    eprintln!("{calls} calls for {grants} grants");
    // On a machine so slow that a turn takes seconds, each waiter shows every three that it lives.
    let alive = waited / 2 * WAITERS as u64;
    assert!(
        calls * 10 <= grants * (expected * 10 + 1) + alive * 10,
        "{calls} calls for {grants} grants"
    );
}

/// Whoever misses that it was served finds out by asking, soon, and in its turn.
#[test]
#[ignore = "slow"]
fn b11_everybody_gets_its_turn_though_pushes_are_lost() {
    let deep = std::env::var_os("LEASEHOLD_DEEP").is_some();
    let (cycles, protocols) = if deep { (32, 2..=3) } else { (3, 3..=3) };
    let (server, runtime) = (RedisServer::start(), Runtime::new().unwrap());
    for protocol in protocols {
        let proxy = LossyPushes::start(server.address(), Dice::new(protocol), 100);
        let proxy = runtime.block_on(proxy);
        let url = format!("redis://{}?resp={protocol}", proxy.address());
        let records = check(start(&url, cycles, 3));
        let holds = grants(&records);
        assert_eq!(holds.len(), WAITERS * cycles);
        assert!(proxy.lost() > 0);
        // FIFO: nobody is passed by more than all others, give or take some.
        for (place, (process, asked, _)) in holds.iter().enumerate() {
            let passed = holds[..place].iter().filter(|it| it.2 > *asked).count();
            assert!(
                passed <= 2 * WAITERS,
                "{passed} passed {process} at {asked}"
            );
        }
        nothing_left(&server);
    }
}

#[test]
#[ignore = "slow"]
fn b12_nobody_is_left_behind_by_kills_restarts_and_cut_connections() {
    let mut server = RedisServer::start_with(&["--appendfsync", "always"]);
    let mut actors = start(&server.url(), 12, 2);
    actors.wait_for_grants(WAITERS);
    actors.kill_one();
    actors.wait_for_grants(WAITERS * 2);
    server.cli(&["SCRIPT", "FLUSH"]);
    server.cli(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    actors.wait_for_grants(WAITERS * 3);
    server.cli(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    actors.kill_one();
    server.restart(Data::Kept);
    actors.wait_for_grants(WAITERS * 4);
    server.pause();
    std::thread::sleep(Duration::from_millis(300));
    server.resume();
    assert!(grants(&check(actors)).len() >= WAITERS * 12);
    nothing_left(&server);
}

/// The next in line holds soon after the lease of a killed holder ends. A busy machine only makes
/// it later: the best of a few counts.
#[test]
fn b12_a_killed_holder_is_followed_when_its_ttl_ends() {
    const PROGRAM: &str = env!("CARGO_BIN_EXE_holder");
    const ENOUGH: Duration = Duration::from_millis(500);
    let server = RedisServer::start();
    let url = server.url();
    let mut late = Vec::new();
    while late.last().is_none_or(|late| *late >= ENOUGH) {
        assert!(late.len() < 8, "{late:?} after the end of the lease");
        let mut first = Holder::start(PROGRAM, &[&url, "hold", "a", "2000"]);
        first.expect("held");
        let second = Holder::start(PROGRAM, &[&url, "hold", "a", "2000"]);
        let waits = || server.cli(&["KEYS", "*~queue:*"]);
        let begun = Instant::now();
        while waits().is_empty() {
            assert!(begun.elapsed() < LONG);
        }
        first.kill();
        let left: u64 = server.cli(&["PTTL", "lock:a"]).parse().unwrap_or(0);
        let killed = Instant::now();
        second.expect("held");
        late.push(killed.elapsed().saturating_sub(Duration::from_millis(left)));
    }
}
