//! An etcd waiter claims its turn with one transaction, which may fail in any way.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use leasehold::{
    Client,
    backend::{Backend, CallContext, ClientHandle, Events},
};
use leasehold_core::{Attempt, ClientId, Name, Request, Wait};
use leasehold_tests::ordered_queue::{Cluster, Etcd, Fault, Handle, Rpc};
use tokio::time::sleep;

use super::fixture::*;

/// A waiter of one client, behind entries of another.
struct Scene {
    cluster: Cluster,
    store: Handle<Etcd>,
    other: Handle<Etcd>,
    ahead: Vec<Request>,
    request: Request,
    events: Events,
}

impl Scene {
    async fn behind(count: u128) -> Self {
        let (cluster, store) = etcd();
        let mut request = waiter(100);
        request.wait = Some(Wait::new(0, None, secs(9)));
        let scene = Self {
            other: cluster.handle(2),
            ahead: (1..=count).map(waiter).collect(),
            events: store.attach(ClientHandle::new(ClientId::new(1))).events,
            cluster,
            store,
            request,
        };
        scene.wait(1).await;
        scene
    }

    /// Everybody sends `count` heartbeats, three seconds apart.
    async fn wait(&self, count: u32) {
        for _ in 0..count {
            for request in &self.ahead {
                self.other
                    .acquire(CallContext::NORMAL, request)
                    .await
                    .unwrap();
            }
            let attempt = self
                .store
                .acquire(CallContext::NORMAL, &self.request)
                .await
                .unwrap();
            std::assert_matches!(attempt, Attempt::Queued(_));
            sleep(secs(3)).await;
        }
    }

    async fn blocker_leaves(&mut self) {
        let Request { name, owner, .. } = self.ahead.pop().unwrap();
        self.other
            .release(CallContext::NORMAL, &name, &owner, None)
            .await
            .unwrap();
        woken(&mut self.events, &self.request).await;
    }

    /// The blocker leaves, and the attempt fails because each `rpc` meets `fault`.
    async fn fail_claim(&mut self, rpc: Rpc, fault: Fault) {
        self.blocker_leaves().await;
        self.store
            .link
            .script(move |it| (it == rpc).then_some(fault));
        self.store
            .acquire(CallContext::NORMAL, &self.request)
            .await
            .unwrap_err();
        self.store.link.script(|_| None);
    }

    /// The next attempt is granted in the same place, and its lease lasts the full TTL.
    async fn assert_full_grant(&self) {
        let created = entries(&self.cluster)[0].created;
        let attempt = self
            .store
            .acquire(CallContext::NORMAL, &self.request)
            .await
            .unwrap();
        let Attempt::Granted(grant) = attempt else {
            panic!("{attempt:?}")
        };
        assert_eq!(grant.token.get(), created.unsigned_abs());
        assert_eq!(grant.first.get(), TTL);
        sleep(TTL - secs(1)).await;
        assert!(remaining(&self.cluster) >= secs(1));
    }

    /// The lease of another lock that the waiter's client takes now.
    async fn lease_of_another_lock(&self) -> i64 {
        let mut request = writer(200);
        request.name = Name::new("other").unwrap();
        take(&self.store, &request).await;
        self.cluster.server.with(|it| it.queue("other")).entries[0].session
    }

    fn record_requests(&self) -> Arc<Mutex<Vec<Rpc>>> {
        let requests = Arc::<Mutex<Vec<Rpc>>>::default();
        let log = Arc::clone(&requests);
        self.store.link.script(move |rpc| {
            log.lock().unwrap().push(rpc);
            None
        });
        requests
    }
}

