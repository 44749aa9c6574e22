//! Users that may not do everything.

use leasehold::{
    Client, ErrorKind,
    backend::{Attempt, Backend, CallContext, Mode, Released, Wait},
};
use leasehold_testkit::{scan_all, servers::RedisServer};

use super::{
    cost::calls,
    peer::{LONG, Peer, is_redis_6, name, until},
};
use crate::common::{SOON, assert_error, connect_here, cycle, patient};

/// What the README tells to allow.
pub(super) fn documented() -> Vec<&'static str> {
    let readme = include_str!("../../../../docs/stores/redis.md");
    let rules = readme.split_once("ACL SETUSER locks on ").unwrap().1;
    let rules = rules.split_once("```").unwrap().0;
    rules.split_whitespace().collect()
}

pub(super) fn user(server: &RedisServer, rules: &[&str]) -> String {
    let mut words = vec!["ACL", "SETUSER", "locks", "reset", "on", ">secret"];
    words.extend(rules.iter().filter(|rule| !rule.starts_with('>')));
    server.cli(&words);
    format!("redis://locks:secret@{}", server.address())
}

#[tokio::test]
async fn b17_the_documented_rights_are_enough() {
    let server = RedisServer::start();
    for protocol in [2, 3] {
        let url = format!("{}?resp={protocol}", user(&server, &documented()));
        let (holder, mut waiter) = (Peer::join(&url).await, Peer::join(&url).await);
        let lease = holder.take("a").await;
        let (waiting, _) = waiter.queue("a").await;
        holder.assert_renews(&lease).await;
        assert_eq!(holder.release(&lease.0).await.unwrap(), Released::Released);
        waiter.next_grant().await;
        let status = holder
            .redis
            .inspect(CallContext::NORMAL, &name("a"))
            .await
            .unwrap();
        assert_eq!(status.holders[0].value, waiting.owner.as_str());
        assert_eq!(scan_all(&holder.redis, "").await.unwrap().len(), 1);
        assert!(
            holder
                .redis
                .force_release(CallContext::NORMAL, &name("a"), waiting.owner.as_str())
                .await
                .unwrap()
        );
        holder.redis.ping(CallContext::NORMAL).await.unwrap();
    }
    assert_eq!(server.cli(&["ACL", "LOG"]), "", "nothing was denied");
}

#[tokio::test]
async fn b17_a_missing_right_is_named_before_anything_is_taken() {
    let server = RedisServer::start();
    super::peer::require_redis_7(&server, "to ask what a user may do");
    let before = server.cli(&["DBSIZE"]);
    for missing in ["-evalsha", "-del", "-set", "-hdel"] {
        let mut rules = documented();
        rules.push(missing);
        let failure = Peer::try_join(&user(&server, &rules)).await.err().unwrap();
        assert_eq!(failure.kind(), ErrorKind::Denied, "{failure}");
        assert!(failure.message().contains(&missing[1..]), "{failure}");
    }
    let mut rules = documented();
    rules.extend(["resetkeys", "~other:*"]);
    let failure = Peer::try_join(&user(&server, &rules)).await.err().unwrap();
    assert_eq!(failure.kind(), ErrorKind::Denied, "{failure}");
    assert_eq!(server.cli(&["DBSIZE"]), before);
}

#[tokio::test]
async fn a_prefix_outside_the_acl_is_blamed_and_not_the_commands() {
    let server = RedisServer::start();
    let url = user(&server, &documented()) + "?prefix=staging:";
    let attempt = async || patient().connect(&url).await?.lock("a").acquire().await;
    let error = attempt().await.unwrap_err();
    assert_error(&error, ErrorKind::Denied, "keys");
    // Redis 6.2 refuses only the first lock, in its own words.
    let is_named = error.to_string().contains("\"staging:\"")
        && error.hint().unwrap().contains("~staging:* and &staging:*");
    assert_eq!(is_named, !is_redis_6(&server), "{error:?}");
    server.cli(&["ACL", "SETUSER", "locks", "~staging:*", "&staging:*"]);
    attempt().await.unwrap().release().await.unwrap();
}

#[tokio::test]
async fn b17_without_channels_waiters_are_served_by_asking_again() {
    let server = RedisServer::start();
    let mut rules = documented();
    rules.push("resetchannels");
    let url = user(&server, &rules);
    let (holder, waiter) = (Peer::join(&url).await, Peer::join(&url).await);
    let lease = holder.take("a").await;
    let (mut waiting, queued) = waiter.queue("a").await;
    assert!(queued.change_in.as_millis() <= 100, "{queued:?}");
    assert_eq!(holder.release(&lease.0).await.unwrap(), Released::Released);
    assert_eq!(server.cli(&["EXISTS", "lock:a"]), "0");
    // The name is free and reserved.
    let Attempt::Busy(held) = holder.ask(&holder.request("a")).await else {
        panic!("it was taken although another waits");
    };
    assert!(held.change_in.as_millis() <= 100, "{held:?}");
    waiting.wait = Some(Wait::new(1, Some(queued.ticket), LONG));
    std::assert_matches!(waiter.ask(&waiting).await, Attempt::Granted(_));
}

