//! A server that dies, and a standby that takes over.

use std::time::Duration;

use leasehold::Client;
use leasehold_testkit::servers::{PgBouncer, PostgresServer};
use tokio::time::sleep;

use super::{LONG, SOON, pool};
use crate::common::{connect, cycle, prompt_pair, retry, until};

const TTL: Duration = Duration::from_secs(8);

/// A server, the standby that follows it, and a URL that names both.
struct Pair {
    primary: PostgresServer,
    standby: PostgresServer,
    url: String,
}

impl Pair {
    fn start() -> Self {
        let primary = PostgresServer::start();
        let standby = primary.standby();
        let (one, other) = (primary.address(), standby.address());
        // The standby first: it is there and takes no locks.
        let url = format!("postgres://postgres@{other},{one}/postgres");
        Self {
            primary,
            standby,
            url,
        }
    }

    async fn client(&self) -> Client {
        retry(&self.url, || Client::builder().ttl(TTL).connect(&self.url)).await
    }

    async fn set(server: &PostgresServer, setting: &str) {
        let pool = pool(server, 1).await;
        for statement in [
            &format!("ALTER SYSTEM SET {setting}"),
            "SELECT pg_reload_conf()",
        ] {
            let statement = sqlx::AssertSqlSafe(statement.to_owned());
            sqlx::raw_sql(statement).execute(&pool).await.unwrap();
        }
    }

    /// Waits for so many rows; there are none where a standby does not know the table yet.
    async fn until_rows(server: &PostgresServer, of: &str, rows: i64) {
        let pool = pool(server, 1).await;
        until(of, async || {
            let statement = sqlx::AssertSqlSafe(format!("SELECT count(*) FROM {of}"));
            let counted = sqlx::query_scalar(statement).fetch_one(&pool);
            counted.await.unwrap_or(0_i64) == rows
        })
        .await;
    }

    /// The server is gone for a moment before the other takes over.
    async fn fail_over(&mut self) {
        self.primary.kill();
        sleep(Duration::from_secs(1)).await;
        self.standby.promote();
    }
}

/// Notifications take a transaction of their own there. Without them a waiter polls after 3 s.
#[tokio::test]
#[ignore = "slow"]
async fn waiters_are_notified_on_a_server_with_a_synchronous_standby() {
    let pair = Pair::start();
    Pair::set(&pair.primary, "synchronous_standby_names = '*'").await;
    prompt_pair(&pair.primary.url(), Duration::from_secs(1)).await;
}

/// The client's connection stays open, so it has to notice the new server by itself.
#[tokio::test]
#[ignore = "slow"]
async fn fencing_tokens_rise_when_a_pooler_hides_the_failover() {
    let primary = PostgresServer::start();
    let pooler = PgBouncer::start(&primary);
    let client = connect(&primary.url_at(pooler.address())).await;
    let standby = primary.standby();
    standby.promote();
    let other = connect(&primary.url()).await;
    let lost = other.lock("x").acquire().await.unwrap();
    pooler.switch(&primary, &standby);
    let next = client.lock("x").with_wait(SOON).acquire().await.unwrap();
    assert!(next.fencing_token() > lost.fencing_token());
}

/// A standby that had fallen behind knows nothing of the last locks. Their holders restore them, and
/// whoever gets them next has a greater fencing token.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn b20_a_lock_that_a_failover_forgets_is_restored_and_its_fencing_token_passed() {
    let mut pair = Pair::start();
    let client = pair.client().await;
    // The standby does not see it renewed, and so counts from the grant.
    let kept = client.lock("kept").with_ttl(LONG);
    let kept = kept.acquire().await.unwrap();
    let known = "leasehold.locks WHERE name = 'kept' AND entry <> ''";
    Pair::until_rows(&pair.standby, known, 1).await;
    Pair::set(&pair.standby, "primary_conninfo = ''").await;
    Pair::until_rows(&pair.primary, "pg_stat_replication", 0).await;
    let mut last = None;
    for _ in 0..100 {
        last = Some(cycle(&client.lock("forgotten")).await);
    }
    let forgotten = client.lock("forgotten").acquire().await.unwrap();
    assert!(Some(forgotten.fencing_token()) > last);
    pair.fail_over().await;
    Pair::until_rows(&pair.standby, &known.replace("kept", "forgotten"), 1).await;
    let token = forgotten.fencing_token();
    forgotten.release().await.unwrap();
    assert!(cycle(&client.lock("forgotten").with_wait(SOON)).await > token);
    kept.check().unwrap();
    kept.release().await.unwrap();
}