#[tokio::test(start_paused = true)]
async fn one_transaction_gives_the_full_ttl_after_any_wait() {
    for heartbeats in 0..30 {
        let mut scene = Scene::behind(1).await;
        scene.wait(heartbeats).await;
        let requests = scene.record_requests();
        scene.blocker_leaves().await;
        scene.assert_full_grant().await;
        let mut requests = requests.lock().unwrap().clone();
        requests.retain(|it| ![Rpc::KeepAlive, Rpc::Watch].contains(it));
        assert_eq!(requests, [Rpc::Write], "after {heartbeats} heartbeats");
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_is_not_first_stays_on_its_short_lease() {
    let mut scene = Scene::behind(2).await;
    let before = entries(&scene.cluster).pop();
    scene.blocker_leaves().await;
    scene.wait(1).await;
    assert_eq!(entries(&scene.cluster).pop(), before);
    scene.blocker_leaves().await;
    scene.assert_full_grant().await;
}

#[tokio::test(start_paused = true)]
async fn a_waiter_far_back_keeps_no_second_lease() {
    let mut scene = Scene::behind(7).await;
    let requests = scene.record_requests();
    scene.wait(20).await;
    scene.blocker_leaves().await;
    scene.wait(1).await;
    let requests = requests.lock().unwrap().clone();
    let count = |rpc| requests.iter().filter(|it| **it == rpc).count();
    assert_eq!(
        [Rpc::KeepAlive, Rpc::Grant, Rpc::Write].map(count),
        [21, 0, 0]
    );
}

#[tokio::test(start_paused = true)]
async fn a_wake_up_in_a_long_queue_costs_no_write() {
    let mut scene = Scene::behind(70).await;
    let requests = scene.record_requests();
    let Request { name, owner, .. } = scene.ahead.pop().unwrap();
    scene
        .other
        .release(CallContext::NORMAL, &name, &owner, None)
        .await
        .unwrap();
    sleep(secs(1)).await;
    scene.wait(1).await;
    let requests = requests.lock().unwrap().clone();
    assert!(requests.contains(&Rpc::Read) && !requests.contains(&Rpc::Write));
}

#[tokio::test(start_paused = true)]
async fn a_retry_after_a_failed_claim_gets_the_full_ttl() {
    let late = Fault::Delayed(secs(5));
    for fault in [Fault::ReplyLost, Fault::RequestLost, Fault::NoSpace, late] {
        for rpc in [Rpc::Write, Rpc::KeepAlive] {
            let mut scene = Scene::behind(1).await;
            scene.wait(4).await;
            scene.fail_claim(rpc, fault).await;
            scene.assert_full_grant().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeated_claim_finds_its_own_move() {
    let mut scene = Scene::behind(1).await;
    scene.blocker_leaves().await;
    scene.store.link.fail_next(Rpc::Write, Fault::Repeated);
    scene.assert_full_grant().await;
}

#[tokio::test(start_paused = true)]
async fn a_cancellation_after_an_unanswered_claim_frees_the_lock() {
    for outage in [Duration::ZERO, secs(15)] {
        let mut scene = Scene::behind(1).await;
        scene.fail_claim(Rpc::Write, Fault::ReplyLost).await;
        let refusals = move |_| (!outage.is_zero()).then_some(Fault::Refused);
        scene.store.link.script(refusals);
        let Request { name, owner, .. } = &scene.request;
        let released = scene
            .store
            .release(CallContext::NORMAL, name, owner, None)
            .await;
        assert_eq!(released.is_ok(), outage.is_zero());
        sleep(outage).await;
        scene.store.link.script(|_| None);
        sleep(secs(2)).await;
        assert_eq!(entries(&scene.cluster), []);
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_waiter_is_removed_after_an_unanswered_claim() {
    let mut scene = Scene::behind(1).await;
    scene.fail_claim(Rpc::Write, Fault::ReplyLost).await;
    sleep(secs(9)).await;
    assert_eq!(entries(&scene.cluster), []);
}

#[tokio::test(start_paused = true)]
async fn a_revoked_spare_lease_costs_no_place() {
    let mut scene = Scene::behind(1).await;
    let own = entries(&scene.cluster).remove(1);
    let spare = scene.lease_of_another_lock().await;
    let (name, owner) = (Name::new("other").unwrap(), writer(200).owner);
    scene
        .store
        .release(CallContext::NORMAL, &name, &owner, None)
        .await
        .unwrap();
    scene.cluster.server.with(|it| it.revoke(spare));
    scene.blocker_leaves().await;
    let lease = take(&scene.store, &scene.request).await;
    assert_eq!(lease.token.get(), own.created.unsigned_abs());
    assert_renews(&scene.store, &lease).await;
    assert!(remaining(&scene.cluster) >= TTL);
}

#[tokio::test(start_paused = true)]
async fn a_short_wait_completes_a_hand_off_that_began_in_time() {
    let (cluster, store) = etcd();
    let (other, millis) = (cluster.handle(2), Duration::from_millis);
    let held = take(&other, &writer(1)).await;
    store.link.fail_next(Rpc::Write, Fault::Delayed(millis(60)));
    let lock = Client::new(store).unwrap().lock("n").with_wait(millis(100));
    let (guard, _) = tokio::join!(lock.acquire(), async {
        sleep(millis(70)).await;
        other
            .release(CallContext::NORMAL, &held.name, &held.owner, None)
            .await
            .unwrap()
    });
    let guard = guard.unwrap();
    sleep(millis(200)).await;
    assert!(guard.remaining() > TTL - secs(1));
}
