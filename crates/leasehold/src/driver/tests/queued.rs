//! A try behind its own client's background release.

use std::time::Duration;

use super::{
    client,
    shaky::{Call, InjectedFault, Shaky},
};
use crate::{Client, Semaphore, backend::memory::Memory, terms::UnlessBusy};

const SECOND: Duration = Duration::from_secs(1);

/// A client whose releases all meet `fault`.
fn client_with_releases(fault: InjectedFault) -> Client {
    let store = Shaky::new(&Memory::new());
    (0..100).for_each(|_| store.plan(Call::Release, fault));
    Client::new(store).unwrap()
}

/// Makes `count` concurrent tries for `permits` each, which must all be refused. Returns which of
/// them have waited.
async fn waiting_tries(client: &Client, pool: &Semaphore, permits: u32, count: usize) -> Vec<bool> {
    let begun = client.clock().now();
    let mut tries = Vec::new();
    for _ in 0..count {
        let (client, pool) = (client.clone(), pool.clone());
        tries.push(tokio::spawn(async move {
            assert!(
                pool.try_acquire_many(permits)
                    .await
                    .unless_busy()
                    .unwrap()
                    .is_none()
            );
            client.clock().now() > begun
        }));
    }
    let mut waited = Vec::new();
    for task in tries {
        waited.push(task.await.unwrap());
    }
    waited
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_try_follows_the_drops_before_it() {
    let client = client(&Memory::new());
    let lock = client.rw_lock("a");
    drop((lock.read().await.unwrap(), lock.read().await.unwrap()));
    assert!(lock.try_write().await.unless_busy().unwrap().is_some());
    assert!(lock.try_read().await.unless_busy().unwrap().is_some());
    let both = client.lock_all(["a", "b"]);
    let pool = client.semaphore("b", 2);
    assert!(both.try_acquire().await.unless_busy().unwrap().is_some());
    assert!(
        pool.try_acquire_many(2)
            .await
            .unless_busy()
            .unwrap()
            .is_some()
    );
    assert!(pool.try_acquire().await.unless_busy().unwrap().is_some());
    drop(both.with_wait(Duration::ZERO).acquire().await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_try_waits_for_two_attempts_and_a_second_at_most() {
    for (fault, expected) in [
        (InjectedFault::Unsent, Duration::ZERO),
        (InjectedFault::Swallowed, SECOND),
    ] {
        let client = client_with_releases(fault);
        let both = client.lock_all(["a", "b"]);
        drop(both.acquire().await.unwrap());
        let begun = client.clock().now();
        for _ in 0..2 {
            assert!(both.try_acquire().await.unless_busy().unwrap().is_none());
            assert_eq!(client.clock().now() - begun, expected, "{fault:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_try_outlasts_one_failure_of_the_release_that_it_has_overtaken() {
    for fault in [InjectedFault::Unsent, InjectedFault::Cut] {
        let store = Shaky::new(&Memory::new());
        store.plan(Call::Release, fault);
        let lock = Client::new(store).unwrap().lock("a");
        drop(lock.acquire().await.unwrap());
        assert!(lock.try_acquire().await.is_ok(), "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_try_follows_any_number_of_dropped_readers() {
    let store = Shaky::new(&Memory::new());
    let lock = Client::new(store.clone()).unwrap().rw_lock("a");
    let mut readers = Vec::new();
    for _ in 0..100 {
        readers.push(lock.read().await.unwrap());
    }
    // The last release is sent again only after all others have been confirmed.
    (0..99).for_each(|_| store.plan(Call::Release, InjectedFault::Good));
    store.plan(Call::Release, InjectedFault::Unsent);
    drop(readers);
    assert!(lock.try_write().await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_try_waits_for_no_release_that_is_not_in_its_way() {
    let client = client_with_releases(InjectedFault::Swallowed);
    let lock = client.rw_lock("a");
    drop(lock.read().await.unwrap());
    let begun = client.clock().now();
    assert!(lock.try_read().await.unless_busy().unwrap().is_some());
    assert!(
        client
            .lock("b")
            .try_acquire()
            .await
            .unless_busy()
            .unwrap()
            .is_some()
    );
    assert_eq!(client.clock().now(), begun);
}

#[tokio::test(start_paused = true)]
async fn a_try_takes_a_free_permit_without_waiting_for_a_release() {
    let client = client_with_releases(InjectedFault::Swallowed);
    let pool = client.semaphore("a", 2);
    drop(pool.acquire().await.unwrap());
    let begun = client.clock().now();
    assert!(pool.try_acquire().await.unless_busy().unwrap().is_some());
    assert_eq!(client.clock().now(), begun);
}

#[tokio::test(start_paused = true)]
async fn every_refused_try_waits_for_a_dropped_permit() {
    let client = client_with_releases(InjectedFault::Swallowed);
    let pool = client.semaphore("a", 2);
    drop(pool.acquire().await.unwrap());
    let waited = waiting_tries(&client, &pool, 2, 2).await;
    assert_eq!(waited, [true, true]);
}

#[tokio::test(start_paused = true)]
async fn a_try_follows_a_dropped_permit_that_is_in_its_way() {
    let client = client(&Memory::new());
    let pool = client.semaphore("a", 2);
    let held = pool.acquire().await.unwrap();
    for _ in 0..5 {
        assert!(pool.try_acquire().await.unless_busy().unwrap().is_some());
    }
    drop(held);
    let resized = client.semaphore("a", 3);
    assert!(resized.try_acquire().await.unless_busy().unwrap().is_some());
}
