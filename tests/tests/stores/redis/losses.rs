//! What a server is said to have lost, by the evidence that it and its clients have.

use std::time::{Duration, UNIX_EPOCH};

use leasehold::backend::{Backend as _, CallContext, redis::scripts};
use leasehold_testkit::{
    proxy::Proxy,
    scan_all,
    servers::{Data, RedisCluster, RedisServer},
};

use super::{
    cold::{BRIEF, cold, is_paused, volatile},
    crash::{EPOCH_KEY, follows},
    failover::until_copied,
    peer::{Peer, name, require_redis_7},
};
use crate::common::retry;

async fn join(server: &RedisServer) -> Peer {
    Peer::join(&(server.url() + BRIEF)).await
}

/// What the next grant to `peer` reports, once that has a connection.
async fn lost_before(peer: &Peer) -> Option<Duration> {
    retry("a connection", || peer.redis.ping(CallContext::NORMAL)).await;
    let lease = peer.take("probe").await;
    peer.release(&lease.0).await.unwrap();
    lease.1.lost_before
}

fn now() -> Duration {
    UNIX_EPOCH.elapsed().unwrap()
}

/// A primary, and a replica that has all its data.
async fn replicated() -> (RedisServer, RedisServer) {
    let old = RedisServer::start_with(&["--repl-diskless-sync-delay", "0"]);
    let new = cold();
    new.cli(&["REPLICAOF", "127.0.0.1", &old.address().port().to_string()]);
    lost_before(&join(&old).await).await;
    until_copied(&old).await;
    (old, new)
}

#[tokio::test]
async fn a_restart_is_a_loss_if_a_snapshot_or_a_client_shows_it() {
    // Whether a newcomer reports a loss, and then a client that knew the former process.
    let cases = [
        ("a snapshot", volatile(), Data::Kept, [true, true]),
        ("nothing", volatile(), Data::Lost, [false, true]),
        ("AOF", RedisServer::start(), Data::Kept, [false, false]),
    ];
    for (kept, mut server, data, expected) in cases {
        let idle = join(&server).await;
        assert_eq!(lost_before(&join(&server).await).await, None);
        server.cli(&["SAVE"]);
        let crashed = now();
        server.restart(data);
        let newcomer = lost_before(&join(&server).await).await;
        let losses = [newcomer, lost_before(&idle).await];
        assert_eq!(losses.map(|it| it.is_some()), expected, "{kept}");
        for loss in losses.into_iter().flatten() {
            assert!((crashed..now() + Duration::from_secs(1)).contains(&loss));
        }
    }
}

#[tokio::test]
async fn a_newcomer_learns_of_a_loss_that_is_dated_while_it_waits() {
    let mut server = volatile();
    let url = server.url() + "?grace=6s";
    let idle = Peer::join(&url).await;
    server.restart(Data::Lost);
    let newcomer = Peer::join(&url).await;
    assert!(is_paused(&newcomer).await);
    retry("a connection", || idle.redis.ping(CallContext::NORMAL)).await;
    assert!(is_paused(&idle).await);
    // This loads the acquire scripts, whose absence would make the newcomer read the epoch anyway.
    assert!(lost_before(&idle).await.is_some());
    assert!(lost_before(&newcomer).await.is_some());
}

#[tokio::test]
async fn a_promotion_is_a_loss_once_a_client_has_seen_it() {
    let (mut old, new) = replicated().await;
    let proxy = Proxy::start(old.address()).await;
    let client = Peer::join(&format!("redis://{}{BRIEF}", proxy.address())).await;
    new.cli(&["REPLICAOF", "NO", "ONE"]);
    let newcomer = join(&new).await;
    assert!(is_paused(&newcomer).await);
    assert_eq!(lost_before(&newcomer).await, None);
    proxy.redirect(new.address());
    old.kill();
    assert!(lost_before(&client).await.is_some());
}

