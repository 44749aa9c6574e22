//! Whether a store gets slower with use: a server after many acquisitions, against a fresh one.
//!
//! The servers do not fsync, so that the disk hides no growth.

use std::any::Any;

use anyhow::{Result, bail};
use leasehold::Client;
use leasehold_testkit::servers::{
    EtcdCluster, KubernetesServer, MariadbServer, PostgresServer, RedisServer, S3Server,
    ZooKeeperEnsemble,
};

use crate::{
    cycles::{self, TASKS, uncontended},
    figures::{LEASEHOLD, Metric, Table},
    file, redlock,
    report::Report,
};

/// A running store.
struct Store {
    title: &'static str,
    url: String,
    _server: Box<dyn Any + Send>,
}

impl Store {
    fn of<S: Any + Send>(title: &'static str, server: S, url: fn(&S) -> String) -> Self {
        Self {
            title,
            url: url(&server),
            _server: Box::new(server),
        }
    }

    async fn start(store: &str) -> Result<Self> {
        Ok(match store {
            "redis" => Self::of("Redis", RedisServer::start(), RedisServer::url),
            "redlock" => Self::of("Redlock", redlock::servers().await?, |it| it.1.clone()),
            "postgres" => Self::of("PostgreSQL", PostgresServer::start(), PostgresServer::url),
            "mysql" => Self::of("MariaDB", MariadbServer::start(), MariadbServer::url),
            "etcd" => Self::of("etcd", EtcdCluster::start(1), EtcdCluster::url),
            "zookeeper" => Self::of("ZooKeeper", ZooKeeperEnsemble::start(1), |it| it.url()),
            "kubernetes" => Self::of("Kubernetes", KubernetesServer::start(), |it| it.url()),
            "bucket" => Self::of("Bucket (SeaweedFS)", S3Server::start(), |it| {
                it.url("bench")
            }),
            "file" => Self::of("File", tempfile::tempdir()?, |it| file::url(it.path())),
            _ => bail!("unknown store {store:?}"),
        })
    }
}

pub(crate) async fn measure(store: &str, report: &mut Report) -> Result<()> {
    // These two grant a few hundred locks a second, and are not meant for more.
    let (earlier, tasks): (usize, _) = match store {
        "kubernetes" | "bucket" => (10_000, 8),
        _ => (100_000, TASKS),
    };
    let used = Store::start(store).await?;
    let client = Client::connect(&used.url).await?;
    cycles::repeat(&client, tasks, earlier.div_ceil(tasks)).await?;
    let fresh = Store::start(store).await?;
    let newcomer = Client::connect(&fresh.url).await?;
    let mut table = Table::new(used.title, Metric::P50);
    for _ in 0..report.rounds {
        table.add("fresh", uncontended(&newcomer, 1).await?);
        table.add(LEASEHOLD, uncontended(&client, 1).await?);
    }
    let [before, after] = ["fresh", LEASEHOLD].map(|it| table.figure(it, Metric::P50));
    let (title, ratio) = (used.title, table.ratio(LEASEHOLD));
    report.row(
        "history",
        "| Store | Earlier acquisitions | p50 when fresh | p50 afterwards | Ratio |\n\
         |---|--:|--:|--:|---|",
        &format!("| {title} | {earlier} | {before} | {after} | {ratio} |"),
    );
    Ok(())
}
