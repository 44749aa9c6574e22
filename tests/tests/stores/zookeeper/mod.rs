//! What befalls locks at ZooKeeper: servers, ways to them, holders and waiters.

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    clippy::future_not_send
)]

use std::{path::Path, time::Duration};

use leasehold_testkit::servers::{ZooKeeperEnsemble, ZooKeeperOptions};
use leasehold_tests::cluster::{self, Cluster, LONG, Site};

use crate::common::{ACTOR, HISTORIES, until};

mod access;
mod counter;
mod credentials;
mod ensembles;
mod reconfigured;
mod session;

/// Three whose servers may be silent to each other for this many half seconds: too few, and on a
/// machine that stands still now and then they are busy with electing.
fn three(sync_limit: u32) -> ZooKeeperEnsemble {
    let options = ZooKeeperOptions {
        tick: 500,
        sync_limit,
        links: true,
        ..ZooKeeperOptions::default()
    };
    ZooKeeperEnsemble::start_with(3, &options)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b22_a_waiter_whose_session_ended_is_not_granted() {
    let site = Site::new(ZooKeeperEnsemble::start(1)).await;
    cluster::waiting::a_session_ends_while_it_waits(&site).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b07_a_lock_on_an_old_session_is_kept_to_its_deadline() {
    let site = Site::new(ZooKeeperEnsemble::start(1)).await;
    cluster::outage::a_lease_is_kept_to_its_deadline(&site).await;
}

/// If a holder's process dies, its lock is free when its session ends, however short the TTL is.
/// Those who look on are told so.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b03_how_long_a_dead_holder_blocks_others_is_reported() {
    let site = Site::new(ZooKeeperEnsemble::start(1)).await;
    let lock = site.client.lock("a").with_ttl(Duration::from_millis(500));
    // On a busy machine, its TTL may be over before anybody has looked.
    until(
        "the holder is shown with its session's timeout",
        async || {
            let _guard = lock.acquire().await.unwrap();
            let status = site.spared.inspect("a").await.unwrap();
            status.holders.first().and_then(|it| it.remaining) == Some(site.ttl)
        },
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn b20_any_one_of_three_servers_may_be_gone() {
    let mut site = Site::with_ttl(three(10), LONG).await;
    cluster::outage::one_server_at_a_time_is_gone(&mut site).await;
    if leasehold_tests::is_deep() {
        cluster::outage::all_servers_are_restarted(&mut site).await;
    }
}

#[test]
#[ignore = "slow"]
fn processes_at_three_servers_exclude_each_other_whatever_befalls_them() {
    let ttl = Duration::from_secs(8);
    cluster::chaos::at(three(4), ttl, ACTOR, Path::new(HISTORIES));
}

#[test]
#[ignore = "slow"]
fn processes_at_one_server_exclude_each_other_whatever_befalls_it() {
    cluster::chaos::at(
        ZooKeeperEnsemble::start(1),
        ZooKeeperEnsemble::TTL,
        ACTOR,
        Path::new(HISTORIES),
    );
}
