//! Servers that all cases of a test program share, since starting one takes seconds. Each case gets
//! a prefix of its own, and so an empty store; the servers end with the program.
//!
//! `LEASEHOLD_MEMBERS=3` makes them clusters of three.

use std::{
    ops::Deref,
    sync::{
        OnceLock,
        atomic::{AtomicU32, Ordering},
    },
};

use leasehold_testkit::servers::{
    EtcdCluster, EtcdOptions, MariadbServer, PostgresServer, RedisCluster, S3Server, SentinelSet,
    ZooKeeperEnsemble, ZooKeeperOptions,
};

/// Like `LazyLock` without poisoning: every test reports why the server did not start.
struct Shared<T>(OnceLock<T>, fn() -> T);

impl<T> Shared<T> {
    const fn new(start: fn() -> T) -> Self {
        Self(OnceLock::new(), start)
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.get_or_init(self.1)
    }
}

static ETCD: Shared<EtcdCluster> = Shared::new(|| {
    let options = EtcdOptions {
        until_exit: true,
        ..EtcdOptions::default()
    };
    EtcdCluster::start_with(members(), &options)
});

static ZOOKEEPER: Shared<ZooKeeperEnsemble> = Shared::new(|| {
    let options = ZooKeeperOptions {
        until_exit: true,
        ..ZooKeeperOptions::default()
    };
    ZooKeeperEnsemble::start_with(members(), &options)
});

static MARIADB: Shared<MariadbServer> = Shared::new(MariadbServer::start);

static POSTGRES: Shared<PostgresServer> = Shared::new(PostgresServer::start);

static S3: Shared<S3Server> = Shared::new(S3Server::start);

static CLUSTER: Shared<RedisCluster> = Shared::new(RedisCluster::start);

static SENTINEL: Shared<SentinelSet> = Shared::new(SentinelSet::start);

/// The MariaDB, and a prefix that nobody else has.
#[must_use]
pub fn mariadb() -> (&'static MariadbServer, String) {
    (&MARIADB, prefix())
}

/// The server with the API of S3, and a prefix that nobody else has.
#[must_use]
pub fn s3() -> (&'static S3Server, String) {
    (&S3, prefix())
}

/// The PostgreSQL, and a schema that nobody else has.
#[must_use]
pub fn postgres() -> (&'static PostgresServer, String) {
    (&POSTGRES, format!("case_{}", next()))
}

/// The Redis cluster, and a prefix that nobody else has.
#[must_use]
pub fn cluster() -> (&'static RedisCluster, String) {
    (&CLUSTER, prefix())
}

/// The servers that Sentinels watch, and a prefix that nobody else has.
#[must_use]
pub fn sentinel() -> (&'static SentinelSet, String) {
    (&SENTINEL, prefix())
}

/// The etcd, and a prefix that nobody else has.
#[must_use]
pub fn etcd() -> (&'static EtcdCluster, String) {
    (&ETCD, prefix())
}

/// The ZooKeeper, and a prefix that nobody else has.
#[must_use]
pub fn zookeeper() -> (&'static ZooKeeperEnsemble, String) {
    (&ZOOKEEPER, prefix())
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
