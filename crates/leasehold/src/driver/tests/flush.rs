//! What a client does when the store reports a flush.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::shaky::{Call, InjectedFault, Shaky};
use crate::{
    Client, Loss, Renew,
    backend::{Event, memory::Memory},
};

const MILLISECOND: Duration = Duration::from_millis(1);
const HOUR: Duration = Duration::from_secs(3600);

fn connect(memory: &Memory) -> (Shaky, Client) {
    let store = Shaky::new(memory);
    let client = Client::builder().ttl(HOUR).build(store.clone()).unwrap();
    (store, client)
}

#[tokio::test(start_paused = true)]
async fn a_flush_ends_only_the_leases_that_the_store_has_lost() {
    let (store, client) = connect(&Memory::new());
    let flushed = client.lock("flushed").acquire().await.unwrap();
    let kept = client.lock("kept").acquire().await.unwrap();
    store.memory.lose("flushed");
    store.tell(Event::Flushed);
    let loss = timeout(MILLISECOND, flushed.lost()).await;
    assert_eq!(loss, Ok(Loss::Missing));
    kept.release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_is_not_renewed_is_not_checked_after_a_flush() {
    let (store, client) = connect(&Memory::new());
    let lock = client.lock("job").with_renew(Renew::Never);
    let _guard = lock.acquire().await.unwrap();
    store.tell(Event::Flushed);
    sleep(5000 * MILLISECOND).await;
    assert_eq!(store.renewal_calls(), 0);
}

#[tokio::test(start_paused = true)]
async fn constant_flushes_cause_about_one_renewal_a_second() {
    let (store, client) = connect(&Memory::new());
    let guard = client.lock("job").acquire().await.unwrap();
    for _ in 0..6000 {
        store.tell(Event::Flushed);
        sleep(10 * MILLISECOND).await;
    }
    let renewals = store.renewal_calls();
    assert!((55..=66).contains(&renewals), "{renewals} in a minute");

    // After a quiet time, a flush that follows another is noticed soon again.
    sleep(5000 * MILLISECOND).await;
    store.tell(Event::Flushed);
    sleep(MILLISECOND).await;
    store.memory.lose("job");
    store.tell(Event::Flushed);
    timeout(100 * MILLISECOND, guard.lost()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_flush_that_overtakes_the_reply_with_a_grant_is_noticed() {
    let (store, client) = connect(&Memory::new());
    store.plan(Call::Acquire, InjectedFault::Late(10 * MILLISECOND));
    let lock = client.lock("job");
    let flush = async {
        sleep(5 * MILLISECOND).await;
        store.memory.lose("job");
        store.tell(Event::Flushed);
    };
    let guard = tokio::join!(biased; lock.acquire(), flush).0.unwrap();
    timeout(100 * MILLISECOND, guard.lost()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_flush_wakes_no_waiter() {
    let memory = Memory::new();
    let _holder = connect(&memory).1.lock("job").acquire().await.unwrap();
    let (store, client) = connect(&memory);
    let waiter = tokio::spawn(async move { client.lock("job").acquire().await });
    sleep(MILLISECOND).await;
    memory.lose("job");
    store.tell(Event::Flushed);
    sleep(2000 * MILLISECOND).await;
    assert!(!waiter.is_finished(), "it asked before its heartbeat");
    sleep(2000 * MILLISECOND).await;
    assert!(waiter.is_finished());
}