/// Who may not publish releases all the same, and says that the waiter could not be told.
#[tokio::test]
async fn b17_a_release_without_publish_is_a_release() {
    let server = RedisServer::start();
    let waiter = Peer::join(&server.url()).await;
    let mut rules = documented();
    rules.push("-publish");
    let holder = Peer::join(&user(&server, &rules)).await;
    let lease = holder.take("a").await;
    let (mut waiting, queued) = waiter.queue("a").await;
    assert_eq!(holder.release(&lease.0).await.unwrap(), Released::Released);
    assert_eq!(server.cli(&["EXISTS", "lock:a"]), "0");
    waiting.wait = Some(Wait::new(1, Some(queued.ticket), LONG));
    std::assert_matches!(waiter.ask(&waiting).await, Attempt::Granted(_));
}

#[tokio::test]
async fn b17_rights_lost_on_the_way_are_denied() {
    let server = RedisServer::start();
    let url = user(&server, &documented());
    let peer = Peer::join(&url).await;
    server.cli(&["ACL", "SETUSER", "locks", "-evalsha", "-eval"]);
    let denied = |answer: &Result<Attempt, leasehold::backend::Failure>| {
        answer
            .as_ref()
            .is_err_and(|failure| failure.kind() == ErrorKind::Denied)
    };
    let _ = until(
        async || {
            peer.redis
                .acquire(CallContext::NORMAL, &peer.request("a"))
                .await
        },
        denied,
    )
    .await;
}

/// A lock that may not be read is not one that is gone.
#[tokio::test]
async fn b17_a_right_lost_on_the_way_ends_no_lease() {
    let server = RedisServer::start();
    let url = user(&server, &documented());
    let (peer, other) = (Peer::join(&url).await, Peer::join(&server.url()).await);
    let lease = peer.take("a").await;
    let shared = peer.take_as("r", Mode::Read).await;
    other.take("b").await;
    server.cli(&["ACL", "SETUSER", "locks", "-get"]);
    let denied = [
        peer.renew(&lease).await.err(),
        peer.renew(&shared).await.err(),
        peer.release(&lease.0).await.err(),
        peer.try_ask(&peer.request("b")).await.err(),
    ];
    for failure in denied {
        assert_eq!(failure.map(|it| it.kind()), Some(ErrorKind::Denied));
    }
    server.cli(&["ACL", "SETUSER", "locks", "+get"]);
    for lease in [&lease, &shared] {
        peer.assert_renews(lease).await;
    }
}

#[tokio::test]
async fn another_database_needs_select() {
    let server = RedisServer::start();
    let url = format!("{}/3", user(&server, &documented()));
    Peer::join(&url).await.take("a").await;
    server.cli(&["ACL", "SETUSER", "locks", "-select"]);
    let failure = Peer::try_join(&url).await.err().unwrap();
    assert_eq!(failure.kind(), ErrorKind::Denied, "{failure}");
    assert!(failure.message().contains("select"), "{failure}");
}

#[tokio::test]
async fn redlock_names_the_permissions_that_only_it_needs() {
    let servers = [0; 3].map(|_| RedisServer::start());
    let nodes = servers
        .each_ref()
        .map(|it| user(it, &documented()).replace("redis://", ""));
    let url = format!("redlock://{}", nodes.join(","));
    for error in [
        Client::builder().first_start(&url).await.unwrap_err(),
        Client::connect(&url).await.unwrap_err(),
    ] {
        assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
        assert!(
            error.hint().unwrap().contains("+hmget +hlen +hexists"),
            "{error:?}"
        );
    }
}

#[tokio::test]
async fn redlock_serves_a_waiter_whether_or_not_its_acl_covers_the_queue() {
    for narrowing in [
        "",
        "resetkeys ~lock:a ~lock:~votes ~lock:{*}~fence",
        "resetchannels",
    ] {
        let server = RedisServer::start();
        let mut rules = documented();
        rules.extend(
            ["+hmget", "+hlen", "+hexists"]
                .into_iter()
                .chain(narrowing.split_whitespace()),
        );
        let url = user(&server, &rules).replace("redis:", "redlock:");
        patient().first_start(&url).await.unwrap();
        let lock = connect_here(&url).await.lock("a").with_wait(SOON);
        let holder = lock.acquire().await.unwrap();
        let before = calls(&server);
        let mut waiters = tokio::task::JoinSet::new();
        let is_queued = || server.cli(&["EXISTS", "lock:{0}~queue:~a"]) == "1";
        // On a busy machine, a waiter can seem too distant to take a place.
        crate::common::until("one waits", async || {
            let lock = lock.clone();
            waiters.spawn(async move { cycle(&lock).await });
            calls(&server) >= before + 2 && is_queued() == narrowing.is_empty()
        })
        .await;
        holder.release().await.unwrap();
        waiters.join_all().await;
        assert_eq!(server.cli(&["ACL", "LOG"]).is_empty(), narrowing.is_empty());
    }
}
