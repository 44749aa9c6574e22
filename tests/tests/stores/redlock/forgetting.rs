//! Nodes that forget.

use std::time::{Duration, Instant};

use leasehold::{Client, Renew};
use leasehold_testkit::{UnlessBusy, servers::Data};

use super::{Nodes, until};

const TTL: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b20_a_node_that_restarted_empty_has_no_vote_until_all_it_forgot_is_over() {
    let mut nodes = Nodes::start(3);
    let max_ttl = TTL;
    let holder = Client::new(nodes.store(max_ttl).await).unwrap();
    let rival = Client::new(nodes.store(max_ttl).await).unwrap();
    let lock = holder.lock("forgotten").with_ttl(TTL);
    // A grant can skip any one node. This makes the first two its majority.
    nodes.0.0[2].cli(&["SET", "lock:forgotten", "a rival's vote"]);
    // A renewal would be told by two nodes that it is lost.
    let guard = lock.with_renew(Renew::Never).acquire().await.unwrap();
    nodes.server(0).restart(Data::Lost);
    let restarted = Instant::now();
    // Two nodes are free now. Before the restart, the holder could have restored its lease here.
    nodes.0.0[2].cli(&["DEL", "lock:forgotten"]);
    for _ in 0..20 {
        // Held, or no majority that may vote: never granted.
        let asked = rival
            .lock("forgotten")
            .with_ttl(TTL)
            .try_acquire()
            .await
            .unless_busy();
        assert!(
            !matches!(asked, Ok(Some(_))),
            "granted by a node that forgot: the nodes have {:?}, and the holder has {guard:?}",
            nodes.values("forgotten")
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    guard.release().await.unwrap();
    // It votes again once nothing that it forgot can be in force.
    nodes.votes_again(0, &rival).await;
    assert!(restarted.elapsed() >= max_ttl, "{:?}", restarted.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_lease_survives_as_many_restarts_as_there_are_nodes() {
    let ttl = Duration::from_secs(3);
    let mut nodes = Nodes::start(3);
    let client = Client::new(nodes.store(ttl).await).unwrap();
    let guard = client
        .lock("rolling")
        .with_ttl(ttl)
        .acquire()
        .await
        .unwrap();
    let owner = guard.owner().as_str().to_owned();
    for at in 0..3 {
        // One that was slow to vote is given the lease by the first renewal.
        nodes.all_have("rolling", &owner).await;
        nodes.server(at).restart(Data::Lost);
        until("it is given the lease again", async || {
            guard.check().unwrap();
            nodes.values("rolling")[at].starts_with(&owner)
        })
        .await;
        guard.check().unwrap();
    }
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn fencing_tokens_rise_over_nodes_that_were_flushed() {
    let nodes = Nodes::start(3);
    let client = Client::new(nodes.store(Duration::from_secs(1)).await).unwrap();
    let mut last = 0;
    for at in 0..3 {
        let lock = client.lock("flushed").with_ttl(Duration::from_secs(1));
        let guard = lock.acquire().await.unwrap();
        let token = guard.fencing_token().get();
        assert!(token > last, "{token} after {last}");
        last = token;
        // It may be over by then on a busy machine.
        let _ = guard.release().await;
        let flushed = Instant::now();
        nodes.0.0[at].cli(&["FLUSHALL"]);
        nodes.votes_again(at, &client).await;
        assert!(
            flushed.elapsed() > Duration::from_secs(10),
            "it votes too soon"
        );
    }
}
