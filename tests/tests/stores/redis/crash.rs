//! A server that crashes, and returns with an older snapshot or with nothing.

use std::time::{Duration, Instant};

use leasehold::{Client, Cron, ErrorKind, Guard, JobCall, Renew, backend::health::Verdict};
use leasehold_testkit::{
    UnlessBusy,
    proxy::Proxy,
    servers::{Data, RedisServer},
};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::peer::{LONG, SOON};
use crate::common::{assert_error, connect, cycle, daily, enqueue, minute, until};

pub(super) const EPOCH_KEY: &str = "lock:{3560}~fence:epoch";
/// A busy machine may need longer than the default to reconnect.
pub(super) const SLOW_GRACE: &str = "?grace=6s";

/// A server that keeps only what `SAVE` has written, and has been used before.
pub(super) async fn snapshotting() -> RedisServer {
    let server = RedisServer::start_with(&["--appendonly", "no", "--save", ""]);
    cycle(&connect(&server.url()).await.lock("earlier")).await;
    server.cli(&["SAVE"]);
    server
}

/// Whether the server's process follows one that may have lost locks; `None` before its first use.
pub(super) fn follows(server: &RedisServer) -> Option<bool> {
    let epoch = server.cli(&["GET", EPOCH_KEY]);
    let fields = Vec::from_iter(epoch.split('@'));
    let is_current = fields.len() == 4 && server.cli(&["INFO", "server"]).contains(fields[0]);
    is_current.then(|| fields[2] == "1")
}

pub(super) async fn until_restored(client: &Client, guard: &Guard) {
    until("the lock is restored", async || {
        guard.check().unwrap();
        let status = client.inspect(guard.name().as_str()).await;
        let mut holders = status.into_iter().flat_map(|it| it.holders);
        holders
            .any(|it| it.value == guard.owner().as_str() && it.token == Some(guard.fencing_token()))
    })
    .await;
}

pub(super) fn due_a_minute_ago() -> Cron {
    daily(minute() - 1)
}

