//! Concurrent transactions share a request, and each keeps its own outcome.

use leasehold::{Client, ErrorKind, Guard, Result};
use leasehold_testkit::{UnlessBusy, servers::EtcdCluster};
use leasehold_tests::cluster::LONG;

use crate::common::patient;

/// Tries all names at once; the results are in their order.
async fn try_all(
    client: &Client,
    names: impl Iterator<Item = String>,
) -> Vec<Result<Option<Guard>>> {
    let locks = names.map(|name| client.lock(name));
    let tasks =
        locks.map(|lock| tokio::spawn(async move { lock.try_acquire().await.unless_busy() }));
    let mut results = Vec::new();
    for task in tasks.collect::<Vec<_>>() {
        results.push(task.await.unwrap());
    }
    results
}

/// A client with spare leases, so that its next 40 transactions start in the same instant.
async fn warm(url: &str) -> Client {
    let builder = patient().ttl(LONG).caller_runtime();
    let client = builder.connect(url).await.unwrap();
    for taken in try_all(&client, (0..40).map(|it| format!("ok/warm-{it}"))).await {
        taken.unwrap().unwrap().release().await.unwrap();
    }
    client
}

#[tokio::test]
async fn a_revoked_lease_fails_no_other_part_of_its_batch() {
    let cluster = EtcdCluster::start(1);
    let client = warm(&cluster.url()).await;
    for lease in cluster.ctl(&["lease", "list"]).lines().skip(1).step_by(12) {
        cluster.ctl(&["lease", "revoke", lease]);
    }
    let results = try_all(&client, (0..40).map(|it| format!("n-{it}"))).await;
    assert!(
        results.iter().all(|it| matches!(it, Ok(Some(_)))),
        "{results:?}"
    );
    assert_eq!(cluster.keys("lock/n-").len(), 40);
}

#[tokio::test]
async fn permissions_apply_to_each_part_of_a_batch() {
    let cluster = EtcdCluster::start(1);
    for words in [
        "user add root:secret",
        "user grant-role root root",
        "user add alice:wonder",
        "role add locks",
        "role grant-permission locks read --prefix=true lock/",
        "role grant-permission locks readwrite --prefix=true lock/ok/",
        "user grant-role alice locks",
        "auth enable",
    ] {
        cluster.ctl(&words.split(' ').collect::<Vec<_>>());
    }
    let client = warm(&format!("etcd://alice:wonder@{}", cluster.address(0))).await;
    let names = (0..40).map(|it| format!("{}/{it}", ["ok", "no"][it % 2]));
    for pair in try_all(&client, names).await.chunks(2) {
        assert!(matches!(pair[0], Ok(Some(_))), "{pair:?}");
        assert_eq!(pair[1].as_ref().unwrap_err().kind(), ErrorKind::Denied);
    }
}
