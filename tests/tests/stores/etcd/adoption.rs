//! An adoption moves the lock to a new etcd lease of the longest TTL that was promised.

use std::time::Duration;

use leasehold::{
    Status,
    backend::{
        Backend, CallContext,
        etcd::{Config, Etcd},
    },
};
use leasehold_testkit::servers::EtcdCluster;

use crate::common::{connect, retry, until};

const EXTENSION: Duration = Duration::from_secs(20);

#[tokio::test]
#[ignore = "slow"]
async fn the_marker_outlasts_an_extension_that_its_adoption_restarts() {
    let cluster = EtcdCluster::start(1);
    let url = cluster.url();
    let (giver, taker) = (connect(&url).await, connect(&url).await);
    let store = retry(&url, || Etcd::connect(Config::from_url(&url).unwrap())).await;
    let lock = giver.lock("a").with_ttl(EXTENSION / 5);
    let guard = lock.acquire().await.unwrap();
    guard.extend(EXTENSION).await.unwrap();
    let lease = guard.into_lease().await.unwrap();
    let remaining = |status: &Status| status.holders[0].remaining.unwrap();
    let left = async || remaining(&taker.inspect("a").await.unwrap());
    until("it has run down", async || left().await < EXTENSION * 2 / 5).await;

    let _guard = taker.adopt(lease).await.unwrap();
    let markers = store
        .scan(CallContext::NORMAL, "leasehold-adopted.", None)
        .await
        .unwrap();
    let (marker, lease) = (remaining(&markers.entries[0]), left().await);
    assert!(marker > lease, "{marker:?} and {lease:?}");
}
