//! A database over its quota refuses writes and new leases, and still accepts keepalives.

use std::time::Duration;

use leasehold_testkit::servers::{EtcdCluster, EtcdOptions};
use tokio::time::{sleep, timeout};

use crate::common::connect;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_extension_or_proclamation_costs_no_lock() {
    const TTL: Duration = Duration::from_secs(8);
    let options = EtcdOptions {
        arguments: vec!["--quota-backend-bytes=500000".into()],
        ..EtcdOptions::default()
    };
    let cluster = EtcdCluster::start_with(1, &options);
    let client = connect(&cluster.url()).await;
    let guard = client.lock("a").with_ttl(TTL).acquire().await.unwrap();
    let lead = client
        .election("b")
        .with_ttl(TTL)
        .campaign("one")
        .await
        .unwrap();
    let filler = "x".repeat(100_000);
    while cluster.try_ctl(&["put", "filler", &filler]).is_ok() {}
    let errors = [
        guard.extend(TTL * 10).await.unwrap_err(),
        lead.proclaim("two").await.unwrap_err(),
    ];
    for (error, guard) in errors.iter().zip([&guard, lead.guard()]) {
        assert!(error.to_string().contains("database is full"), "{error}");
        let before = guard.deadline();
        let renewed = async {
            while guard.deadline() == before {
                guard.check().unwrap();
                sleep(Duration::from_millis(50)).await;
            }
        };
        timeout(TTL * 2, renewed).await.unwrap();
    }
}
