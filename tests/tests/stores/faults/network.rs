//! A network between a client and its store that swallows, delays, cuts or stays silent.

use std::time::Duration;

use leasehold::{Client, Lock, Loss};
use leasehold_testkit::{
    proxy::Proxy,
    servers::{Data, RedisServer},
    sim::dice::Dice,
};
use tokio::time::{Instant, sleep, timeout};

const LONG: Duration = Duration::from_secs(60);
/// A generous bound on anything that should happen at once.
const SOON: Duration = Duration::from_secs(30);
/// How long a call may take.
const CALL: Duration = Duration::from_secs(2);

/// A server, the way to it that misbehaves, a client behind it, and one that is spared.
struct Site {
    server: RedisServer,
    proxy: Proxy,
    client: Client,
    spared: Client,
}

impl Site {
    async fn new() -> Self {
        let server = RedisServer::start();
        let proxy = Proxy::start(server.address()).await;
        let url = format!("redis://{}", proxy.address());
        let builder = Client::builder().call_timeout(CALL);
        let client = builder.connect(&url).await.unwrap();
        let spared = Client::connect(&server.url()).await.unwrap();
        Self {
            server,
            proxy,
            client,
            spared,
        }
    }

    fn lock(&self, ttl: Duration) -> Lock {
        self.client.lock("x").with_ttl(ttl)
    }

    /// The spared client has the lock within `limit`, and soon nothing at all is left of it.
    async fn comes_free(&self, limit: Duration) {
        let guard = self
            .spared
            .lock("x")
            .with_wait(limit)
            .acquire()
            .await
            .unwrap();
        guard.release().await.unwrap();
        let begun = Instant::now();
        loop {
            let status = self.spared.inspect("x").await.unwrap();
            if status.is_free() && status.waiters.is_empty() {
                return;
            }
            assert!(begun.elapsed() < SOON, "left: {status:?}");
            sleep(Duration::from_millis(5)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b09_nothing_renews_a_lock_that_was_released_on_a_slow_line() {
    let site = Site::new().await;
    let (ttl, dice) = (Duration::from_secs(3), Dice::new(9));
    for _ in 0..40 {
        site.proxy.delay(dice.millis(20));
        let guard = site.lock(ttl).acquire().await.unwrap();
        sleep(dice.millis(10)).await;
        let _ = guard.release().await;
    }
    site.proxy.recover();
    site.comes_free(SOON).await;
    // Longer than until a renewal.
    sleep(ttl / 2).await;
    assert_eq!(site.server.cli(&["GET", "lock:x"]), "(nil)");
    assert_eq!(site.server.cli(&["KEYS", "*queue*"]), "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b25_an_acquire_that_is_dropped_on_a_slow_line_leaves_nothing() {
    let site = Site::new().await;
    site.lock(LONG)
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    site.proxy.delay(Duration::from_millis(50));
    for span in (0..150).step_by(15).map(Duration::from_millis) {
        let lock = site.lock(LONG);
        let _ = timeout(span, lock.acquire()).await.map(drop);
        site.comes_free(SOON).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_lost_its_data_still_gives_rising_fencing_tokens() {
    let mut site = Site::new().await;
    let guard = site.lock(LONG).acquire().await.unwrap();
    site.server.restart(Data::Lost);
    let loss = timeout(SOON * 3, guard.lost())
        .await
        .expect("told at the next renewal");
    assert!(matches!(loss, Loss::Missing | Loss::Taken), "{loss:?}");
    let next = site.lock(LONG).with_wait(SOON).acquire().await.unwrap();
    assert!(next.fencing_token() > guard.fencing_token());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_kept_its_data_keeps_the_lock() {
    let mut site = Site::new().await;
    let guard = site.lock(SOON).acquire().await.unwrap();
    site.server.restart(Data::Kept);
    sleep(Duration::from_secs(1)).await;
    guard.check().unwrap();
    let spared = Client::connect(&site.server.url()).await.unwrap();
    assert!(spared.lock("x").try_acquire().await.unwrap().is_none());
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b02_a_key_that_somebody_deleted_is_lost_and_passes_on() {
    let site = Site::new().await;
    let guard = site.lock(Duration::from_secs(3)).acquire().await.unwrap();
    let waiter = tokio::spawn({
        let lock = site.spared.lock("x");
        async move { lock.with_wait(SOON).acquire().await.unwrap() }
    });
    while site.spared.inspect("x").await.unwrap().waiters.is_empty() {
        sleep(Duration::from_millis(5)).await;
    }
    site.server.cli(&["DEL", "lock:x"]);
    // Nobody told the waiter: the holder's next renewal, or the waiter's own question, wakes it.
    let next = waiter.await.unwrap();
    assert!(next.fencing_token() > guard.fencing_token());
    let loss = timeout(SOON, guard.lost())
        .await
        .expect("told at the next renewal");
    assert!(matches!(loss, Loss::Missing | Loss::Taken), "{loss:?}");
    next.check().unwrap();
    next.release().await.unwrap();
}