#[tokio::test]
async fn a_promotion_is_dated_by_a_recent_reply_or_for_a_late_start() {
    let (_old, new) = replicated().await;
    new.cli(&["REPLICAOF", "NO", "ONE"]);
    let former = new.cli(&["GET", EPOCH_KEY]);
    let script = scripts().into_iter().find(|it| it.name() == "epoch");
    // It has been a replica for an hour.
    let text = (script.unwrap().text()).replace("field('server', 'uptime_in_seconds')", "3600");
    let cases = [
        ("write", "former", 119, true),
        ("write", "former", 121, false),
        ("write", "", 0, false),
        ("late", "", 0, true),
    ];
    for (purpose, knew, silent_seconds, is_dated) in cases {
        new.cli(&["SET", EPOCH_KEY, &former]);
        let silence = format!("{silent_seconds}000000");
        new.cli(&[
            "EVAL", &text, "1", EPOCH_KEY, purpose, "1", "0", knew, &silence,
        ]);
        let epoch = new.cli(&["GET", EPOCH_KEY]);
        let numbers = Vec::from_iter(
            epoch
                .split('@')
                .skip(1)
                .map(|it| it.parse::<u64>().unwrap()),
        );
        let expected = if is_dated { numbers[0] - 5_000_000 } else { 1 };
        assert_eq!(numbers[2], expected, "{purpose} after {silent_seconds} s");
    }
}

/// As on Dragonfly, which can have restarted as well as been promoted.
#[tokio::test]
async fn a_missing_replication_offset_is_no_evidence() {
    let mut server = RedisServer::start_with(&["--appendonly", "no"]);
    server.cli(&["SET", "other", "key"]);
    server.cli(&["SAVE"]);
    server.restart(Data::Kept);
    let script = scripts().into_iter().find(|it| it.name() == "epoch");
    let text = (script.unwrap().text())
        .replace("second_repl_offset", "missing")
        .replace("total_net_repl_input_bytes", "missing")
        .replace("field('server', 'uptime_in_seconds')", "3600");
    // The key before, the purpose, the process that the client knew, and the age of the loss.
    let cases = [
        ("", "late", "", None),
        ("former@1@0@0", "write", "", Some(3600)),
        ("former@1@0@0", "write", "former", Some(5)),
        ("former@1@0@0", "late", "", Some(5)),
    ];
    for (key, purpose, knew, expected) in cases {
        server.cli(&["SET", EPOCH_KEY, key]);
        server.cli(&["EVAL", &text, "1", EPOCH_KEY, purpose, "1", "0", knew, "0"]);
        let epoch = server.cli(&["GET", EPOCH_KEY]);
        let number = |at| epoch.split('@').nth(at).unwrap().parse::<u64>().unwrap();
        let age = (number(3) > 1).then(|| (number(1) - number(3)).div_ceil(1_000_000));
        assert_eq!(age, expected, "{key:?}, {purpose}, {knew:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_of_a_cluster_dates_a_failover() {
    let cluster = RedisCluster::start();
    let client = Peer::join(&(cluster.url() + BRIEF)).await;
    assert_eq!(lost_before(&client).await, None);
    cluster.fail_over("lock:probe");
    let request = client.request("probe");
    retry("the successor", || client.try_ask(&request)).await;
    client.release(&request).await.unwrap();
    assert!(lost_before(&client).await.is_some());
}

/// The epoch key of the first primary moves with slot 0.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_that_has_come_with_a_slot_is_no_loss() {
    let cluster = RedisCluster::of(2, 0);
    require_redis_7(cluster.server(0), "to tell whether it has read a snapshot");
    cluster
        .server(1)
        .cli(&["CONFIG", "SET", "appendonly", "no"]);
    let url = cluster.url() + BRIEF;
    let earlier = Peer::join(&url).await;
    earlier.take("{3560}/a").await;
    cluster.move_slots([(0, 1)]);
    for (peer, name) in [(earlier, "{3560}/b"), (Peer::join(&url).await, "{3560}/c")] {
        assert_eq!(peer.take(name).await.1.lost_before, None, "{name}");
    }
    assert_eq!(follows(cluster.server(1)), Some(true));
}

#[tokio::test]
async fn a_reader_learns_of_a_loss_and_writes_nothing() {
    let mut server = volatile();
    let reader = join(&server).await;
    join(&server).await.take("a").await;
    let read = async || {
        let name = name("a");
        let status = retry("a status", || {
            reader.redis.inspect(CallContext::NORMAL, &name)
        });
        let listed = (status.await, scan_all(&reader.redis, "").await.unwrap());
        [listed.0.lost_before, listed.1[0].lost_before].map(|it| it.is_some())
    };
    assert_eq!(read().await, [false; 2]);
    server.cli(&["SAVE"]);
    server.restart(Data::Kept);
    assert_eq!(read().await, [true; 2]);
    assert_eq!(follows(&server), None);
    lost_before(&join(&server).await).await;
    assert_eq!(read().await, [true; 2], "after the first write");
}
