//! A client that asks for more than its store can serve.

use std::time::Duration;

use tokio::{task::JoinSet, time::sleep};

use super::shaky::{Call, InjectedFault, Shaky};
use crate::{
    Client, Error, ErrorKind, Guard, backend::memory::Memory, random::Random, terms::UnlessBusy,
};

const TTL: Duration = Duration::from_secs(10);

/// A client of a store that serves 200 locks a second, in FIFO order.
fn slowed() -> (Shaky, Client) {
    let store = Shaky::new(&Memory::new());
    store.slow_down(Duration::from_millis(5));
    let builder = Client::builder().ttl(TTL).random(Random::seeded(1));
    (store.clone(), builder.build(store).unwrap())
}

async fn ask_for(client: &Client, count: usize, wait: Duration) -> (Vec<Guard>, Vec<Error>) {
    let mut tasks = JoinSet::new();
    for number in 0..count {
        let lock = client.lock(format!("job-{number}")).with_wait(wait);
        tasks.spawn(async move { lock.acquire().await });
    }
    let (mut guards, mut errors) = (Vec::new(), Vec::new());
    for taken in tasks.join_all().await {
        match taken {
            Ok(guard) => guards.push(guard),
            Err(error) => errors.push(error),
        }
    }
    (guards, errors)
}

fn lost(guards: &[Guard]) -> usize {
    guards.iter().filter(|guard| !guard.is_held()).count()
}

#[tokio::test(start_paused = true)]
async fn an_overloaded_client_keeps_its_locks_and_refuses_the_rest() {
    for wait in [Duration::ZERO, 6 * TTL] {
        let (_, client) = slowed();
        let (guards, errors) = ask_for(&client, 3000, wait).await;
        sleep(2 * TTL).await;
        assert_eq!(lost(&guards), 0, "of {}", guards.len());
        // Renewing 667 three times per TTL takes all of the store's time.
        assert!(guards.len() > 600, "{}", guards.len());
        assert!(errors.iter().all(|it| it.kind() == ErrorKind::Unavailable));
        let explained = errors
            .iter()
            .filter(|it| it.to_string().contains("overloaded"));
        assert!(explained.count() > 1500, "{:?}", errors.first());
    }
}

#[tokio::test(start_paused = true)]
async fn callers_beyond_the_capacity_wait_until_locks_are_released() {
    let (_, client) = slowed();
    let mut tasks = JoinSet::new();
    for number in 0..2000 {
        let lock = client.lock(format!("job-{number}")).with_wait(30 * TTL);
        tasks.spawn(async move {
            let guard = lock.acquire().await?;
            sleep(2 * TTL).await;
            guard.release().await
        });
    }
    for ended in tasks.join_all().await {
        ended.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_at_its_capacity_survives_a_store_that_gets_slower() {
    let (store, client) = slowed();
    let (guards, _) = ask_for(&client, 2000, 2 * TTL).await;
    store.slow_down(Duration::from_millis(7));
    sleep(4 * TTL).await;
    assert!(guards.len() > 600, "{}", guards.len());
    assert_eq!(lost(&guards), 0, "of {}", guards.len());
}

#[tokio::test(start_paused = true)]
async fn multi_locks_are_held_back_too() {
    let (_, client) = slowed();
    let (guards, _) = ask_for(&client, 100, TTL).await;
    let mut tasks = JoinSet::new();
    for number in 0..3000 {
        let lock = client.lock_all([format!("a-{number}"), format!("b-{number}")]);
        tasks.spawn(async move { lock.try_acquire().await.unless_busy() });
    }
    let _taken = tasks.join_all().await;
    sleep(2 * TTL).await;
    assert_eq!((guards.len(), lost(&guards)), (100, 0));
}

/// As when one shard of three is unavailable.
#[tokio::test(start_paused = true)]
async fn attempts_that_hang_do_not_hold_back_the_others() {
    let store = Shaky::new(&Memory::new());
    let quick = InjectedFault::Late(Duration::from_millis(1));
    for fault in [InjectedFault::Swallowed, quick, quick].repeat(300) {
        store.plan(Call::Acquire, fault);
    }
    let client = Client::new(store).unwrap();
    let (guards, _) = ask_for(&client, 900, Duration::from_secs(1)).await;
    assert_eq!(guards.len(), 600);
}

/// The window shrinks to its minimum, although this store could serve all at once.
#[tokio::test(start_paused = true)]
async fn high_latency_alone_costs_no_lock() {
    let store = Shaky::new(&Memory::new());
    for _ in 0..10_000 {
        store.plan(
            Call::Renew,
            InjectedFault::Late(Duration::from_millis(1500)),
        );
    }
    let client = Client::builder().ttl(TTL).build(store).unwrap();
    let (guards, _) = ask_for(&client, 1000, TTL).await;
    sleep(4 * TTL).await;
    assert_eq!((guards.len(), lost(&guards)), (1000, 0));
}

#[tokio::test(start_paused = true)]
async fn a_window_full_of_hung_attempts_admits_others() {
    let store = Shaky::new(&Memory::new());
    for _ in 0..64 {
        store.plan(Call::Acquire, InjectedFault::Swallowed);
    }
    let client = Client::new(store).unwrap();
    let (guards, _) = ask_for(&client, 100, Duration::from_secs(1)).await;
    assert_eq!(guards.len(), 36);
}

#[tokio::test(start_paused = true)]
async fn renewals_that_time_out_on_one_shard_do_not_pause_acquisitions() {
    let store = Shaky::new(&Memory::new());
    for _ in 0..10_000 {
        store.plan(Call::Renew, InjectedFault::Partial(Duration::from_secs(1)));
    }
    let client = Client::builder().ttl(TTL).random(Random::seeded(1));
    let client = client.build(store).unwrap();
    let _held = ask_for(&client, 900, TTL).await;
    let (lock, step) = (client.lock("healthy"), Duration::from_millis(100));
    for _ in 0..200 {
        let guard = tokio::time::timeout(step, lock.acquire()).await;
        guard.expect("admitted").unwrap().release().await.unwrap();
        sleep(step).await;
    }
}

#[tokio::test(start_paused = true)]
async fn network_distance_is_not_overload() {
    let store = Shaky::new(&Memory::new());
    for call in [Call::Acquire, Call::Renew] {
        for _ in 0..2000 {
            store.plan(call, InjectedFault::Late(Duration::from_millis(70)));
        }
    }
    let ttl = Duration::from_secs(1);
    let client = Client::builder().ttl(ttl).random(Random::seeded(1));
    let client = client.build(store).unwrap();
    let (guards, _) = ask_for(&client, 2000, 2 * ttl).await;
    sleep(2 * ttl).await;
    assert_eq!((guards.len(), lost(&guards)), (2000, 0));
}
