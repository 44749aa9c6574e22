//! The cleanup of rows that exited processes have left.

use std::time::Duration;

use leasehold::backend::{
    CallContext,
    mysql::{self, Mysql},
    postgres::{self, Postgres},
    register::{Register, RegisterStore},
};
use leasehold_testkit::{
    proxy::Proxy,
    servers::{MariadbServer, PostgresServer},
};
use sqlx::{AssertSqlSafe, Connection, MySqlConnection, PgConnection, Row};

use super::*;

/// With this seed, the periodic sweep does not begin during a test.
fn late_first_sweep() -> leasehold::random::Random {
    leasehold::random::Random::seeded(1)
}

/// Leaves the rows `expired` and `live`, each with a minimum hold.
async fn leave_holds(url: &str) {
    let client = connect(url).await;
    for (name, hold) in [("expired", 1), ("live", 43_200)] {
        let lock = client.lock(name).with_min_hold(Duration::from_secs(hold));
        lock.acquire().await.unwrap().release().await.unwrap();
    }
    let has_expired = async || client.inspect("expired").await.unwrap().is_free();
    until("the short hold has expired", has_expired).await;
}

/// `fill` makes so many copies of both rows, an hour old, of which the live ones sort first.
/// `count` counts the copies.
async fn one_pass_clears_all_expired_rows_and_reads_no_live_one<R: Register>(
    store: RegisterStore<R>,
    proxy: &Proxy,
    mut fill: impl AsyncFnMut(u64),
    mut count: impl AsyncFnMut() -> i64,
) {
    for rows in [200, 2000] {
        fill(rows).await;
        let before = proxy.traffic().1;
        store.sweep().await.unwrap();
        let (cleared, requests) = (proxy.traffic().1, proxy.traffic().1 - before);
        assert_eq!(count().await.cast_unsigned(), rows);
        assert!(requests <= 4 * rows, "{requests} for {rows}");
        store.sweep().await.unwrap();
        let requests = proxy.traffic().1 - cleared;
        // On MySQL, a step is two requests.
        assert!(requests <= 8 + rows / 100, "{requests} for {rows}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_sweep_on_postgres_clears_all_expired_rows_and_reads_no_live_one() {
    let server = PostgresServer::start();
    leave_holds(&server.url()).await;
    let proxy = Proxy::start(server.address()).await;
    let config = postgres::Config::from_url(&server.url_at(proxy.address())).unwrap();
    let config = config.with_random(late_first_sweep());
    let store = retry("connect", || Postgres::connect(config.clone())).await;
    let run = async |sql: String| {
        let mut admin = PgConnection::connect(&server.url()).await.unwrap();
        let rows = sqlx::raw_sql(AssertSqlSafe(sql)).fetch_all(&mut admin);
        rows.await.unwrap()
    };
    let fill = async |rows| {
        let copies = format!(
            "DELETE FROM leasehold.locks WHERE name LIKE '%/%'; INSERT INTO leasehold.locks \
             SELECT (name <> 'live')::int || '/' || at, version, written - interval '1 hour', entry \
             FROM leasehold.locks, generate_series(1, {rows}) AS at WHERE name IN ('live', 'expired')"
        );
        run(copies).await;
    };
    let copies = "SELECT count(*) FROM leasehold.locks WHERE name LIKE '%/%'";
    let count = async || run(copies.into()).await[0].get(0);
    one_pass_clears_all_expired_rows_and_reads_no_live_one(store, &proxy, fill, count).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_sweep_on_mysql_clears_all_expired_rows_and_reads_no_live_one() {
    let server = MariadbServer::start();
    leave_holds(&server.url()).await;
    let proxy = Proxy::start(server.address()).await;
    let config = mysql::Config::from_url(&server.url_at(proxy.address())).unwrap();
    let config = config.with_random(late_first_sweep());
    let store = retry("connect", || Mysql::connect(config.clone())).await;
    let run = async |sql: String| {
        let mut admin = MySqlConnection::connect(&server.url()).await.unwrap();
        let rows = sqlx::raw_sql(AssertSqlSafe(sql)).fetch_all(&mut admin);
        rows.await.unwrap()
    };
    let fill = async |rows| {
        let copies = format!(
            "DELETE FROM leasehold_locks WHERE name LIKE '%/%'; INSERT INTO leasehold_locks \
             WITH RECURSIVE ten (at) AS (SELECT 0 UNION ALL SELECT at + 1 FROM ten WHERE at < 9), \
             rest (at) AS (SELECT 10 UNION ALL SELECT at + 10 FROM rest WHERE at < {rows}) \
             SELECT CONCAT(name <> 'live', '/', ten.at + rest.at), version, \
             written - INTERVAL 1 HOUR, token, is_free, entry \
             FROM leasehold_locks, ten, rest WHERE name IN ('live', 'expired')"
        );
        run(copies).await;
    };
    let copies = "SELECT count(*) FROM leasehold_locks WHERE name LIKE '%/%' AND NOT is_free";
    let count = async || run(copies.into()).await[0].get(0);
    one_pass_clears_all_expired_rows_and_reads_no_live_one(store, &proxy, fill, count).await;
}

/// `insert` adds 1500 live rows whose names begin with its argument.
async fn a_walk_ends_beside_rising_names<R: Register>(
    store: RegisterStore<R>,
    insert: impl Fn(&str),
) {
    insert("order/0");
    let sweep = tokio::spawn(async move { store.sweep().await.unwrap() });
    for second in 1000..1090 {
        if sweep.is_finished() {
            return sweep.await.unwrap();
        }
        insert(&format!("order/{second}"));
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    panic!("the walk does not end");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_walk_on_postgres_ends_beside_rising_names() {
    let server = PostgresServer::start();
    let config = postgres::Config::from_url(&server.url()).unwrap();
    let store = retry("connect", || Postgres::connect(config.clone())).await;
    let insert = |start: &str| {
        server.sql(&format!(
            "INSERT INTO leasehold.locks SELECT '{start}' || at, 1, now(), '' \
             FROM generate_series(1, 1500) AS at"
        ));
    };
    a_walk_ends_beside_rising_names(store, insert).await;
}

/// Adds free rows that are so many `minutes` old.
fn insert_free(server: &MariadbServer, start: &str, count: u32, minutes: u32) {
    server.sql(&format!(
        "INSERT INTO leasehold_locks WITH RECURSIVE hundred (at) AS \
         (SELECT 0 UNION ALL SELECT at + 1 FROM hundred WHERE at < 99), rest (at) AS \
         (SELECT 100 UNION ALL SELECT at + 100 FROM rest WHERE at < {count}) \
         SELECT CONCAT('{start}', hundred.at + rest.at), 1, \
         UTC_TIMESTAMP(6) - INTERVAL {minutes} MINUTE, 1, TRUE, '' FROM hundred, rest"
    ));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_walk_on_mysql_ends_beside_rising_names() {
    let server = MariadbServer::start();
    let config = mysql::Config::from_url(&server.url()).unwrap();
    let store = retry("connect", || Mysql::connect(config.clone())).await;
    a_walk_ends_beside_rising_names(store, |start| insert_free(&server, start, 1500, 0)).await;
}

/// At 1500 names a second, that leaves 40 ms for each request.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn mysql_purges_sixty_free_rows_per_request() {
    let server = MariadbServer::start();
    let proxy = Proxy::start(server.address()).await;
    let config = mysql::Config::from_url(&server.url_at(proxy.address())).unwrap();
    let config = config.with_random(late_first_sweep());
    let store = retry("connect", || Mysql::connect(config.clone())).await;
    insert_free(&server, "a", 15_000, 11);
    insert_free(&server, "b", 100, 0);
    let before = proxy.traffic().1;
    store.register().purge(CallContext::NORMAL).await.unwrap();
    let requests = proxy.traffic().1 - before;
    assert!(requests <= 250, "{requests} requests");
    assert_eq!(
        server.sql("SELECT count(*) FROM leasehold_locks WHERE name < '~'"),
        "100"
    );
}
