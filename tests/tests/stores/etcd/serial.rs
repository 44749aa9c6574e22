//! Seeded operations have the same outcomes in etcd's batches as one by one on the memory store.

use std::{collections::BTreeSet, time::Duration};

use leasehold::{Client, Guard, backend::memory::Memory};
use leasehold_testkit::{UnlessBusy, servers::EtcdCluster, sim::dice::Dice};
use tokio::task::JoinSet;

use crate::common::connect_here;

const LONG: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Operation {
    Write,
    Read,
    Release,
    /// Waits for the lock and releases it.
    Cycle,
}

/// The fencing token of a grant, and its guard if it is kept.
type Grant = (u64, Option<Guard>);

impl Operation {
    fn start(
        self,
        client: &Client,
        name: &str,
        held: &mut Vec<Guard>,
    ) -> impl Future<Output = Option<Grant>> + use<> {
        let lock = client.rw_lock(name).with_ttl(LONG).with_wait(LONG);
        let released = held.pop_if(|_| self == Self::Release);
        async move {
            let guard = match self {
                Self::Write => lock.try_write().await.unless_busy().unwrap()?,
                Self::Read => lock.try_read().await.unless_busy().unwrap()?,
                Self::Cycle => lock.write().await.unwrap(),
                Self::Release => {
                    released?.release().await.unwrap();
                    return None;
                }
            };
            let token = guard.fencing_token().get();
            if self == Self::Cycle {
                guard.release().await.unwrap();
                return Some((token, None));
            }
            Some((token, Some(guard)))
        }
    }
}

#[derive(Default)]
struct Lock {
    batched: Vec<Guard>,
    serial: Vec<Guard>,
    last_token: u64,
}

#[tokio::test]
async fn batched_operations_have_their_serial_outcomes() {
    use Operation::{Cycle, Read, Release, Write};
    let cluster = EtcdCluster::start(1);
    // A timeout has no serial outcome, and a busy machine can stall the server for seconds.
    let etcd = connect_here(&cluster.url()).await;
    let memory = Client::new(Memory::new()).unwrap();
    // The key range of `n1` includes that of `n1/x`, and borders on that of `n10`.
    let names = (0..20).flat_map(|it| [format!("n{it}"), format!("n{it}/x")]);
    let mut locks: Vec<_> = names.map(|name| (name, Lock::default())).collect();
    let (dice, mut revisions, mut was_batched) = (Dice::new(1), BTreeSet::new(), false);
    let rounds = if leasehold_tests::is_deep() { 200 } else { 6 };
    for round in 0..rounds {
        let mut steps = Vec::new();
        for (name, lock) in &mut locks {
            // A name gets copies of one operation, so their order does not matter.
            let third = if lock.serial.is_empty() {
                Cycle
            } else {
                Release
            };
            let operation = dice.pick(&[Write, Read, third, third]);
            let mut calls = Vec::new();
            for _ in 0..=dice.below(3) {
                let grant = operation.start(&memory, name, &mut lock.serial).await;
                lock.serial.extend(grant.and_then(|it| it.1));
                calls.push(operation.start(&etcd, name, &mut lock.batched));
            }
            steps.push((operation, calls));
        }
        let spawn = |(operation, calls)| (operation, JoinSet::from_iter(calls));
        let running: Vec<_> = steps.into_iter().map(spawn).collect();
        for ((name, lock), (operation, calls)) in locks.iter_mut().zip(running) {
            let step = format!("round {round}: {operation:?} of {name}");
            let mut grants: Vec<_> = calls.join_all().await.into_iter().flatten().collect();
            grants.sort_by_key(|it| it.0);
            for (token, guard) in grants {
                let is_exclusive = operation != Read;
                assert!(token >= lock.last_token + u64::from(is_exclusive), "{step}");
                was_batched |= is_exclusive && !revisions.insert(token);
                lock.last_token = token;
                lock.batched.extend(guard);
            }
            assert_eq!(lock.batched.len(), lock.serial.len(), "{step}");
        }
    }
    let held: usize = locks.iter().map(|(_, it)| it.serial.len()).sum();
    assert_eq!(cluster.keys("lock/n").len(), held);
    assert!(was_batched);
}
