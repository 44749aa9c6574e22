//! Servers that all cases of a test program share, since starting one takes seconds. Each case gets
//! a prefix of its own, and so an empty store; the servers end with the program.
//!
//! `LEASEHOLD_MEMBERS=3` makes them clusters of three.

use std::sync::{
    OnceLock,
    atomic::{AtomicU32, Ordering},
};

use leasehold_testkit::servers::{
    EtcdCluster, EtcdOptions, KubernetesServer, MariadbServer, PostgresServer, RedisCluster,
    S3Server, SentinelSet, ZooKeeperEnsemble, ZooKeeperOptions,
};

// Not `LazyLock`, which is poisoned: every test reports why the server did not start.
static ETCD: OnceLock<EtcdCluster> = OnceLock::new();
static ZOOKEEPER: OnceLock<ZooKeeperEnsemble> = OnceLock::new();
static KUBERNETES: OnceLock<KubernetesServer> = OnceLock::new();
static MARIADB: OnceLock<MariadbServer> = OnceLock::new();
static POSTGRES: OnceLock<PostgresServer> = OnceLock::new();
static S3: OnceLock<S3Server> = OnceLock::new();
static CLUSTER: OnceLock<RedisCluster> = OnceLock::new();
static SENTINEL: OnceLock<SentinelSet> = OnceLock::new();

/// The Kubernetes API server, and a namespace that nobody else has.
#[must_use]
pub fn kubernetes() -> (&'static KubernetesServer, String) {
    let server = KUBERNETES.get_or_init(KubernetesServer::start);
    (server, server.namespace())
}

/// The MariaDB, and a prefix that nobody else has.
#[must_use]
pub fn mariadb() -> (&'static MariadbServer, String) {
    (MARIADB.get_or_init(MariadbServer::start), prefix())
}

/// The server with the API of S3, and a prefix that nobody else has.
#[must_use]
pub fn s3() -> (&'static S3Server, String) {
    (S3.get_or_init(S3Server::start), prefix())
}

/// The PostgreSQL, and a schema that nobody else has.
#[must_use]
pub fn postgres() -> (&'static PostgresServer, String) {
    (
        POSTGRES.get_or_init(PostgresServer::start),
        format!("case_{}", next()),
    )
}

/// The Redis cluster, and a prefix that nobody else has.
#[must_use]
pub fn cluster() -> (&'static RedisCluster, String) {
    (CLUSTER.get_or_init(RedisCluster::start), prefix())
}

/// The servers that Sentinels watch, and a prefix that nobody else has.
#[must_use]
pub fn sentinel() -> (&'static SentinelSet, String) {
    (SENTINEL.get_or_init(SentinelSet::start), prefix())
}

/// The etcd, and a prefix that nobody else has.
#[must_use]
pub fn etcd() -> (&'static EtcdCluster, String) {
    let servers = ETCD.get_or_init(|| {
        let options = EtcdOptions {
            until_exit: true,
            ..EtcdOptions::default()
        };
        EtcdCluster::start_with(members(), &options)
    });
    (servers, prefix())
}

/// The ZooKeeper, and a prefix that nobody else has.
#[must_use]
pub fn zookeeper() -> (&'static ZooKeeperEnsemble, String) {
    let servers = ZOOKEEPER.get_or_init(|| {
        let options = ZooKeeperOptions {
            until_exit: true,
            ..ZooKeeperOptions::default()
        };
        ZooKeeperEnsemble::start_with(members(), &options)
    });
    (servers, prefix())
}

fn members() -> usize {
    let members = std::env::var("LEASEHOLD_MEMBERS").ok();
    members.map_or(1, |members| members.parse().expect("a number of members"))
}

fn prefix() -> String {
    format!("case-{}/", next())
}

fn next() -> u32 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}
