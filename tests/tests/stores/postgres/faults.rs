//! A server that is killed.

use std::time::Duration;

use leasehold::{Client, Lock};
use leasehold_testkit::servers::PostgresServer;
use tokio::time::{Instant, sleep};

use super::{LONG, SOON, pool, rows};

/// How long a call may take.
const CALL: Duration = Duration::from_secs(2);

/// A server, and two clients.
struct Site {
    server: PostgresServer,
    client: Client,
    spared: Client,
}

impl Site {
    async fn new() -> Self {
        let server = PostgresServer::start();
        let builder = Client::builder().call_timeout(CALL);
        let client = builder.connect(&server.url()).await;
        let spared = Client::connect(&server.url()).await.unwrap();
        Self {
            server,
            client: client.unwrap(),
            spared,
        }
    }

    fn lock(&self, ttl: Duration) -> Lock {
        self.client.lock("x").with_ttl(ttl)
    }

    /// The spared client has the lock soon, and then nothing at all is left of it.
    async fn comes_free(&self) {
        let lock = self.spared.lock("x").with_wait(SOON);
        lock.acquire().await.unwrap().release().await.unwrap();
        let pool = pool(&self.server, 1).await;
        let begun = Instant::now();
        while rows(&pool).await > 0 {
            assert!(begun.elapsed() < SOON, "something is left");
            sleep(Duration::from_millis(5)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b20_a_killed_server_comes_back_with_its_locks_and_their_order() {
    let mut site = Site::new().await;
    let guard = site.lock(SOON).acquire().await.unwrap();
    let waits = site.spared.lock("x").with_wait(LONG);
    let waits = tokio::spawn(async move { waits.acquire().await });
    while site.client.inspect("x").await.unwrap().waiters.is_empty() {
        sleep(Duration::from_millis(5)).await;
    }
    site.server.kill();
    sleep(Duration::from_secs(1)).await;
    site.server.restart();
    let again = site.client.lock("x").with_wait(SOON);
    let begun = Instant::now();
    while site.client.inspect("x").await.is_err() {
        assert!(begun.elapsed() < SOON, "no connection");
        sleep(Duration::from_millis(50)).await;
    }
    assert!(again.try_acquire().await.unwrap().is_none(), "it is held");
    guard.check().unwrap();
    let token = guard.fencing_token();
    guard.release().await.unwrap();
    let next = waits.await.unwrap().unwrap();
    assert!(next.fencing_token() > token);
    next.release().await.unwrap();
    site.comes_free().await;
}
