//! The driver over the queue algorithm of etcd and ZooKeeper.

use leasehold_tests::schedules::Simulated::{OrderedQueue, QueueSessions};

use super::seeds;

mod claims;
mod cleanups;
mod failures;
mod fixture;
mod long_queues;
mod many_holders;
mod records;
mod revocations;
mod scenes;
mod sessions;
mod takeover;
mod wakeups;

#[test]
fn schedules_pass() {
    OrderedQueue.passes(seeds(OrderedQueue));
}

#[test]
fn schedules_pass_on_sessions() {
    QueueSessions.passes(seeds(QueueSessions));
}

#[test]
fn a_seed_replays() {
    OrderedQueue.replays();
    QueueSessions.replays();
}
