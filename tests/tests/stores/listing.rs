//! What a listing costs, at a usual size and at ten times that.
//!
//! Holders run on the test's runtime, so that they end with it. On the shared background threads,
//! thousands of releases would be retried against stopped servers, and starve later tests.

#![allow(clippy::large_futures, clippy::future_not_send)]

use std::{ops::Range, sync::Arc, time::Duration};

use leasehold::{
    Client, Guard,
    backend::{self, Backend, BoxFuture, CallContext, Cursor, Failure, ScanStep, health::Verdict},
};
use leasehold_testkit::{
    deployments::{Kind, Servers},
    on_deployments,
    proxy::{Fault, Proxy},
    servers::{RedisCluster, RedisServer},
};
use leasehold_tests::topology::{Redlock, patient_backend};
use tokio::{runtime::Runtime, sync::Mutex, task::JoinSet};

use crate::common::{SOON, connect, connect_here, cycle, patient, until};

on_deployments! {
    #[ignore = "slow"]
    the_cost_grows_linearly: proxy => |kind| block_on(grows_linearly(kind));
}

on_deployments! {
    #[ignore = "slow"]
    a_distant_store_is_listed: proxy => |kind| block_on(is_listed_from_afar(kind));
}

async fn grows_linearly(kind: Kind) {
    // All stores at once would overload a small machine, and other tests would time out too.
    static TURN: Mutex<()> = Mutex::const_new(());
    let _turn = TURN.lock().await;
    let servers = kind.start();
    let (proxies, url) = proxied(&servers).await;
    let holder = connect_here(&servers.url()).await;
    let (mut guards, mut costs) = (Vec::new(), Vec::new());
    let backend = async || patient_backend(kind, &url).await.unwrap();
    for size in [150, 1500] {
        guards.extend(hold(&holder, guards.len()..size).await);
        // On a busy machine, a store repeats single reads. Each client starts with an empty cache.
        let mut lowest = (u64::MAX, u64::MAX);
        for _ in 0..3 {
            let unhedged = Unhedged(backend().await, Mutex::default());
            let client = patient().build(unhedged).unwrap();
            let (sent, received) = cost(&proxies, assert_lists(&client, size)).await;
            lowest = (lowest.0.min(sent), lowest.1.min(received));
        }
        costs.push(lowest);
    }
    let [small, large] = [costs[0], costs[1]];
    // A small listing fills its batches better.
    assert!(large.0 <= small.0 * 20, "bytes sent: {costs:?}");
    assert!(large.1 <= small.1 * 16, "bytes received: {costs:?}");
}

/// The call timeout allows a step 25 round trips.
async fn is_listed_from_afar(kind: Kind) {
    let servers = kind.start();
    let (proxies, url) = proxied(&servers).await;
    let _guards = hold(&connect_here(&servers.url()).await, 0..300).await;
    let client = connect(&url).await;
    proxies.iter().for_each(|it| it.distance(SOON / 25));
    assert_lists(&client, 300).await;
}

/// The queues have more nodes than one round trip reads, and different lengths.
#[test]
#[ignore = "slow"]
fn zookeeper_lists_each_holder_under_its_own_name() {
    let servers = Kind::ZooKeeper.start();
    block_on(async {
        let client = connect_here(&servers.url()).await;
        let mut tasks = JoinSet::new();
        for count in 1..=50 {
            let lock = client
                .rw_lock(name(count))
                .with_label(format!("of-{count}-readers"));
            tasks.spawn(async move {
                let mut guards = Vec::new();
                for _ in 0..count {
                    guards.push(lock.read().await.unwrap());
                }
                guards
            });
        }
        let _guards = tasks.join_all().await;
        let listed = client.list("").await.unwrap();
        assert_eq!(listed.len(), 50);
        for (status, count) in listed.iter().zip(1..) {
            let label = format!("of-{count}-readers");
            let own = status.holders.iter().filter(|it| it.value.contains(&label));
            assert_eq!(own.count(), count, "{status:?}");
        }
    });
}

#[test]
fn redis_is_scanned_once() {
    let server = RedisServer::start();
    block_on(is_scanned_once(&server.url(), &[(&server, "a")], 4000));
}

#[test]
#[ignore = "slow"]
fn a_redis_cluster_is_scanned_once() {
    let cluster = RedisCluster::of(2, 0);
    let shards = ["a", "b"].map(|tag| (cluster.server(cluster.primary(tag)), tag));
    block_on(is_scanned_once(&cluster.url(), &shards, 20_000));
}

