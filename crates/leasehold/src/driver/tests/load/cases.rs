//! The load cases. The tests assert on a few seeds of them, and [`super::floors`] measures them all.

use super::{
    MILLISECOND, SECOND,
    case::{
        Case,
        Change::{Capacity, Fail, Latency, PriorityLane, RoundTrips, WithdrawalCost},
        Locks,
    },
    service::{WAIT, free},
    store::{DEAD, OUTAGES, Outage, SLOW},
};
use crate::{Client, Lock};

pub(super) fn all() -> Vec<Case> {
    let groups = [
        overload(2),
        overload(10),
        vec![short_waits()],
        vec![mixed_waits()],
        vec![mixed_waits_on_a_slow_store()],
        out_of_order(),
        fleets_out_of_order(),
        vec![overload_after_a_stall()],
        changing_overload(),
        overload_of_a_slow_store(),
        little_spare_capacity(),
        vec![costly_withdrawals()],
        hot_name(),
        latency_above_a_second(),
        bursts(),
        short_outage(),
        vec![distant()],
        slow(),
        dead_names(),
        slow_names(),
        rare_calls(),
        few_calls(),
        vec![unlimited_waits()],
        vec![outage_of_a_slow_store()],
        latency_near_the_timeout(),
        outage_with_jitter(),
        vec![timeouts_in_the_tail()],
        vec![mostly_timeouts()],
        vec![slow_after_a_spike()],
        [4, 8, 20].map(spike).to_vec(),
        long_spike(),
        spike_of_a_slow_store(),
        after_an_overload(),
        slower_after_an_outage(),
    ];
    groups.concat()
}

fn waiting<const SECONDS: u32>(client: &Client, number: usize) -> Lock {
    free(client, number).with_wait(SECONDS * SECOND)
}

fn mixed(client: &Client, number: usize) -> Lock {
    free(client, number).with_wait([1, 3, 10][number % 3] * SECOND)
}

fn dead<const NAMES: usize>(client: &Client, number: usize) -> Lock {
    let name = format!("{DEAD}-{}", number % NAMES);
    client.lock(name).with_wait(WAIT)
}

fn slow_name<const NAMES: usize>(client: &Client, number: usize) -> Lock {
    let name = format!("{SLOW}-{}", number % NAMES);
    client.lock(name).with_wait(WAIT)
}

const DEAD_SHARD: Locks = dead::<{ usize::MAX }>;

/// The store can serve 50 grants a second.
pub(super) fn overload(factor: u32) -> Vec<Case> {
    let case = Case::new(format!("{factor}x load"), f64::from(50 * factor), 90).with(Capacity(50));
    vec![case.clone(), case.clients(8)]
}

pub(super) fn short_waits() -> Case {
    let case = Case::new("2.5x load, wait 3 s", 125.0, 90).locks(waiting::<3>);
    case.with(Capacity(50)).clients(3)
}

pub(super) fn mixed_waits() -> Case {
    let case = Case::new("2.5x load, mixed waits", 125.0, 90).locks(mixed);
    case.with(Capacity(50))
}

/// The calls with the shortest wait all time out.
fn mixed_waits_on_a_slow_store() -> Case {
    let case = Case::new("latency 1.5 s, mixed waits", 25.0, 60).locks(mixed);
    case.at(10, Latency(1500, 0))
}

/// An acquire on etcd takes a varying number of requests. PostgreSQL has a connection for renewals.
pub(super) fn out_of_order() -> Vec<Case> {
    let case = |name, capacity| Case::new(name, 70.0, 70).with(Capacity(capacity));
    let round_trips = case("overload, 1-3 round trips", 50).with(RoundTrips(3));
    let lane = case("overload, priority lane", 10).with(PriorityLane);
    vec![round_trips.clone(), round_trips.clients(4), lane]
}

/// Each client gets so few grants that its window stays near the minimum.
fn fleets_out_of_order() -> Vec<Case> {
    let case = |name, capacity| {
        Case::new(name, 50.0, 70)
            .with(Capacity(capacity))
            .clients(8)
    };
    vec![
        case("2x load, priority lane", 25).with(PriorityLane),
        case("overload, 1-5 round trips", 40).with(RoundTrips(5)),
    ]
}

pub(super) fn overload_after_a_stall() -> Case {
    let case = Case::new("2x load after a stall", 100.0, 80).long_locks(false);
    let case = case.with(Capacity(50)).with(Fail(Outage::Stall, 8));
    case.clients(8)
}

/// The overload begins gradually, gets worse, or ends.
fn changing_overload() -> Vec<Case> {
    let case = |name, capacity| Case::new(name, 60.0, 70).with(Capacity(capacity));
    let ends = case("overload ends", 25).at(40, Capacity(500));
    let ends_slow = case("overload ends, latency 2 s", 25).at(30, Capacity(500));
    let worsens = case("overload worsens", 40).at(30, Capacity(15));
    vec![
        case("1.2x load", 50).clients(4),
        ends.clients(4),
        ends_slow.clients(4).at(30, Latency(2000, 0)),
        worsens.clients(3),
    ]
}

