//! Locks whose slots have different servers, and move.

use std::{path::Path, time::Duration};

use leasehold::{
    ErrorKind,
    backend::{Backend, ClientHandle, ClientId, Event, Released, Renewed, Sent},
};
use leasehold_testkit::{
    scan_all,
    servers::{RedisCluster, RedisServer},
    sim::dice::Dice,
};
use leasehold_tests::chaos::{Actors, now};
use tokio::{
    runtime::Runtime,
    time::{sleep, timeout},
};

use super::{
    access::documented,
    failover::{self, Replaceable},
    peer::{Peer, SOON, until},
};
use crate::common::{ACTOR, connect_with_defaults};

impl Replaceable for RedisCluster {
    fn url(&self) -> String {
        self.url()
    }

    fn wait_until_whole(&self) {
        self.wait_until_whole();
    }

    fn primary(&self, key: &str) -> &RedisServer {
        self.server(self.primary(key))
    }

    fn fail_over(&self, key: &str) {
        self.fail_over(key);
    }

    fn kill_primary(&mut self, key: &str) {
        self.kill_primary(key);
    }
}

/// Two names that are at different servers from the beginning, and a lock of each.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b15_locks_of_different_servers_are_had_and_follow_their_slots() {
    let cluster = RedisCluster::of(2, 0);
    let rights = ["+cluster|info", "+cluster|slots", "+asking"];
    let user = ["ACL", "SETUSER", "locks", "on", ">keys"];
    let user = [&user, &documented()[1..], &rights].concat();
    (0..2).for_each(|member| drop(cluster.server(member).cli(&user)));
    let url = cluster.url().replace("://", "://locks:keys@");
    let (holder, mut waiter) = (Peer::join(&url).await, Peer::join(&url).await);
    let names = ["a", "b"].map(|name| (name, cluster.primary(&format!("lock:{name}"))));
    assert_ne!(names[0].1, names[1].1, "they are not apart");
    for (name, server) in names {
        let lease = holder.take(name).await;
        let (waiting, _) = waiter.queue(name).await;
        let slot = cluster.slot(&format!("lock:{name}"));
        cluster.begin_to_move(slot, 1 - server);
        // Between two servers: its keys are here, and the call would name some that are nowhere.
        holder.assert_renews(&lease).await;
        assert_eq!(holder.release(&lease.0).await.unwrap(), Released::Released);
        // Once is enough, for it is tried again for a while.
        if server == 0 {
            let failure = holder.try_ask(&holder.request(name)).await.unwrap_err();
            assert_eq!(failure.kind(), ErrorKind::Unavailable, "{failure}");
        }
        cluster.move_slots([(slot, 1 - server)]);
        waiter.next_grant().await;
        assert_eq!(waiter.release(&waiting).await.unwrap(), Released::Released);
        holder.release(&holder.take(name).await.0).await.unwrap();
    }
    assert!(scan_all(&holder.redis, "").await.unwrap().is_empty());
    let alone = Peer::try_join(&cluster.server(0).url())
        .await
        .err()
        .expect("refused");
    assert_eq!(alone.kind(), ErrorKind::Unsupported, "{alone}");
    let server = RedisServer::start();
    let url = server.url().replace("redis:", "redis-cluster:");
    let failure = Peer::try_join(&url).await.err().expect("refused");
    assert_eq!(failure.kind(), ErrorKind::Invalid, "{failure}");
}

/// After a pause these calls follow a read. That names several keys, so the server refuses it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_lease_changes_hands_while_its_slot_migrates() {
    let cluster = RedisCluster::of(2, 0);
    let giver = connect_with_defaults(&cluster.url()).await;
    let taker = connect_with_defaults(&cluster.url()).await;
    let guard = giver.lock("a").acquire().await.unwrap();
    cluster.begin_to_move(cluster.slot("lock:a"), 1 - cluster.primary("lock:a"));
    sleep(Duration::from_millis(1100)).await;
    let lease = guard.into_lease().await.expect("handed over");
    let guard = taker.adopt(lease).await.expect("adopted");
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn b20_what_a_promoted_member_lacks_is_restored_at_once() {
    failover::what_the_new_primary_lacks_is_restored_at_once(RedisCluster::start()).await;
}