fn seconds_left(server: &RedisServer, name: &str) -> i64 {
    server
        .cli(&["TTL", &format!("lock:{name}")])
        .parse()
        .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_lock_type_survives_a_crash() {
    for data in [Data::Kept, Data::Lost] {
        let mut server = snapshotting().await;
        let client = connect(&server.url()).await;
        let (mutex, book) = (client.lock("mutex").with_ttl(LONG), client.rw_lock("book"));
        let (earlier, writer) = (mutex.acquire().await.unwrap(), book.write().await.unwrap());
        server.cli(&["SAVE"]);
        earlier.release().await.unwrap();
        let (pool, fixed) = (client.semaphore("pool", 3), client.lock("fixed"));
        let guards = [
            mutex.acquire().await.unwrap(),
            writer.downgrade().await.unwrap(),
            book.read().await.unwrap(),
            pool.acquire().await.unwrap(),
            pool.acquire_many(2).await.unwrap(),
            (fixed
                .with_ttl(LONG)
                .with_renew(Renew::Never)
                .acquire()
                .await)
                .unwrap(),
            (client.lock("kept").with_min_hold(LONG).acquire().await).unwrap(),
        ];
        let both = client.lock_all(["{x}/a", "{x}/b"]).acquire().await.unwrap();
        let leader = client.election("leader").campaign("me").await.unwrap();
        server.restart(data);
        for guard in guards.iter().chain([leader.guard()]) {
            until_restored(&client, guard).await;
        }
        assert!(seconds_left(&server, "kept") > 400, "its minimum hold");
        let rival = connect(&server.url()).await;
        for name in ["mutex", "book", "pool", "fixed", "{x}/a", "{x}/b", "leader"] {
            assert!(rival.lock(name).try_acquire().await.was_busy(), "{name}");
        }
        let token = guards[0].fencing_token();
        for guard in guards {
            guard.release().await.unwrap();
        }
        both.release().await.unwrap();
        assert!(cycle(&rival.lock("mutex")).await > token);
    }
}

/// The snapshot is full of permits that another client has released since.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn live_holders_keep_their_permits_beside_restored_ones() {
    let mut server = snapshotting().await;
    let url = server.url() + SLOW_GRACE;
    let (earlier, client) = (connect(&url).await, connect(&url).await);
    let pool = |client: &Client| client.semaphore("pool", 2).with_ttl(LONG);
    let mut permits = Vec::new();
    for _ in 0..2 {
        permits.push(pool(&earlier).acquire().await.unwrap());
    }
    server.cli(&["SAVE"]);
    let mut live = Vec::new();
    for permit in permits {
        permit.release().await.unwrap();
        live.push(pool(&client).acquire().await.unwrap());
    }
    earlier.shutdown(SOON).await.unwrap();
    drop(earlier);
    server.restart(Data::Kept);
    for guard in &live {
        until_restored(&client, guard).await;
    }
    for guard in live {
        guard.release().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_in_a_grace_period_waits_for_no_other_lock() {
    let mut server = snapshotting().await;
    let proxy = Proxy::start(server.address()).await;
    let client = connect(&format!("redis://{}?grace=1m", proxy.address())).await;
    let take = async |name: String| client.lock(name).with_ttl(LONG).acquire().await.unwrap();
    let (guard, mut others) = (take("a".into()).await, Vec::new());
    for number in 0..8 {
        others.push(take(format!("other-{number}")).await);
    }
    server.restart(Data::Kept);
    until_restored(&client, &guard).await;
    proxy.distance(Duration::from_millis(200));
    // Their requests overlap, so one of them is always in flight.
    let mut writers = JoinSet::new();
    for other in others {
        writers.spawn(async move { while other.extend(LONG).await.is_ok() {} });
        sleep(Duration::from_millis(25)).await;
    }
    timeout(SOON, guard.release()).await.unwrap().unwrap();
    assert_eq!(server.cli(&["EXISTS", "lock:a"]), "0");
}

/// The rival is the first to reach the new process.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_granted_until_a_holder_has_had_time_to_reconnect() {
    let mut server = snapshotting().await;
    let proxy = Proxy::start(server.address()).await;
    let holder = connect(&format!("redis://{}{SLOW_GRACE}", proxy.address())).await;
    let guard = holder.lock("a").with_ttl(LONG).acquire().await.unwrap();
    proxy.refuse();
    server.restart(Data::Kept);
    let rival = connect(&(server.url() + SLOW_GRACE)).await;
    let error = rival
        .lock("a")
        .try_acquire()
        .await
        .unless_busy()
        .unwrap_err();
    assert_error(&error, ErrorKind::Unavailable, "has restarted");
    proxy.recover();
    until_restored(&rival, &guard).await;
    let error = (rival
        .lock("a")
        .with_wait(Duration::from_secs(7))
        .acquire()
        .await)
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Busy);
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_succeed_across_a_grace_period() {
    let mut server = snapshotting().await;
    server.restart(Data::Kept);
    let (began, client) = (Instant::now(), connect(&server.url()).await);
    let short = client.lock("short").with_ttl(Duration::from_secs(2));
    let (short, plain) = (
        short.with_wait(Duration::from_millis(1)),
        client.lock("plain"),
    );
    let both = client.lock_all(["a", "b"]);
    let (short, plain, both) =
        tokio::join!(short.acquire(), plain.try_acquire(), both.try_acquire());
    assert!(began.elapsed() > Duration::from_millis(2900));
    short.unwrap().check().unwrap();
    drop((plain.unwrap(), both.unwrap()));
}

/// The new server has the scripts, as after a failback, and no epoch key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_knew_another_process_begins_a_grace_period() {
    let (old, new) = (RedisServer::start(), RedisServer::start());
    let proxy = Proxy::start(old.address()).await;
    let client = connect(&format!("redis://{}", proxy.address())).await;
    cycle(&client.lock("a")).await;
    proxy.redirect(new.address());
    old.pause();
    cycle(&client.lock("a")).await;
    assert_eq!(follows(&new), Some(true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_wait_of_a_multi_lock_stands_still_in_a_grace_period() {
    let mut server = snapshotting().await;
    server.restart(Data::Kept);
    let client = connect(&server.url()).await;
    // It outlasts both the grace period and the wait.
    server.cli(&["SET", "lock:b", "another", "PX", "4000"]);
    let both = client
        .lock_all(["a", "b"])
        .with_wait(Duration::from_millis(2900));
    both.acquire().await.unwrap().release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_during_a_crash_reports_no_loss() {
    let mut server = snapshotting().await;
    let client = connect(&server.url()).await;
    let guard = client.lock("a").acquire().await.unwrap();
    server.kill();
    let released = tokio::spawn(guard.release());
    server.start_again(Data::Kept);
    released.await.unwrap().unwrap();
    assert_eq!(server.cli(&["EXISTS", "lock:a"]), "0");
}

/// The rightful holder may be about to reclaim the lock that these would hand over.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_waiter_is_served_in_a_grace_period() {
    let mut server = snapshotting().await;
    let client = connect(&(server.url() + SLOW_GRACE)).await;
    let (mut guards, mut waiters) = (Vec::new(), Vec::new());
    for name in ["released", "forced", "pushed"] {
        guards.push(client.lock(name).with_ttl(LONG).acquire().await.unwrap());
        waiters.push(enqueue(&client, client.lock(name).with_ttl(Duration::from_secs(9))).await);
    }
    let waiter = client.inspect("pushed").await.unwrap().waiters.remove(0);
    let waiter = leasehold::backend::Owner::parse(&waiter.value).unwrap();
    server.cli(&["SAVE"]);
    server.restart(Data::Kept);
    until("it has reconnected", async || follows(&server).is_some()).await;
    // As from a client that observes no grace period.
    let news = format!(
        "granted {} 0 {waiter} pushed",
        guards[2].fencing_token().get() + 1
    );
    let channel = format!("lock:~push:{}", waiter.client());
    assert_eq!(server.cli(&["PUBLISH", &channel, &news]), "1");
    let owner = guards[1].owner().as_str().to_owned();
    assert!(client.force_release("forced", &owner).await.unwrap());
    guards.remove(0).release().await.unwrap();
    assert_eq!(server.cli(&["EXISTS", "lock:released"]), "0");
    // A reclaim in flight restores the lock until its holder drops the lost guard.
    let forced = server.cli(&["GET", "lock:forced"]);
    assert!(forced == "(nil)" || forced.starts_with(&owner), "{forced}");
    timeout(SOON, guards.remove(0).lost()).await.unwrap();
    let pushed = waiters.pop().unwrap();
    for waiter in waiters {
        drop(timeout(SOON, waiter).await.unwrap().unwrap());
    }
    assert!(!pushed.is_finished());
}

/// The server has the lock, so there is nothing to reclaim, and this needs no grace period.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_extension_that_a_crash_has_lost_is_restored() {
    let mut server = snapshotting().await;
    let client = connect(&(server.url() + "?grace=0")).await;
    let renewed = client.lock("renewed").acquire().await.unwrap();
    let fixed = (client
        .lock("fixed")
        .with_renew(Renew::Never)
        .acquire()
        .await)
        .unwrap();
    server.cli(&["SAVE"]);
    for guard in [&renewed, &fixed] {
        guard.extend(Duration::from_secs(3600)).await.unwrap();
    }
    let deadline = fixed.deadline();
    server.restart(Data::Kept);
    for name in ["renewed", "fixed"] {
        until(name, async || seconds_left(&server, name) > 3400).await;
    }
    assert_eq!(fixed.deadline(), deadline);
}

/// The old host has vanished, and the lock is not renewed for minutes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_on_a_silent_connection_finds_the_new_server() {
    let (old, new) = (RedisServer::start(), RedisServer::start());
    let proxy = Proxy::start(old.address()).await;
    let holder = connect(&format!("redis://{}", proxy.address())).await;
    let guard = holder.lock("a").with_ttl(LONG).acquire().await.unwrap();
    proxy.redirect(new.address());
    old.pause();
    until_restored(&connect(&new.url()).await, &guard).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_from_a_former_primary_does_not_take_its_lock_back() {
    let (mut old, new) = (RedisServer::start(), RedisServer::start());
    let proxy = Proxy::start(old.address()).await;
    let stale = connect(&format!("redis://{}", proxy.address())).await;
    let first = stale.lock("first").acquire().await.unwrap();
    proxy.redirect(new.address());
    let fresh = connect(&new.url()).await;
    cycle(&fresh.lock("first")).await;
    let rightful = fresh.lock("second").acquire().await.unwrap();
    let second = stale.lock("second").acquire().await.unwrap();
    old.kill();
    for guard in [first, second] {
        timeout(SOON, guard.lost()).await.unwrap();
    }
    rightful.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn doctor_says_whether_locks_survive_a_crash() {
    let server = RedisServer::start();
    let verdict = async |options: &str| {
        let client = connect(&(server.url() + options)).await;
        cycle(&client.lock("a")).await;
        let findings = client.diagnose().await;
        findings
            .iter()
            .find(|it| it.topic == "grace period")
            .unwrap()
            .verdict
    };
    assert_eq!(verdict("").await, Verdict::Good);
    assert_eq!(verdict("?grace=0").await, Verdict::Risk);
    for denied in ["-info", "-script"] {
        server.cli(&["ACL", "SETUSER", "default", "+@all", denied]);
        assert_eq!(verdict("").await, Verdict::Risk, "{denied}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_server_lets_a_holder_restore_its_lock() {
    let (mut old, new) = (RedisServer::start(), RedisServer::start());
    new.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    let proxy = Proxy::start(old.address()).await;
    let holder = connect(&format!("redis://{}", proxy.address())).await;
    let guard = holder.lock("a").acquire().await.unwrap();
    proxy.redirect(new.address());
    old.kill();
    until_restored(&holder, &guard).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn evictions_make_a_holder_renew_early() {
    let server =
        RedisServer::start_with(&["--maxmemory", "64mb", "--maxmemory-policy", "volatile-ttl"]);
    let client = connect(&server.url()).await;
    let guard = client.lock("a").with_ttl(LONG).acquire().await.unwrap();
    server.cli(&["EXPIRE", "lock:a", "300"]);
    // This policy evicts the key that expires first.
    server.cli(&["SETRANGE", "cache", "40000000", "x"]);
    server.cli(&["EXPIRE", "cache", "200"]);
    server.cli(&["CONFIG", "SET", "maxmemory", "32mb"]);
    until("it has renewed", async || seconds_left(&server, "a") > 300).await;
    guard.check().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crash_repeats_no_occurrence() {
    let mut server = snapshotting().await;
    let cron = due_a_minute_ago();
    let job = |client: &Client| client.lock("invoices").cron(cron.clone());
    let first = connect(&server.url()).await;
    std::assert_matches!(job(&first).call().await, Ok(JobCall::Run(_)));
    first.shutdown(SOON).await.unwrap();
    server.restart(Data::Kept);
    let second = connect(&server.url()).await;
    for _ in 0..2 {
        assert_error(
            &job(&second).call().await.unwrap_err(),
            ErrorKind::Busy,
            "unconfirmed",
        );
    }
    let retried = job(&second).with_retry_failed(true).call().await;
    std::assert_matches!(retried, Ok(JobCall::Run(_)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_with_an_append_only_file_costs_no_occurrence() {
    let mut server = RedisServer::start();
    cycle(&connect(&server.url()).await.lock("earlier")).await;
    server.restart(Data::Kept);
    let cron = due_a_minute_ago();
    let job = connect(&server.url()).await.lock("invoices").cron(cron);
    std::assert_matches!(job.call().await, Ok(JobCall::Run(_)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_append_only_file_repeats_no_occurrence() {
    let mut server = RedisServer::start();
    let client = connect(&server.url()).await;
    let guard = client.lock("a").acquire().await.unwrap();
    server.restart(Data::Lost);
    until_restored(&client, &guard).await;
    let job = client.lock("invoices").cron(due_a_minute_ago());
    assert_error(
        &job.call().await.unwrap_err(),
        ErrorKind::Busy,
        "unconfirmed",
    );
}