fn overload_of_a_slow_store() -> Vec<Case> {
    let case = |latency| {
        let case = Case::new(format!("overload, latency {latency} ms"), 60.0, 80);
        let case = case.with(Latency(latency, 0)).at(15, Capacity(25));
        case.clients(4)
    };
    vec![case(500), case(1400)]
}

pub(super) fn little_spare_capacity() -> Vec<Case> {
    let case = |outage| {
        let case = Case::new(format!("{outage:?} 12 s, 1.5x capacity"), 100.0, 45);
        case.with(Capacity(150)).with(Fail(outage, 12))
    };
    let cases = [1, 8].map(|clients| OUTAGES.map(|it| case(it).clients(clients)));
    cases.concat()
}

/// One client of a fleet, with its share of the store. Its calls do not fill its window.
pub(super) fn costly_withdrawals() -> Case {
    let case = Case::new("Silence 12 s, 1.5x capacity, costly withdrawals", 12.0, 100);
    let case = case.with(Capacity(18)).with(WithdrawalCost(3));
    case.with(Fail(Outage::Silence, 12))
}

pub(super) fn hot_name() -> Vec<Case> {
    let case = |(clients, latency, rate)| {
        let case = Case::new(format!("hot name, latency {latency} ms"), rate, 20);
        let case = case.locks(|client, _| free(client, 0));
        case.with(Latency(latency, 0)).clients(clients)
    };
    Vec::from([(1, 10, 120.0), (8, 10, 120.0), (8, 50, 100.0)].map(case))
}

pub(super) fn latency_above_a_second() -> Vec<Case> {
    let case = Case::new("latency 1.2 s", 100.0, 50).with(Latency(1200, 0));
    vec![case.clone(), case.clients(8)]
}

pub(super) fn bursts() -> Vec<Case> {
    let burst = |name, calls| Case::scripted(name, std::iter::repeat_n(0, calls));
    vec![
        burst("burst", 50_000).with(Capacity(10_000)),
        burst("burst, latency 1.2 s", 256).with(Latency(1200, 0)),
    ]
}

pub(super) fn short_outage() -> Vec<Case> {
    let case = |outage| {
        let case = Case::new(format!("{outage:?} 3 s"), 100.0, 10);
        case.with(Capacity(300)).with(Fail(outage, 3))
    };
    let outages = [Outage::Stall, Outage::Refusal];
    let cases = [1, 8].map(|clients| outages.map(|it| case(it).clients(clients)));
    cases.concat()
}

pub(super) fn distant() -> Case {
    Case::new("distant store", 500.0, 10).distance(300 * MILLISECOND)
}

pub(super) fn slow() -> Vec<Case> {
    let case = |(latency, jitter, rate)| {
        Case::new(format!("latency {latency}+{jitter} ms"), rate, 30).with(Latency(latency, jitter))
    };
    Vec::from([(800, 0, 60.0), (1000, 2000, 20.0), (4500, 0, 8.0)].map(case))
}

pub(super) fn dead_names() -> Vec<Case> {
    let case = |name, rate, dead_rate, dead| {
        let case = Case::new(name, rate, 60).long_locks(false);
        case.beside(dead_rate, 0..60, dead)
    };
    vec![
        case("dead shard", 67.0, 33.0, DEAD_SHARD),
        case("1 hung name", 0.1, 8.0, dead::<1>),
        case("30 hung names", 0.1, 8.0, dead::<30>),
        case("dead shard, few others", 0.3, 14.0, DEAD_SHARD),
    ]
}

/// A probe of such a name is answered late, as on a full store.
fn slow_names() -> Vec<Case> {
    vec![
        Case::new("slow shard", 20.0, 60).beside(20.0, 0..60, slow_name::<{ usize::MAX }>),
        Case::new("1 slow name", 0.1, 60).beside(8.0, 0..60, slow_name::<1>),
    ]
}

pub(super) fn rare_calls() -> Vec<Case> {
    let case = |(dead_rate, stall)| {
        let name = format!("rare calls, {dead_rate} dead/s, stall {stall} s");
        let case = Case::scripted(name, [15, 20, 60].into_iter()).long_locks(stall > 0);
        let case = case.with(Fail(Outage::Stall, stall));
        case.beside(dead_rate, 0..65, DEAD_SHARD)
    };
    Vec::from([(14.0, 0), (40.0, 0), (20.0, 8)].map(case))
}

pub(super) fn few_calls() -> Vec<Case> {
    let case = |outage| {
        let case = Case::scripted(format!("few calls, {outage:?} 100 s"), 0..110);
        case.long_locks(false).with(Fail(outage, 100))
    };
    OUTAGES.map(case).to_vec()
}

pub(super) fn unlimited_waits() -> Case {
    let case = Case::new("unlimited waits", 1.0, 40).with(Latency(3000, 0));
    let case = case.locks(|client, number| client.lock(format!("patient-{number}")));
    case.beside(100.0, 0..40, free)
}

