//! What a lock costs the members, by their own count.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
};

use leasehold_testkit::{UnlessBusy, proxy::Proxy, servers::EtcdCluster};
use leasehold_tests::cluster::LONG;
use tokio::time::{Duration, Instant, sleep};

use super::access::with_users;
use crate::common::{connect, connect_here, until};

/// The sum of the member's metrics whose line `matches`.
fn metric(member: SocketAddr, matches: impl Fn(&str) -> bool) -> u64 {
    let mut stream = TcpStream::connect(member).unwrap();
    stream
        .write_all(b"GET /metrics HTTP/1.0\r\nHost: member\r\n\r\n")
        .unwrap();
    let mut page = String::new();
    stream.read_to_string(&mut page).unwrap();
    let counts = page
        .lines()
        .filter(|line| matches(line))
        .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)] // a small count
    let count = counts.sum::<f64>() as u64;
    count
}

fn counts_calls(line: &str, name: &str) -> bool {
    line.starts_with("grpc_server_handled_total{")
        && line.contains(&format!("grpc_method=\"{name}\""))
}

/// How often the member has answered a call of this name.
pub(super) fn calls(member: SocketAddr, name: &str) -> u64 {
    metric(member, |line| counts_calls(line, name))
}

fn reads_and_writes(member: SocketAddr) -> u64 {
    let methods = ["Txn", "Range", "Put", "DeleteRange"];
    metric(member, |line| {
        methods.iter().any(|it| counts_calls(line, it))
    })
}

async fn until_watches(member: SocketAddr, count: u64) {
    let watches = || {
        metric(member, |it| {
            it.starts_with("etcd_debugging_mvcc_watcher_total ")
        })
    };
    until("the watches are registered", async || watches() == count).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_costs_two_transactions() {
    let cluster = EtcdCluster::start(1);
    let member = cluster.address(0);
    let clients = [connect(&cluster.url()).await, connect(&cluster.url()).await];
    // Long enough that nothing is renewed meanwhile.
    let ttl = Duration::from_secs(3600);
    let locks = clients.each_ref().map(|it| it.lock("a").with_ttl(ttl));
    for lock in &locks {
        lock.acquire().await.unwrap().release().await.unwrap();
    }
    // A call that a standing machine does not answer in time is sent once more.
    let begun = Instant::now();
    let spare = || begun.elapsed().as_secs();
    let before = reads_and_writes(member);
    for _ in 0..20 {
        locks[0].acquire().await.unwrap().release().await.unwrap();
    }
    let cost = reads_and_writes(member) - before;
    assert!((40..=40 + spare()).contains(&cost), "{cost}");
    let leases = calls(member, "LeaseGrant");
    assert!(
        (4..=4 + spare()).contains(&leases),
        "one for all of a client, and one in case it has to wait: {leases}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hand_off_costs_one_move_to_the_longer_lease() {
    let cluster = EtcdCluster::start(1);
    let member = cluster.address(0);
    let clients = [connect(&cluster.url()).await, connect(&cluster.url()).await];
    let [first, second] = clients.each_ref().map(|it| {
        it.lock("a")
            .with_ttl(Duration::from_secs(3600))
            .with_wait(LONG)
    });
    // A watch that begins after a write costs a read, so nothing is written until each has begun.
    let hand_off = async || {
        until_watches(member, 0).await;
        let guard = first.acquire().await.unwrap();
        until_watches(member, 1).await;
        let (queued, second) = (Instant::now(), second.clone());
        let waiter = tokio::spawn(async move { second.acquire().await.unwrap() });
        until_watches(member, 2).await;
        let before = reads_and_writes(member);
        let (has_heartbeat, released) = (queued.elapsed() > Duration::from_secs(1), Instant::now());
        guard.release().await.unwrap();
        let guard = waiter.await.unwrap();
        let cost = reads_and_writes(member) - before;
        // After this long, the new holder watches its own key.
        let is_disturbed = has_heartbeat || released.elapsed() >= Duration::from_millis(250);
        guard.release().await.unwrap();
        if !is_disturbed {
            assert_eq!(cost, 2, "the release and the move");
        }
        !is_disturbed
    };
    until(
        "a hand-off ends before the next background request",
        hand_off,
    )
    .await;
}

/// Load balancers drop connections that carry nothing for a minute.
#[tokio::test]
async fn a_holder_sends_a_heartbeat_within_a_minute() {
    let cluster = EtcdCluster::start(1);
    let lock = connect_here(&cluster.url()).await.lock("a");
    let _guard = lock
        .with_ttl(Duration::from_secs(3600))
        .acquire()
        .await
        .unwrap();
    tokio::task::yield_now().await;
    let before = calls(cluster.address(0), "Status");
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(45)).await;
    tokio::time::resume();
    let heartbeat = async {
        while calls(cluster.address(0), "Status") == before {
            sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(15), heartbeat)
        .await
        .expect("a heartbeat");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_retries_of_a_release_share_one_lease_for_the_minimum_hold() {
    let cluster = with_users();
    let member = cluster.address(0);
    let root = |words: &str| {
        let words = format!("--user=root:secret {words}");
        cluster.ctl(&Vec::from_iter(words.split(' ')))
    };
    let client = connect(&format!("etcd://alice:wonder@{member}")).await;
    let lock = client.lock("a").with_min_hold(Duration::from_secs(3600));
    let guard = lock.acquire().await.unwrap();
    let leases = || root("lease list").lines().count();
    let before = leases();
    root("role grant-permission locks read --prefix=true lock/");
    guard.release().await.unwrap_err();
    let enough = calls(member, "Txn") + 8;
    until("it is retried", async || calls(member, "Txn") >= enough).await;
    // The second is for a grant whose reply was lost on a busy machine.
    assert!(leases() <= before + 2, "{before}, then {}", leases());
    root("role grant-permission locks readwrite --prefix=true lock/");
    client.shutdown(LONG).await.unwrap();
    let other = connect(&format!("etcd://alice:wonder@{member}")).await;
    assert!(other.lock("a").try_acquire().await.was_busy());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn comparing_the_addresses_of_a_member_costs_no_login_per_pair() {
    let cluster = EtcdCluster::start(1);
    let mut aliases = Vec::new();
    for _ in 0..6 {
        aliases.push(Proxy::start(cluster.address(0)).await);
    }
    let hosts = Vec::from_iter(aliases.iter().map(|it| it.address().to_string()));
    connect(&format!("etcd://alice:wonder@{}", hosts.join(","))).await;
    // One for the client and one per host, each of which a busy machine may repeat.
    let logins = calls(cluster.address(0), "Authenticate");
    assert!((1..=14).contains(&logins), "{logins}");
}
