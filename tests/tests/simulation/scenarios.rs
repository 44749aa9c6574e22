//! Batches, lost commits, overflowing queues and backpressure, each under random faults.

use leasehold_tests::{schedules::Simulated, sim_register::Scenario};

fn passes(scenario: Scenario) {
    let store = Simulated::Batched(scenario);
    // These schedules are long, so the deep tier multiplies them less.
    let count = store.few().max(super::seeds(store).end / 5);
    // FIFO order and needless losses are checked only without faults: run both kinds.
    assert_ne!(store.plan(3).is_calm(), store.plan(4).is_calm());
    store.passes(3..3 + count);
}

#[test]
fn schedules_pass_when_batches_fail_as_a_whole() {
    passes(Scenario::Batches);
}

#[test]
fn schedules_pass_when_commits_are_lost() {
    passes(Scenario::Failover);
}

#[test]
fn schedules_pass_when_the_queue_overflows() {
    passes(Scenario::Overflow);
}

#[test]
fn schedules_pass_under_overload() {
    passes(Scenario::Overload);
}

#[test]
fn waiters_keep_their_order_when_a_full_queue_expires() {
    // In the second, a writer waits behind a reader.
    for seed in [81, 114, 116] {
        Simulated::Batched(Scenario::Overflow).passes(seed..seed + 1);
    }
}
