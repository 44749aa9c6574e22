//! Locks that replicas are to have too.

use std::sync::atomic::{AtomicBool, Ordering};

use leasehold::{
    ErrorKind,
    backend::{
        Attempt, Backend, CallContext, Event, Released, Renewed, Sent, Ttl, Wait, redis::Config,
    },
};
use leasehold_testkit::servers::{RedisCluster, RedisServer};

use super::{
    failover::until_copied,
    peer::{LONG, Peer, connections_received, dial, renewal, until},
};

#[tokio::test]
async fn a_lock_that_too_few_replicas_have_is_had_only_by_those_who_do_not_insist() {
    let (primary, replica) = pair(&[]).await;
    let url = |replicas| format!("{}?replicas={replicas}", primary.url());
    let strict = Peer::join(&url("require:1")).await;
    let mut other = Peer::join(&url("require:1")).await;
    let lease = strict.take("a").await;
    assert_eq!(replica.cli(&["EXISTS", "lock:a"]), "1");
    let (mut waiting, queued) = other.queue("a").await;
    assert_eq!(strict.release(&lease.0).await.unwrap(), Released::Released);
    // What was handed over is asked for once more, and so it is counted too.
    let event = other.event().await;
    std::assert_matches!(event, Event::Again { .. });
    waiting.wait = Some(Wait::new(1, Some(queued.ticket), LONG));
    std::assert_matches!(other.ask(&waiting).await, Attempt::Granted(_));
    other.release(&waiting).await.unwrap();

    replica.pause();
    let (request, several) = (strict.request("a"), ["c", "d"].map(|it| strict.request(it)));
    let (first, waiting) = (strict.try_ask(&request).await, strict.waiting("e"));
    assert!(first.is_err_and(|it| it.is_transient() && it.message().contains("0 of 1")));
    // WAIT counts too few, and then it fails.
    for permission in ["+wait", "-wait"] {
        primary.cli(&["ACL", "SETUSER", "default", permission]);
        let all = strict.redis.acquire_all(CallContext::NORMAL, &several);
        let (a, b, c) = tokio::join!(strict.try_ask(&request), strict.try_ask(&waiting), all);
        let sent = [a.unwrap_err(), b.unwrap_err(), c.unwrap_err()].map(|it| it.sent());
        assert_eq!(sent, [Sent::Maybe; 3]);
        for request in several.iter().chain([&request, &waiting]) {
            assert_eq!(strict.release(request).await.unwrap(), Released::Released);
        }
    }
    primary.cli(&["ACL", "SETUSER", "default", "+wait"]);
    let lenient = Peer::join(&url("prefer:1")).await;
    lenient.take("a").await;
    replica.resume();
    until(
        async || strict.try_ask(&strict.request("b")).await,
        Result::is_ok,
    )
    .await
    .unwrap();
}

#[tokio::test]
async fn a_refused_wait_does_not_cost_each_acquire_a_connection() {
    let server = RedisServer::start();
    server.cli(&["ACL", "SETUSER", "default", "-wait"]);
    let peer = Peer::join(&format!("{}?replicas=prefer:1", server.url())).await;
    let before = connections_received(&server);
    for number in 0..20 {
        peer.take(&number.to_string()).await;
    }
    // A slow request is repeated on a new connection.
    let dials = connections_received(&server) - before;
    assert!(dials < 20, "{dials}");
}

/// A primary, and a replica with these settings that has caught up.
pub(super) async fn pair(settings: &[&str]) -> (RedisServer, RedisServer) {
    let primary = RedisServer::start_with(&["--repl-diskless-sync-delay", "0"]);
    let replica = RedisServer::start_with(settings);
    replica.cli(&[
        "REPLICAOF",
        "127.0.0.1",
        &primary.address().port().to_string(),
    ]);
    until(
        async || replica.cli(&["ROLE"]),
        |it| it.contains("connected"),
    )
    .await;
    primary.cli(&["SET", "first", ""]);
    until_copied(&primary).await;
    (primary, replica)
}

