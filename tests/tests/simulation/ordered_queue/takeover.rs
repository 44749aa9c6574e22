//! Writes that a task did not see complete: its own unanswered ones, and those of other processes.

use std::time::Duration;

use leasehold::backend::{Backend, CallContext, ClientHandle, Event};
use leasehold_core::{Released, Renewed};
use leasehold_tests::ordered_queue::{Fault, Rpc};
use tokio::time::{sleep, timeout};

use super::fixture::*;

#[tokio::test(start_paused = true)]
async fn a_cancelled_extension_does_not_reclaim_a_detached_lease() {
    let (cluster, store) = etcd();
    let lease = take(&store, &writer(1)).await;
    let delay = Fault::Delayed(Duration::from_millis(900));
    store.link.fail_next(Rpc::Grant, delay);
    let cancelled = timeout(Duration::from_millis(100), extend(&store, &lease));
    cancelled.await.unwrap_err();
    store.detach(CallContext::NORMAL, &lease).await.unwrap();
    let adopter = cluster.handle(2);
    for _ in 0..6 {
        sleep(TTL / 3).await;
        assert_renews(&adopter, &lease).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_version_of_a_holder_s_entry_is_no_loss() {
    for is_own_write in [true, false] {
        let (cluster, store) = etcd();
        let lease = take(&store, &writer(1)).await;
        let mut events = store.attach(ClientHandle::new(lease.owner.client())).events;
        if is_own_write {
            store.link.fail_next(Rpc::Write, Fault::ReplyLost);
            store
                .annotate(CallContext::NORMAL, &lease, Some("value"))
                .await
                .unwrap_err();
        } else {
            cluster
                .handle(2)
                .detach(CallContext::NORMAL, &lease)
                .await
                .unwrap();
        }
        let event = timeout(secs(5), events.recv()).await;
        assert!(event.is_err(), "{is_own_write}: {event:?}");
        for _ in 0..6 {
            assert_renews(&store, &lease).await;
            sleep(TTL / 3).await;
        }
        delete_first(&cluster);
        let owner = lease.owner;
        assert_eq!(events.recv().await, Some(Event::Revoked { owner }));
    }
}

#[tokio::test(start_paused = true)]
async fn a_min_hold_is_kept_after_another_process_renewed_the_lease() {
    let (cluster, store) = etcd();
    let lease = take(&store, &writer(1)).await;
    cluster
        .handle(2)
        .detach(CallContext::NORMAL, &lease)
        .await
        .unwrap();
    let released = store.release(
        CallContext::NORMAL,
        &lease.name,
        &lease.owner,
        Some(secs(5)),
    );
    assert_eq!(released.await.unwrap(), Released::Kept);
    sleep(secs(6)).await;
    assert_eq!(entries(&cluster), []);
}

#[tokio::test(start_paused = true)]
async fn an_expired_holder_removes_an_entry_whose_last_write_was_unanswered() {
    let (cluster, store) = etcd();
    let lease = take(&store, &writer(1)).await;
    store.link.fail_next(Rpc::Write, Fault::ReplyLost);
    store
        .annotate(CallContext::NORMAL, &lease, Some("value"))
        .await
        .unwrap_err();
    sleep(TTL).await;
    assert_eq!(entries(&cluster), []);
}

#[tokio::test(start_paused = true)]
async fn a_delayed_move_of_another_process_undoes_no_renewal() {
    for delayed in 0..2 {
        let (cluster, store) = etcd();
        let (lease, other) = (take(&store, &writer(1)).await, cluster.handle(2));
        let mut writes = 0..;
        other.link.script(move |rpc| {
            let is_it = rpc == Rpc::Write && writes.next() == Some(delayed);
            is_it.then_some(Fault::Delayed(secs(21)))
        });
        other.detach(CallContext::NORMAL, &lease).await.unwrap_err();
        sleep(secs(19)).await;
        assert_renews(&store, &lease).await;
        sleep(secs(2)).await;
        assert!(remaining(&cluster) >= TTL - secs(2), "{delayed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_min_hold_counts_from_the_original_grant_after_an_adoption() {
    let (cluster, store) = etcd();
    take(&store, &writer(1)).await;
    store
        .acquire(CallContext::NORMAL, &waiter(2))
        .await
        .unwrap();
    delete_first(&cluster);
    let lease = take(&store, &waiter(2)).await;
    sleep(secs(5)).await;
    store.detach(CallContext::NORMAL, &lease).await.unwrap();
    sleep(secs(5)).await;
    let adopter = cluster.handle(2);
    adopter.detach(CallContext::NORMAL, &lease).await.unwrap();
    assert_renews(&adopter, &lease).await;
    let released = adopter.release(
        CallContext::NORMAL,
        &lease.name,
        &lease.owner,
        Some(secs(15)),
    );
    assert_eq!(released.await.unwrap(), Released::Kept);
    sleep(secs(4)).await;
    assert_eq!(entries(&cluster).len(), 1);
    sleep(secs(2)).await;
    assert_eq!(entries(&cluster), []);
}

#[tokio::test(start_paused = true)]
async fn a_repeated_detach_is_not_refused_because_of_the_first() {
    let (_, store) = etcd();
    let lease = take(&store, &writer(1)).await;
    let (first, second) = tokio::join!(
        store.detach(CallContext::NORMAL, &lease),
        store.detach(CallContext::NORMAL, &lease)
    );
    assert_eq!(
        [first.unwrap(), second.unwrap()],
        [Renewed::Renewed(lease.ttl); 2]
    );
}
