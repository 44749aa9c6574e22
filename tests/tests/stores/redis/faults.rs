//! Connections that break, servers that restart, and what they forget.

use std::{sync::Arc, time::Duration};

use leasehold::{
    ErrorKind, Mode,
    backend::{
        Attempt, Backend, CallContext, Released, Renewed, Sent, Wait,
        redis::{Config, scripts},
    },
};
use leasehold_testkit::{
    proxy::Proxy,
    scan_all,
    servers::{Data, RedisServer, refusing_address},
};

use tokio::task::JoinSet;

use super::peer::{LONG, Peer, SOON, assert_unavailable, connections_received, name, until};
use crate::common::retry;

/// How long a call may take: soon over, and enough for a server that is there.
const CALL: Duration = Duration::from_secs(2);

/// A client behind a proxy, that gives up unanswered calls quickly.
pub(super) async fn behind(proxy: &Proxy) -> Peer {
    let config = Config::from_url(&format!("redis://{}", proxy.address())).unwrap();
    retry("connect", || {
        Peer::connect(config.clone().with_call_timeout(CALL))
    })
    .await
}

#[tokio::test]
async fn b14_a_forgotten_script_is_sent_again() {
    let (server, peer) = Peer::start().await;
    let flush = || assert_eq!(server.cli(&["SCRIPT", "FLUSH"]), "OK");
    flush();
    let lease = peer.take("a").await;
    flush();
    peer.assert_renews(&lease).await;
    flush();
    peer.queue("a").await;
    flush();
    assert_eq!(
        peer.redis
            .inspect(CallContext::NORMAL, &name("a"))
            .await
            .unwrap()
            .waiters
            .len(),
        1
    );
    flush();
    assert_eq!(scan_all(&peer.redis, "").await.unwrap().len(), 1);
    flush();
    assert!(
        !peer
            .redis
            .force_release(CallContext::NORMAL, &name("a"), "nobody")
            .await
            .unwrap()
    );
    flush();
    assert_eq!(peer.release(&lease.0).await.unwrap(), Released::Released);
    let release = scripts().into_iter().find(|it| it.name() == "release");
    let loaded = server.cli(&["SCRIPT", "EXISTS", release.unwrap().sha()]);
    assert_eq!(
        loaded, "1",
        "the text that was sent is known by its hash now"
    );
}

#[tokio::test]
async fn b20_a_restarted_server_is_found_again_and_holders_are_told_to_check() {
    let mut server = RedisServer::start_with(&["--appendfsync", "always"]);
    let mut peer = Peer::join(&server.url()).await;
    let lease = peer.take("a").await;
    server.restart(Data::Kept);
    peer.reconnected().await;
    peer.assert_renews(&lease).await;
    server.restart(Data::Lost);
    peer.reconnected().await;
    // B34: what the server forgot is missing, and is not put back.
    assert_eq!(peer.renew(&lease).await.unwrap(), Renewed::Missing);
    assert_eq!(server.cli(&["KEYS", "*"]), "lock:{3560}~fence:epoch");
    let next = peer.take("a").await;
    assert!(next.1.token > lease.1.token, "the clock went on");
}

#[tokio::test]
async fn b11_pushes_arrive_again_before_anybody_is_told_to_check() {
    for protocol in [2, 3] {
        let server = RedisServer::start();
        let holder = Peer::join(&server.url()).await;
        let mut waiter = Peer::join(&format!("{}?resp={protocol}", server.url())).await;
        let lease = holder.take("a").await;
        waiter.queue("a").await;
        server.cli(&["CLIENT", "KILL", "TYPE", "pubsub"]);
        waiter.reconnected().await;
        holder.release(&lease.0).await.unwrap();
        waiter.next_grant().await;
    }
}

#[tokio::test]
async fn b16_an_absent_server_is_not_stormed() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address()).await;
    let mut peer = behind(&proxy).await;
    let count = || connections_received(&server);
    let before = count();
    proxy.refuse();
    let begun = std::time::Instant::now();
    let mut asked = 0;
    while begun.elapsed() < Duration::from_secs(2) {
        let failure = peer.try_ask(&peer.request("a")).await.unwrap_err();
        assert_eq!(failure.kind(), ErrorKind::Unavailable, "{failure}");
        asked += 1;
    }
    // Each answer waits for another attempt to connect, and those get rarer.
    assert!(asked < 40, "{asked} calls failed in 2 s");
    proxy.recover();
    peer.reconnected().await;
    peer.take("a").await;
    // This test's own questions are connections too.
    assert!(count() - before < 60);
}

