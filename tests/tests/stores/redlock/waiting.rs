//! How long waiting takes, what it costs, and what validity it leaves.

use std::time::{Duration, Instant};

use leasehold::{ErrorKind, Renew};
use leasehold_testkit::UnlessBusy;

use super::Nodes;
use crate::redis::cost::calls;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b07_validity_counts_from_the_attempt_that_won() {
    let nodes = Nodes::start(3);
    let (one, two) = (nodes.client().await, nodes.client().await);
    let ttl = Duration::from_secs(5);
    let first = one.lock("validity").with_ttl(ttl).acquire().await.unwrap();
    let waiter = tokio::spawn(async move {
        let lock = two.lock("validity").with_ttl(ttl).with_renew(Renew::Never);
        let guard = lock.acquire().await.unwrap();
        let left = guard.remaining();
        (guard, left)
    });
    tokio::time::sleep(ttl * 6 / 5).await;
    first.release().await.unwrap();
    let (guard, left) = waiter.await.unwrap();
    assert!(left > ttl / 20 && left <= ttl * 99 / 100, "{left:?}");
    drop(guard);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b16_waiters_do_not_storm_the_nodes() {
    const WAITERS: u64 = 20;
    const SPAN: Duration = Duration::from_secs(4);
    let nodes = Nodes::start(3);
    let client = nodes.client().await;
    let guard = client.lock("held").acquire().await.unwrap();
    let waiting = nodes.client().await;
    let mut tasks = Vec::new();
    for _ in 0..WAITERS {
        let lock = waiting.lock("held");
        tasks.push(tokio::spawn(async move {
            let begun = Instant::now();
            let error = lock.with_wait(SPAN).acquire().await.unwrap_err();
            (begun.elapsed(), error.kind())
        }));
    }
    for task in tasks {
        let (waited, kind) = task.await.unwrap();
        assert_eq!(kind, ErrorKind::Busy);
        assert!(waited >= SPAN, "{waited:?}");
    }
    for server in &nodes.0.0 {
        let each = calls(server) / WAITERS / SPAN.as_secs();
        assert!(each <= 20, "{each} calls per second and waiter");
    }
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_waiter_is_served_beside_a_loop_of_tries_on_its_client() {
    let nodes = Nodes::start(3);
    let lock = nodes.client().await.lock("polled");
    let lock = lock.with_wait(Duration::from_secs(120));
    for _ in 0..4 {
        let mut held = Some(lock.acquire().await.unwrap());
        let poller = async {
            for _ in 0..6 {
                tokio::time::sleep(Duration::from_millis(1100)).await;
                if let Some(guard) = held.take() {
                    guard.release().await.unwrap();
                }
                tokio::time::sleep(Duration::from_millis(15)).await;
                held = lock.try_acquire().await.unless_busy().unwrap();
            }
        };
        let guard = tokio::select! { biased;
            guard = Box::pin(lock.acquire()) => guard.unwrap(),
            () = Box::pin(poller) => panic!("the waiter was passed six times"),
        };
        guard.release().await.unwrap();
    }
}