#[test]
#[ignore = "slow"]
fn each_redlock_node_is_scanned_once() {
    let nodes = Redlock::of(3);
    let servers = Vec::from_iter(nodes.0.iter().map(|it| (it, "a")));
    block_on(is_scanned_once(&nodes.url(), &servers, 20_000));
}

/// There are more locks than fit on a page. Each server gets foreign keys with its hash tag.
async fn is_scanned_once(url: &str, servers: &[(&RedisServer, &str)], usual: usize) {
    let client = connect_here(url).await;
    let _guards = hold(&client, 0..1100).await;
    for size in [usual, usual * 10] {
        for (server, tag) in servers {
            fill(server, tag, size);
            server.cli(&["CONFIG", "RESETSTAT"]);
        }
        assert_lists(&client, 1100).await;
        for (server, _) in servers {
            let (scans, keys) = (scans(server), server.cli(&["DBSIZE"]));
            // One pass at 1000 keys a step, and the smaller steps where locks are frequent.
            let most = keys.trim().parse::<usize>().unwrap() / 1000 + 6;
            assert!(scans <= most, "{scans} scans of {keys} keys");
        }
    }
}

/// The whole pass takes twice the call timeout.
#[test]
#[ignore = "slow"]
fn redis_is_listed_for_longer_than_the_call_timeout() {
    let server = RedisServer::start();
    fill(&server, "a", 200_000);
    server.cli(&["SET", "lock:leftover", "x"]);
    block_on(async {
        let proxy = Proxy::start(server.address()).await;
        let builder = patient().call_timeout(Duration::from_secs(2));
        let url = format!("redis://{}", proxy.address());
        let client = builder.connect(&url).await.unwrap();
        proxy.distance(Duration::from_millis(100));
        assert_eq!(client.list("").await.unwrap().len(), 1);
        let findings = client.diagnose().await;
        let leftovers = findings.iter().find(|it| it.topic == "leftovers").unwrap();
        assert_eq!(leftovers.verdict, Verdict::Risk, "{leftovers:?}");
    });
}

#[test]
#[ignore = "slow"]
fn a_redis_scan_restarts_on_a_new_connection() {
    let server = RedisServer::start();
    fill(&server, "a", 50_000);
    block_on(async {
        let _guards = hold(&connect_here(&server.url()).await, 0..100).await;
        let proxy = Proxy::start(server.address()).await;
        let client = connect(&format!("redis://{}", proxy.address())).await;
        proxy.inject(Fault::ReplyLost, 6);
        assert_lists(&client, 100).await;
        assert!(proxy.was_hit());
    });
}

/// Waiting a second for it in each step would take 40 s.
#[test]
#[ignore = "slow"]
fn a_redlock_scan_goes_on_without_a_silent_node() {
    let nodes = Redlock::of(3);
    nodes.0.iter().for_each(|it| fill(it, "a", 200_000));
    block_on(async {
        let client = connect_here(&nodes.url()).await;
        let _guards = hold(&client, 0..100).await;
        nodes.0[0].pause();
        let listed = tokio::time::timeout(Duration::from_secs(20), assert_lists(&client, 100));
        listed.await.unwrap();
    });
}

#[test]
#[ignore = "slow"]
fn a_bucket_lists_only_the_prefix_and_reads_only_what_has_changed() {
    let servers = Kind::Bucket.start();
    block_on(async {
        let proxy = Proxy::start(servers.addresses()[0]).await;
        let url = servers.url_at(&[proxy.address()]);
        let holder = connect_here(&servers.url()).await;
        // The prefix is a name too, and most objects come behind it.
        let job = holder.lock("job").with_ttl(TTL).acquire().await.unwrap();
        cycle(&holder.lock("free")).await;
        let mut guards = Vec::new();
        for size in [120, 1200] {
            guards.extend(hold(&holder, guards.len()..size).await);
            let requests = async |poller: &Client, prefix: &str, expected: usize| {
                let before = proxy.traffic().1;
                assert_eq!(poller.list(prefix).await.unwrap().len(), expected);
                proxy.traffic().1 - before
            };
            // On a busy machine, a try may repeat an overdue request.
            let is_narrow = async || requests(&connect(&url).await, "job", 1).await == 2;
            until("one list and one read", is_narrow).await;
            let poller = connect(&url).await;
            until("one list", async || requests(&poller, "zz", 0).await == 1).await;
            assert!(requests(&poller, "", size + 1).await > size as u64);
            until("no reads", async || {
                requests(&poller, "", size + 1).await <= 2
            })
            .await;
        }
        let poller = connect(&url).await;
        job.release().await.unwrap();
        assert!(poller.list("job").await.unwrap().is_empty());
        let lock = holder.lock("job").with_ttl(Duration::from_secs(5));
        let _lease = lock.acquire().await.unwrap().into_lease().await.unwrap();
        assert_eq!(poller.list("job").await.unwrap().len(), 1);
        let is_free = async || poller.list("job").await.unwrap().is_empty();
        until("the unchanged lease expires", is_free).await;
    });
}

