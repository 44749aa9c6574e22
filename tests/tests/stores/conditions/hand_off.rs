//! How many sequential round trips lie between a call of release and the next holder's guard.
//!
//! A heartbeat or a stalled server can add one, so three of up to six hand-offs must meet the bound.
//! The deep tests count a hand-off that is confirmed, because their clients do not start early.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use leasehold::{Guard, Lock};
use leasehold_testkit::{
    deployments::Kind,
    on_deployments,
    servers::{EtcdCluster, PostgresServer, RedisServer, ZooKeeperEnsemble},
};
use tokio::time::sleep;

use super::lockstep::Lockstep;
use crate::common::{connect_here, cycle, patient};

/// Each hand-off comes this much later than the last, and meets the heartbeats in another phase.
const PHASE: Duration = Duration::from_millis(200);

/// Longer than a waiter's lease.
const TTL: Duration = Duration::from_secs(12);

/// The first ends before any heartbeat. The second outlasts whatever the waiter prepared when it
/// joined the queue. Neither ends on a whole second, when a PostgreSQL holder pings.
const WAITS: [Duration; 2] = [Duration::from_millis(1100), Duration::from_millis(16_500)];

on_deployments! {
    #[ignore = "slow"]
    round_trips: proxy => |kind: Kind| {
        let most = match kind {
            Kind::Postgres | Kind::Kubernetes => 4,
            Kind::Mysql | Kind::Bucket => 7,
            _ => 2,
        };
        let options = if kind == Kind::Bucket { "&look_every=100ms" } else { "" };
        let servers = kind.start();
        check(servers.addresses(), &|at| servers.url_at(at) + options, most);
    };
}

#[test]
fn a_redis_waiter_starts_after_one_round_trip() {
    let server = RedisServer::start();
    check_early_start(server.address(), &|at| format!("redis://{at}"), 1);
}

/// All of them are the holder's, which must learn of its successor and of the current token.
#[test]
fn a_postgres_waiter_starts_as_soon_as_the_release_is_written() {
    let server = PostgresServer::start();
    check_early_start(server.address(), &|at| server.url_at(at), 3);
}

/// Two clients pass a lock back and forth, until three waiters have started within the bound.
#[tokio::main(flavor = "current_thread")]
async fn check_early_start(server: SocketAddr, url_at: &dyn Fn(SocketAddr) -> String, most: u32) {
    let lockstep = Arc::new(Lockstep::default());
    let url = url_at(lockstep.proxy(server).await);
    let connect = async || patient().dedicated_runtime().connect(&url).await.unwrap();
    let locks = [connect().await, connect().await].map(|it| it.lock("x").with_ttl(TTL));
    let mut guard = locks[0].acquire().await.unwrap();
    let mut hand_offs = Vec::new();
    let is_quick = |(count, is_short): &&(u32, bool)| *count <= most && *is_short;
    while hand_offs.iter().filter(is_quick).count() < 3 {
        assert!(
            hand_offs.len() < 12,
            "round trips, and whether the lease was short: {hand_offs:?}"
        );
        let waiter = &locks[(hand_offs.len() + 1) % 2];
        let count;
        (guard, count) = hand_off(&lockstep, guard, waiter, PHASE * 2).await;
        hand_offs.push((count, guard.remaining() < Duration::from_secs(9)));
    }
    eprintln!("round trips, and whether the lease was short: {hand_offs:?}");
}

#[test]
#[ignore = "slow"]
fn round_trips_on_three_etcd_members() {
    let cluster = EtcdCluster::start(3);
    check(
        &Vec::from_iter(cluster.addresses()),
        &|at| url("etcd", at),
        2,
    );
}

#[test]
#[ignore = "slow"]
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

#[tokio::main(flavor = "current_thread")]
async fn check(servers: &[SocketAddr], url_at: &dyn Fn(&[SocketAddr]) -> String, most: u32) {
    let lockstep = Arc::new(Lockstep::default());
    let mut proxies = Vec::new();
    for server in servers {
        proxies.push(lockstep.proxy(*server).await);
    }
    let url = url_at(&proxies);
    let clients = [connect_here(&url).await, connect_here(&url).await];
    let [holder, waiter] = clients.map(|it| it.lock("x").with_ttl(TTL).with_wait(TTL * 5));
    cycle(&holder).await;
    cycle(&waiter).await;
    for (wait, has_waited) in [(WAITS[0], true), (WAITS[0], false), (WAITS[1], false)] {
        // A Redis holder that did not wait first tries the script for a name without a queue.
        let most = most + u32::from(url.starts_with("redis:") && !has_waited);
        // Until its next renewal, a Kubernetes holder has not seen the waiter. So its first write
        // conflicts, and one more read checks whether that write was applied.
        let most = most + 2 * u32::from(url.starts_with("kubernetes:") && wait == WAITS[0]);
        let mut counts = Vec::new();
        while counts.iter().filter(|it| **it <= most).count() < 3 {
            assert!(
                counts.len() < 6,
                "{counts:?} round trips after {wait:?}; the holder has waited: {has_waited}"
            );
            let guard = if has_waited {
                let first = waiter.acquire().await.unwrap();
                hand_off(&lockstep, first, &holder, WAITS[0]).await.0
            } else {
                holder.acquire().await.unwrap()
            };
            let wait = wait + PHASE * counts.len() as u32;
            let (next, count) = hand_off(&lockstep, guard, &waiter, wait).await;
            next.release().await.unwrap();
            counts.push(count);
            if count > most {
                lockstep.wait_longer();
            }
        }
    }
}

/// Releases `guard` after `wait`. Returns the waiter's guard, and the round trips until then.
async fn hand_off(
    lockstep: &Lockstep,
    guard: Guard,
    waiter: &Lock,
    wait: Duration,
) -> (Guard, u32) {
    let mut acquire = Box::pin(waiter.acquire());
    tokio::select! { biased;
        early = &mut acquire => panic!("{early:?} while the lock is held"),
        () = sleep(wait) => {}
    }
    let release = tokio::spawn(guard.release());
    let (next, count) = lockstep.count(acquire).await;
    release.await.unwrap().unwrap();
    (next.unwrap(), count)
}
