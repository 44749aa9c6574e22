//! Any one of several names, by the public API.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use leasehold::{Client, ErrorKind, Guard};
use tokio::{
    sync::Barrier,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    BRIEF, LONG, SOON, Store,
    client::{client, nothing_left, take, waiters},
};
use crate::{UnlessBusy, sim::cancel::drop_after};

fn gpus(count: usize) -> Vec<String> {
    (0..count).map(|it| format!("gpu/{it}")).collect()
}

async fn take_each(client: &Client, names: &[String]) -> Vec<Guard> {
    let mut guards = Vec::new();
    for name in names {
        guards.push(take(client, name).await);
    }
    guards
}

/// Each call gets another name, and a waiter gets the first that is released.
pub async fn a_call_gets_whichever_name_is_free(store: &Store) {
    let (one, two, names) = (client(store).await, client(store).await, gpus(3));
    let any = one.lock_any(&names);
    let mut held = BTreeMap::new();
    for _ in &names {
        let guard = any.try_acquire().await.unwrap();
        assert!(held.insert(guard.name().to_string(), guard).is_none());
    }
    assert!(any.try_acquire().await.was_busy());
    let error = any.clone().with_wait(BRIEF).acquire().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Busy);
    assert!(error.to_string().contains("no other name"), "{error}");
    waiters(&one, "gpu/1", 0).await;
    let any = two.lock_any(&names);
    let waiter = tokio::spawn(async move { any.acquire().await.unwrap() });
    waiters(&one, "gpu/1", 1).await;
    let freed = held.remove("gpu/1").unwrap();
    let token = freed.fencing_token();
    freed.release().await.unwrap();
    let guard = timeout(SOON, waiter).await.expect("served").unwrap();
    assert_eq!(guard.name().as_str(), "gpu/1");
    assert!(guard.fencing_token() > token);
    for name in &names {
        waiters(&one, name, 0).await;
    }
    for wrong in [gpus(0), gpus(257), [gpus(2), gpus(1)].concat()] {
        let error = one.lock_any(wrong).acquire().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid);
    }
}

/// A name in whose queue the waiter does not stand is found too.
pub async fn a_waiter_is_in_eight_queues_and_finds_any_other_name(store: &Store) {
    let (one, two, names) = (client(store).await, client(store).await, gpus(10));
    let mut held = take_each(&one, &names).await;
    let any = two.lock_any(&names);
    let waiter = tokio::spawn(async move { any.acquire().await.unwrap() });
    let unqueued = async {
        loop {
            let mut all = one.list("gpu/").await.unwrap();
            all.retain(|it| it.waiters.is_empty());
            assert!(all.len() >= 2, "in more than eight queues");
            if all.len() == 2 || !one.capabilities().fair {
                return all.remove(0).name;
            }
            sleep(Duration::from_millis(20)).await;
        }
    };
    let name = timeout(SOON, unqueued).await.expect("in eight queues");
    held.retain(|it| it.name().as_str() != name);
    let guard = timeout(SOON, waiter).await.expect("served").unwrap();
    assert_eq!(guard.name().as_str(), name);
}

/// Two names that come free together are both handed to the waiter, which gives one back.
pub async fn only_the_name_that_a_call_gets_has_its_minimum_hold(store: &Store) {
    let (one, two, names) = (client(store).await, client(store).await, gpus(2));
    let any = two.lock_any(&names).with_min_hold(LONG * 10);
    if !one.capabilities().min_hold {
        let error = any.acquire().await.unwrap_err();
        return assert_eq!(error.kind(), ErrorKind::Unsupported);
    }
    let both = one.lock_all(&names).acquire().await.unwrap();
    let waiter = tokio::spawn(async move { any.acquire().await.unwrap() });
    for name in &names {
        waiters(&one, name, 1).await;
    }
    both.release().await.unwrap();
    let guard = timeout(SOON, waiter).await.expect("served").unwrap();
    let won = guard.name().to_string();
    guard.release().await.unwrap();
    nothing_left(&one, names.iter().find(|it| **it != won).unwrap()).await;
    assert!(one.lock(won).try_acquire().await.was_busy());
}

/// Holders leave only in groups of four, so a name that idles or a caller that starves hangs this.
pub async fn sixteen_callers_keep_four_names_busy(store: &Store) {
    let (clients, names) = ([client(store).await, client(store).await], gpus(4));
    let all_busy = Arc::new(Barrier::new(4));
    let holders = Arc::new(Mutex::new(BTreeMap::new()));
    let caller = |number: u32| {
        let any = clients[number as usize % 2].lock_any(&names);
        let (all_busy, holders) = (Arc::clone(&all_busy), Arc::clone(&holders));
        async move {
            drop(timeout(BRIEF, drop_after(any.acquire(), number)).await);
            let guard = any.acquire().await.unwrap();
            let name = guard.name().to_string();
            assert_eq!(holders.lock().unwrap().insert(name.clone(), number), None);
            all_busy.wait().await;
            holders.lock().unwrap().remove(&name);
            guard.release().await.unwrap();
        }
    };
    JoinSet::from_iter((0..16).map(caller)).join_all().await;
    for name in &names {
        nothing_left(&clients[0], name).await;
    }
}
