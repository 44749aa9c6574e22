//! Requests that fail or panic.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use leasehold::{
    Client, ErrorKind,
    backend::{Backend, CallContext, ClientHandle, Failure, Sent},
};
use leasehold_core::{Attempt, ClientId, Mode, Renewal, Request, Ttl, Wait};
use leasehold_tests::ordered_queue::{Cluster, Etcd, Fault, Handle, Protocol, Rpc, ZooKeeper};
use tokio::time::sleep;

use super::fixture::*;

fn panic_in(wanted: Rpc) -> impl FnMut(Rpc) -> Option<Fault> {
    move |rpc| {
        assert_ne!(rpc, wanted, "on purpose");
        None
    }
}

/// A transient failure would be retried for as long as the caller waits.
#[tokio::test(start_paused = true)]
async fn a_panic_in_a_call_fails_its_caller_and_no_later_one() {
    let (_, store) = etcd();
    store.link.script(panic_in(Rpc::Create));
    let failure = store
        .acquire(CallContext::NORMAL, &writer(1))
        .await
        .unwrap_err();
    assert!(!failure.is_transient(), "{failure:?}");
    assert_eq!(failure.sent(), Sent::Maybe);
    store.link.script(|_| None);
    take(&store, &writer(1)).await;
}

#[tokio::test(start_paused = true)]
async fn a_waiter_whose_watch_panicked_gets_the_lock_at_its_next_attempt() {
    let (_, store) = start::<ZooKeeper>();
    store.link.script(panic_in(Rpc::Watch));
    let first = take(&store, &writer(1)).await;
    store
        .acquire(CallContext::NORMAL, &waiter(2))
        .await
        .unwrap();
    sleep(secs(1)).await;
    store
        .release(CallContext::NORMAL, &first.name, &first.owner, None)
        .await
        .unwrap();
    assert!(take(&store, &waiter(2)).await.token > first.token);
}

#[tokio::test(start_paused = true)]
async fn a_withdrawal_is_retried_until_it_is_confirmed() {
    let ((cluster, store), request) = (start::<ZooKeeper>(), waiter(2));
    store.acquire(CallContext::NORMAL, &request).await.unwrap();
    store
        .link
        .script(|rpc| (rpc == Rpc::Delete).then_some(Fault::RequestLost));
    store
        .release(CallContext::NORMAL, &request.name, &request.owner, None)
        .await
        .unwrap_err();
    sleep(TTL * 20).await;
    assert!(has_entry(&cluster, &request));
    store.link.script(|_| None);
    sleep(secs(2)).await;
    assert!(!has_entry(&cluster, &request));
}

#[tokio::test(start_paused = true)]
async fn a_repeated_deletion_that_finds_nothing_has_an_unknown_outcome() {
    for was_lost in [true, false] {
        let (cluster, store) = etcd();
        let lease = take(&store, &writer(1)).await;
        let session = entries(&cluster)[0].session;
        if was_lost {
            delete_first(&cluster);
        }
        store.link.fail_next(Rpc::Delete, Fault::Repeated);
        let released = store
            .release(CallContext::NORMAL, &lease.name, &lease.owner, None)
            .await;
        assert_eq!(released.unwrap_err().sent(), Sent::Maybe);
        // The lease is retired without another call.
        sleep(secs(1)).await;
        take(&store, &writer(2)).await;
        assert_eq!(entries(&cluster)[0].session, session);
    }
}

/// Only the revocation of its lease rejects a create request that is still on its way.
#[tokio::test(start_paused = true)]
async fn a_failed_revocation_is_retried_before_a_late_create_arrives() {
    let mut is_blocked = Vec::new();
    for request in [writer(2), waiter(2)] {
        let (cluster, store) = etcd();
        let other = cluster.handle(2);
        let held = take(&other, &writer(1)).await;
        store.link.fail_next(Rpc::Create, Fault::Delayed(secs(5)));
        store
            .acquire(CallContext::NORMAL, &request)
            .await
            .unwrap_err();
        store.link.fail_next(Rpc::Revoke, Fault::Refused);
        store
            .acquire(CallContext::NORMAL, &request)
            .await
            .unwrap_err();
        store
            .release(CallContext::NORMAL, &request.name, &request.owner, None)
            .await
            .unwrap();
        other
            .release(CallContext::NORMAL, &held.name, &held.owner, None)
            .await
            .unwrap();
        sleep(secs(5)).await;
        is_blocked.push(has_entry(&cluster, &request));
    }
    assert_eq!(is_blocked, [false, false]);
}

