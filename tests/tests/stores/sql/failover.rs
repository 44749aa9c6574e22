//! A write based on a read from another server fails, even if the row is the same on both.
//!
//! The old server may have granted the lock in between and lost that commit. The write would then
//! carry a fencing token no greater than the lost one.

use leasehold::backend::{
    CallContext, ClientId,
    mysql::{self, Mysql},
    postgres::{self, Postgres},
    register::{Change, Register, Written},
};
use leasehold_testkit::{
    proxy::Proxy,
    servers::{MariadbServer, PgBouncer, PostgresServer},
};

use crate::common::{retry, until};

const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

async fn versions(table: &impl Register<Version = i64>) -> Vec<i64> {
    until("the server answers", async || {
        table.read(CallContext::NORMAL, "a").await.is_ok()
    })
    .await;
    let mut versions = Vec::new();
    for key in KEYS {
        versions.push(
            table
                .open(CallContext::NORMAL, key)
                .await
                .unwrap()
                .unwrap()
                .version,
        );
    }
    versions
}

/// Updates and deletes, each with and without a notification, then updates two rows at once.
async fn write(table: &impl Register<Version = i64>, seen: &[i64]) -> Vec<Written<i64>> {
    let notifications = [(ClientId::new(1), "message".to_owned())];
    let change = |at: usize, is_free, notifications| Change {
        key: KEYS[at],
        seen: Some(&seen[at]),
        text: "entry",
        is_free,
        last_token: 1,
        notifications,
    };
    let mut outcomes = Vec::new();
    for changes in [
        vec![change(0, false, &[])],
        vec![change(1, true, &[])],
        vec![change(2, false, &notifications)],
        vec![change(3, true, &notifications)],
        vec![change(4, false, &[]), change(5, false, &[])],
    ] {
        outcomes.push(table.write(CallContext::NORMAL, &changes).await.unwrap());
    }
    outcomes
}

async fn only_fresh_reads_count(table: &impl Register<Version = i64>, stale: &[i64]) {
    let fresh = versions(table).await;
    assert_eq!(write(table, stale).await, vec![Written::Changed; 5]);
    let written = write(table, &fresh).await.into_iter();
    let written = written.flat_map(|outcome| match outcome {
        Written::Done(versions) => versions,
        Written::Changed => panic!("a fresh version was rejected"),
    });
    for (key, version) in KEYS.into_iter().zip(written) {
        let found = table.read(CallContext::NORMAL, key).await.unwrap();
        assert_eq!(found.map(|it| it.version), version, "{key}");
    }
}

#[tokio::test]
async fn no_write_spans_a_postgres_failover() {
    let primary = PostgresServer::start();
    let pooler = PgBouncer::start(&primary);
    let config = postgres::Config::from_url(&primary.url_at(pooler.address())).unwrap();
    let store = retry("connect", || Postgres::connect(config.clone())).await;
    let stale = versions(store.register()).await;
    let standby = primary.standby();
    standby.promote();
    pooler.switch(&primary, &standby);
    only_fresh_reads_count(store.register(), &stale).await;
}

/// To a client, a promoted replica is the same rows under another `server_id`.
async fn change_server_id(server: MariadbServer) {
    let proxy = Proxy::start(server.address()).await;
    let config = mysql::Config::from_url(&server.url_at(proxy.address())).unwrap();
    let store = retry("connect", || Mysql::connect(config.clone())).await;
    let stale = versions(store.register()).await;
    server.sql("SET GLOBAL server_id = 4294967295");
    proxy.refuse();
    let is_down = async || {
        store
            .register()
            .read(CallContext::NORMAL, "a")
            .await
            .is_err()
    };
    until("the old connection is closed", is_down).await;
    proxy.recover();
    only_fresh_reads_count(store.register(), &stale).await;
}

#[tokio::test]
async fn no_write_spans_a_mariadb_failover() {
    change_server_id(MariadbServer::start()).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn no_write_spans_a_mysql_failover() {
    change_server_id(MariadbServer::mysql(&[])).await;
}

/// As behind a proxy that keeps connections open. A multi-lock needs its parallel reads to agree.
#[tokio::test]
async fn connections_from_before_a_switchover_are_closed() {
    let server = MariadbServer::start();
    // It runs on this thread, so no read finishes before the others have taken a connection.
    let proxy = Proxy::start(server.address()).await;
    let config = mysql::Config::from_url(&server.url_at(proxy.address())).unwrap();
    let store = retry("connect", || Mysql::connect(config.clone())).await;
    let read = async || {
        store
            .register()
            .open(CallContext::NORMAL, "a")
            .await
            .unwrap()
            .unwrap()
            .version
    };
    let in_parallel = async || <[i64; 4]>::from(tokio::join!(read(), read(), read(), read()));
    let stale = versions(store.register()).await;
    assert_eq!(in_parallel().await, [stale[0]; 4]);
    server.sql("SET GLOBAL server_id = 2");
    assert_eq!(
        write(store.register(), &stale).await,
        vec![Written::Changed; 5]
    );
    assert!(!in_parallel().await.contains(&stale[0]));
}

/// The former server stays writable, so only a new connection shows that the address has moved.
#[tokio::test]
#[ignore = "slow"]
async fn connections_to_a_former_address_are_closed() {
    let (old, new) = (MariadbServer::start(), MariadbServer::start());
    new.sql("SET GLOBAL server_id = 2");
    let proxy = Proxy::start(old.address()).await;
    let config = mysql::Config::from_url(&old.url_at(proxy.address())).unwrap();
    let store = retry("connect", || Mysql::connect(config.clone())).await;
    store
        .register()
        .open(CallContext::NORMAL, "a")
        .await
        .unwrap();
    proxy.redirect(new.address());
    let is_old = async || {
        matches!(
            store.register().read(CallContext::NORMAL, "a").await,
            Ok(Some(_))
        )
    };
    let in_parallel =
        async || <[bool; 4]>::from(tokio::join!(is_old(), is_old(), is_old(), is_old()));
    until("a new connection", async || {
        in_parallel().await != [true; 4]
    })
    .await;
    assert_eq!(in_parallel().await, [false; 4]);
}
