//! No waiter is forgotten.

use std::time::Duration;

use leasehold::Client;
use tokio::{task::JoinSet, time::sleep};

use super::{CONNECT_TIMEOUT, Network, Routes, SECOND, Stopwatch, connect};

/// While eight clients take a lock in turn, none of them waits for its heartbeat to find it free.
pub async fn a_free_lock_does_not_lie_idle(network: &impl Network) {
    const TURNS: usize = 8;
    let mut locks = Vec::new();
    for _ in 0..8 {
        locks.push(connect(network).await.lock("busy").with_wait(120 * SECOND));
    }
    let (mut tasks, stopwatch) = (JoinSet::new(), Stopwatch::start());
    for lock in locks {
        let stopwatch = stopwatch.clone();
        tasks.spawn(async move {
            let mut grants = Vec::new();
            for _ in 0..TURNS {
                let guard = lock.acquire().await.expect("its turn comes");
                let granted = stopwatch.elapsed();
                sleep(Duration::from_millis(5)).await;
                guard.release().await.expect("held");
                grants.push((granted, stopwatch.elapsed() - granted));
            }
            grants
        });
    }
    let mut grants = tasks.join_all().await.concat();
    grants.sort();
    // The last turn shows how slow the store is just then, and a hand-off takes several requests.
    let gaps = grants.windows(2);
    let gaps = gaps.map(|it| (it[1].0 - it[0].0).saturating_sub(it[0].1 * 4));
    let long = Vec::from_iter(gaps.filter(|gap| *gap > SECOND * 3 / 2));
    // A busy machine can cause one, and that can cause a second.
    assert!(long.len() <= 2, "the lock lay idle for {long:?}");
}

/// A waiter gets its turn beside a holder that is 20 ms nearer to the store and asks again at once.
/// A FIFO store serves it at the first release after it has joined the queue.
pub async fn a_distant_waiter_gets_its_turn(network: &impl Routes) {
    let near = connect(network).await.lock("hot").with_wait(120 * SECOND);
    let builder = Client::builder().connect_timeout(CONNECT_TIMEOUT);
    let (distant, set_round_trip) = network.connect_apart(builder).await;
    set_round_trip(Duration::from_millis(20));
    let distant = distant.lock("hot").with_wait(120 * SECOND);
    let observer = connect(network).await;
    let is_fifo = observer.capabilities().fair;
    for _ in 0..5 {
        let mut guard = near.acquire().await.expect("free");
        let worker = async {
            for _ in 0..30 {
                sleep(Duration::from_millis(370)).await;
                let is_next = is_fifo
                    && !observer
                        .inspect("hot")
                        .await
                        .expect("a status")
                        .waiters
                        .is_empty();
                guard.release().await.expect("held");
                guard = near.acquire().await.expect("its turn comes");
                assert!(!is_next, "the first waiter of a FIFO queue was passed");
            }
        };
        let guard = tokio::select! { biased;
            guard = Box::pin(distant.acquire()) => guard.expect("its turn comes"),
            () = Box::pin(worker) => panic!("the waiter was passed 30 times"),
        };
        guard.release().await.expect("held");
    }
}
