//! URLs whose servers are not one ensemble, or not all up.

use std::net::TcpListener;

use leasehold::{Client, ErrorKind, backend::health::Verdict};
use leasehold_testkit::servers::{ZooKeeperEnsemble, refusing_address};

use crate::common::{assert_error, connect, patient};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn servers_of_different_ensembles_are_refused_and_one_that_is_down_is_reported() {
    let (first, second) = (ZooKeeperEnsemble::start(1), ZooKeeperEnsemble::start(1));
    let url = format!("{},{}", first.url(), second.address(0));
    let error = patient().connect(&url).await.unwrap_err();
    assert_error(&error, ErrorKind::Invalid, "different ZooKeeper ensembles");

    let down = refusing_address().to_string();
    let mut findings = connect(&format!("{},{down}", first.url()))
        .await
        .diagnose()
        .await;
    findings.retain(|it| it.topic == "server" && it.verdict == Verdict::Risk);
    assert_eq!(
        Vec::from_iter(findings.into_iter().map(|it| it.place)),
        [Some(down)]
    );
}

/// The client library picks a server at random, so one connection would prove little.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn one_silent_server_fails_no_connection_without_tls() {
    let (server, silent) = (
        ZooKeeperEnsemble::start(1),
        TcpListener::bind("127.0.0.1:0").unwrap(),
    );
    connect(&server.url()).await;
    let (up, silent) = (server.address(0), silent.local_addr().unwrap());
    let url = format!("zookeeper://{up},{silent},{up}?sync_window=0s");
    for _ in 0..15 {
        Client::connect(&url).await.unwrap();
    }
}
