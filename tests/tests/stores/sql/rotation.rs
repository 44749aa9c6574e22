//! A rotated user loses its privileges but keeps its connections, as with Vault's dynamic users.

use std::{
    future::ready,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
};

use leasehold::backend::{
    mysql::{self, Mysql},
    postgres::{self, Postgres},
};
use leasehold_testkit::{
    UnlessBusy,
    servers::{MariadbServer, PostgresServer},
};
use sqlx::{MySqlPool, PgPool};
use tokio::task::JoinSet;

use super::*;

/// The users `u0` and up, which have the password `secret`.
const USERS: u32 = 5;

/// A client that logs in as the user whose number `current` returns.
async fn client(url: &str, current: impl Fn() -> u32 + Send + Sync + 'static) -> Client {
    let login = move || ready(Ok((Some(format!("u{}", current())), "secret".into())));
    patient().login_callback(login).connect(url).await.unwrap()
}

/// No call fails after `rotate`, whether it writes or reads first. Its argument is the old user.
async fn survives(client: &Client, rotate: impl Fn(u32)) {
    let acquire = |name: u32| {
        let lock = client.lock(name.to_string());
        async move { lock.acquire().await.unwrap() }
    };
    // On MySQL, these open several connections.
    let guards = JoinSet::from_iter((0..20).map(acquire)).join_all().await;
    let waiter = enqueue(client, client.lock("0")).await;
    rotate(0);
    guards[0].extend(SOON).await.unwrap();
    rotate(1);
    lock_and_release(client, "new").await;
    rotate(2);
    let releases = JoinSet::from_iter(guards.into_iter().map(leasehold::Guard::release));
    releases
        .join_all()
        .await
        .into_iter()
        .for_each(Result::unwrap);
    waiter.await.unwrap().release().await.unwrap();
}

async fn follows_a_callback(url: &str, revoke: impl Fn(u32) + Sync, deny_writes: impl Fn()) {
    let user = Arc::new(AtomicU32::new(0));
    let current = Arc::clone(&user);
    survives(&client(url, move || current.load(SeqCst)).await, |old| {
        user.store(old + 1, SeqCst);
        revoke(old);
    })
    .await;
    // Every login has another user than the next call returns, and neither may write.
    let calls = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&calls);
    let restless = client(url, move || 3 + counter.fetch_add(1, SeqCst) % 2).await;
    deny_writes();
    let error = restless
        .lock("x")
        .try_acquire()
        .await
        .unless_busy()
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
    assert!(calls.load(SeqCst) < 20, "{calls:?} calls");
}

async fn postgres_with_users() -> PostgresServer {
    let server = PostgresServer::start();
    connect(&server.url()).await;
    for at in 0..USERS {
        server.sql(&format!(
            "CREATE ROLE u{at} LOGIN; GRANT USAGE ON SCHEMA leasehold TO u{at}; \
             GRANT ALL ON leasehold.locks, leasehold.numbers TO u{at}"
        ));
    }
    server
}

async fn mysql_with_users() -> MariadbServer {
    let server = MariadbServer::start_with(&[]);
    connect(&server.url()).await;
    for at in 0..USERS {
        server.sql(&format!(
            "CREATE USER u{at} IDENTIFIED BY 'secret'; \
             GRANT ALL ON leasehold_locks TO u{at}; GRANT ALL ON leasehold_news TO u{at}"
        ));
    }
    server
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgres_replaces_the_connection_of_a_rotated_user() {
    let server = postgres_with_users().await;
    let revoke = |old| drop(server.sql(&format!("DROP OWNED BY u{old}; DROP ROLE u{old}")));
    let deny = || drop(server.sql("REVOKE INSERT ON leasehold.locks FROM u3, u4"));
    follows_a_callback(&server.url(), revoke, deny).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mysql_replaces_the_connections_of_a_rotated_user() {
    let server = mysql_with_users().await;
    let revoke = |old| drop(server.sql(&format!("DROP USER u{old}")));
    let deny = || drop(server.sql("REVOKE UPDATE ON leasehold_locks FROM u3, u4"));
    follows_a_callback(&server.url(), revoke, deny).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn postgres_follows_the_rotated_user_of_a_pool() {
    let server = postgres_with_users().await;
    let url = |user: u32| format!("postgres://u{user}:secret@{}/postgres", server.address());
    let pool = PgPool::connect_lazy(&url(0)).unwrap();
    let store = retry("connect", || {
        Postgres::connect(postgres::Config::from_pool(&pool))
    })
    .await;
    survives(&patient().build(store).unwrap(), |old| {
        pool.set_connect_options(url(old + 1).parse().unwrap());
        server.sql(&format!("DROP OWNED BY u{old}"));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn mysql_follows_the_rotated_user_of_a_pool() {
    let server = mysql_with_users().await;
    let url = |user: u32| format!("mysql://u{user}:secret@{}/test", server.address());
    let pool = MySqlPool::connect_lazy(&url(0)).unwrap();
    let store = retry("connect", || {
        Mysql::connect(mysql::Config::from_pool(&pool))
    })
    .await;
    survives(&patient().build(store).unwrap(), |old| {
        pool.set_connect_options(url(old + 1).parse().unwrap());
        server.sql(&format!("REVOKE ALL PRIVILEGES, GRANT OPTION FROM u{old}"));
    })
    .await;
}
