//! More acquires than a pool can serve in time.

use tokio::task::JoinSet;

use super::*;

#[tokio::test(start_paused = true)]
async fn acquires_that_time_out_in_the_client_are_not_sent() {
    let pool = Some(Arc::new(POOL.map(Semaphore::new)));
    let remote = Remote(Cells::default(), Arc::default(), pool);
    remote.delay(SECOND / 5);
    let store = Arc::new(remote.store(1));
    let acquire = |number: u128| {
        let (store, mut request) = (Arc::clone(&store), request(number));
        request.name = Name::new(&number.to_string()).unwrap();
        request.wait = Some(Wait::new(0, None, 9 * SECOND));
        async move {
            let answer = timeout(SECOND * 9 / 10, store.acquire(&request)).await;
            if answer.is_err() {
                store
                    .release(&request.name, &request.owner, None)
                    .await
                    .unwrap();
            }
            answer
        }
    };
    let calls = JoinSet::from_iter((0..64).map(acquire)).join_all().await;
    sleep(60 * SECOND).await;

    // Each connection has time for two grants. It begins a third, which must be withdrawn.
    assert_eq!(calls.iter().flatten().count(), 2 * POOL[0]);
    let cells = remote.0.0.lock().unwrap();
    assert_eq!((cells.reads, cells.writes), (24, 32));
}

#[tokio::test(start_paused = true)]
async fn an_unsent_heartbeat_leaves_a_waiter_to_withdraw() {
    let remote = Remote::default();
    let (store, holder, mut waiter) = (remote.store(1), request(1), request(2));
    waiter.wait = Some(Wait::new(0, None, 9 * SECOND));
    store.acquire(&holder).await.unwrap();
    store.acquire(&waiter).await.unwrap();
    remote.delay(SECOND / 2);
    // The heartbeat times out behind another call for its name.
    timeout(SECOND / 10, store.acquire(&request(3)))
        .await
        .unwrap_err();
    waiter.wait = Some(Wait::new(1, None, 9 * SECOND));
    timeout(SECOND / 10, store.acquire(&waiter))
        .await
        .unwrap_err();
    store.release(&name(), &waiter.owner, None).await.unwrap();
    assert!(store.inspect(&name()).await.unwrap().waiters.is_empty());
}
