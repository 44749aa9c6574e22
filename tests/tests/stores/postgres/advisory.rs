//! What PostgreSQL's own advisory locks do, as `docs/migrating.md` tells.

use std::time::Duration;

use leasehold_testkit::{proxy::Proxy, servers::PostgresServer};
use sqlx::{Connection, PgConnection, PgPool};
use tokio::time::{sleep, timeout};

use super::pool;
use crate::common::until;

const LOCK: &str = "SELECT pg_try_advisory_lock(42)";
const UNLOCK: &str = "SELECT pg_advisory_unlock(42)";

async fn ask(pool: &PgPool, question: &'static str) -> bool {
    sqlx::query_scalar(question).fetch_one(pool).await.unwrap()
}

/// A connection that holds the lock through a proxy.
async fn hold(server: &PostgresServer) -> (Proxy, PgConnection) {
    let proxy = Proxy::start(server.address()).await;
    let url = server.url_at(proxy.address());
    let mut holder = PgConnection::connect(&url).await.unwrap();
    let locked: bool = sqlx::query_scalar(LOCK)
        .fetch_one(&mut holder)
        .await
        .unwrap();
    assert!(locked);
    (proxy, holder)
}

/// Whoever has the connection has the lock. Two tasks that share a pool may both have it, and an
/// unlock may go to another connection.
#[tokio::test]
async fn an_advisory_lock_belongs_to_a_pool_s_connection() {
    let server = PostgresServer::start();
    let shared = pool(&server, 1).await;
    assert!(ask(&shared, LOCK).await, "one task");
    assert!(ask(&shared, LOCK).await, "and another");
    let others = pool(&server, 1).await;
    assert!(
        !ask(&others, UNLOCK).await,
        "as from another connection of the pool"
    );
    assert!(!ask(&others, LOCK).await, "and nobody else gets it");
}

/// A holder whose machine is gone without a word keeps the lock for as long as TCP believes in it:
/// two hours and more by default.
#[tokio::test]
async fn an_advisory_lock_outlives_a_holder_that_is_gone() {
    let server = PostgresServer::start();
    let (proxy, holder) = hold(&server).await;
    proxy.lose_client();
    drop(holder);
    let others = pool(&server, 1).await;
    for _ in 0..30 {
        assert!(!ask(&others, LOCK).await, "it is free");
        sleep(Duration::from_millis(100)).await;
    }
}

/// The server ends the connection, and another has the lock. The first holder hears nothing.
#[tokio::test]
async fn nobody_tells_the_holder_of_an_advisory_lock_that_it_is_lost() {
    let server = PostgresServer::start();
    let (proxy, mut holder) = hold(&server).await;
    proxy.lose_server();
    let others = pool(&server, 1).await;
    until("another has it", async || ask(&others, LOCK).await).await;
    // It may ask, and gets no answer either.
    let asked = timeout(Duration::from_secs(1), holder.ping()).await;
    assert!(asked.is_err(), "{asked:?}");
}
