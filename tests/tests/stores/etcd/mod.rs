//! What befalls locks at etcd: members, ways to them, holders and waiters.

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    clippy::future_not_send
)]

use std::{path::Path, time::Duration};

use leasehold_testkit::servers::{EtcdCluster, EtcdOptions};
use leasehold_tests::cluster::{self, Cluster, LONG, Site};

use crate::common::{ACTOR, HISTORIES, cycle};

mod access;
mod adoption;
mod batches;
mod clusters;
mod compaction;
mod cost;
mod credentials;
mod filter;
mod full;
mod listing;
mod nested;
mod orphan;
mod proxies;
mod restart;
mod reuse;
mod serial;
mod stress;

fn three() -> EtcdCluster {
    let options = EtcdOptions {
        links: true,
        ..EtcdOptions::default()
    };
    EtcdCluster::start_with(3, &options)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b22_a_waiter_whose_lease_ended_is_not_granted() {
    let site = Site::new(EtcdCluster::start(1)).await;
    cluster::waiting::a_session_ends_while_it_waits(&site).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b07_a_lock_on_an_old_lease_is_kept_to_its_deadline() {
    let site = Site::new(EtcdCluster::start(1)).await;
    cluster::outage::a_lease_is_kept_to_its_deadline(&site).await;
}

/// The lease of a released lock serves the next, unless somebody ended it meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b14_a_lease_that_was_revoked_is_replaced() {
    let site = Site::with_ttl(EtcdCluster::start(1), LONG).await;
    cycle(&site.lock("a")).await;
    let leases = site.cluster.ctl(&["lease", "list"]);
    let leases = leases.lines().filter(|line| !line.contains(' '));
    let revoked = leases.map(|lease| site.cluster.ctl(&["lease", "revoke", lease]));
    assert!(revoked.count() > 0);
    cycle(&site.lock("a")).await;
    site.comes_free("a").await;
}

/// Leases have whole seconds, two at least: the holder and those who look on are told.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b03_a_ttl_that_the_store_lengthens_is_reported() {
    let site = Site::with_ttl(EtcdCluster::start(1), Duration::from_millis(500)).await;
    let guard = site.lock("a").acquire().await.unwrap();
    assert_eq!(guard.ttl().get(), Duration::from_secs(2));
    let status = site.spared.inspect("a").await.unwrap();
    let left = status.holders[0].remaining.unwrap();
    assert!(left > Duration::from_millis(500), "{left:?}");
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b20_any_one_of_three_members_may_be_gone() {
    // Members that miss a leader for a moment, on a machine that stands still, must not elect anew.
    let options = EtcdOptions {
        heartbeat: 200,
        election: 2_000,
        links: true,
        ..EtcdOptions::default()
    };
    let mut site = Site::with_ttl(EtcdCluster::start_with(3, &options), LONG).await;
    cluster::outage::one_server_at_a_time_is_gone(&mut site).await;
    if leasehold_tests::is_deep() {
        cluster::outage::all_servers_are_restarted(&mut site).await;
    }
}

#[test]
#[ignore = "slow"]
fn processes_at_three_members_exclude_each_other_whatever_befalls_them() {
    cluster::chaos::at(three(), EtcdCluster::TTL, ACTOR, Path::new(HISTORIES));
}

#[test]
#[ignore = "slow"]
fn processes_at_one_member_exclude_each_other_whatever_befalls_it() {
    cluster::chaos::at(
        EtcdCluster::start(1),
        EtcdCluster::TTL,
        ACTOR,
        Path::new(HISTORIES),
    );
}