/// As a server does that greets and then refuses, or a proxy whose server is gone.
#[tokio::test]
async fn b16_a_server_that_drops_each_connection_is_not_stormed() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address()).await;
    let mut peer = behind(&proxy).await;
    let mut connected = 0;
    let dropping = async {
        loop {
            proxy.cut();
            peer.reconnected().await;
            connected += 1;
        }
    };
    let _ = tokio::time::timeout(Duration::from_secs(2), dropping).await;
    assert!(connected < 25, "connected {connected} times in 2 s");
    until(
        async || peer.try_ask(&peer.request("a")).await,
        Result::is_ok,
    )
    .await
    .unwrap();
}

#[tokio::test]
async fn a_hung_server_costs_one_limit_and_nothing_is_lost() {
    let server = RedisServer::start();
    let config = Config::from_url(&server.url()).unwrap();
    let peer = retry("connect", || {
        Peer::connect(config.clone().with_call_timeout(CALL))
    })
    .await;
    let lease = peer.take("a").await;
    server.pause();
    let other_call = async {
        let failure = peer.try_ask(&peer.request("b")).await.unwrap_err();
        assert_eq!(
            (failure.kind(), failure.sent()),
            (ErrorKind::Unavailable, Sent::Maybe)
        );
        server.resume();
    };
    // A renewal outlasts the call timeout, and so does its connection.
    tokio::join!(peer.assert_renews(&lease), other_call);
}

/// Otherwise an acquire on the old connection could follow its release on the new one.
#[tokio::test]
async fn an_overtaken_connection_is_ended_at_the_server() {
    let server = RedisServer::start();
    // Before Redis 7, `INFO commandstats` does not count subcommands.
    server.cli(&["CONFIG", "SET", "slowlog-log-slower-than", "0"]);
    let proxy = Proxy::start(server.address()).await;
    let config = Config::from_url(&format!("redis://{}", proxy.address())).unwrap();
    let connect = || Peer::connect(config.clone().with_call_timeout(LONG));
    let peer = retry("connect", connect).await;
    // A subscription goes beside the first request, and its reply would cut the silence short.
    peer.take("earlier").await;
    let request = peer.request("a");
    proxy.swallow_replies_to("lock:a");
    let failure = tokio::time::timeout(SOON, peer.try_ask(&request))
        .await
        .unwrap()
        .unwrap_err();
    assert_eq!(failure.sent(), Sent::Maybe);
    peer.take("b").await;
    assert!(server.cli(&["SLOWLOG", "GET", "128"]).contains("KILL"));
}

/// Of thousands that ask together some are asked for, and all get their answer, though the first
/// answers are lost with the connection.
#[tokio::test]
async fn a_crowd_takes_turns_and_nobody_is_left_out() {
    const CROWD: usize = 2000;
    const TURNS: usize = 512;
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address()).await;
    let peer = Arc::new(behind(&proxy).await);
    // No acquire is sent before the server's epoch is known.
    peer.take("earlier").await;
    proxy.swallow_replies();
    let mut crowd = JoinSet::new();
    for number in 0..CROWD {
        let peer = Arc::clone(&peer);
        crowd.spawn(async move {
            let mut request = peer.request(&format!("crowd-{number}"));
            // A free lock needs too little to wait for a turn.
            request.mode = Mode::Read;
            loop {
                if let Ok(answer) = peer.try_ask(&request).await {
                    return answer;
                }
            }
        });
    }
    let taken = async || server.cli(&["KEYS", "lock:crowd-*"]).lines().count();
    let taken = until(taken, |count| *count >= TURNS).await;
    assert_eq!(taken, TURNS);
    proxy.recover();
    let answers = tokio::time::timeout(SOON, crowd.join_all()).await.unwrap();
    assert!(answers.iter().all(|it| matches!(it, Attempt::Granted(_))));
}

