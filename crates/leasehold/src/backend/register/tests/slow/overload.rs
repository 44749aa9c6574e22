//! More acquires than a pool can serve in time.

use tokio::task::JoinSet;

use super::*;
use crate::backend::CallContext;

#[tokio::test(start_paused = true)]
async fn acquires_that_time_out_in_the_client_are_not_sent() {
    // Each connection has time for two grants, and begins a third that must be withdrawn. The store
    // cannot know that a try is its owner's first, so the other 40 are withdrawn with a read.
    for (wait, reads) in [(Some(Wait::new(0, None, 9 * SECOND)), 24), (None, 64)] {
        let pool = Some(Arc::new(POOL.map(Semaphore::new)));
        let remote = Remote(Cells::default(), Arc::default(), pool);
        remote.delay(SECOND / 10);
        let store = Arc::new(remote.store(1));
        let acquire = |number: u128| {
            let (store, mut request) = (Arc::clone(&store), request(number));
            (request.name, request.wait) = (Name::new(number.to_string()).unwrap(), wait);
            async move {
                let answer = timeout(
                    SECOND * 45 / 100,
                    store.acquire(CallContext::NORMAL, &request),
                )
                .await;
                if answer.is_err() {
                    let release =
                        store.release(CallContext::NORMAL, &request.name, &request.owner, None);
                    release.await.unwrap();
                }
                answer
            }
        };
        let calls = JoinSet::from_iter((0..64).map(acquire)).join_all().await;
        sleep(60 * SECOND).await;

        assert_eq!(calls.iter().flatten().count(), 2 * POOL[0]);
        let cells = remote.0.0.lock().unwrap();
        assert_eq!((cells.reads, cells.writes), (reads, 32), "{wait:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_does_not_wait_for_a_permit_behind_a_try() {
    let remote = Remote::default();
    let (store, holder, rival) = (remote.store(1), request(1), request(2));
    store.acquire(CallContext::NORMAL, &holder).await.unwrap();
    let _all = store.shared.first_attempts.acquire_many(1000).await;
    timeout(SECOND, store.acquire(CallContext::NORMAL, &rival))
        .await
        .unwrap_err();
    let release = store.release(CallContext::NORMAL, &holder.name, &holder.owner, None);
    timeout(SECOND, release).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_granted_waiter_adds_its_minimum_hold_without_a_permit() {
    let (store, mut waiter) = (Remote::default().store(1), request(1));
    waiter.wait = Some(Wait::new(0, None, 9 * SECOND));
    store.acquire(CallContext::NORMAL, &waiter).await.unwrap();
    let _all = store.shared.first_attempts.acquire_many(1000).await;
    (waiter.wait, waiter.min_hold) = (None, Some(60 * SECOND));
    let attempt = timeout(SECOND, store.acquire(CallContext::NORMAL, &waiter))
        .await
        .unwrap();
    std::assert_matches!(attempt, Ok(Attempt::Granted(_)));
}

#[tokio::test(start_paused = true)]
async fn an_unsent_heartbeat_leaves_a_waiter_to_withdraw() {
    let remote = Remote::default();
    let (store, holder, mut waiter) = (remote.store(1), request(1), request(2));
    waiter.wait = Some(Wait::new(0, None, 9 * SECOND));
    store.acquire(CallContext::NORMAL, &holder).await.unwrap();
    store.acquire(CallContext::NORMAL, &waiter).await.unwrap();
    remote.delay(SECOND / 2);
    // The heartbeat times out behind another call for its name.
    timeout(SECOND / 10, store.acquire(CallContext::NORMAL, &request(3)))
        .await
        .unwrap_err();
    waiter.wait = Some(Wait::new(1, None, 9 * SECOND));
    timeout(SECOND / 10, store.acquire(CallContext::NORMAL, &waiter))
        .await
        .unwrap_err();
    store
        .release(CallContext::NORMAL, &name(), &waiter.owner, None)
        .await
        .unwrap();
    assert!(
        store
            .inspect(CallContext::NORMAL, &name())
            .await
            .unwrap()
            .waiters
            .is_empty()
    );
}
