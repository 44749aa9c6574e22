//! Rules of which each is broken here in turn, and must be kept all the same.

use std::time::Duration;

use leasehold::{ErrorKind, Renew};
use leasehold_testkit::{UnlessBusy, proxy::Proxy, servers::RedisServer};

use super::{EXCLUDED, Nodes, until};
use crate::common::{assert_error, connect_with_defaults};

/// An address of the list comes to lead to a server that is in the list already.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_is_reached_under_two_addresses_counts_once() {
    let ttl = Duration::from_secs(6);
    let nodes = Nodes::start(2);
    let third = Proxy::start(nodes.0.0[1].address()).await;
    third.refuse(); // away while the clients connect
    let hosts = nodes.addresses().join(",");
    let url = format!("redlock://{hosts},{}", third.address());
    let connect = async || connect_with_defaults(&url).await;
    let (holder, rival) = (connect().await, connect().await);
    let guard = holder.lock("stock").with_ttl(ttl).acquire().await.unwrap();
    third.recover();
    until("it is seen to be the same server", async || {
        let status = holder.inspect("stock").await.unwrap();
        let no_vote = status.nodes[2].no_vote.as_deref();
        no_vote.is_some_and(|words| words.contains("the same server"))
    })
    .await;
    nodes.0.0[0].pause();
    // One server renews nothing, though two addresses lead to it; nor does it give or take a lock.
    until("the guard is lost", async || !guard.is_held()).await;
    let error = rival
        .lock("other")
        .try_acquire()
        .await
        .unless_busy()
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    let error = guard.release().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Lost, "{error}");
    nodes.0.0[0].resume();
}

/// A node that lost its data must neither lengthen a lease nor end it, nor be given one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_vote_counts_in_no_renewal_and_no_release() {
    let ttl = Duration::from_secs(6);
    let nodes = Nodes::start(3);
    let client = nodes.client().await;
    let lock = client.lock("kept").with_ttl(ttl);
    let guard = lock.acquire().await.unwrap();
    nodes.all_have("kept", guard.owner().as_str()).await;
    let value = nodes.values("kept")[0].clone();
    let forget = |server: &RedisServer| {
        server.cli(&["FLUSHALL"]);
        server.cli(&["SET", "lock:kept", &value, "PX", "60000"]);
    };
    // One of them is not missed.
    forget(&nodes.0.0[0]);
    tokio::time::sleep(ttl).await;
    guard.check().unwrap();
    // Two that have the lock, and no vote, are no majority with the third.
    forget(&nodes.0.0[1]);
    until("the guard is lost", async || !guard.is_held()).await;
    let error = lock.try_acquire().await.unless_busy().unwrap_err();
    let message = error.to_string();
    assert!(message.contains(EXCLUDED), "{message}");
    drop(guard);
    nodes.none_has("kept").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_needs_a_majority_of_those_that_vote() {
    let nodes = Nodes::start(3);
    let client = nodes.client().await;
    let guard = client.lock("released").acquire().await.unwrap();
    nodes.all_have("released", guard.owner().as_str()).await;
    for server in &nodes.0.0[..2] {
        let value = server.cli(&["GET", "lock:released"]);
        server.cli(&["HDEL", "lock:~votes", "mark"]);
        server.cli(&["SET", "lock:released", &value, "PX", "60000"]);
    }
    // It notices at the first request, and greets them anew.
    until("two have no vote", async || {
        let _ = client.lock("other").try_acquire().await.unless_busy();
        // While it greets them, they do not answer.
        let Ok(status) = client.inspect("released").await else {
            return false;
        };
        let waiting = status.nodes.iter().filter(|it| it.no_vote_for.is_some());
        waiting.count() == 2
    })
    .await;
    let error = guard.release().await.unwrap_err();
    assert_error(&error, ErrorKind::Ambiguous, EXCLUDED);
    assert_eq!(nodes.values("released"), ["(nil)"; 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_that_all_nodes_refuse_says_why_at_once() {
    let nodes = Nodes::start(3);
    let client = nodes.client().await;
    let lock = client.lock("refused").with_renew(Renew::Never);
    let guard = lock.acquire().await.unwrap();
    for server in &nodes.0.0 {
        server.cli(&["ACL", "SETUSER", "default", "-evalsha", "-eval"]);
    }
    let error = guard.release().await.unwrap_err();
    let message = error.to_string();
    nodes.assert_all_named(&message);
    assert!(message.contains("missing permission"), "{message}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_that_nobody_answers_names_the_silent_nodes() {
    let nodes = Nodes::start(3);
    let client = nodes.client().await;
    let lock = client.lock("silent").with_renew(Renew::Never);
    let guard = lock.acquire().await.unwrap();
    nodes.0.0.iter().for_each(RedisServer::pause);
    let error = guard.release().await.unwrap_err();
    nodes.0.0.iter().for_each(RedisServer::resume);
    let message = error.to_string();
    nodes.assert_all_named(&message);
}
