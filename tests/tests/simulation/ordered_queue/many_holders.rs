//! A ZooKeeper client reads only some of a name's holders, which must include those that it needs.

use std::time::Duration;

use leasehold::backend::{Backend, CallContext, ClientHandle};
use leasehold_core::{Attempt, ClientId, Mode, Renewal};
use leasehold_tests::ordered_queue::{Cluster, Fault, Handle, Rpc, ZooKeeper};
use tokio::time::sleep;

use super::fixture::*;

async fn held_by_forty(mode: Mode) -> (Cluster<ZooKeeper>, Handle<ZooKeeper>, Vec<Renewal>) {
    let (cluster, store) = start();
    let mut leases = Vec::new();
    for number in 0..40 {
        leases.push(take(&store, &request(number, mode)).await);
    }
    // Without latency, a busy loop would stop virtual time.
    let latency = Fault::Delayed(Duration::from_millis(10));
    store.link.script(move |_| Some(latency));
    (cluster, store, leases)
}

async fn assert_quiet(cluster: &Cluster<ZooKeeper>) {
    sleep(secs(1)).await;
    let before = cluster.server.with(|it| it.keys_read());
    sleep(secs(2)).await;
    assert_eq!(cluster.server.with(|it| it.keys_read()), before);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_behind_them_is_not_woken_in_vain() {
    let permit = Mode::permits(40, 1).unwrap();
    for (held, wanted) in [
        (Mode::Read, Mode::Exclusive),
        (Mode::Read, permit),
        (permit, Mode::Exclusive),
        (permit, Mode::Read),
        (permit, permit),
    ] {
        let (cluster, store, _) = held_by_forty(held).await;
        let mut events = store.attach(ClientHandle::new(ClientId::new(1))).events;
        let mut request = waiter(100);
        request.mode = wanted;
        let attempt = store.acquire(CallContext::NORMAL, &request).await.unwrap();
        std::assert_matches!(attempt, Attempt::Queued(_));
        assert_quiet(&cluster).await;
        let event = tokio::time::timeout(secs(1), events.recv()).await;
        assert!(event.is_err(), "{wanted:?} behind {held:?}: {event:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_holder_with_a_note_does_not_poll() {
    let (cluster, store, leases) = held_by_forty(Mode::Read).await;
    store
        .annotate(CallContext::NORMAL, &leases[35], Some("note"))
        .await
        .unwrap();
    assert_quiet(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_holder_whose_write_lost_its_reply_keeps_its_lock() {
    let (_, store, leases) = held_by_forty(Mode::Read).await;
    store.link.fail_next(Rpc::Write, Fault::ReplyLost);
    store
        .annotate(CallContext::NORMAL, &leases[35], Some("note"))
        .await
        .unwrap_err();
    assert_renews(&store, &leases[35]).await;
}

#[tokio::test(start_paused = true)]
async fn a_reader_whose_write_lost_its_reply_joins_them() {
    let (_, store, leases) = held_by_forty(Mode::Read).await;
    let reader = request(100, Mode::Read);
    store.link.fail_next(Rpc::Write, Fault::ReplyLost);
    store
        .acquire(CallContext::NORMAL, &reader)
        .await
        .unwrap_err();
    take(&store, &request(101, Mode::Read)).await;
    assert_eq!(take(&store, &reader).await.token, leases[0].token);
}