/// Needs no renewal during a test.
const TTL: Duration = Duration::from_secs(900);

fn block_on(test: impl Future<Output = ()>) {
    Runtime::new().unwrap().block_on(test);
}

/// A proxy for each server, and the URL that leads through them.
async fn proxied(servers: &Servers) -> (Vec<Proxy>, String) {
    let mut proxies = Vec::new();
    for &address in servers.addresses() {
        proxies.push(Proxy::start(address).await);
    }
    let url = servers.url_at(&Vec::from_iter(proxies.iter().map(Proxy::address)));
    (proxies, url)
}

/// Long, so that listing the names again shows in the bytes.
fn name(number: usize) -> String {
    format!("lock-{number:0120}")
}

async fn hold(client: &Client, numbers: Range<usize>) -> Vec<Guard> {
    let mut guards = Vec::new();
    for numbers in Vec::from_iter(numbers).chunks(25) {
        let acquire = |&number: &usize| {
            let lock = client.lock(name(number));
            // The other stores limit the TTL.
            let lock = match client.capabilities().min_hold {
                true => lock.with_ttl(TTL),
                false => lock,
            };
            async move { lock.acquire().await.unwrap() }
        };
        guards.extend(
            JoinSet::from_iter(numbers.iter().map(acquire))
                .join_all()
                .await,
        );
    }
    guards
}

/// Each lock is listed once, in order.
async fn assert_lists(client: &Client, count: usize) {
    let listed = client.list("").await.unwrap();
    assert_eq!(listed.len(), count);
    assert!(
        listed
            .into_iter()
            .map(|it| it.name)
            .eq((0..count).map(name))
    );
}

/// The bytes sent and received.
async fn cost(proxies: &[Proxy], work: impl Future<Output = ()>) -> (u64, u64) {
    let sent = || proxies.iter().map(Proxy::request_bytes).sum::<u64>();
    let received = || proxies.iter().map(Proxy::reply_bytes).sum::<u64>();
    let before = (sent(), received());
    work.await;
    (sent() - before.0, received() - before.1)
}

fn fill(server: &RedisServer, tag: &str, count: usize) {
    let script = "for i = ARGV[1] + 0, ARGV[2] - 1 do redis.call('SET', KEYS[1] .. i, '') end";
    // In parts, because a long script makes the server refuse other commands.
    for from in (0..count).step_by(4000) {
        let [from, to] = [from, count.min(from + 4000)].map(|it| it.to_string());
        server.cli(&["EVAL", script, "1", &format!("{{{tag}}}"), &from, &to]);
    }
}

fn scans(server: &RedisServer) -> usize {
    let stats = server.cli(&["INFO", "commandstats"]);
    let (_, calls) = stats.split_once("cmdstat_scan:calls=").unwrap();
    calls.split(',').next().unwrap().parse().unwrap()
}

/// Runs one step of a scan at a time. The client hedges a step that takes over a second, so the
/// cost would otherwise depend on the machine's load.
#[derive(Debug)]
struct Unhedged(Arc<dyn Backend>, Mutex<()>);

impl Backend for Unhedged {
    backend::forward!(to self.0, except scan);

    fn scan<'a>(
        &'a self,
        cx: &'a CallContext,
        prefix: &'a str,
        cursor: Option<&'a Cursor>,
    ) -> BoxFuture<'a, Result<ScanStep, Failure>> {
        Box::pin(async move {
            let _turn = self.1.lock().await;
            self.0.scan(cx, prefix, cursor).await
        })
    }
}
