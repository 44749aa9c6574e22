//! Renewal by a majority, and what is done about the rest.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use leasehold::{Client, Guard, Renew};
use leasehold_testkit::servers::Data;
use tokio::task::JoinSet;

use super::{Nodes, SOON, connect_with_defaults, until};

const TTL: Duration = Duration::from_secs(8);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b21_a_majority_that_renews_is_enough_and_nothing_is_thrown_away() {
    let mut nodes = Nodes::start(3);
    let client = nodes.client().await;
    let guard = client.lock("kept").with_ttl(TTL).acquire().await.unwrap();
    let owner = guard.owner().as_str().to_owned();
    nodes.all_have("kept", &owner).await;
    nodes.server(2).kill();
    let begun = Instant::now();
    while begun.elapsed() < TTL * 5 / 4 {
        guard.check().unwrap();
        assert!(nodes.values("kept")[0].starts_with(&owner));
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    // Empty, it must not be given the lease before it may vote.
    nodes.server(2).start_again(Data::Lost);
    tokio::time::sleep(TTL / 2).await;
    guard.check().unwrap();
    assert_eq!(nodes.values("kept")[2], "(nil)");
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b21_a_node_that_lost_the_lease_is_given_it_again() {
    let nodes = Nodes::start(3);
    let client = nodes.client().await;
    let guard = client.lock("again").with_ttl(TTL).acquire().await.unwrap();
    let owner = guard.owner().as_str().to_owned();
    // One that was slow to vote is given the lease by the first renewal.
    nodes.all_have("again", &owner).await;
    nodes.0.0[1].cli(&["DEL", "lock:again"]);
    nodes.all_have("again", &owner).await;
    guard.check().unwrap();
    guard.release().await.unwrap();
    nodes.none_has("again").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b21_a_minority_is_a_loss_and_is_not_filled_up() {
    let nodes = Nodes::start(3);
    let client = nodes.client().await;
    let guard = client.lock("gone").with_ttl(TTL).acquire().await.unwrap();
    // Again and again: a renewal between the two would rightly fill up the first.
    until("the guard knows", async || {
        nodes.0.0[1].cli(&["DEL", "lock:gone"]);
        nodes.0.0[2].cli(&["DEL", "lock:gone"]);
        guard.check().is_err()
    })
    .await;
    guard.lost().await;
    assert_eq!(nodes.values("gone")[1], "(nil)");
    nodes.none_has("gone").await;
}

/// Long before the first renewal, so that the lock survives the loss of any one node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_grant_that_missed_a_node_is_restored_there_without_getting_longer() {
    let mut nodes = Nodes::start(3);
    let client = nodes.client().await;
    nodes.0.0[2].cli(&["SET", "lock:missed", "a rival's vote"]);
    let lock = client.lock("missed").with_ttl(SOON * 2);
    let guard = lock.with_renew(Renew::Never).acquire().await.unwrap();
    let left = |at: usize| nodes.0.0[at].cli(&["PTTL", "lock:missed"]).parse::<u64>();
    until("a second has passed", async || left(0).unwrap() < 59_000).await;
    nodes.0.0[2].cli(&["DEL", "lock:missed"]);
    nodes.all_have("missed", guard.owner().as_str()).await;
    assert!((0..3).all(|at| left(at).unwrap() < 59_500));
    nodes.server(0).kill();
    guard.extend(SOON).await.unwrap();
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_is_on_every_free_node_when_it_is_handed_over() {
    let nodes = Nodes::start(3);
    let (proxies, url) = nodes.behind_proxies().await;
    let client = crate::common::connect(&url).await;
    let guard = client.lock("out").with_ttl(SOON).acquire().await.unwrap();
    let owner = guard.owner().as_str().to_owned();
    nodes.all_have("out", &owner).await;
    nodes.0.0[2].cli(&["DEL", "lock:out"]);
    proxies[2].delay(Duration::from_millis(50));
    guard.into_lease().await.unwrap();
    assert!(nodes.values("out")[2].starts_with(&owner));
}

/// A node that owes a reply is skipped as silent, but not by a lease whose majority includes it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_lease_that_needs_a_slow_node_is_renewed_there() {
    let nodes = Nodes::start(3);
    let (proxies, url) = nodes.behind_proxies().await;
    let client = crate::common::connect(&url).await;
    nodes.0.0[1].cli(&["SET", "lock:needy", "a rival's vote"]);
    let hold = async |name| client.lock(name).with_ttl(SOON).acquire().await.unwrap();
    let (needy, other) = (hold("needy").await, hold("other").await);
    nodes.all_have("other", other.owner().as_str()).await;
    proxies[0].delay(Duration::from_secs(1));
    other.extend(SOON).await.unwrap();
    tokio::time::sleep(Duration::from_millis(400)).await;
    needy.extend(SOON).await.unwrap();
}

/// The second is ten steps, each with a request of the holder's `client` to all nodes. So whatever
/// delays the restoration on a busy machine lengthens the second too.
async fn assert_restored_within_a_second(nodes: &Nodes, client: &Client, guard: &Guard) {
    let name = guard.name().as_str();
    for _ in 0..10 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        client.inspect(name).await.unwrap();
        let values = nodes.values(name);
        if values
            .iter()
            .all(|it| it.starts_with(guard.owner().as_str()))
        {
            return;
        }
    }
    panic!("{name} is not restored: {:?}", nodes.values(name));
}

/// The procedure of the store's page: each node is restarted once the last has the leases again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_rolling_restart_under_load_costs_no_lock() {
    let mut nodes = Nodes::start(3);
    let url = format!("{}?max_ttl=15s", nodes.0.url());
    let (mut guards, mut load) = (Vec::new(), JoinSet::new());
    let ttl = Duration::from_secs(15);
    for _ in 0..3 {
        let client = connect_with_defaults(&url).await;
        for _ in 0..100 {
            let lock = client.lock(guards.len().to_string()).with_ttl(ttl);
            guards.push(Arc::new(lock.acquire().await.unwrap()));
        }
        // Waiters vote on the node that lacks a lease, and contenders split the votes.
        let waiting = client.lock("0").with_ttl(ttl).with_wait(Duration::MAX);
        let holder = Arc::downgrade(&guards[0]);
        load.spawn(async move {
            let rival = waiting.acquire().await;
            let holder = holder.upgrade().map(|it| it.check());
            panic!("the waiter got {rival:?}, and the holder has {holder:?}")
        });
        let contended = client.lock("contended").with_ttl(ttl);
        load.spawn(async move {
            loop {
                let guard = contended.acquire().await.unwrap();
                tokio::time::sleep(Duration::from_millis(20)).await;
                guard.check().unwrap();
            }
        });
    }
    let operator = connect_with_defaults(&url).await;
    let is_excluded = async || format!("{:?}", operator.inspect("0").await).contains("excluded");
    for at in 0..3 {
        for (name, guard) in guards.iter().enumerate() {
            nodes
                .all_have(&name.to_string(), guard.owner().as_str())
                .await;
        }
        nodes.server(at).restart(Data::Lost);
        until("it is excluded", &is_excluded).await;
        tokio::time::sleep(Duration::from_secs(22)).await;
        // Granted shortly before the node rejoins, it shows that a restoration needs no renewal.
        let name = format!("unrenewed-{at}");
        let lock = operator.lock(&name).with_ttl(ttl).with_renew(Renew::Never);
        let unrenewed = lock.acquire().await.unwrap();
        until("it has rejoined", async || !is_excluded().await).await;
        assert_restored_within_a_second(&nodes, &operator, &unrenewed).await;
    }
    assert!(load.try_join_next().is_none(), "a client has failed");
    load.shutdown().await;
    for guard in guards {
        Arc::into_inner(guard).unwrap().release().await.unwrap();
    }
}
