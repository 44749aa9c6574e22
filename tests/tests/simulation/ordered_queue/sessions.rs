//! An entry's lease or session covers what its holder was promised.

use std::time::Duration;

use leasehold::backend::{Backend, CallContext, ClientHandle, Event};
use leasehold_core::{Attempt, Mode, Renewed, Ttl, Wait};
use leasehold_tests::ordered_queue::{Fault, Rpc, ZooKeeper};
use tokio::time::{sleep, timeout};

use super::fixture::*;

/// Nobody keeps the other lease alive, so the move would undo the renewal or the repeated grant.
#[tokio::test(start_paused = true)]
async fn an_unanswered_move_cannot_arrive_after_a_later_renewal() {
    for is_attempt in [false, true] {
        let (cluster, store) = etcd();
        let lease = take(&store, &writer(1)).await;
        store.link.fail_next(Rpc::Write, Fault::Delayed(secs(21)));
        extend(&store, &lease).await.unwrap_err();
        sleep(secs(19)).await;
        if is_attempt {
            take(&store, &writer(1)).await;
        } else {
            assert_renews(&store, &lease).await;
        }
        sleep(secs(2)).await;
        assert!(remaining(&cluster) >= TTL - secs(2), "{is_attempt}");
        // Later renewals write nothing again.
        let before = entries(&cluster);
        assert_renews(&store, &lease).await;
        assert_eq!(entries(&cluster), before);
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_write_does_not_stop_the_renewals() {
    for (refused, min_hold) in [
        (Rpc::Grant, None),
        (Rpc::Write, None),
        (Rpc::Write, Some(TTL * 4)),
    ] {
        let ((cluster, store), mut request) = (etcd(), writer(1));
        request.min_hold = min_hold;
        let mut lease = take(&store, &request).await;
        let is_refused = move |it| it == refused || it == Rpc::Write;
        store
            .link
            .script(move |it| is_refused(it).then_some(Fault::NoSpace));
        lease.ttl = Ttl::clamped(TTL * 5);
        extend(&store, &lease).await.unwrap_err();
        lease.ttl = Ttl::DEFAULT;
        for _ in 0..6 {
            sleep(TTL / 3).await;
            assert_renews(&store, &lease).await;
            assert!(remaining(&cluster) >= TTL);
            store
                .annotate(CallContext::NORMAL, &lease, Some("value"))
                .await
                .unwrap_err();
        }
    }
}

/// Whichever of them lands, its lease has been kept alive.
#[tokio::test(start_paused = true)]
async fn renewals_on_a_full_store_cover_every_unanswered_move() {
    for delayed in [0, 1] {
        let (cluster, store) = etcd();
        let (lease, mut writes) = (take(&store, &writer(1)).await, 0..);
        store.link.script(move |it| match it {
            Rpc::Write if writes.next() == Some(delayed) => Some(Fault::Delayed(secs(25))),
            Rpc::Write => Some(Fault::NoSpace),
            _ => None,
        });
        for _ in 0..3 {
            extend(&store, &lease).await.unwrap_err();
        }
        sleep(secs(22)).await;
        assert_renews(&store, &lease).await;
        let before = entries(&cluster);
        sleep(secs(4)).await;
        assert_ne!(entries(&cluster), before, "the write has landed");
        assert!(remaining(&cluster) >= TTL - secs(4), "{delayed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_move_covers_a_renewal_that_overtook_it() {
    let (cluster, store) = etcd();
    let lease = take(&store, &writer(1)).await;
    // The renewal's check is answered before the move, and its keepalive after.
    let delay = Fault::Delayed(Duration::from_millis(900));
    store.link.fail_next(Rpc::KeepAlive, delay);
    let (renewed, moved) = tokio::join!(renew(&store, &lease), extend(&store, &lease));
    assert_eq!(renewed.unwrap(), Renewed::Renewed(lease.ttl));
    std::assert_matches!(moved, Ok(Renewed::Renewed(_)));
    assert!(remaining(&cluster) >= TTL);
    // One that is sent while the move is on its way is covered too.
    let mut longer = lease.clone();
    longer.ttl = Ttl::clamped(TTL + secs(1));
    store.link.fail_next(Rpc::Write, delay);
    let later = async {
        sleep(Duration::from_millis(800)).await;
        assert_renews(&store, &longer).await;
    };
    tokio::join!(extend(&store, &longer), later).0.unwrap();
    assert!(remaining(&cluster) >= longer.ttl.get());
}

#[tokio::test(start_paused = true)]
async fn a_repeated_attempt_with_a_longer_ttl_gets_a_longer_lease() {
    let ((cluster, store), mut request) = (etcd(), writer(1));
    request.ttl = Ttl::clamped(secs(2));
    take(&store, &request).await;
    take(&store, &writer(1)).await;
    assert!((TTL..TTL * 2).contains(&remaining(&cluster)));
}

#[tokio::test(start_paused = true)]
async fn a_move_during_a_min_hold_covers_a_longer_grant() {
    let ((cluster, store), mut request) = (etcd(), writer(1));
    let hold = TTL * 4;
    request.min_hold = Some(hold);
    let lease = take(&store, &request).await;
    sleep(hold * 9 / 10).await;
    (request.ttl, request.min_hold) = (Ttl::clamped(hold), None);
    take(&store, &request).await;
    assert_renews(&store, &lease).await;
    assert!((hold..hold * 2).contains(&remaining(&cluster)));
}

#[tokio::test(start_paused = true)]
async fn no_grant_is_pushed_on_a_lease_that_is_too_short_for_the_last_attempt() {
    let ((cluster, store), mut request) = (etcd(), writer(2));
    take(&store, &writer(1)).await;
    let mut events = store
        .attach(ClientHandle::new(request.owner.client()))
        .events;
    for (seq, ttl) in [(0, secs(2)), (1, TTL)] {
        (request.ttl, request.wait) = (Ttl::clamped(ttl), Some(Wait::new(seq, None, ttl)));
        store.acquire(CallContext::NORMAL, &request).await.unwrap();
    }
    store
        .release(CallContext::NORMAL, &request.name, &writer(1).owner, None)
        .await
        .unwrap();
    let owner = request.owner;
    assert_eq!(events.recv().await, Some(Event::Again { owner }));
    assert_eq!(entries(&cluster).len(), 1);
}

/// A lagging server may show a node for a while after its session has ended.
#[tokio::test(start_paused = true)]
async fn b24_nothing_of_a_session_that_is_over_is_renewed() {
    let (cluster, store) = start::<ZooKeeper>();
    let lease = take(&store, &writer(1)).await;
    cluster
        .server
        .with(|it| it.end_but_show(&it.queue("n").entries[0]));
    for _ in 0..3 {
        let answer = renew(&store, &lease).await;
        assert!(!matches!(answer, Ok(Renewed::Renewed(_))), "{answer:?}");
    }
    assert_eq!(renew(&store, &lease).await.unwrap(), Renewed::NotOurs);
}

#[tokio::test(start_paused = true)]
async fn what_is_being_removed_is_not_renewed() {
    let (_, store) = etcd();
    let lease = take(&store, &writer(1)).await;
    store.link.fail_next(Rpc::Delete, Fault::Refused);
    store
        .release(CallContext::NORMAL, &lease.name, &lease.owner, None)
        .await
        .unwrap_err();
    assert_eq!(renew(&store, &lease).await.unwrap(), Renewed::NotOurs);
}

/// Whoever joins has the fencing token from one that is still there, or from the next.
#[tokio::test(start_paused = true)]
async fn readers_that_hold_together_have_one_fencing_token() {
    let (_, store) = etcd();
    let first = take(&store, &request(1, Mode::Read)).await;
    let second = take(&store, &request(2, Mode::Read)).await;
    store
        .release(CallContext::NORMAL, &first.name, &first.owner, None)
        .await
        .unwrap();
    let third = take(&store, &request(3, Mode::Read)).await;
    assert_eq!([second.token, third.token], [first.token; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_deletion_is_reported_even_if_a_renewal_finds_it_first() {
    let (cluster, store) = etcd();
    let lease = take(&store, &writer(1)).await;
    let owner = lease.owner.clone();
    let mut events = store.attach(ClientHandle::new(owner.client())).events;
    delete_first(&cluster);
    assert_eq!(renew(&store, &lease).await.unwrap(), Renewed::Missing);
    let event = timeout(secs(1), events.recv()).await;
    assert_eq!(event.unwrap(), Some(Event::Revoked { owner }));
}

#[tokio::test(start_paused = true)]
async fn a_silent_holder_s_entry_is_removed_and_the_next_is_told() {
    let ((_, store), mut next) = (start::<ZooKeeper>(), writer(2));
    let silent = take(&store, &writer(1)).await;
    let mut events = store.attach(ClientHandle::new(next.owner.client())).events;
    next.wait = Some(Wait::new(5, None, TTL * 2));
    let attempt = store.acquire(CallContext::NORMAL, &next).await.unwrap();
    std::assert_matches!(attempt, Attempt::Queued(_));
    woken(&mut events, &next).await;
    assert!(take(&store, &next).await.token > silent.token);
}

#[tokio::test(start_paused = true)]
async fn a_min_hold_is_not_granted_on_a_waiter_s_lease() {
    let ((cluster, store), mut request) = (etcd(), writer(2));
    take(&store, &writer(1)).await;
    store
        .acquire(CallContext::NORMAL, &waiter(2))
        .await
        .unwrap();
    delete_first(&cluster);
    request.min_hold = Some(TTL * 100);
    take(&store, &request).await;
    assert!(remaining(&cluster) >= TTL * 100);
}

#[tokio::test(start_paused = true)]
async fn a_min_hold_is_not_granted_on_the_lease_of_an_unanswered_attempt() {
    let ((cluster, store), mut request) = (etcd(), writer(1));
    store.link.fail_next(Rpc::Create, Fault::RequestLost);
    store
        .acquire(CallContext::NORMAL, &request)
        .await
        .unwrap_err();
    request.min_hold = Some(TTL * 100);
    take(&store, &request).await;
    assert!(remaining(&cluster) >= TTL * 100);
}