pub(super) fn outage_of_a_slow_store() -> Case {
    let case = Case::new("Silence 8 s, latency 800+1500 ms", 30.0, 50).with(Latency(800, 1500));
    case.at(10, Fail(Outage::Silence, 8))
}

pub(super) fn latency_near_the_timeout() -> Vec<Case> {
    let case = |outage, (before, seconds)| {
        let name = format!("{outage:?} {seconds} s, latency {before} to 4000 ms");
        let case = Case::new(name, 8.0, seconds + 30).with(Latency(before, 0));
        case.at(10, Fail(outage, seconds)).at(10, Latency(4000, 0))
    };
    let cases = OUTAGES.map(|outage| [(4000, 8), (4000, 45), (1, 15)].map(|it| case(outage, it)));
    cases.concat()
}

/// An acquire takes up to 90 % of its wait.
pub(super) fn outage_with_jitter() -> Vec<Case> {
    let case = |outage, seconds| {
        let name = format!("{outage:?} {seconds} s, 1-4 slow round trips");
        let case = Case::new(name, 25.0, 45).locks(waiting::<2>);
        let case = case.with(Latency(450, 0)).with(RoundTrips(4));
        case.at(10, Fail(outage, seconds))
    };
    let cases = OUTAGES.map(|outage| [1, 8].map(|it| case(outage, it)));
    cases.concat()
}

/// One reply in eleven comes after the timeout.
pub(super) fn timeouts_in_the_tail() -> Case {
    Case::new("latency 2000+3300 ms", 10.0, 60).with(Latency(2000, 3300))
}

/// Two replies in five come before the timeout.
pub(super) fn mostly_timeouts() -> Case {
    Case::new("latency 3000+5000 ms", 10.0, 150).with(Latency(3000, 5000))
}

pub(super) fn slow_after_a_spike() -> Case {
    let case = Case::new("spike to 3 s, then 800+1000 ms", 25.0, 45).locks(waiting::<2>);
    case.at(10, Latency(3000, 0)).at(20, Latency(800, 1000))
}

pub(super) fn spike(seconds: u32) -> Case {
    let case = Case::new(format!("spike to 2.5 s for {seconds} s"), 25.0, 45);
    let case = case.locks(waiting::<2>).at(10, Latency(2500, 0));
    case.at(10 + seconds, Latency(1400, 0))
}

pub(super) fn long_spike() -> Vec<Case> {
    let case = |after| {
        let case = Case::new(format!("spike to 6 s, then {after} ms"), 25.0, 70);
        case.at(10, Latency(6000, 0)).at(30, Latency(after, 0))
    };
    vec![case(2), case(2000)]
}

fn spike_of_a_slow_store() -> Vec<Case> {
    let case = |name| Case::new(name, 25.0, 50).locks(waiting::<2>);
    let steady = case("spike from 1 s to 3.5 s").with(Latency(1000, 0));
    let jitter = case("spike, 1-4 slow round trips").with(RoundTrips(4));
    vec![
        steady.at(15, Latency(3500, 0)).at(23, Latency(1000, 0)),
        jitter.at(10, Latency(2500, 0)).at(18, Latency(450, 0)),
    ]
}

/// The client is still throttled when its trouble changes.
fn after_an_overload() -> Vec<Case> {
    let slow = Case::new("overload ends, latency 4 s", 60.0, 70).with(Capacity(10));
    let spike = Case::new("overload, spike, then 700 ms", 30.0, 70).locks(waiting::<2>);
    let spike = spike.with(Capacity(15)).at(25, Capacity(500));
    let burst = Case::scripted("burst after an overload", std::iter::repeat_n(45, 256));
    let burst = burst
        .with(Capacity(10))
        .beside(60.0, 0..25, |client, it| free(client, 1000 + it));
    let shard = Case::new("dead shard after an overload", 0.3, 120).with(Capacity(10));
    let shard = shard.beside(40.0, 0..120, |client, it| match it {
        ..1000 => free(client, 1000 + it),
        _ => DEAD_SHARD(client, it),
    });
    vec![
        slow.at(30, Capacity(500)).at(30, Latency(4000, 0)),
        spike.at(25, Latency(3000, 0)).at(37, Latency(700, 0)),
        burst.at(40, Capacity(5000)).at(40, Latency(1200, 0)),
        shard.at(25, Capacity(500)),
    ]
}

/// The withdrawals from the outage have to drain at the higher latency.
fn slower_after_an_outage() -> Vec<Case> {
    let case = |(latency, jitter)| {
        let name = format!("Silence 15 s, then {latency}+{jitter} ms");
        let case = Case::new(name, 32.0, 50).with(Fail(Outage::Silence, 15));
        case.with(Latency(latency, jitter))
    };
    Vec::from([(150, 0), (400, 0), (50, 1000), (1500, 0)].map(case))
}
