//! Every fault of a minority of the nodes, one after another, under load.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use leasehold_testkit::{servers::Data, sim::dice::Dice};
use leasehold_tests::chaos::Workload;
use tokio::runtime::Runtime;

use self::Fault::{BlackHole, Cut, Delay, Flush, Kill, Pause, Restart, RestartEmpty};
use super::{Nodes, is_deep, size};
use crate::faults::chaos::{check, start};

const WORKLOAD: Workload = Workload {
    names: &["a", "b", "c"],
    processes: 6,
    hold_ms: Some(5),
    ..Workload::CONTENDED
};

/// How long a restarted node is excluded from the quorum, and a little more.
const QUARANTINE: Duration = Duration::from_secs(14);

#[derive(Clone, Copy, Debug)]
enum Fault {
    Pause,
    Kill,
    BlackHole,
    Delay,
    Cut,
    RestartEmpty,
    Restart,
    Flush,
}

/// `quick`, or in the deep tier all faults but a flush.
fn faults(quick: &[Fault]) -> &[Fault] {
    let all = &[Pause, Kill, BlackHole, Delay, Cut, RestartEmpty, Restart];
    if is_deep() { all } else { quick }
}

/// Deletes the locks on random nodes among `victims`, for `span`.
fn delete_locks(nodes: &Nodes, victims: &[usize], dice: &Dice, span: Duration, pause_ms: u64) {
    let begun = Instant::now();
    while begun.elapsed() < span {
        nodes.0.0[dice.pick(victims)].cli(&["DEL", "lock:a", "lock:b", "lock:c"]);
        sleep(Duration::from_millis(pause_ms));
    }
}

/// Injects faults into a largest minority of `count` nodes, until each has occurred and there were
/// `enough` grants. With `deletes`, locks are deleted from the other nodes meanwhile.
fn run(count: usize, faults: &[Fault], enough: usize, deletes: bool) {
    let (mut nodes, runtime, dice) = (Nodes::start(count), Runtime::new().unwrap(), Dice::new(20));
    let (proxies, url) = runtime.block_on(nodes.behind_proxies());
    let mut actors = start(&format!("{url}?max_ttl=1s"), WORKLOAD);
    let (begun, span, mut round) = (Instant::now(), Duration::from_millis(800), 0);
    while round < faults.len() || actors.grants() < enough {
        assert!(begun.elapsed() < Duration::from_secs(1_800), "too slow");
        let fault = faults[round % faults.len()];
        let mut order = Vec::from_iter(0..count);
        order.sort_by_cached_key(|_| dice.below(u64::MAX));
        let (faulty, others) = order.split_at(count / 2);
        for &at in faulty {
            match fault {
                Pause => nodes.server(at).pause(),
                Kill | RestartEmpty => nodes.server(at).kill(),
                BlackHole => proxies[at].black_hole(),
                Delay => proxies[at].delay(Duration::from_millis(500)),
                Cut => proxies[at].cut(),
                Restart => nodes.server(at).restart(Data::Kept),
                Flush => drop(nodes.server(at).cli(&["FLUSHALL"])),
            }
        }
        if deletes {
            delete_locks(&nodes, others, &dice, span, 10);
        } else {
            sleep(span);
        }
        for &at in faulty {
            match fault {
                Pause => nodes.server(at).resume(),
                Kill => nodes.server(at).start_again(Data::Kept),
                RestartEmpty => nodes.server(at).start_again(Data::Lost),
                BlackHole | Delay => proxies[at].recover(),
                Cut | Restart | Flush => {}
            }
        }
        // These nodes must be back in the quorum before others fail.
        let is_excluded = matches!(fault, Kill | RestartEmpty | Restart | Flush);
        sleep(if is_excluded { QUARANTINE } else { span / 4 });
        round += 1;
    }
    if deletes {
        actors = actors.at_a_store_that_forgets();
    }
    check(actors);
}

#[test]
fn b16_b20_whatever_befalls_one_of_three_one_holds_and_tokens_rise() {
    let faults = faults(&[Pause, BlackHole, Delay, Cut, Restart]);
    run(3, faults, size(60, 12_000), false);
}

#[test]
#[ignore = "slow"]
fn tokens_rise_whatever_befalls_one_of_three_while_locks_vanish_from_the_others() {
    let faults = [faults(&[Pause]), &[Flush]].concat();
    run(3, &faults, size(60, 12_000), true);
}

#[test]
fn b16_b20_whatever_befalls_two_of_five_one_holds_and_tokens_rise() {
    run(5, faults(&[Pause, BlackHole]), size(40, 4_000), false);
}

#[test]
#[ignore = "slow"]
fn fencing_tokens_are_unique_and_in_order_even_while_locks_vanish() {
    let (nodes, runtime, dice) = (Nodes::start(3), Runtime::new().unwrap(), Dice::new(20));
    let (_proxies, url) = runtime.block_on(nodes.behind_proxies());
    let names = &["a"];
    let mut actors = start(&format!("{url}?max_ttl=1s"), Workload { names, ..WORKLOAD });
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_secs(6) || actors.grants() < 100 {
        assert!(begun.elapsed() < Duration::from_secs(120), "too slow");
        delete_locks(&nodes, &[0, 1, 2], &dice, Duration::from_secs(1), 3);
    }
    check(actors.at_a_store_that_forgets());
}