/// C4: a demoted server must not tell holders that their leases are gone, nor waiters to go.
#[tokio::test]
async fn b20_a_demoted_server_proves_nothing() {
    let (server, peer) = Peer::start().await;
    let lease = peer.take("a").await;
    let gone = peer.take("gone").await;
    peer.release(&gone.0).await.unwrap();
    // A replica that cannot reach its primary keeps its data, and answers reads.
    let port = refusing_address().port().to_string();
    server.cli(&["REPLICAOF", "127.0.0.1", &port]);
    for answer in [peer.renew(&lease).await, peer.renew(&gone).await] {
        assert_unavailable(answer);
    }
    assert_unavailable(peer.release(&gone.0).await);
    assert_unavailable(peer.release(&lease.0).await);
    assert_unavailable(peer.try_ask(&peer.request("a")).await);
    server.cli(&["REPLICAOF", "NO", "ONE"]);
    let renewed = until(async || peer.renew(&lease).await, Result::is_ok).await;
    std::assert_matches!(renewed, Ok(Renewed::Renewed(_)));
}

/// A waiter whose client was unavailable when its turn came takes up its old place.
#[tokio::test]
async fn b13_a_waiter_that_missed_its_turn_keeps_its_place() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address()).await;
    let holder = Peer::join(&server.url()).await;
    let mut away = behind(&proxy).await;
    let mut second = Peer::join(&server.url()).await;
    let lease = holder.take("a").await;
    let (mut waiting, queued) = away.queue("a").await;
    let (third, _) = second.queue("a").await;
    proxy.refuse();
    until(
        async || {
            server.cli(&[
                "PUBSUB",
                "NUMSUB",
                &format!("lock:~push:{}", waiting.owner.client()),
            ])
        },
        |count| count.ends_with("\n0"),
    )
    .await;
    holder.release(&lease.0).await.unwrap();
    second.next_grant().await;
    proxy.recover();
    away.reconnected().await;
    let (_, last) = holder.queue("a").await;
    waiting.wait = Some(Wait::new(1, Some(queued.ticket), LONG));
    let Attempt::Queued(again) = away.ask(&waiting).await else {
        panic!("not queued")
    };
    assert_eq!((again.place, again.ticket), (0, queued.ticket));
    assert!(again.ticket < last.ticket);
    second.release(&third).await.unwrap();
    away.next_grant().await;
}

/// On a slow line, calls are dropped at any moment and others go on.
#[tokio::test]
async fn b25_a_dropped_call_leaves_its_answer_to_nobody() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address()).await;
    for protocol in [2, 3] {
        let url = format!("redis://{}?resp={protocol}", proxy.address());
        let peer = Peer::join(&url).await;
        proxy.delay(Duration::from_millis(5));
        for turn in 0..40_u64 {
            let (dropped, queued) = (peer.request("dropped"), peer.waiting("dropped"));
            let limit = Duration::from_micros(turn * 400);
            let both = async { tokio::join!(peer.try_ask(&dropped), peer.try_ask(&queued)) };
            let _ = tokio::time::timeout(limit, both).await;
            let lease = peer.take("a").await;
            let status = peer
                .redis
                .inspect(CallContext::NORMAL, &name("a"))
                .await
                .unwrap();
            assert_eq!(status.holders[0].token, Some(lease.1.token));
            for request in [&dropped, &queued] {
                peer.release(request).await.unwrap();
            }
            assert_eq!(peer.release(&lease.0).await.unwrap(), Released::Released);
        }
        proxy.recover();
    }
    assert_eq!(server.cli(&["EXISTS", "lock:dropped"]), "0");
    assert_eq!(server.cli(&["KEYS", "*queue*"]), "");
}

#[tokio::test]
async fn a_dropped_store_leaves_no_connection() {
    let server = RedisServer::start();
    for protocol in [2, 3] {
        let peer = Peer::join(&format!("{}?resp={protocol}", server.url())).await;
        let _lease = peer.take("a").await;
        let _waiting = peer.queue("a").await;
        drop(peer);
        let others = |clients: &String| clients.lines().count() == 1;
        until(async || server.cli(&["CLIENT", "LIST"]), others).await;
        server.cli(&["DEL", "lock:a"]);
    }
}
