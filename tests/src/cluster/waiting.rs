//! Waiters whose session ends.

use leasehold::Guard;
use leasehold_testkit::proxy::Proxy;
use tokio::task::JoinHandle;

use super::{Cluster, LONG, Site};

/// The client behind the proxies waits; returns when the store has it queued.
async fn waiter<C: Cluster>(site: &Site<C>, name: &'static str) -> JoinHandle<Guard> {
    let before = site.cluster.entries(name);
    let lock = site.lock(name);
    let waiter = tokio::spawn(async move {
        let guard = lock.with_wait(LONG).acquire().await;
        guard.expect("within a minute")
    });
    site.until_entries(name, before + 1).await;
    waiter
}

/// B22: a waiter's session ends while nothing of its client arrives. Whoever was granted meanwhile
/// stays the only one, and the waiter begins anew.
pub async fn a_session_ends_while_it_waits<C: Cluster>(site: &Site<C>) {
    let name = "b22";
    let first = site.spared_lock(name).acquire().await.expect("free");
    let waiter = waiter(site, name).await;
    site.ways(Proxy::black_hole);
    // The store gives the waiter up by itself.
    site.until_entries(name, 1).await;
    first.release().await.expect("ours");
    let second = site.spared_lock(name).with_wait(LONG).acquire().await;
    let second = second.expect("nobody else waits");
    site.ways(Proxy::recover);
    site.ways(Proxy::cut);
    // It is there again, behind the holder.
    site.until_entries(name, 2).await;
    second.check().expect("held all the time");
    assert!(!waiter.is_finished(), "granted while another holds");
    second.release().await.expect("ours");
    let third = waiter.await.expect("no panic");
    third.check().expect("its own entry is there");
    assert_eq!(site.cluster.entries(name), 1);
    third.release().await.expect("ours");
    site.comes_free(name).await;
}
