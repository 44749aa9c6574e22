//! A server that refuses writes must not cost a lock.

use leasehold::{
    ErrorKind,
    backend::{Attempt, Backend, CallContext, Event, Mode, Released, Renewed, Sent, Wait},
};
use leasehold_testkit::servers::RedisServer;

use super::peer::{LONG, Peer, assert_unavailable, is_redis_6, renewal};

/// Leaves the server no byte to give.
fn fill(server: &RedisServer) {
    server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    assert!(server.try_cli(&["SET", "k", "v"]).is_err());
}

#[tokio::test]
async fn a_full_server_renews_releases_and_hands_over() {
    let (server, holder) = Peer::start().await;
    let mut waiter = Peer::join(&server.url()).await;
    let lease = holder.take("a").await;
    let (mut waiting, queued) = waiter.queue("a").await;
    fill(&server);
    holder.assert_renews(&lease).await;
    waiting.wait = Some(Wait::new(1, Some(queued.ticket), LONG));
    assert!(
        matches!(waiter.ask(&waiting).await, Attempt::Queued(_)),
        "keeps its place"
    );
    assert_eq!(holder.release(&lease.0).await.unwrap(), Released::Released);
    let event = waiter.next_grant().await;
    let Event::Granted { token, seq, .. } = event else {
        unreachable!()
    };
    assert_eq!(seq, 1);
    assert!(token > lease.1.token);
    assert_eq!(waiter.release(&waiting).await.unwrap(), Released::Released);
}

#[tokio::test]
async fn a_full_server_renews_and_releases_shared_leases() {
    let (server, peer) = Peer::start().await;
    let mut leases = Vec::new();
    for (text, mode) in [("r", Mode::Read), ("p", Mode::permits(3, 2).unwrap())] {
        leases.push(peer.take_as(text, mode).await);
    }
    fill(&server);
    for lease in &leases {
        peer.assert_renews(lease).await;
        assert_eq!(peer.release(&lease.0).await.unwrap(), Released::Released);
    }
}

#[tokio::test]
async fn a_full_server_refuses_new_locks_with_the_reason_and_queues_nobody() {
    let (server, peer) = Peer::start().await;
    peer.take("a").await;
    fill(&server);
    for request in [peer.request("b"), peer.waiting("b")] {
        let failure = peer.try_ask(&request).await.unwrap_err();
        assert_eq!(
            (failure.kind(), failure.sent()),
            (ErrorKind::Unavailable, Sent::No)
        );
        assert!(failure.message().contains("memory"), "{failure}");
    }
    // The caller asks again after a while instead.
    std::assert_matches!(peer.ask(&peer.waiting("a")).await, Attempt::Busy(_));
    assert_eq!(server.cli(&["KEYS", "*queue*"]), "");
}

#[tokio::test]
async fn a_server_that_takes_no_writes_never_says_that_a_lease_is_lost() {
    let (server, peer) = Peer::start().await;
    let lease = peer.take("a").await;
    let gone = peer.take("gone").await;
    peer.release(&gone.0).await.unwrap();
    let read = peer.take_as("read", Mode::Read).await;
    peer.release(&read.0).await.unwrap();
    server.cli(&["CONFIG", "SET", "min-replicas-to-write", "3"]);
    if is_redis_6(&server) {
        // Scripts ignore the setting: https://github.com/redis/redis/issues/9993
        peer.assert_renews(&lease).await;
        return;
    }
    let busy = peer.try_ask(&peer.request("a")).await;
    assert_unavailable(busy);
    for lease in [&lease, &gone, &read] {
        let failure = peer.renew(lease).await.unwrap_err();
        assert_eq!(failure.kind(), ErrorKind::Unavailable);
        assert!(failure.message().contains("replicas"), "{failure}");
    }
    assert_unavailable(peer.release(&lease.0).await);
    assert_unavailable(peer.release(&gone.0).await);
    server.cli(&["CONFIG", "SET", "min-replicas-to-write", "0"]);
    peer.assert_renews(&lease).await;
}

#[tokio::test]
async fn a_full_server_lets_a_holder_do_all_that_ends_or_keeps_its_lease() {
    let (server, peer) = Peer::start().await;
    let mut reader = Peer::join(&server.url()).await;
    let [down, kept, seen] = [
        peer.take("d").await,
        peer.take("k").await,
        peer.take("f").await,
    ];
    let mut waiting = reader.waiting("d");
    waiting.mode = Mode::Read;
    std::assert_matches!(reader.ask(&waiting).await, Attempt::Queued(_));
    fill(&server);
    let renewed = |answer| matches!(answer, Ok(Renewed::Renewed(_)));
    assert!(renewed(
        peer.redis
            .annotate(CallContext::NORMAL, &renewal(&down), Some("note"))
            .await
    ));
    assert!(renewed(
        peer.redis
            .downgrade(CallContext::NORMAL, &renewal(&down))
            .await
    ));
    reader.next_grant().await;
    assert_eq!(peer.release(&down.0).await.unwrap(), Released::Released);
    let (name, owner) = (&kept.0.name, &kept.0.owner);
    let release = peer
        .redis
        .release(CallContext::NORMAL, name, owner, Some(LONG))
        .await;
    assert_eq!(release.unwrap(), Released::Kept);
    let force = peer
        .redis
        .force_release(CallContext::NORMAL, &seen.0.name, seen.0.owner.as_str())
        .await;
    assert!(force.unwrap());
    let failure = peer
        .redis
        .acquire_all(CallContext::NORMAL, &[peer.request("m")])
        .await;
    assert_eq!(failure.unwrap_err().sent(), Sent::No);
}

#[tokio::test]
async fn a_full_server_refuses_several_locks_with_the_reason_and_takes_none() {
    let (server, peer) = Peer::start().await;
    fill(&server);
    let both = [peer.request("b"), peer.request("c")];
    let failure = peer
        .redis
        .acquire_all(CallContext::NORMAL, &both)
        .await
        .unwrap_err();
    assert!(failure.message().contains("memory"), "{failure}");
    assert_eq!(server.cli(&["KEYS", "*"]), "lock:{3560}~fence:epoch");
}

#[tokio::test]
async fn a_holder_reconnects_to_a_full_server() {
    let (server, peer) = Peer::start().await;
    let lease = peer.take("a").await;
    fill(&server);
    server.cli(&["CLIENT", "KILL", "USER", "default"]);
    crate::common::until("it renews", async || peer.renew(&lease).await.is_ok()).await;
    peer.assert_renews(&lease).await;
}
