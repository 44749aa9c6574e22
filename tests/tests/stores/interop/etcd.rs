//! `etcdctl` and the lock package of etcd's Go client.

use std::process::Command;

use leasehold::Election;
use leasehold_testkit::{
    conformance::client::waiters,
    servers::{EtcdCluster, require},
};
use tokio::time::{Duration, Instant, sleep};

use super::{
    fixture::{LONG, say},
    foreign::{Ctl, Driver, Foreign},
    queue::{self, Queue},
};
use crate::common::connect;

fn ctl(endpoints: &str, words: &[String]) -> Command {
    let mut command = Command::new(require("etcdctl"));
    command
        .env("ETCDCTL_API", "3")
        .arg("--endpoints")
        .arg(endpoints);
    command.args(words);
    command
}

fn ctl_of(cluster: &EtcdCluster, elects: bool) -> Box<dyn Foreign> {
    Box::new(Ctl {
        command: ctl,
        endpoints: cluster.address(0).to_string(),
        elects,
        process: None,
    })
}

fn go(driver: &Command, cluster: &EtcdCluster, library: &'static str) -> Box<dyn Foreign> {
    let mut command = Command::new(driver.get_program());
    command.arg(cluster.address(0).to_string());
    Box::new(Driver::start(&mut command, library))
}

pub(crate) async fn check_etcdctl() {
    let cluster = EtcdCluster::start(1);
    let theirs = [ctl_of(&cluster, false), ctl_of(&cluster, false)];
    queue_of(&cluster, theirs).await;
    say("etcdctl lock: passed");
    let theirs = [ctl_of(&cluster, true), ctl_of(&cluster, true)];
    elections(&cluster, theirs, "ctl").await;
    say("etcdctl elect: passed");
}

pub(crate) async fn check_go(driver: &Command) {
    let cluster = EtcdCluster::start(1);
    let theirs = [go(driver, &cluster, "mutex"), go(driver, &cluster, "mutex")];
    queue_of(&cluster, theirs).await;
    say("go concurrency.Mutex: passed");
    let theirs = ["election", "election"].map(|library| go(driver, &cluster, library));
    elections(&cluster, theirs, "go").await;
    say("go concurrency.Election: passed");
}

async fn queue_of(cluster: &EtcdCluster, theirs: [Box<dyn Foreign>; 2]) {
    let queue = Queue {
        ours: [connect(&cluster.url()).await, connect(&cluster.url()).await],
        theirs,
        path: |name| format!("lock/{name}"),
        cluster,
    };
    queue::check(queue).await;
}

/// They lead, then we, then they, and each sees who does.
async fn elections(cluster: &EtcdCluster, mut theirs: [Box<dyn Foreign>; 2], value: &str) {
    let client = connect(&cluster.url()).await;
    let election = client.election("leader");
    theirs[0].acquire("lock/leader");
    theirs[0].expect_held();
    until_leads(&election, value).await;
    let ours = election.clone();
    let ours = tokio::spawn(async move { ours.with_wait(LONG).campaign("we").await.unwrap() });
    waiters(&client, "leader", 1).await;
    theirs[1].acquire("lock/leader");
    waiters(&client, "leader", 2).await;
    theirs[0].release();
    let ours = ours.await.unwrap();
    until_leads(&election, "we").await;
    assert!(!theirs[1].has_said_held());
    ours.check().unwrap();
    ours.resign().await.unwrap();
    theirs[1].expect_held();
    until_leads(&election, value).await;
    theirs[1].release();
}

async fn until_leads(election: &Election, value: &str) {
    let begun = Instant::now();
    loop {
        let leader = election.leader().await.unwrap();
        if leader.as_ref().is_some_and(|leader| leader.value == value) {
            return;
        }
        assert!(begun.elapsed() < LONG, "{leader:?} leads, not {value}");
        sleep(Duration::from_millis(20)).await;
    }
}
