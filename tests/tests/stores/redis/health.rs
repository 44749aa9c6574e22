//! What a client finds at a server, where the command alone cannot plant the fault.

use std::{
    io::{Read, Write},
    net::TcpListener,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use leasehold::{
    Client, ErrorKind,
    backend::{
        Backend, CallContext,
        health::Verdict,
        redis::{Config, Redis},
    },
    clock::Clock,
};
use leasehold_testkit::servers::{RedisCluster, RedisServer, SentinelSet};

use super::{peer::until, replicas::pair};
use crate::common::{assert_error, connect_with_defaults, patient, retry};

#[tokio::test]
async fn slots_without_a_primary_are_found() {
    let cluster = RedisCluster::of(2, 0);
    let client = connect_with_defaults(&cluster.url()).await;
    let verdict = async || {
        let findings = client.diagnose().await;
        let about = findings.iter().find(|it| it.topic == "slots");
        about.expect("it is looked at").verdict
    };
    assert_eq!(verdict().await, Verdict::Good);
    for member in 0..2 {
        cluster.server(member).cli(&["CLUSTER", "DELSLOTS", "7"]);
    }
    // The client looks again every second.
    let found = until(verdict, |it| *it != Verdict::Good).await;
    assert_eq!(found, Verdict::Danger);
}

#[tokio::test]
async fn clocks_that_are_apart_are_found() {
    let server = RedisServer::start();
    let verdict = async |clock: Clock| {
        let config = Config::from_url(&server.url()).unwrap().with_clock(clock);
        let client =
            Client::new(retry("connect", || Redis::connect(config.clone())).await).unwrap();
        let findings = client.diagnose().await;
        let about = findings.iter().find(|it| it.topic == "clock");
        about.expect("it is looked at").verdict
    };
    assert_eq!(verdict(Clock::system()).await, Verdict::Good);
    // It begins in 1970.
    assert_eq!(verdict(Clock::virtual_time()).await, Verdict::Risk);
}

async fn verdict_on(topic: &str, url: &str) -> Verdict {
    let redis = retry("connect", || Redis::connect(Config::from_url(url).unwrap())).await;
    let findings = redis.diagnose(CallContext::NORMAL).await.unwrap();
    let about = findings.iter().find(|it| it.topic == topic);
    about.unwrap_or_else(|| panic!("{findings:?}")).verdict
}

#[tokio::test]
async fn a_replica_whose_clock_is_ahead_is_a_risk() {
    // The replica announces the port of a mock that answers TIME.
    let mock = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = mock.local_addr().unwrap().port().to_string();
    let (primary, _replica) = pair(&["--replica-announce-port", &port]).await;
    let answering = std::thread::spawn(move || {
        let (mut client, _) = mock.accept().unwrap();
        client
            .read_exact(&mut [0; b"*1\r\n$4\r\nTIME\r\n".len()])
            .unwrap();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap() + Duration::from_secs(4);
        write!(
            client,
            "*2\r\n+{}\r\n+{}\r\n",
            now.as_secs(),
            now.subsec_micros()
        )
        .unwrap();
        (mock, client)
    });
    assert_eq!(
        verdict_on("replica clock", &primary.url()).await,
        Verdict::Risk
    );
    let _silent = answering.join().unwrap();
    assert_eq!(
        verdict_on("replica clock", &primary.url()).await,
        Verdict::Unknown
    );
}

#[tokio::test]
async fn only_acknowledged_replication_is_good() {
    let (primary, _replica) = pair(&[]).await;
    primary.cli(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    for (policy, expected) in [
        ("off", Verdict::Risk),
        ("prefer:1", Verdict::Risk),
        ("require:1", Verdict::Good),
        ("require:2", Verdict::Danger),
    ] {
        let url = format!("{}?replicas={policy}", primary.url());
        assert_eq!(verdict_on("replicas", &url).await, expected, "{policy}");
    }
    assert_eq!(
        verdict_on("replica clock", &primary.url()).await,
        Verdict::Good
    );
}

#[tokio::test]
async fn a_replica_that_need_not_acknowledge_is_a_risk() {
    let (primary, _first) = pair(&[]).await;
    let port = primary.address().port().to_string();
    let _second = RedisServer::start_with(&["--replicaof", "127.0.0.1", &port]);
    let info = async || primary.cli(&["INFO", "replication"]);
    until(info, |it| it.contains("connected_slaves:2")).await;
    for (count, expected) in [(1, Verdict::Risk), (2, Verdict::Good)] {
        let url = format!("{}?replicas=require:{count}", primary.url());
        assert_eq!(verdict_on("replicas", &url).await, expected, "{count}");
    }
}

#[tokio::test]
async fn a_failover_timeout_that_outlasts_a_lease_is_a_risk() {
    let set = SentinelSet::of(1, 1);
    for (millis, expected) in [("31000", Verdict::Risk), ("30000", Verdict::Good)] {
        set.tell(&["SENTINEL", "SET", "main", "failover-timeout", millis]);
        assert_eq!(verdict_on("failover timeout", &set.url()).await, expected);
    }
}

#[tokio::test]
async fn a_failure_detection_that_outlasts_a_lease_is_a_risk() {
    let (set, cluster) = (SentinelSet::of(1, 1), RedisCluster::of(1, 0));
    for (down_after, node_timeout, expected) in [
        ("31000", "21000", Verdict::Risk),
        ("30000", "15000", Verdict::Good),
    ] {
        set.tell(&[
            "SENTINEL",
            "SET",
            "main",
            "down-after-milliseconds",
            down_after,
        ]);
        (cluster.server(0)).cli(&["CONFIG", "SET", "cluster-node-timeout", node_timeout]);
        for url in [set.url(), cluster.url()] {
            assert_eq!(
                verdict_on("failure detection", &url).await,
                expected,
                "{url}"
            );
        }
    }
}

/// Connects until both hosts have answered in time.
async fn refusal_of_both(first: &str, second: &str) -> leasehold::Error {
    let (scheme, hosts) = second.split_once("://").unwrap();
    let first = first.split('/').nth(2).unwrap();
    let url = format!("{scheme}://{first},{hosts}");
    let connect = async || patient().connect(&url).await.err();
    let is_final = |it: &Option<leasehold::Error>| it.as_ref().is_some_and(|it| !it.is_retryable());
    until(connect, is_final).await.unwrap()
}

#[tokio::test]
async fn sentinels_of_different_primaries_are_refused() {
    let sets = [SentinelSet::of(1, 1), SentinelSet::of(1, 1)];
    let error = refusal_of_both(&sets[0].url(), &sets[1].url()).await;
    assert_error(&error, ErrorKind::Invalid, "different primaries");
}

#[tokio::test]
async fn seed_nodes_of_different_clusters_are_refused() {
    let nodes = [0; 2].map(|_| RedisServer::start_with(&["--cluster-enabled", "yes"]));
    let [first, second] = nodes.each_ref().map(|node| {
        node.cli(&["CLUSTER", "ADDSLOTS", "0"]);
        format!("redis-cluster://{}", node.address())
    });
    let error = refusal_of_both(&first, &second).await;
    assert_error(&error, ErrorKind::Invalid, "different clusters");
}
