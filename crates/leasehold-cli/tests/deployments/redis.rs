//! Redis, Sentinel, Cluster and Redlock.

use std::time::Duration;

use leasehold::Client;
use leasehold_testkit::{
    proxy::Proxy,
    servers::{RedisCluster, RedisServer, SentinelSet},
};

use crate::harness::{Deployment, Workload, block_on, doctor, proxy};

const REDIS: &str = include_str!("../../../../docs/stores/redis.md");
const REDLOCK: &str = include_str!("../../../../docs/stores/redlock.md");
const LOGIN: &str = "://locks:PASSWORD@";
/// For rows that allow losses, so that leases expire during the fault.
const SHORT_TTL: Duration = Duration::from_secs(4);
/// Of [`sentinels`]: the shipped settings, and a replica that need not acknowledge.
const WARNINGS: [&str; 3] = [
    "risk: failover timeout",
    "risk: persistence",
    "risk: replicas",
];

/// The command with which `page` sets up `user`.
fn acl(page: &'static str, user: &str) -> Vec<&'static str> {
    let start = page.find(&format!("ACL SETUSER {user} ")).unwrap();
    page[start..]
        .split("```")
        .next()
        .unwrap()
        .split_whitespace()
        .collect()
}

/// Three servers and three Sentinels with the documented users, and their URL.
fn sentinels(replicas: &str) -> (SentinelSet, String) {
    let set = SentinelSet::with_defaults(3);
    (0..3).for_each(|it| drop(set.server(it).cli(&acl(REDIS, "locks"))));
    set.tell_all(&acl(REDIS, "watcher"));
    let url = set.url().replace("://", LOGIN);
    (
        set,
        format!("{url}?replicas={replicas}&sentinel_user=watcher&sentinel_password=PASSWORD"),
    )
}

fn fail_over_with_a_lagging_replica(set: &SentinelSet, workload: &Workload) {
    set.server(2).pause();
    set.fail_over();
    workload.run_for(Duration::from_secs(5));
    workload.progress();
    set.server(2).resume();
}

#[test]
#[ignore = "slow"]
fn sentinel_planned_failover_with_a_lagging_replica() {
    let (set, url) = sentinels("off");
    Deployment::at(url)
        .ttl(Duration::from_secs(9))
        .doctor(&WARNINGS)
        .allow_errors()
        .run(|workload| fail_over_with_a_lagging_replica(&set, workload));
}

#[test]
#[ignore = "slow"]
fn sentinel_planned_failover_with_the_acl_of_the_first_release() {
    let (set, url) = sentinels("require:1");
    let rules =
        "ACL SETUSER watcher -@all resetchannels +sentinel|master +subscribe &+switch-master";
    set.tell_all(&Vec::from_iter(rules.split(' ')));
    Deployment::at(url)
        .ttl(SHORT_TTL)
        .doctor(&WARNINGS)
        .allow_losses()
        .run(|workload| fail_over_with_a_lagging_replica(&set, workload));
}

/// The promotion hangs until the Sentinels abort it, under a timeout of a third of the TTL.
#[test]
#[ignore = "slow"]
fn sentinel_promotion_that_hangs() {
    let (set, url) = sentinels("off");
    set.tell_all(&["SENTINEL", "SET", "main", "failover-timeout", "10000"]);
    Deployment::at(url)
        .ttl(Duration::from_secs(30))
        .doctor(&WARNINGS[1..])
        .allow_errors()
        .run(|workload| {
            set.server(1).pause();
            set.tell(&["SENTINEL", "FAILOVER", "main"]);
            workload.run_for(Duration::from_secs(12));
            workload.progress();
            assert_eq!(set.primary(), 0);
        });
}

/// The holders reach only the primary, and the Sentinels and replicas reach all but the primary.
fn partition_the_primary(replicas: &str, expect: impl FnOnce(Deployment) -> Deployment) {
    let (set, url) = sentinels(replicas);
    let routes: Vec<Proxy> = set.sentinels().map(proxy).collect();
    let rerouted = set
        .sentinels()
        .zip(&routes)
        .fold(url.clone(), |url, (sentinel, route)| {
            url.replace(&sentinel.to_string(), &route.address().to_string())
        });
    set.tell_all(&[
        "SENTINEL",
        "SET",
        "main",
        "down-after-milliseconds",
        "3000",
        "failover-timeout",
        "5000",
    ]);
    expect(Deployment::at(url).ttl(SHORT_TTL).holders_at(rerouted)).run(|workload| {
        routes.iter().for_each(Proxy::black_hole);
        let primary = set.server(0);
        primary.cli(&["ACL", "SETUSER", "default", "-@all", "+acl", "+client"]);
        primary.cli(&["CLIENT", "KILL", "USER", "default"]);
        workload.takeover();
        primary.cli(&["ACL", "SETUSER", "default", "+@all"]);
        routes.iter().for_each(Proxy::recover);
    });
}

#[test]
#[ignore = "slow"]
fn sentinel_partitioned_primary_with_required_replicas() {
    partition_the_primary("require:1", |row| row.doctor(&WARNINGS[1..]).allow_losses());
}

#[test]
#[ignore = "slow"]
fn sentinel_partitioned_primary_with_asynchronous_replicas() {
    partition_the_primary("off", |row| {
        row.doctor(&WARNINGS[1..]).allow_overlap("risk: replicas")
    });
}

#[test]
#[ignore = "slow"]
fn cluster_with_a_dead_shard() {
    let cluster = RedisCluster::start();
    for server in (0..6).map(|it| cluster.server(it)) {
        server.cli(&acl(REDIS, "locks"));
        server.cli(&["CONFIG", "SET", "appendonly", "no"]);
        server.cli(&["CONFIG", "SET", "cluster-node-timeout", "15000"]);
    }
    let url = cluster.url().replace("://", LOGIN) + "?replicas=require:1";
    let shard = cluster.primary("lock:job");
    let (primary, replica) = (cluster.server(shard), cluster.server(shard + 3));
    Deployment::at(&url)
        .ttl(SHORT_TTL)
        .doctor(&["risk: persistence"])
        .allow_losses()
        .run(|workload| {
            primary.pause();
            replica.pause();
            let report = doctor(&url);
            assert!(
                report.warnings().contains(&"danger: shard".into()),
                "{report:?}"
            );
            replica.resume();
            workload.wait_until("the replica is promoted", || {
                replica.cli(&["ROLE"]).starts_with("master")
            });
            primary.resume();
        });
}

#[test]
fn redlock_with_acls_loses_a_node() {
    let mut servers = [0; 3].map(|_| RedisServer::start_with(&["--appendonly", "no"]));
    let nodes = servers.each_ref().map(|server| {
        server.cli(&acl(REDIS, "locks"));
        server.cli(&acl(REDLOCK, "locks"));
        format!("locks:PASSWORD@{}", server.address())
    });
    let url = format!("redlock://{}", nodes.join(","));
    block_on(Client::builder().first_start(&url)).unwrap();
    Deployment::at(url).allow_errors().run(|workload| {
        // A renewal copies a lease to a node that missed the acquisition.
        let has_both = |it: &RedisServer| it.cli(&["EXISTS", "lock:service", "lock:job"]) == "2";
        workload.wait_until("all nodes have both leases", || {
            servers.iter().all(has_both)
        });
        servers[0].kill();
    });
}