/// The former primary answers when it resumes, before it learns of its successor.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn b20_a_late_renewal_from_a_replaced_primary_does_not_count() {
    let cluster = RedisCluster::of(1, 1);
    let (former, successor) = (cluster.server(0), cluster.server(1));
    let holder = Peer::join(&cluster.url()).await;
    let lease = holder.take("a").await;
    let mut events = holder
        .redis
        .attach(ClientHandle::new(ClientId::new(1)))
        .events;
    former.pause();
    let fail_over = async {
        successor.cli(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
        // As if the lock had not been replicated.
        until(async || successor.try_cli(&["FLUSHALL"]), Result::is_ok)
            .await
            .unwrap();
        let event = timeout(SOON, events.recv()).await;
        assert_eq!(event.unwrap(), Some(Event::Reconnected));
        successor.pause();
        former.resume();
    };
    let (late, ()) = tokio::join!(biased; holder.renew(&lease), fail_over);
    assert_eq!(late.unwrap_err().sent(), Sent::Maybe);
    successor.resume();
    let next = until(async || holder.renew(&lease).await, Result::is_ok).await;
    assert_eq!(next.unwrap(), Renewed::Missing);
}

/// Such members announce `?` as their host, in CLUSTER SLOTS and in redirections.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_without_a_hostname_are_reached_by_ip() {
    let cluster = RedisCluster::of(2, 0);
    let prefer = [
        "CONFIG",
        "SET",
        "cluster-preferred-endpoint-type",
        "hostname",
    ];
    super::peer::require_redis_7(cluster.server(0), "to announce hostnames");
    for member in 0..2 {
        cluster.server(member).cli(&prefer);
    }
    let peer = Peer::join(&cluster.url()).await;
    let lease = peer.take("a").await;
    cluster.move_slots([(cluster.slot("lock:a"), 1 - cluster.primary("lock:a"))]);
    let released = until(async || peer.release(&lease.0).await, Result::is_ok).await;
    assert_eq!(released.unwrap(), Released::Released);
}

/// The locks of the other primaries are renewed meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn b20_a_silent_primary_costs_no_lock_of_the_others() {
    let cluster = RedisCluster::start();
    let client = connect_with_defaults(&cluster.url()).await;
    let names: Vec<String> = (0..30).map(|number| format!("{number}")).collect();
    let silent = cluster.primary("lock:0");
    let mut guards = Vec::new();
    for name in &names {
        let mut lock = client.lock(name).with_ttl(Duration::from_secs(3));
        if name == "0" {
            // It is acquired again below. Renewed, it would survive Valkey's fast failover.
            lock = lock.with_renew(leasehold::Renew::Never);
        }
        guards.push((
            cluster.primary(&format!("lock:{name}")),
            lock.acquire().await.unwrap(),
        ));
    }
    cluster.server(silent).pause();
    until(
        async || client.lock("0").with_wait(SOON).acquire().await,
        |it| it.is_ok(),
    )
    .await
    .unwrap()
    .release()
    .await
    .unwrap();
    for (server, guard) in guards.iter().filter(|(server, _)| *server != silent) {
        guard
            .check()
            .unwrap_or_else(|error| panic!("at {server}: {error}"));
    }
}

#[test]
#[ignore = "slow"]
fn b20_locks_in_a_cluster_are_in_use_through_repeated_failovers() {
    failover::locks_are_in_use_through_repeated_failovers(RedisCluster::start());
}

/// Each slot goes to another server. Nothing is forgotten on the way.
#[test]
#[ignore = "slow"]
fn b15_locks_are_in_use_through_a_full_reshard() {
    let cluster = RedisCluster::start();
    let actors = Actors::start(ACTOR, &cluster.url(), 3, Dice::new(now()));
    // One after another, as operators do it; the first keeps a slot until it has others, because a
    // primary without any becomes a replica.
    for (slots, to) in [
        (1..5461, 1),
        (5461..10_922, 2),
        (10_922..16_384, 0),
        (0..1, 1),
    ] {
        cluster.move_slots(slots.map(|slot| (slot, to)));
        cluster.wait_until_whole();
    }
    let runtime = Runtime::new().unwrap();
    actors.check(&runtime, now(), Path::new(env!("CARGO_TARGET_TMPDIR")));
}

#[test]
#[ignore = "slow"]
fn lagging_replicas_in_a_cluster_admit_no_second_holder() {
    failover::lagging_replicas_admit_no_second_holder(&RedisCluster::start());
}
