//! Locks on MariaDB: what befalls the way to it, and what is left of names.

use std::time::Duration;

use leasehold::{
    Client, ErrorKind,
    backend::{
        CallContext,
        mysql::{Config, Mysql},
        register::{Register, SweepRange},
    },
};
use leasehold_testkit::servers::MariadbServer;
use sqlx::{MySqlPool, mysql::MySqlPoolOptions};

use crate::common::{SOON, assert_error, connect, cycle, enqueue, patient, prompt_pair, retry};

async fn pool(server: &MariadbServer) -> MySqlPool {
    let options = MySqlPoolOptions::new().max_connections(1);
    options.connect(&server.url()).await.unwrap()
}

/// Nobody is told by the server, so the next in line asks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiter_in_another_process_has_the_lock_soon_after_the_release() {
    let server = MariadbServer::start();
    prompt_pair(&server.url(), Duration::from_secs(2)).await;
}

/// A free name keeps its row for a while. Then the row goes, and its fencing token is remembered.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_leave_nothing_behind_and_tokens_rise_in_their_next_life() {
    let server = MariadbServer::start();
    let pool = pool(&server).await;
    let store = retry("connect", || Mysql::connect(Config::from_pool(&pool))).await;
    let lives = connect(&server.url()).await;
    let held = lives.lock("held").acquire().await.unwrap();
    for name in 0..100 {
        cycle(&lives.lock(name.to_string())).await;
    }
    // As if one had been given by a clock that was far ahead, and all of it were long ago.
    let ahead = 4_000_000_000_000_000_i64;
    let old = "UPDATE leasehold_locks SET written = written - INTERVAL 1 HOUR, \
        token = IF(name = '7', ?, token)";
    sqlx::query(old).bind(ahead).execute(&pool).await.unwrap();
    store.register().purge(CallContext::NORMAL).await.unwrap();
    let stale = store
        .register()
        .stale_keys(CallContext::NORMAL, &SweepRange::default())
        .await;
    assert_eq!(stale.unwrap().0, ["held"]);
    let rows = "SELECT count(*) FROM leasehold_locks WHERE name <> '~removed'";
    let rows: i64 = sqlx::query_scalar(rows).fetch_one(&pool).await.unwrap();
    assert_eq!(rows, 1);
    let again = lives.lock("7").acquire().await.unwrap();
    assert!(again.fencing_token().get() > ahead.cast_unsigned());
    again.release().await.unwrap();
    held.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_takes_no_writes_takes_no_locks() {
    let server = MariadbServer::start();
    let pool = pool(&server).await;
    let client = connect(&server.url()).await;
    sqlx::query("SET GLOBAL read_only = 1")
        .execute(&pool)
        .await
        .unwrap();
    let error = Client::connect(&server.url()).await.unwrap_err();
    assert_error(&error, ErrorKind::Unavailable, "read-only");
    sqlx::query("SET GLOBAL read_only = 0")
        .execute(&pool)
        .await
        .unwrap();
    cycle(&client.lock("x")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn each_mysql_connection_asks_the_password_callback() {
    let server = MariadbServer::start_with(&[]);
    server.sql("CREATE USER app IDENTIFIED BY 'first'; GRANT ALL ON test.* TO app");
    let (rotate, current) = tokio::sync::watch::channel("first".to_owned());
    let builder = patient().password_callback(move || {
        let password = current.borrow().clone();
        async { Ok::<_, std::io::Error>(password) }
    });
    let url = format!("mysql://app@{}/test", server.address());
    let client = builder.connect(&url).await.unwrap();
    let guard = client.lock("x").acquire().await.unwrap();
    let waiter = enqueue(&client, client.lock("x").with_wait(SOON)).await;
    rotate.send_replace("second".into());
    server.sql("ALTER USER app IDENTIFIED BY 'second'; KILL USER app");
    retry("reconnect", || client.ping()).await;
    guard.release().await.unwrap();
    waiter.await.unwrap().release().await.unwrap();
}
