//! A non-blocking attempt after an outage, while its own client's releases are still unconfirmed.

use std::time::Duration;

use tokio::time::sleep;

use super::{
    client,
    shaky::{Call, InjectedFault, Shaky},
};
use crate::{Client, backend::memory::Memory, terms::UnlessBusy};

/// Long enough for the releases to use up the retry budget, and much shorter than the TTL.
const OUTAGE: Duration = Duration::from_secs(6);

/// A client that cannot send releases until its store recovers. It has so many to send that each
/// waits long for the retry budget.
async fn client_with_backlog() -> (Client, Shaky) {
    let store = Shaky::new(&Memory::new());
    (0..2000).for_each(|_| store.plan(Call::Release, InjectedFault::Unsent));
    let client = Client::new(store.clone()).unwrap();
    for index in 0..100 {
        drop(client.lock(index.to_string()).acquire().await.unwrap());
    }
    (client, store)
}

#[tokio::test(start_paused = true)]
async fn no_kind_of_try_is_refused_because_of_its_clients_overdue_release() {
    for kind in ["mutex", "multi-lock", "readers", "semaphore"] {
        let (client, store) = client_with_backlog().await;
        let (lock, pool) = (client.rw_lock("a"), client.semaphore("b", 2));
        // The store names this holder, and not the permit that was dropped.
        let _live = pool.acquire().await.unwrap();
        drop(pool.acquire().await.unwrap());
        drop((lock.read().await.unwrap(), lock.read().await.unwrap()));
        sleep(OUTAGE).await;
        store.recover();
        let begun = client.clock().now();
        let is_granted = match kind {
            "mutex" => client
                .lock("7")
                .try_acquire()
                .await
                .unless_busy()
                .unwrap()
                .is_some(),
            "multi-lock" => {
                let both = client.lock_all(["7", "8"]);
                both.try_acquire().await.unless_busy().unwrap().is_some()
            }
            "readers" => lock.try_write().await.unless_busy().unwrap().is_some(),
            _ => pool.try_acquire().await.unless_busy().unwrap().is_some(),
        };
        assert!(is_granted, "{kind}");
        assert_eq!(client.clock().now(), begun, "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_try_expedites_the_withdrawal_of_a_grant_whose_reply_was_lost() {
    let (client, store) = client_with_backlog().await;
    let lock = client.lock("job");
    store.plan(Call::Acquire, InjectedFault::Cut);
    lock.try_acquire().await.unless_busy().unwrap_err();
    store.recover();
    assert!(lock.try_acquire().await.unless_busy().unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_release_is_expedited_only_once() {
    let (client, store) = client_with_backlog().await;
    sleep(OUTAGE).await;
    store.recover();
    store.plan(Call::Release, InjectedFault::Unsent);
    for _ in 0..3 {
        assert!(
            client
                .lock("7")
                .try_acquire()
                .await
                .unless_busy()
                .unwrap()
                .is_none()
        );
    }
    assert_eq!(store.released(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_try_waits_for_an_expedited_release_for_a_second_at_most() {
    let (client, store) = client_with_backlog().await;
    sleep(OUTAGE).await;
    store.recover();
    (0..100).for_each(|_| store.plan(Call::Release, InjectedFault::Swallowed));
    let begun = client.clock().now();
    for _ in 0..2 {
        assert!(
            client
                .lock("7")
                .try_acquire()
                .await
                .unless_busy()
                .unwrap()
                .is_none()
        );
        assert_eq!(client.clock().now() - begun, Duration::from_secs(1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_try_that_fails_leaves_the_release_for_a_later_one_to_expedite() {
    let (client, store) = client_with_backlog().await;
    sleep(OUTAGE).await;
    (0..2).for_each(|_| store.plan(Call::Acquire, InjectedFault::Unsent));
    client
        .lock("7")
        .try_acquire()
        .await
        .unless_busy()
        .unwrap_err();
    store.recover();
    assert!(
        client
            .lock("7")
            .try_acquire()
            .await
            .unless_busy()
            .unwrap()
            .is_some()
    );
}

#[tokio::test(start_paused = true)]
async fn a_try_does_not_disturb_its_clients_orphaned_guard() {
    let client = client(&Memory::new());
    let guard = client.lock("job").acquire().await.unwrap();
    drop(guard.caller.orphan());
    let begun = client.clock().now();
    assert!(
        client
            .lock("job")
            .try_acquire()
            .await
            .unless_busy()
            .unwrap()
            .is_none()
    );
    assert_eq!(client.clock().now(), begun);
    guard.check().unwrap();
}
