//! Waiters are woken promptly, also behind an entry of their own client.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use leasehold::{
    Client,
    backend::{Backend, CallContext, ClientHandle, Event, Events},
    random::Random,
};
use leasehold_core::{Attempt, ClientId, Mode, Request, Ttl, Wait};
use leasehold_tests::ordered_queue::{Etcd, Fault, Protocol, Rpc, ZooKeeper};
use tokio::time::{sleep, timeout};

use super::fixture::*;

const PROMPTLY: Duration = Duration::from_millis(20);

async fn enqueue(store: &impl Backend, number: u128, mode: Mode) -> Request {
    let mut request = request(number, mode);
    request.wait = Some(Wait::new(0, None, TTL));
    let attempt = store.acquire(CallContext::NORMAL, &request).await.unwrap();
    assert!(!matches!(attempt, Attempt::Granted(_)));
    request
}

async fn assert_granted(events: &mut Events, waiter: &Request) {
    let event = timeout(PROMPTLY, events.recv()).await;
    std::assert_matches!(&event, Ok(Some(Event::Granted { owner, .. })) if *owner == waiter.owner);
}

#[tokio::test(start_paused = true)]
async fn a_downgrade_wakes_a_reader() {
    async fn on<P: Protocol>() {
        let (_, store) = start::<P>();
        let mut events = store.attach(ClientHandle::new(ClientId::new(1))).events;
        let lease = take(&store, &writer(1)).await;
        let reader = enqueue(&store, 2, Mode::Read).await;
        store.downgrade(CallContext::NORMAL, &lease).await.unwrap();
        assert_granted(&mut events, &reader).await;
    }
    on::<Etcd>().await;
    on::<ZooKeeper>().await;
}

#[tokio::test(start_paused = true)]
async fn two_free_permits_wake_two_waiters() {
    async fn on<P: Protocol>() {
        let (_, store) = start::<P>();
        let mut events = store.attach(ClientHandle::new(ClientId::new(1))).events;
        let [one, both] = [1, 2].map(|count| Mode::permits(2, count).unwrap());
        let held = take(&store, &request(1, both)).await;
        let waiters = [enqueue(&store, 2, one).await, enqueue(&store, 3, one).await];
        store
            .release(CallContext::NORMAL, &held.name, &held.owner, None)
            .await
            .unwrap();
        for waiter in &waiters {
            assert_granted(&mut events, waiter).await;
        }
    }
    on::<Etcd>().await;
    on::<ZooKeeper>().await;
}

/// The waiter finds a task for the holder's entry, but that task never owns the entry.
#[tokio::test(start_paused = true)]
async fn a_release_elsewhere_wakes_a_waiter_that_queued_during_a_hand_over() {
    let (cluster, store) = etcd();
    let (other, mut events) = (
        cluster.handle(2),
        store.attach(ClientHandle::new(ClientId::new(1))).events,
    );
    let held = take(&other, &writer(1)).await;
    let slow_writes = |rpc| (rpc == Rpc::Write).then_some(Fault::Delayed(PROMPTLY));
    store.link.script(slow_writes);
    let (detached, waiter) = tokio::join!(
        store.detach(CallContext::NORMAL, &held),
        enqueue(&store, 2, Mode::Exclusive)
    );
    detached.unwrap();
    other
        .release(CallContext::NORMAL, &held.name, &held.owner, None)
        .await
        .unwrap();
    timeout(PROMPTLY, woken(&mut events, &waiter))
        .await
        .unwrap();
    take(&store, &waiter).await;
}

#[tokio::test(start_paused = true)]
async fn a_release_wakes_a_reader_whose_watch_is_slow() {
    let (_, store) = etcd();
    let mut events = store.attach(ClientHandle::new(ClientId::new(1))).events;
    let slow_watches = |rpc| (rpc == Rpc::Watch).then_some(Fault::Delayed(TTL));
    store.link.script(slow_watches);
    let held = take(&store, &writer(1)).await;
    let reader = enqueue(&store, 2, Mode::Read).await;
    sleep(secs(1) / 2).await;
    store
        .release(CallContext::NORMAL, &held.name, &held.owner, None)
        .await
        .unwrap();
    assert_granted(&mut events, &reader).await;
}

#[tokio::test(start_paused = true)]
async fn a_permit_whose_first_reply_was_lost_wakes_the_next_waiter() {
    async fn on<P: Protocol>() {
        let (cluster, store) = start::<P>();
        let (other, mut events) = (
            cluster.handle(2),
            store.attach(ClientHandle::new(ClientId::new(1))).events,
        );
        let [one, both] = [1, 2].map(|count| Mode::permits(2, count).unwrap());
        let held = take(&other, &request(1, both)).await;
        let mut first = waiter(2);
        first.mode = one;
        other.link.fail_next(Rpc::Create, Fault::ReplyLost);
        other
            .acquire(CallContext::NORMAL, &first)
            .await
            .unwrap_err();
        let second = enqueue(&store, 3, one).await;
        other
            .release(CallContext::NORMAL, &held.name, &held.owner, None)
            .await
            .unwrap();
        take(&other, &first).await;
        assert_granted(&mut events, &second).await;
    }
    on::<Etcd>().await;
    on::<ZooKeeper>().await;
}

/// The holder crashes after it has outlived the TTL that the waiter read.
#[tokio::test(start_paused = true)]
async fn a_waiter_takes_over_at_the_expiry_and_polls_only_without_a_watch() {
    async fn on<P: Protocol>(can_watch: bool, renewals: u32) {
        let (cluster, holder) = start::<P>();
        let mut request = writer(1);
        request.ttl = Ttl::clamped(secs(4));
        let lease = take(&holder, &request).await;
        let store = cluster.handle(2);
        let checks = Arc::new(AtomicU32::new(0));
        let counter = Arc::clone(&checks);
        store.link.script(move |rpc| {
            counter.fetch_add((rpc == Rpc::Check).into(), Ordering::Relaxed);
            (rpc == Rpc::Watch && !can_watch).then_some(Fault::RequestLost)
        });
        let client = Client::builder().random(Random::seeded(1)).build(store);
        let lock = client.unwrap().lock("n").with_wait(TTL * 20);
        let expiry = async {
            for _ in 0..renewals {
                sleep(secs(1)).await;
                assert_renews(&holder, &lease).await;
            }
            let checks = checks.load(Ordering::Relaxed);
            assert_eq!(checks <= renewals, can_watch, "{checks} checks");
            holder.link.script(|_| Some(Fault::Refused));
            let session = entries(&cluster)[0].session;
            let (_, remaining) = cluster.server.with(|it| it.lease(session)).unwrap();
            sleep(remaining + if can_watch { PROMPTLY } else { PROMPTLY * 6 }).await;
        };
        tokio::select! { biased;
            guard = Box::pin(lock.acquire()) => assert!(guard.unwrap().fencing_token() > lease.token),
            () = Box::pin(expiry) => panic!("the takeover is late after {renewals} renewals"),
        }
    }
    for renewals in [7, 9, 14] {
        on::<Etcd>(true, renewals).await;
        on::<Etcd>(false, renewals).await;
        on::<ZooKeeper>(true, renewals).await;
    }
}
