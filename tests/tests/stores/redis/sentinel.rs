//! Primaries that Sentinels name.

use leasehold::{
    ErrorKind,
    backend::{Event, Released, Renewed},
};
use leasehold_testkit::{
    UnlessBusy,
    servers::{RedisServer, SentinelSet},
};

use super::{
    failover::{self, Replaceable},
    peer::{Peer, until},
};
use crate::common::{connect_with_defaults, cycle};

impl Replaceable for SentinelSet {
    fn url(&self) -> String {
        self.url()
    }

    fn wait_until_whole(&self) {
        self.wait_until_whole();
    }

    fn primary(&self, _: &str) -> &RedisServer {
        self.server(self.primary())
    }

    fn fail_over(&self, _: &str) {
        self.fail_over();
    }

    fn kill_primary(&mut self, _: &str) {
        self.kill_primary();
    }
}

#[tokio::test]
async fn b19_sentinels_and_server_have_credentials_of_their_own() {
    let set = SentinelSet::of(1, 1);
    let rights = [
        "resetchannels",
        "+sentinel|master",
        "+subscribe",
        "&+switch-master",
    ];
    set.tell(&[&["ACL", "SETUSER", "watcher", "on", ">eyes"][..], &rights].concat());
    let all = ["allcommands", "allkeys", "allchannels"];
    set.server(0)
        .cli(&[&["ACL", "SETUSER", "locks", "on", ">keys"][..], &all].concat());
    let url = set.url().replace("://", "://locks:keys@") + "/3?sentinel_user=watcher";
    let peer = Peer::join(&format!("{url}&sentinel_password=eyes")).await;
    peer.take("a").await;
    assert!(set.server(0).cli(&["INFO", "keyspace"]).contains("db3:"));
    let wrong = Peer::try_join(&format!("{url}&sentinel_password=keys")).await;
    let failure = wrong.err().expect("refused");
    assert_eq!(failure.kind(), ErrorKind::Denied, "{failure}");
    assert!(failure.message().contains("Sentinel"), "{failure}");
    let unknown = set.url().replace("/main", "/other");
    let failure = Peer::try_join(&unknown).await.err().expect("refused");
    assert_eq!(failure.kind(), ErrorKind::Invalid, "{failure}");
}

/// The old primary keeps answering as a primary throughout, and the second replica lags.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_stage_of_a_planned_failover_leads_to_the_old_primary() {
    let set = SentinelSet::with_defaults(1);
    set.tell(&[
        "ACL",
        "SETUSER",
        "minimal",
        "on",
        ">p",
        "resetchannels",
        "+sentinel|master",
    ]);
    let minimal = format!("{}?sentinel_user=minimal&sentinel_password=p", set.url());
    let refusal = async |url: &str| {
        let joined = until(async || Peer::try_join(url).await, Result::is_err).await;
        let failure = joined.err().unwrap();
        assert_eq!(failure.kind(), ErrorKind::Unavailable, "{failure}");
        failure
    };
    let holder = Peer::join(&set.url()).await;
    let lease = holder.take("held").await;
    failover::until_copied(set.server(0)).await;

    set.server(1).pause();
    set.server(2).pause();
    set.tell(&["SENTINEL", "FAILOVER", "main"]);
    let failure = refusal(&set.url()).await;
    assert!(failure.message().contains("failover"), "{failure}");
    let _ = until(async || holder.renew(&lease).await, Result::is_err).await;

    set.server(1).resume();
    until(async || set.primary(), |it| *it == 1).await;
    Peer::join(&set.url()).await.take("new").await;
    assert_eq!(set.server(1).cli(&["EXISTS", "lock:new"]), "1");
    let failure = refusal(&minimal).await;
    assert!(
        failure
            .hint()
            .unwrap()
            .contains("+sentinel|get-master-addr-by-name")
    );
    let renewed = until(async || holder.renew(&lease).await, Result::is_ok).await;
    std::assert_matches!(renewed, Ok(Renewed::Renewed(_)));

    set.server(2).resume();
    let late = until(async || Peer::try_join(&minimal).await, Result::is_ok).await;
    late.unwrap().take("late").await;
    assert_eq!(set.server(1).cli(&["EXISTS", "lock:late"]), "1");
}

