//! URLs whose hosts are not one cluster.

use std::time::Duration;

use leasehold::ErrorKind;
use leasehold_testkit::{
    proxy::Proxy,
    servers::{EtcdCluster, EtcdOptions},
};

use crate::common::{assert_error, connect, cycle, logged, patient};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hosts_of_different_clusters_are_refused() {
    let (first, second) = (EtcdCluster::start(1), EtcdCluster::start(1));
    let url = format!("{},{}", first.url(), second.address(0));
    let error = patient().connect(&url).await.unwrap_err();
    assert_error(&error, ErrorKind::Invalid, "different etcd clusters");

    // A host that is down at first is found out at the failover.
    let ways = [
        Proxy::start(first.address(0)).await,
        Proxy::start(second.address(0)).await,
    ];
    ways[1].refuse();
    let client = connect(&format!(
        "etcd://{},{}",
        ways[0].address(),
        ways[1].address()
    ))
    .await;
    cycle(&client.lock("a")).await;
    ways[1].recover();
    ways[0].refuse();
    ways[0].cut();
    let error = client.lock("a").acquire().await.unwrap_err();
    assert_error(&error, ErrorKind::Invalid, "different etcd clusters");
}

/// The hosts are asked beside the first read, but their time to answer starts after it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_outage_while_connecting_does_not_skip_the_comparison() {
    compare_after_an_outage(Proxy::refuse, Duration::from_secs(20)).await;
    // The time to answer falls between two probes of the silent connection.
    compare_after_an_outage(|it| it.strand(false), Duration::from_secs(12)).await;
}

