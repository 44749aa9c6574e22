//! The program's own connection pool, and those in front of the server.

use std::time::Duration;

use leasehold::{
    Client,
    backend::postgres::{Config, Postgres},
};
use leasehold_testkit::{
    proxy::Proxy,
    servers::{PgBouncer, PostgresServer},
};
use sqlx::{ConnectOptions, postgres::PgConnectOptions};
use tokio::time::{Instant, sleep};

use super::{SOON, pool};
use crate::common::{connect, cycle, prompt_pair, retry};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_exhausted_pool_loses_no_lock() {
    let server = PostgresServer::start();
    let pool = pool(&server, 1).await;
    let store = retry("connect", || Postgres::connect(Config::from_pool(&pool))).await;
    let client = Client::new(store).unwrap();
    let _last = pool.acquire().await.unwrap();
    let ttl = Duration::from_secs(6);
    let guard = client.lock("x").with_ttl(ttl).acquire().await.unwrap();
    sleep(ttl * 4 / 3).await;
    guard.check().unwrap();
    guard.release().await.unwrap();
}

/// A pool that gives each transaction another connection swallows notifications. Waiters notice
/// that something stands between them and the server, and ask, from the first hand-over on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn behind_a_transaction_pool_waiters_ask_by_themselves() {
    let server = PostgresServer::start();
    let bouncer = PgBouncer::start(&server);
    let url = server.url_at(bouncer.address());
    let (one, _other) = prompt_pair(&url, Duration::from_secs(1)).await;
    for _ in 0..20 {
        cycle(&one.lock("x")).await;
    }
    // The pooler reuses the connection that was used last.
    let options: PgConnectOptions = url.parse().unwrap();
    let mut application = options.extra_float_digits(None).connect().await.unwrap();
    let changed =
        sqlx::raw_sql("SELECT FROM pg_settings WHERE name = 'jit' AND source = 'session'");
    assert!(
        changed
            .fetch_all(&mut application)
            .await
            .unwrap()
            .is_empty()
    );
}

/// What only passes on connections looks like a pool at first. A waiter that knows better sends
/// nothing between its heartbeats.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn behind_a_plain_proxy_waiters_stop_asking() {
    let server = PostgresServer::start();
    let proxy = Proxy::start(server.address()).await;
    let holder = connect(&server.url()).await;
    let waiter = format!("{}?application_name=waiter", server.url_at(proxy.address()));
    let waiter = connect(&waiter).await;
    let guard = holder.lock("x").acquire().await.unwrap();
    let waits = tokio::spawn(async move { waiter.lock("x").with_wait(SOON * 2).acquire().await });
    let pool = pool(&server, 1).await;
    let last = async || {
        let last = "SELECT max(query_start)::text FROM pg_stat_activity \
            WHERE application_name = 'waiter'";
        let last: Option<String> = sqlx::query_scalar(last).fetch_one(&pool).await.unwrap();
        last
    };
    let begun = Instant::now();
    loop {
        let before = last().await;
        sleep(Duration::from_millis(500)).await;
        let is_waiting = !holder.inspect("x").await.unwrap().waiters.is_empty();
        if is_waiting && before.is_some() && before == last().await {
            break;
        }
        assert!(begun.elapsed() < SOON, "it goes on asking");
    }
    guard.release().await.unwrap();
    waits.await.unwrap().unwrap().release().await.unwrap();
}
