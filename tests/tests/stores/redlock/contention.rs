//! Many ask at once.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use leasehold::Client;
use leasehold_testkit::UnlessBusy;
use leasehold_tests::chaos::{Workload, grants, shares};
use tokio::{sync::Barrier, task::JoinHandle};

use super::{Nodes, is_deep, size};
use crate::{
    common::{connect_with_defaults, cycle},
    faults::chaos::{check, start},
};

const CONTENDERS: usize = 8;

/// Each contender is a client of its own, as if it were a process.
async fn contend<T, F>(nodes: &Nodes, each: impl Fn(Client) -> F + Send + Sync) -> Vec<T>
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    let mut tasks: Vec<JoinHandle<T>> = Vec::new();
    for _ in 0..CONTENDERS {
        tasks.push(tokio::spawn(each(nodes.client().await)));
    }
    let mut all = Vec::new();
    for task in tasks {
        all.push(task.await.unwrap());
    }
    all
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn split_votes_resolve() {
    let rounds = size(30, 1_000);
    let nodes = Nodes::start(3);
    let start = Arc::new(Barrier::new(CONTENDERS));
    let all = contend(&nodes, |client| {
        let start = Arc::clone(&start);
        async move {
            let mut spans = Vec::new();
            for round in 0..rounds {
                start.wait().await;
                let begun = Instant::now();
                let lock = client.lock(format!("split {round}"));
                let guard = lock
                    .with_wait(Duration::from_secs(60))
                    .acquire()
                    .await
                    .unwrap();
                spans.push(begun.elapsed());
                guard.release().await.unwrap();
            }
            spans
        }
    });
    let all = all.await;
    // The first to have it proves that the split vote was resolved.
    let first = |round: usize| all.iter().map(|spans| spans[round]).min().unwrap();
    let mut resolved: Vec<Duration> = (0..rounds).map(first).collect();
    resolved.sort_unstable();
    let (median, slowest) = (resolved[rounds / 2], resolved[rounds - 1]);
    eprintln!("{rounds} split votes: resolved within {median:.1?} (median), {slowest:.1?} (most)");
    let limit = if is_deep() { 5 } else { 30 };
    assert!(slowest < Duration::from_secs(limit), "{slowest:?}");
}

#[test]
#[ignore = "slow"]
fn everybody_gets_a_share() {
    let (rounds, nodes) = (size(1, 5), Nodes::start(3));
    let workload = Workload {
        ttl: Duration::from_secs(30),
        ..Workload::CONTENDED
    };
    let (mut all_shares, mut stretches) = ([0; CONTENDERS], Vec::new());
    for _ in 0..rounds {
        let mut actors = start(&nodes.0.url(), workload).without_errors();
        actors.wait_for_grants(size(400, 2_000));
        let records = check(actors);
        for (sum, share) in all_shares.iter_mut().zip(shares(&records, CONTENDERS)) {
            *sum += share;
        }
        let mut waits: Vec<u64> = grants(&records).iter().map(|it| it.2 - it.1).collect();
        waits.sort_unstable();
        stretches.push(waits[waits.len() - 1] as f64 / waits[waits.len() / 2] as f64);
    }
    eprintln!("shares {all_shares:?}, longest wait in medians {stretches:.0?}");
    let fair = all_shares.iter().sum::<usize>() / CONTENDERS;
    assert!(all_shares.iter().all(|it| it * 4 >= fair), "{all_shares:?}");
    // In most rounds: a machine that stands still for seconds makes somebody wait that long.
    stretches.sort_unstable_by(f64::total_cmp);
    let stretch = stretches[rounds / 2];
    if is_deep() {
        assert!(stretch <= 50.0, "{stretches:.0?}");
    }
}

/// What is left on one node of an attempt that failed keeps nobody out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rest_on_one_node_keeps_nobody_out() {
    let nodes = Nodes::start(3);
    nodes.0.0[0].cli(&["SET", "lock:rest", "another's", "PX", "600000"]);
    let all = contend(&nodes, |client| async move {
        for _ in 0..3 {
            let lock = client.lock("rest");
            cycle(&lock.with_wait(Duration::from_secs(60))).await;
        }
    });
    all.await;
    assert_eq!(nodes.values("rest")[0], "another's");
}

/// Votes that are slow to arrive are split nearly every time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_those_that_try_a_free_lock_at_once_gets_it() {
    const TRIES: usize = 5;
    let (rounds, nodes) = (size(60, 400), Nodes::start(3));
    let (proxies, url) = nodes.behind_proxies().await;
    let mut clients = Vec::new();
    for _ in 0..TRIES {
        clients.push(connect_with_defaults(&url).await);
    }
    proxies
        .iter()
        .for_each(|it| it.delay(Duration::from_millis(1)));
    for round in 0..rounds {
        let start = Arc::new(Barrier::new(TRIES));
        let each = |client: &Client| {
            let (lock, start) = (client.lock(format!("free {round}")), Arc::clone(&start));
            tokio::spawn(async move {
                start.wait().await;
                lock.try_acquire().await.unless_busy().unwrap()
            })
        };
        let tries: Vec<_> = clients.iter().map(each).collect();
        let mut guards = Vec::new();
        for one in tries {
            guards.extend(one.await.unwrap());
        }
        assert_eq!(guards.len(), 1, "round {round}");
    }
}
