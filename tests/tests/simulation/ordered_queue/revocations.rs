//! Only the revocation of its lease rejects a create request that is still on its way.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use leasehold::backend::{Backend, CallContext};
use leasehold_core::{Name, Request};
use leasehold_tests::ordered_queue::{Cluster, Etcd, Fault, Handle, Rpc};
use tokio::time::sleep;

use super::fixture::*;

/// Longer than a waiter's lease, and shorter than a holder's.
const DELAY: Duration = secs(20);

/// Leaves a create request on its way, and makes the next two revocations fail.
async fn delay_a_create(store: &Handle<Etcd>, request: &Request) {
    store.link.fail_next(Rpc::Create, Fault::Delayed(DELAY));
    store
        .acquire(CallContext::NORMAL, request)
        .await
        .unwrap_err();
    let mut faults = [Fault::Refused, Fault::RequestLost].into_iter();
    let script = move |rpc| (rpc == Rpc::Revoke).then(|| faults.next())?;
    store.link.script(script);
}

async fn release(store: &Handle<Etcd>, request: &Request) {
    let released = store.release(CallContext::NORMAL, &request.name, &request.owner, None);
    released.await.unwrap();
}

async fn assert_stays_free(cluster: &Cluster) {
    sleep(DELAY).await;
    assert_eq!(entries(cluster), []);
}

#[tokio::test(start_paused = true)]
async fn a_late_create_is_rejected_after_a_force_release() {
    let (cluster, store) = etcd();
    delay_a_create(&store, &writer(1)).await;
    take(&store, &writer(1)).await;
    delete_first(&cluster);
    assert_stays_free(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_late_create_is_rejected_after_a_move_to_another_lease() {
    let (cluster, store) = etcd();
    delay_a_create(&store, &writer(1)).await;
    let lease = take(&store, &writer(1)).await;
    extend(&store, &lease).await.unwrap();
    release(&store, &writer(1)).await;
    assert_stays_free(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_late_create_is_rejected_after_a_hand_over() {
    let (cluster, store) = etcd();
    delay_a_create(&store, &writer(1)).await;
    let lease = take(&store, &writer(1)).await;
    store.detach(CallContext::NORMAL, &lease).await.unwrap();
    sleep(secs(5)).await;
    assert_eq!(entries(&cluster).len(), 1);
    release(&cluster.handle(2), &writer(1)).await;
    assert_stays_free(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_late_create_is_rejected_after_a_min_hold() {
    let (cluster, store) = etcd();
    delay_a_create(&store, &writer(1)).await;
    let lease = take(&store, &writer(1)).await;
    let released = store.release(
        CallContext::NORMAL,
        &lease.name,
        &lease.owner,
        Some(secs(5)),
    );
    released.await.unwrap();
    assert_stays_free(&cluster).await;
}

/// The request names the holder's lease too, and uses it if the name is free by then.
#[tokio::test(start_paused = true)]
async fn a_late_create_is_rejected_after_the_waiter_s_lease_has_expired() {
    let (cluster, store) = etcd();
    let other = cluster.handle(2);
    take(&other, &writer(1)).await;
    delay_a_create(&store, &waiter(2)).await;
    sleep(secs(12)).await;
    store
        .acquire(CallContext::NORMAL, &waiter(2))
        .await
        .unwrap();
    release(&store, &waiter(2)).await;
    release(&other, &writer(1)).await;
    assert_stays_free(&cluster).await;
}

/// The waiter was granted two leases, and has left the longer one to the next acquisition.
#[tokio::test(start_paused = true)]
async fn a_late_create_is_rejected_on_a_reused_lease() {
    let (cluster, store) = etcd();
    let [mut held, mut waiting] = [writer(2), waiter(3)];
    [held.name, waiting.name] = ["m"; 2].map(|it| Name::new(it).unwrap());
    take(&store, &held).await;
    store.acquire(CallContext::NORMAL, &waiting).await.unwrap();
    delay_a_create(&store, &writer(1)).await;
    take(&store, &writer(1)).await;
    delete_first(&cluster);
    assert_stays_free(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn revocations_are_paced_and_end_when_their_leases_have_expired() {
    let (cluster, store) = etcd();
    let count = Arc::new(AtomicU32::new(0));
    let (counter, mut is_lost) = (Arc::clone(&count), false);
    store.link.script(move |rpc| match rpc {
        Rpc::Create => {
            is_lost = !is_lost;
            is_lost.then_some(Fault::RequestLost)
        }
        Rpc::Revoke => {
            counter.fetch_add(1, Ordering::Relaxed);
            Some(Fault::Refused)
        }
        _ => None,
    });
    for request in (0..10).map(writer) {
        store
            .acquire(CallContext::NORMAL, &request)
            .await
            .unwrap_err();
        take(&store, &request).await;
        delete_first(&cluster);
    }
    count.store(0, Ordering::Relaxed);
    sleep(secs(10)).await;
    let sent = count.load(Ordering::Relaxed);
    assert!((10..=25).contains(&sent), "{sent}");
    sleep(TTL).await;
    count.store(0, Ordering::Relaxed);
    sleep(TTL).await;
    assert_eq!(count.load(Ordering::Relaxed), 0);
}

/// Its holder may still count on the validity.
#[tokio::test(start_paused = true)]
async fn a_dropped_handle_revokes_no_lease() {
    let (cluster, store) = etcd();
    delay_a_create(&store, &writer(1)).await;
    take(&store, &writer(1)).await;
    drop(store);
    sleep(secs(10)).await;
    assert_eq!(entries(&cluster).len(), 1);
}
