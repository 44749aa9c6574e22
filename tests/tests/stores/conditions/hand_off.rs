//! How many sequential round trips lie between a call of release and the next holder's guard.
//!
//! Proxies make a round trip far longer than any processing. A busy machine can only raise a count,
//! so the lowest of several tries is used.

use std::{net::SocketAddr, time::Duration};

use leasehold::Lock;
use leasehold_testkit::{
    deployments::Kind,
    on_deployments,
    proxy::Proxy,
    servers::{EtcdCluster, ZooKeeperEnsemble},
};
use tokio::time::{Instant, sleep};

use super::deployment::block_on;
use crate::common::{connect, cycle};

const ROUND_TRIP: Duration = Duration::from_millis(150);

/// Longer than a waiter's lease.
const TTL: Duration = Duration::from_secs(12);

/// The second outlasts whatever the waiter prepared when it joined the queue.
const WAITS: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(16)];

on_deployments! {
    #[ignore = "deep: it waits for longer than a TTL"]
    round_trips: proxy => |kind: Kind| {
        let most = match kind {
            Kind::Postgres | Kind::Kubernetes => 4,
            Kind::Mysql | Kind::Bucket => 7,
            // A holder that did not wait first tries the release script for a name without a queue.
            Kind::Redis => 3,
            _ => 2,
        };
        let options = if kind == Kind::Bucket { "&look_every=100ms" } else { "" };
        let servers = kind.start();
        check(servers.addresses(), &|at| servers.url_at(at) + options, most);
    };
}

#[test]
#[ignore = "deep: it starts a cluster"]
fn round_trips_on_three_etcd_members() {
    let cluster = EtcdCluster::start(3);
    check(
        &Vec::from_iter(cluster.addresses()),
        &|at| url("etcd", at),
        2,
    );
}

#[test]
#[ignore = "deep: it starts an ensemble"]
fn round_trips_on_three_zookeeper_servers() {
    let ensemble = ZooKeeperEnsemble::start(3);
    check(
        &Vec::from_iter(ensemble.addresses()),
        &|at| url("zookeeper", at),
        2,
    );
}

fn url(scheme: &str, hosts: &[SocketAddr]) -> String {
    let hosts = Vec::from_iter(hosts.iter().map(ToString::to_string));
    format!("{scheme}://{}", hosts.join(","))
}

fn check(servers: &[SocketAddr], url_at: &dyn Fn(&[SocketAddr]) -> String, most: u32) {
    block_on(Box::pin(async {
        let mut proxies = Vec::new();
        for server in servers {
            proxies.push(Proxy::start(*server).await);
        }
        let url = url_at(&Vec::from_iter(proxies.iter().map(Proxy::address)));
        let clients = [connect(&url).await, connect(&url).await];
        let [holder, waiter] = clients.map(|it| it.lock("x").with_ttl(TTL).with_wait(TTL * 5));
        cycle(&holder).await;
        cycle(&waiter).await;
        proxies.iter().for_each(|it| it.delay(ROUND_TRIP / 2));
        for wait in WAITS {
            let mut counts = Vec::new();
            while counts.last().is_none_or(|count| *count > most) {
                assert!(counts.len() < 12, "{counts:?} round trips after {wait:?}");
                // Each try meets the heartbeats in another phase.
                let wait = wait + ROUND_TRIP * 3 * counts.len() as u32;
                counts.push(count(&holder, &waiter, wait).await);
            }
        }
    }));
}

async fn count(holder: &Lock, waiter: &Lock, wait: Duration) -> u32 {
    let guard = holder.acquire().await.unwrap();
    let release = async {
        sleep(wait).await;
        let released = Instant::now();
        guard.release().await.unwrap();
        released
    };
    let acquire = async { (waiter.acquire().await.unwrap(), Instant::now()) };
    let (released, (next, granted)) = tokio::join!(release, acquire);
    next.release().await.unwrap();
    (granted - released).div_duration_f64(ROUND_TRIP) as u32
}