/// A replica passes on what its primary publishes: also to a waiter that is still connected to it
/// because it was the primary itself a moment ago.
#[tokio::test]
async fn b20_a_former_primary_tells_no_waiter_that_it_holds() {
    let at_once = ["--repl-diskless-sync-delay", "0"];
    let [former, primary] = [0; 2].map(|_| RedisServer::start_with(&at_once));
    let follow = |server: &RedisServer, of: &RedisServer| {
        server.cli(&["REPLICAOF", "127.0.0.1", &of.address().port().to_string()])
    };
    follow(&primary, &former);
    let holder = Peer::join(&former.url()).await;
    let mut waiter = Peer::join(&former.url()).await;
    let lease = holder.take("a").await;
    let (waiting, _) = waiter.queue("a").await;
    failover::until_copied(&former).await;
    primary.cli(&["REPLICAOF", "NO", "ONE"]);
    follow(&former, &primary);
    let online = |info: &String| info.contains("state=online");
    until(async || primary.cli(&["INFO", "replication"]), online).await;
    let other = Peer::join(&primary.url()).await;
    assert_eq!(other.release(&lease.0).await.unwrap(), Released::Released);
    let channel = format!("lock:~push:{}", waiting.owner.client());
    primary.cli(&["PUBLISH", &channel, &format!("again {}", waiting.owner)]);
    // What was published before that has arrived before it.
    let event = waiter.event().await;
    std::assert_matches!(event, Event::Again { .. });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn b20_what_a_promoted_replica_lacks_is_restored_at_once() {
    failover::what_the_new_primary_lacks_is_restored_at_once(SentinelSet::start()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn b20_a_silent_sentinel_and_a_silent_primary_are_done_without() {
    let set = SentinelSet::start();
    let client = connect_with_defaults(&set.url()).await;
    cycle(&client.lock("a")).await;
    set.pause_sentinel(0);
    set.server(set.primary()).pause();
    let again = until(
        async || client.lock("a").try_acquire().await.unless_busy(),
        |it| it.is_ok(),
    )
    .await;
    again.unwrap().expect("free").release().await.unwrap();
}

#[test]
#[ignore = "slow"]
fn b20_locks_behind_sentinels_are_in_use_through_repeated_failovers() {
    failover::locks_are_in_use_through_repeated_failovers(SentinelSet::start());
}

#[test]
#[ignore = "slow"]
fn lagging_replicas_behind_sentinels_admit_no_second_holder() {
    failover::lagging_replicas_admit_no_second_holder(&SentinelSet::of(2, 1));
}

/// Dead Sentinels alone stop nobody, also after a replica has been retired.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_holder_stops_once_neither_sentinels_nor_replicas_confirm_its_primary() {
    let set = SentinelSet::of(3, 1);
    let (primary, ttl) = (set.server(0), std::time::Duration::from_secs(6));
    let client = connect_with_defaults(&set.url()).await;
    let guard = client.lock("a").with_ttl(ttl).acquire().await.unwrap();
    let outlasts_its_deadline = async || {
        let deadline = guard.deadline();
        until(async || client.clock().now(), |now| *now > deadline).await;
        guard.check().unwrap();
    };
    let cut_off = async |replica| {
        set.server(replica).cli(&["REPLICAOF", "NO", "ONE"]);
        // A child that rewrites the append-only file can keep the link open.
        let left = format!("connected_slaves:{}", replica - 1);
        until(async || primary.cli(&["INFO"]), |it| it.contains(&left)).await;
        set.server(replica).pause();
    };
    cut_off(2).await;
    outlasts_its_deadline().await;
    set.pause_sentinel(0);
    outlasts_its_deadline().await;
    cycle(&client.lock("b")).await;
    cut_off(1).await;
    let loss = tokio::time::timeout(ttl * 5, guard.lost()).await;
    assert_eq!(loss, Ok(leasehold::Loss::Expired));
    let error = client
        .lock("c")
        .try_acquire()
        .await
        .unless_busy()
        .unwrap_err();
    assert!(error.to_string().contains("may be cut off"), "{error}");
    assert!(primary.cli(&["ROLE"]).starts_with("master"));
}
