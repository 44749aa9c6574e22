//! Releases that a crash has undone, because the snapshot is from before them.

use leasehold::Guard;
use leasehold_testkit::{
    UnlessBusy,
    conformance::client::waiters,
    proxy::Proxy,
    servers::{Data, RedisServer},
};

use super::{
    crash::{SLOW_GRACE, follows, snapshotting},
    peer::{LONG, SOON},
};
use crate::common::{connect, cycle, enqueue, retry, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_shared_token_falls_after_a_crash() {
    let mut server = snapshotting().await;
    let client = connect(&(server.url() + SLOW_GRACE)).await;
    let (book, pool) = (client.rw_lock("book"), client.semaphore("pool", 3));
    let (book, pool) = (book.with_ttl(LONG), pool.with_ttl(LONG));
    let share = async || [book.read().await.unwrap(), pool.acquire().await.unwrap()];
    let release = async |[first, second]: [Guard; 2]| {
        let tokens = [first.fencing_token(), second.fencing_token()];
        tokio::try_join!(first.release(), second.release()).unwrap();
        tokens
    };
    let restored = share().await;
    server.cli(&["SAVE"]);
    release(restored).await;
    let lost = release(share().await).await;
    // They must not displace the shared releases from the client's memory.
    for _ in 0..1024 {
        cycle(&client.lock("busy")).await;
    }
    server.restart(Data::Kept);
    let next = release(share().await).await;
    assert!(next[0] > lost[0] && next[1] > lost[1], "{lost:?}, {next:?}");
}

/// The former holder holds nothing, and makes no further call.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_mutex_is_free_after_a_crash() {
    let mut server = snapshotting().await;
    let client = connect(&server.url()).await;
    let (plain, kept) = (client.lock("plain"), client.lock("kept"));
    let guards = [
        kept.with_min_hold(LONG).acquire().await.unwrap(),
        plain.with_ttl(LONG).acquire().await.unwrap(),
    ];
    server.cli(&["SAVE"]);
    let [kept, plain] = guards;
    plain.release().await.unwrap();
    kept.release().await.unwrap();
    server.restart(Data::Kept);
    let rival = connect(&server.url()).await;
    cycle(&rival.lock("plain").with_wait(SOON)).await;
    assert!(rival.lock("kept").try_acquire().await.was_busy());
    let value = server.cli(&["GET", "lock:kept"]);
    assert!(value.starts_with("~kept;"), "{value}");
}

/// Its client is alive, so the repeated release of the holder would hand the lock to it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiter_that_has_left_is_gone_after_a_crash() {
    let mut server = snapshotting().await;
    let client = connect(&server.url()).await;
    let lock = client.lock("a").with_ttl(LONG);
    let guard = lock.acquire().await.unwrap();
    let served = enqueue(&client, lock.clone()).await;
    let withdrawn = tokio::spawn(async move { lock.acquire().await });
    waiters(&client, "a", 2).await;
    server.cli(&["SAVE"]);
    guard.release().await.unwrap();
    withdrawn.abort();
    waiters(&client, "a", 0).await;
    served.await.unwrap().release().await.unwrap();
    let has_handed_on = |server: &RedisServer| {
        let commands = server.cli(&["INFO", "commandstats"]);
        commands.contains("cmdstat_publish")
    };
    assert!(has_handed_on(&server));
    server.restart(Data::Kept);
    until("the name is free", async || {
        server.cli(&["EXISTS", "lock:a"]).trim() == "0"
    })
    .await;
    assert!(!has_handed_on(&server));
    assert_eq!(server.cli(&["KEYS", "*~queue:*"]).trim(), "");
}

/// The crash makes the lease valid again, and another process may rely on it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_release_of_an_adopted_lease_is_not_repeated() {
    let mut server = snapshotting().await;
    let client = connect(&server.url()).await;
    let hold = async |name| client.lock(name).with_ttl(LONG).acquire().await.unwrap();
    let (plain, lease) = (hold("plain").await, hold("a").await);
    let lease = lease.into_lease().await.unwrap();
    server.cli(&["SAVE"]);
    // The latest release is repeated first.
    plain.release().await.unwrap();
    let adopted = client.adopt(lease.clone()).await.unwrap();
    adopted.release().await.unwrap();
    server.restart(Data::Kept);
    let other = connect(&server.url()).await;
    cycle(&other.lock("plain").with_wait(SOON)).await;
    other.renew(&lease, LONG).await.unwrap();
}

/// The client is back only when the period is over, so its new connection sees no sign of a crash.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_is_repeated_although_the_connection_breaks_in_the_period() {
    let mut server = snapshotting().await;
    let proxy = Proxy::start(server.address()).await;
    let client = connect(&format!("redis://{}", proxy.address())).await;
    let guard = client.lock("a").with_ttl(LONG).acquire().await.unwrap();
    server.cli(&["SAVE"]);
    guard.release().await.unwrap();
    server.restart(Data::Kept);
    until("the period has begun", async || {
        let _ = client.inspect("a").await;
        follows(&server).is_some()
    })
    .await;
    proxy.refuse();
    let rival = connect(&server.url()).await;
    cycle(&rival.lock("b")).await;
    proxy.recover();
    retry("a connection", || client.inspect("a")).await;
    cycle(&rival.lock("a").with_wait(SOON)).await;
}