#[tokio::test]
async fn with_require_a_renewal_counts_only_if_a_replica_has_it() {
    let (primary, replica) = pair(&[]).await;
    let strict = Peer::join(&format!("{}?replicas=require:1", primary.url())).await;
    let lenient = Peer::join(&format!("{}?replicas=prefer:1", primary.url())).await;
    let (lease, deleted) = (strict.take("a").await, strict.take("b").await);
    let renewal = renewal(&lease);
    strict.assert_renews(&lease).await;

    replica.pause();
    lenient.assert_renews(&lease).await;
    // A loss needs no confirmation.
    primary.cli(&["DEL", "lock:b"]);
    assert_eq!(strict.renew(&deleted).await.unwrap(), Renewed::Missing);
    for answer in [
        strict.renew(&lease).await,
        strict.redis.detach(CallContext::NORMAL, &renewal).await,
        strict
            .redis
            .annotate(CallContext::NORMAL, &renewal, Some("note"))
            .await,
        strict.redis.downgrade(CallContext::NORMAL, &renewal).await,
    ] {
        let failure = answer.unwrap_err();
        assert_eq!(failure.kind(), ErrorKind::Unavailable);
        assert_eq!(failure.sent(), Sent::Maybe);
        assert!(failure.message().contains("replicas"), "{failure}");
    }
    // With this TTL the renewal times out before WAIT returns.
    let mut short = [super::peer::renewal(&lenient.take("c").await)];
    short[0].ttl = Ttl::from_millis(300).unwrap();
    strict
        .redis
        .renew(CallContext::NORMAL, &short)
        .await
        .answers
        .remove(0)
        .unwrap_err();
}

#[tokio::test]
#[ignore = "slow"]
async fn a_shard_without_its_replica_fails_only_its_own_renewals() {
    let cluster = RedisCluster::of(2, 2);
    let (plain, mut renewals) = (Peer::join(&cluster.url()).await, Vec::new());
    for name in ["a", "b"] {
        renewals.push(renewal(&plain.take(name).await));
        until_copied(cluster.server(cluster.primary(&format!("lock:{name}")))).await;
    }
    cluster.server(2 + cluster.primary("lock:a")).pause();
    let strict = Peer::join(&format!("{}?replicas=require:1", cluster.url())).await;
    let answers = strict
        .redis
        .renew(CallContext::NORMAL, &renewals)
        .await
        .answers;
    assert!(
        matches!(answers[..], [Err(_), Ok(Renewed::Renewed(_))]),
        "{answers:?}"
    );
}

#[tokio::test]
async fn an_idle_timeout_on_the_server_fails_no_acquisition() {
    let (primary, _replica) = pair(&[]).await;
    let peer = Peer::join(&format!("{}?replicas=require:1", primary.url())).await;
    peer.take("a").await;
    primary.cli(&["CONFIG", "SET", "timeout", "1"]);
    until(
        async || primary.cli(&["CLIENT", "LIST"]),
        |it| !it.contains("cmd=wait"),
    )
    .await;
    peer.take("b").await;
}

/// As behind a virtual IP that has just moved.
#[tokio::test]
async fn the_replicas_of_another_server_confirm_nothing() {
    let (alone, (other, _replica)) = (RedisServer::start(), pair(&[]).await);
    let (addresses, has_moved) = ([alone.address(), other.address()], AtomicBool::new(false));
    let config = Config::from_url(&format!("{}?replicas=require:1", alone.url())).unwrap();
    let config = config
        .with_dialer(move || dial(addresses[usize::from(has_moved.swap(true, Ordering::Relaxed))]));
    let peer = Peer::connect(config).await.unwrap();
    let failure = peer.try_ask(&peer.request("a")).await.unwrap_err();
    assert!(failure.message().contains("another server"), "{failure}");
}