async fn compare_after_an_outage(begin: fn(&Proxy), timeout: Duration) {
    let (first, second) = (EtcdCluster::start(1), EtcdCluster::start(1));
    let (slow, late) = (
        Proxy::start(first.address(0)).await,
        Proxy::start(second.address(0)).await,
    );
    slow.black_hole();
    begin(&late);
    let url = format!("etcd://{},{}", slow.address(), late.address());
    let recover = async {
        tokio::time::sleep(Duration::from_millis(2500)).await;
        late.recover();
        slow.recover();
    };
    let (connected, ()) = tokio::join!(patient().connect_timeout(timeout).connect(&url), recover);
    assert_error(
        &connected.unwrap_err(),
        ErrorKind::Invalid,
        "different etcd clusters",
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn slow_handshakes_do_not_skip_the_comparison() {
    let (first, second) = (EtcdCluster::start(1), EtcdCluster::start(1));
    let hosts = [
        Proxy::start(first.address(0)).await,
        Proxy::start(second.address(0)).await,
    ];
    hosts
        .iter()
        .for_each(|it| it.distance(Duration::from_millis(700)));
    let url = format!("etcd://{},{}", hosts[0].address(), hosts[1].address());
    let builder = patient().call_timeout(Duration::from_secs(1));
    let error = builder.connect(&url).await.unwrap_err();
    assert_error(&error, ErrorKind::Invalid, "different etcd clusters");
}

/// Separate servers with the same IDs, as containers with default settings are.
fn twins<const N: usize>() -> [EtcdCluster; N] {
    let peer = leasehold_testkit::servers::refusing_address();
    let options = EtcdOptions {
        arguments: vec![
            format!("--initial-advertise-peer-urls=http://{peer}"),
            format!("--initial-cluster=m0=http://{peer}"),
            "--initial-cluster-token=same".into(),
        ],
        ..EtcdOptions::default()
    };
    [(); N].map(|()| EtcdCluster::start_with(1, &options))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_stalled_host_does_not_hide_that_the_others_are_separate() {
    let servers = twins::<3>();
    let [first, second, stalled] = [
        Proxy::start(servers[0].address(0)).await,
        Proxy::start(servers[1].address(0)).await,
        Proxy::start(servers[2].address(0)).await,
    ];
    let round_trip = Duration::from_millis(300);
    first.distance(round_trip);
    second.distance(round_trip);
    let hosts = [&first, &second, &stalled].map(|it| it.address().to_string());
    let url = format!("etcd://{}", hosts.join(","));
    // It reports its ID first, and stalls before the others have reported theirs.
    let stall = async {
        tokio::time::sleep(round_trip).await;
        stalled.black_hole();
    };
    let builder = patient().connect_timeout(Duration::from_secs(20));
    let (connected, ()) = tokio::join!(builder.connect(&url), stall);
    let error = connected.unwrap_err();
    assert_error(&error, ErrorKind::Invalid, "different etcd clusters");
}

/// A server counts lease IDs up from its member ID and start time, so those of twins can collide.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_comparison_revokes_no_lease_of_another_client() {
    let [first, second] = twins();
    let last_ids = [first.grant_lease(0), second.grant_lease(0)];
    // These 30 grants advance each server's counter to the start of the range.
    for offset in 31..=60 {
        let _ = second.grant_lease(last_ids[0] + offset);
        let _ = first.grant_lease(last_ids[1] + offset);
    }
    let leases = || [&first, &second].map(|it| it.ctl(&["lease", "list"]));
    let before = leases();
    let url = format!("{},{}", first.url(), second.address(0));
    let connected = patient().connect(&url).await;
    for (before, after) in before.iter().zip(leases()) {
        let ids = before.strip_prefix("found 31 leases\n").expect(before);
        let revoked = ids.lines().filter(|id| !after.contains(id));
        assert_eq!(Vec::from_iter(revoked), [""; 0]);
    }
    assert_error(
        &connected.unwrap_err(),
        ErrorKind::Invalid,
        "different etcd clusters",
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn separate_servers_with_the_same_ids_are_refused_and_two_addresses_of_one_are_not() {
    let [first, second] = twins();
    let url = format!("{},{}", first.url(), second.address(0));
    let error = patient().connect(&url).await.unwrap_err();
    assert_error(&error, ErrorKind::Invalid, "different etcd clusters");
    let alias = Proxy::start(first.address(0)).await;
    let client = connect(&format!("{},{}", first.url(), alias.address())).await;
    cycle(&client.lock("a")).await;

    // At this latency, the comparison of leases takes more than a tenth of the connect timeout.
    let (one, other) = (alias, Proxy::start(second.address(0)).await);
    one.distance(Duration::from_millis(300));
    other.distance(Duration::from_millis(300));
    let url = format!("etcd://{},{}", one.address(), other.address());
    let builder = patient().connect_timeout(Duration::from_secs(8));
    let error = builder.connect(&url).await.unwrap_err();
    assert_error(&error, ErrorKind::Invalid, "different etcd clusters");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_addresses_of_a_server_that_grants_no_lease_work_with_a_warning() {
    let options = EtcdOptions {
        arguments: vec!["--quota-backend-bytes=500000".into()],
        ..EtcdOptions::default()
    };
    let cluster = EtcdCluster::start_with(1, &options);
    let alias = Proxy::start(cluster.address(0)).await;
    let url = format!("{},{}", cluster.url(), alias.address());
    let (_, log) = logged(connect(&url)).await;
    assert!(!log.contains("cannot verify"), "{log}");
    let filler = "x".repeat(100_000);
    while cluster.try_ctl(&["put", "filler", &filler]).is_ok() {}
    let (_, log) = logged(connect(&url)).await;
    assert!(log.contains("cannot verify"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn many_distant_addresses_of_one_server_are_verified_within_the_timeout() {
    let cluster = EtcdCluster::start(1);
    let mut aliases = Vec::new();
    for _ in 0..20 {
        let alias = Proxy::start(cluster.address(0)).await;
        alias.distance(Duration::from_millis(500));
        aliases.push(alias);
    }
    let hosts = Vec::from_iter(aliases.iter().map(|it| it.address().to_string()));
    let url = format!("etcd://{}", hosts.join(","));
    let builder = patient().connect_timeout(Duration::from_secs(10));
    let (connected, log) = logged(builder.connect(&url)).await;
    connected.unwrap();
    assert!(!log.contains("cannot verify"), "{log}");
}
