//! A running store, with the counters of its traffic and its processes.

use std::{any::Any, fs, process, time::Duration};

use anyhow::{Context, Result};
use leasehold::backend::Capabilities;
use leasehold_testkit::{
    conformance::client::patient,
    deployments::Kind,
    proxy::Proxy,
    servers::{RedisCluster, RedisServer, SentinelSet},
};
use tokio::time::{sleep, timeout};

pub(super) struct Store {
    pub(super) kind: Kind,
    pub(super) capabilities: Capabilities,
    /// Leads through the proxies.
    pub(super) url: String,
    /// Avoids the proxies, unless the servers announce them.
    pub(super) direct_url: String,
    proxies: Vec<Proxy>,
    _servers: Box<dyn Any + Send + Sync>,
}

impl Store {
    pub(super) async fn start(kind: Kind) -> Result<Self> {
        let mut proxies = Vec::new();
        let (url, direct_url, servers): (_, _, Box<dyn Any + Send + Sync>) = match kind {
            Kind::RedisSentinel => {
                let server = RedisServer::start();
                proxies.push(Proxy::start(server.address()).await);
                let set = SentinelSet::over(server, "127.0.0.1", proxies[0].port(), "");
                // A busy machine is no outage.
                set.tell_all(&[
                    "SENTINEL",
                    "SET",
                    "main",
                    "down-after-milliseconds",
                    "60000",
                ]);
                (set.url(), set.url(), Box::new(set))
            }
            Kind::RedisCluster => {
                let cluster = RedisCluster::of(3, 0);
                let servers = [0, 1, 2].map(|it| cluster.server(it));
                for server in servers {
                    proxies.push(Proxy::start(server.address()).await);
                }
                announce(&servers, &proxies).await?;
                (cluster.url(), cluster.url(), Box::new(cluster))
            }
            _ => {
                let servers = kind.start();
                for address in servers.addresses() {
                    proxies.push(Proxy::start(*address).await);
                }
                let addresses = Vec::from_iter(proxies.iter().map(Proxy::address));
                (servers.url_at(&addresses), servers.url(), Box::new(servers))
            }
        };
        Ok(Self {
            kind,
            capabilities: patient().connect(&direct_url).await?.capabilities(),
            url,
            direct_url,
            proxies,
            _servers: servers,
        })
    }

    /// How often clients have sent something.
    pub(super) fn requests(&self) -> u64 {
        self.proxies.iter().map(|it| it.traffic().1).sum()
    }

    /// The bytes so far, in both directions.
    pub(super) fn bytes(&self) -> u64 {
        let both = |it: &Proxy| it.request_bytes() + it.reply_bytes();
        self.proxies.iter().map(both).sum()
    }

    /// The servers' processes, which are all descendants of this one but for the `worker` and its own.
    pub(super) fn processes(&self, worker: u32) -> Vec<u32> {
        let (mut found, mut parents) = (Vec::new(), vec![process::id()]);
        while let Some(parent) = parents.pop().filter(|_| self.capabilities.networked) {
            let threads = fs::read_dir(format!("/proc/{parent}/task"));
            for thread in threads.into_iter().flatten().flatten() {
                let list = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
                let children = list.split(' ').filter_map(|it| it.parse::<u32>().ok());
                for child in children.filter(|it| *it != worker) {
                    found.push(child);
                    parents.push(child);
                }
            }
        }
        found
    }
}

/// Makes each server of a cluster send its clients to its proxy.
async fn announce(servers: &[&RedisServer], proxies: &[Proxy]) -> Result<()> {
    for (server, proxy) in servers.iter().zip(proxies) {
        let port = proxy.port().to_string();
        server.cli(&["CONFIG", "SET", "cluster-announce-port", &port]);
        // A busy machine is no outage.
        server.cli(&["CONFIG", "SET", "cluster-node-timeout", "60000"]);
    }
    let knows_all = |server: &&RedisServer| {
        let nodes = server.cli(&["CLUSTER", "NODES"]);
        let is_named = |it: &Proxy| nodes.contains(&format!(":{}@", it.port()));
        proxies.iter().all(is_named)
    };
    let spread = async {
        while !servers.iter().all(knows_all) {
            sleep(Duration::from_millis(100)).await;
        }
    };
    let spread = timeout(Duration::from_secs(60), spread).await;
    spread.context("the cluster does not learn its proxies' ports")
}
