//! Trouble with one name costs no other its lock.

use std::time::Duration;

use leasehold_testkit::{
    progress::a_name_costs_no_other_its_lock,
    proxy::Proxy,
    servers::{EtcdCluster, RedisServer, S3Server},
};
use leasehold_tests::topology::Redlock;

use crate::common::connect;

const TTL: Duration = Duration::from_secs(9);

async fn check(url: &str, afflict: impl Future<Output = ()> + Send) {
    a_name_costs_no_other_its_lock(&connect(url).await, TTL, afflict).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: it waits for renewals"]
async fn bucket_object_hangs() {
    let server = S3Server::start();
    let proxy = Proxy::start(server.address()).await;
    let hang = async { proxy.swallow_replies_to("/afflicted") };
    check(&server.url_at(proxy.address(), "app"), hang).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: it waits for renewals"]
async fn redis_key_is_denied() {
    let server = RedisServer::start();
    check(&server.url(), async { deny_key(&server) }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: it waits for renewals"]
async fn redlock_key_is_denied() {
    let nodes = Redlock::of(3);
    check(&nodes.url(), async { nodes.0.iter().for_each(deny_key) }).await;
}

fn deny_key(server: &RedisServer) {
    server.cli(&["ACL", "SETUSER", "default", "resetkeys", "~lock:[^a]*"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: it waits for renewals"]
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
