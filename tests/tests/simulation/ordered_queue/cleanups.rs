//! Removals that fail, and that no caller repeats.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use leasehold::backend::{Backend, CallContext};
use leasehold_core::Mode;
use leasehold_tests::ordered_queue::{Etcd, Fault, Protocol, Rpc, ZooKeeper};
use tokio::time::sleep;

use super::fixture::*;

#[tokio::test(start_paused = true)]
async fn failed_removals_share_a_retry_budget() {
    few_retries_and_then_all::<Etcd>().await;
    few_retries_and_then_all::<ZooKeeper>().await;
}

async fn few_retries_and_then_all<P: Protocol>() {
    let (cluster, store) = start::<P>();
    let readers = Vec::from_iter((1..=60).map(|it| request(it, Mode::Read)));
    for reader in &readers {
        take(&store, reader).await;
    }
    let deletes = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&deletes);
    store.link.script(move |rpc| {
        counter.fetch_add(usize::from(rpc == Rpc::Delete), Relaxed);
        (rpc == Rpc::Delete).then_some(Fault::Refused)
    });
    for reader in &readers {
        let release = store.release(CallContext::NORMAL, &reader.name, &reader.owner, None);
        release.await.unwrap_err();
    }
    deletes.store(0, Relaxed);
    sleep(secs(5)).await;
    assert!(deletes.load(Relaxed) <= 25, "{deletes:?} retries");
    assert_eq!(entries(&cluster).len(), readers.len());
    store.link.script(|_| None);
    sleep(secs(3)).await;
    assert_eq!(entries(&cluster), []);
}