/// The first key was on the holder's lease, and the retry creates one on the waiter's short lease.
#[tokio::test(start_paused = true)]
async fn a_key_that_a_retry_recreates_lasts_as_long_as_its_grant() {
    let (cluster, store) = etcd();
    let (other, request) = (cluster.handle(2), waiter(2));
    store.link.fail_next(Rpc::Create, Fault::ReplyLost);
    store
        .acquire(CallContext::NORMAL, &request)
        .await
        .unwrap_err();
    store.link.fail_next(Rpc::Revoke, Fault::Refused);
    store
        .acquire(CallContext::NORMAL, &request)
        .await
        .unwrap_err();
    delete_first(&cluster);
    let held = take(&other, &writer(1)).await;
    let mut events = store.attach(ClientHandle::new(ClientId::new(1))).events;
    for _ in 0..2 {
        store.acquire(CallContext::NORMAL, &request).await.unwrap();
    }
    other
        .release(CallContext::NORMAL, &held.name, &held.owner, None)
        .await
        .unwrap();
    woken(&mut events, &request).await;
    let lease = take(&store, &request).await;
    assert_renews(&store, &lease).await;
    assert!(remaining(&cluster) >= TTL, "{:?}", remaining(&cluster));
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_while_a_campaign_publishes_its_value_is_not_a_loss() {
    let (cluster, store) = etcd();
    store.link.fail_next(Rpc::Write, Fault::RequestLost);
    let client = Client::new(store).unwrap();
    let election = client.election("n");
    let (campaign, _) = tokio::join!(election.campaign("a"), async {
        sleep(secs(1) / 2).await;
        assert_eq!(entries(&cluster).len(), 1);
        client.shutdown(TTL).await
    });
    assert_eq!(campaign.unwrap_err().kind(), ErrorKind::Unavailable);
    assert_eq!(entries(&cluster), []);
}

/// Every call of one owner, up to the first failure.
async fn calls(
    cluster: &Cluster,
    store: &Handle<Etcd>,
    request: &Request,
    was_hit: &AtomicBool,
) -> Result<(), Failure> {
    let (name, owner) = (&request.name, &request.owner);
    let first = store.acquire(CallContext::NORMAL, request).await;
    if let Ok(Attempt::Busy(_)) | Err(Sent::No) = first.as_ref().map_err(Failure::sent) {
        assert!(!has_entry(cluster, request), "nobody withdraws {first:?}");
    }
    first?;
    if let Attempt::Granted(it) = store.acquire(CallContext::NORMAL, request).await? {
        let mut lease = Renewal::new(name.clone(), owner.clone(), request.mode, it.token, it.ttl);
        for _ in 0..2 {
            renew(store, &lease).await?;
            lease.ttl = Ttl::clamped(it.ttl.get() * 2);
        }
        store.downgrade(CallContext::NORMAL, &lease).await?;
    }
    let before = entries(cluster);
    let released = store
        .release(CallContext::NORMAL, name, owner, request.min_hold)
        .await;
    if released.as_ref().is_err_and(|it| it.sent() == Sent::No) {
        sleep(secs(2)).await;
        assert_eq!(entries(cluster), before, "a retry reports a loss");
    }
    released?;
    // A force-release rereads after a lost reply, and may succeed if the entry is gone.
    let was_hit_before = was_hit.load(Ordering::Relaxed);
    if store
        .force_release(CallContext::NORMAL, name, owner.as_str())
        .await?
    {
        assert!(!has_entry(cluster, request));
        was_hit.store(was_hit_before, Ordering::Relaxed);
    }
    Ok(())
}

fn has_entry<P: Protocol>(cluster: &Cluster<P>, request: &Request) -> bool {
    entries(cluster).iter().any(|it| it.is_of(&request.owner))
}

/// On a real server, steps that share a connection usually fail together.
#[tokio::test(start_paused = true)]
async fn a_call_fails_if_any_of_its_steps_does_and_leaves_nothing() {
    let patterns = (0..20).flat_map(|step| [0b1_u64, 0b111, 0b101].map(|it| it << step));
    for (pattern, case) in patterns.flat_map(|it| (0..36).map(move |case| (it, case))) {
        let fault = [Fault::Refused, Fault::RequestLost, Fault::ReplyLost][case / 4 % 3];
        let rival = [None, Some(Mode::Read), Some(Mode::Exclusive)][case / 12];
        let (cluster, store) = etcd();
        let other = cluster.handle(2);
        if let Some(mode) = rival {
            take(&other, &request(1, mode)).await;
        }
        let mut request = request(2, rival.unwrap_or(Mode::Exclusive));
        request.wait = (case & 1 > 0).then(|| Wait::new(0, None, TTL));
        request.min_hold = (case & 2 > 0).then(|| TTL * 3);
        let was_hit = Arc::new(AtomicBool::new(false));
        let (hit, mut bits) = (Arc::clone(&was_hit), pattern);
        store.link.script(move |rpc| {
            // A watch belongs to no call.
            let fails = rpc != Rpc::Watch && bits & 1 == 1;
            bits >>= u8::from(rpc != Rpc::Watch);
            hit.fetch_or(fails, Ordering::Relaxed);
            fails.then_some(fault)
        });
        let outcome = Box::pin(calls(&cluster, &store, &request, &was_hit)).await;
        assert_eq!(
            outcome.is_err(),
            was_hit.load(Ordering::Relaxed),
            "{case}, {pattern:b}"
        );
        // A removal that fails is retried in the background.
        let _ = store
            .release(CallContext::NORMAL, &request.name, &request.owner, None)
            .await;
        sleep(secs(5)).await;
        let is_left = request.min_hold.is_none() && has_entry(&cluster, &request);
        assert!(!is_left, "{case}, {pattern:b}");
    }
}
