//! etcd's gRPC proxy, and gateways that withhold an RPC.

use std::time::Duration;

use leasehold::{Client, ErrorKind, Renew, backend::health::Verdict};
use leasehold_testkit::{UnlessBusy, servers::EtcdCluster};
use leasehold_tests::cluster::LONG;
use tokio::{task::JoinSet, time::timeout};

use super::filter::{Answer, Filter};
use crate::common::{SOON, assert_error, connect, cycle, enqueue, patient, retry};

const HOUR: Duration = Duration::from_secs(3600);

/// The findings that are not good, besides those about the server itself.
async fn complaints(client: &Client) -> Vec<(Verdict, &'static str)> {
    let mut findings = client.diagnose().await;
    findings.retain(|it| !["compaction", "speed", "version"].contains(&it.topic));
    findings.retain(|it| it.verdict != Verdict::Good);
    findings.iter().map(|it| (it.verdict, it.topic)).collect()
}

/// Each RPC, and what `doctor` says without it; `None` if it is required.
const RPCS: [(&str, Option<(Verdict, &str)>); 10] = [
    ("Authenticate", None),
    ("Range", None),
    ("Txn", None),
    ("LeaseGrant", None),
    ("LeaseKeepAlive", None),
    ("LeaseRevoke", Some((Verdict::Risk, "lease revoke"))),
    ("LeaseTimeToLive", Some((Verdict::Risk, "lease ttl"))),
    ("Watch", Some((Verdict::Risk, "watch"))),
    ("Status", Some((Verdict::Unknown, "member"))),
    ("MemberList", Some((Verdict::Unknown, "quorum"))),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_an_rpc_locks_degrade_or_are_refused_by_its_name() {
    let (cluster, mut rows) = (EtcdCluster::start(1), JoinSet::new());
    let answers = [Answer::Status(12), Answer::Status(7), Answer::Page(403)];
    for (index, answer) in answers.into_iter().enumerate() {
        // The short tier withholds each RPC in one way.
        let is_run = |row: usize| leasehold_tests::is_deep() || (row + 1) % 3 == index;
        for (_, (rpc, finding)) in RPCS.into_iter().enumerate().filter(|it| is_run(it.0)) {
            let filter = Filter::start(cluster.address(0)).await;
            filter.withhold(rpc, answer);
            let url = |address| format!("etcd://user:password@{address}?prefix={rpc}{index}/");
            let (url, direct) = (url(filter.address), url(cluster.address(0)));
            rows.spawn(async move {
                let Some(finding) = finding else {
                    let lock = async { patient().connect(&url).await?.lock("a").acquire().await };
                    let error = timeout(SOON, lock).await.expect(rpc).expect_err(rpc);
                    return assert_error(&error, ErrorKind::Unsupported, &format!("/{rpc} "));
                };
                let (client, other) = (connect(&url).await, connect(&direct).await);
                let guard = other.lock("a").with_ttl(HOUR).acquire().await.unwrap();
                let waiter = enqueue(&client, client.lock("a").with_ttl(HOUR)).await;
                guard.release().await.unwrap();
                let guard = waiter.await.unwrap();
                guard.extend(HOUR).await.expect(rpc);
                other
                    .force_release("a", guard.owner().as_str())
                    .await
                    .unwrap();
                timeout(SOON, guard.lost()).await.expect(rpc);
                assert_eq!(complaints(&client).await, [finding], "{rpc} {answer:?}");
            });
        }
    }
    rows.join_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn doctor_passes_no_renewal_without_a_keepalive() {
    let cluster = EtcdCluster::start(1);
    let filter = Filter::start(cluster.address(0)).await;
    let client = connect(&format!("etcd://{}", filter.address)).await;
    assert_eq!(complaints(&client).await, []);
    // With a spare lease that has aged, the acquire would need a keepalive too.
    let client = connect(&format!("etcd://{}", filter.address)).await;
    filter.withhold("LeaseKeepAlive", Answer::Status(14));
    assert_eq!(complaints(&client).await, [(Verdict::Danger, "renew")]);
}

/// A paused gRPC proxy may answer a new keepalive with the response to an old one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_keepalive_that_only_the_proxy_confirms_extends_nothing() {
    let cluster = EtcdCluster::start(1);
    let filter = Filter::start(cluster.address(0)).await;
    filter.withhold("LeaseKeepAlive", Answer::StaleKeepalive);
    let client = connect(&format!("etcd://{}", filter.address)).await;
    let ttl = Duration::from_secs(10);
    let lock = client.lock("a").with_ttl(ttl).with_renew(Renew::Never);
    let guard = lock.acquire().await.unwrap();
    // The lease has a second more than the TTL.
    tokio::time::sleep(Duration::from_millis(1100)).await;
    guard.extend(ttl).await.unwrap_err();
    assert!(guard.remaining() < Duration::from_secs(9));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_are_renewed_and_watched_through_the_grpc_proxy() {
    let cluster = EtcdCluster::start(1);
    let proxy = cluster.proxy();
    let url = proxy.url();
    let client = retry("connect", || patient().connect(&url)).await;
    // The proxy reports a revoked lease without its status code.
    cycle(&client.lock("a").with_ttl(LONG)).await;
    for lease in cluster.ctl(&["lease", "list"]).lines().skip(1) {
        let _ = cluster.try_ctl(&["lease", "revoke", lease]);
    }
    let guard = client
        .lock("a")
        .with_ttl(LONG)
        .try_acquire()
        .await
        .unless_busy()
        .unwrap();
    guard.unwrap().extend(LONG).await.unwrap();
    // Within an hour, only its own watch tells each holder.
    let mut guards = Vec::new();
    for name in ["b", "c", "d"] {
        guards.push(client.lock(name).with_ttl(HOUR).acquire().await.unwrap());
    }
    assert_eq!(complaints(&client).await, []);
    for guard in guards {
        guard.check().unwrap();
        cluster.ctl(&["del", "--prefix", &format!("lock/{}/", guard.name())]);
        timeout(SOON, guard.lost()).await.unwrap();
    }
}
