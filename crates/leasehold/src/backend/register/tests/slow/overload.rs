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
        async move { timeout(SECOND * 9 / 10, store.acquire(&request)).await }
    };
    let calls = JoinSet::from_iter((0..64).map(acquire)).join_all().await;
    sleep(60 * SECOND).await;

    // The pool has time for two reads and two writes on each connection, and begins a third read.
    assert_eq!(calls.iter().flatten().count(), 2 * POOL[0]);
    let cells = remote.0.0.lock().unwrap();
    assert_eq!((cells.reads, cells.writes), (24, 24));
}
