//! Trouble with one name costs no other its lock, and other names do not cost a slow one its own.

use std::time::Duration;

use leasehold_testkit::{
    deployments::Kind,
    on_deployments,
    progress::{self, a_name_costs_no_other_its_lock},
    proxy::Proxy,
    servers::{EtcdCluster, RedisCluster, RedisServer, S3Server},
};
use leasehold_tests::topology::Redlock;

use super::deployment::block_on;
use crate::common::{connect, until};

const TTL: Duration = Duration::from_secs(9);

async fn check(url: &str, afflict: impl Future<Output = ()> + Send) {
    a_name_costs_no_other_its_lock(&connect(url).await, TTL, afflict).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn bucket_object_hangs() {
    let server = S3Server::start();
    let proxy = Proxy::start(server.address()).await;
    let hang = async { proxy.swallow_replies_to("/afflicted") };
    check(&server.url_at(proxy.address(), "app"), hang).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn redis_key_is_denied() {
    let server = RedisServer::start();
    check(&server.url(), async { deny_key(&server) }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn redlock_key_is_denied() {
    let nodes = Redlock::of(3);
    check(&nodes.url(), async { nodes.0.iter().for_each(deny_key) }).await;
}

fn deny_key(server: &RedisServer) {
    server.cli(&["ACL", "SETUSER", "default", "resetkeys", "~lock:[^a]*"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn etcd_key_is_denied() {
    let server = EtcdCluster::start(1);
    let run = |command: &str| server.ctl(&Vec::from_iter(command.split(' ')));
    for command in [
        "user add root:secret",
        "user grant-role root root",
        "role add locks",
        "role grant-permission locks readwrite p/0 p/a",
        "role grant-permission locks readwrite p/ p0",
        "user add app:secret",
        "user grant-role app locks",
        "auth enable",
    ] {
        run(command);
    }
    let deny = async {
        run("--user root:secret role revoke-permission locks p/ p0");
    };
    let url = format!("etcd://app:secret@{}?prefix=p/", server.address(0));
    check(&url, deny).await;
}

const LATE: Duration = Duration::from_millis(1500);

on_deployments! {
    #[ignore = "slow"]
    a_late_name_keeps_its_lock: network => |kind| block_on(Box::pin(late_name(kind)));
    except: kubernetes => "TLS hides the names from a proxy",
        etcd postgres redis redis_sentinel zookeeper
            => "one connection answers all names in order, which `slow_replies` covers";
}

async fn late_name(kind: Kind) {
    if kind == Kind::RedisCluster {
        return late_shard().await;
    }
    let (servers, mut proxies) = (kind.start(), Vec::new());
    for address in servers.addresses() {
        proxies.push(Proxy::start(*address).await);
    }
    let client =
        connect(&servers.url_at(&Vec::from_iter(proxies.iter().map(Proxy::address)))).await;
    let delay = async {
        if kind == Kind::Redlock {
            // Only this lease needs the slow node for its majority.
            let node = redis::Client::open(format!("redis://{}", servers.addresses()[1]));
            redis::cmd("SET")
                .arg(&["lock:tardy", "a rival's vote"])
                .exec(&mut node.unwrap())
                .unwrap();
            proxies[0].delay(LATE / 2);
        } else {
            proxies[0].lag_replies_to("tardy", LATE);
        }
    };
    progress::a_late_name_keeps_its_lock(&client, LATE * 4, delay).await;
}

async fn late_shard() {
    let cluster = RedisCluster::of(2, 0);
    let slow = 1 - cluster.primary("lock:{punctual}");
    assert_eq!(cluster.primary("lock:tardy"), slow);
    let proxy = Proxy::start(cluster.server(slow).address()).await;
    let port = proxy.port().to_string();
    (cluster.server(slow)).cli(&["CONFIG", "SET", "cluster-announce-port", &port]);
    let knows = |at| {
        cluster
            .server(at)
            .cli(&["CLUSTER", "SLOTS"])
            .contains(&port)
    };
    until("both announce the proxy", async || (0..2).all(knows)).await;
    let (client, delay) = (connect(&cluster.url()).await, async {
        proxy.delay(LATE / 2)
    });
    progress::a_late_name_keeps_its_lock(&client, LATE * 4, delay).await;
}
