//! How many requests a connected client sends, and the checks that share them.
//!
//! A loaded machine adds hedged requests, so a count must be reached in one of several tries.

use std::time::Duration;

use leasehold::backend::CallContext;
use leasehold_testkit::proxy::Fault;
use tokio::time::sleep;

use super::*;

/// A database whose URL leads through the proxy.
async fn proxied(server: &MariadbServer, name: &str) -> (Database, Proxy) {
    let mut db = Database::on(server, name).await;
    let proxy = Proxy::start(server.address()).await;
    db.url = format!("{}_{name}", server.url_at(proxy.address()));
    (db, proxy)
}

/// Whether more than `limit` requests are sent during `work`.
async fn exceeds(proxy: &Proxy, limit: usize, work: impl Future + Send) -> bool {
    proxy.inject(Fault::ReplyLost, limit);
    work.await;
    let was_hit = proxy.was_hit();
    proxy.recover();
    was_hit
}

#[tokio::test]
async fn a_new_name_takes_two_round_trips_also_after_a_pause() {
    count_new_names(mariadb().0).await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn a_new_name_takes_two_round_trips_on_mysql() {
    count_new_names(&MariadbServer::mysql(&[])).await;
}

async fn count_new_names(server: &MariadbServer) {
    let (db, proxy) = proxied(server, "new_name").await;
    let (store, mut tries) = (db.store().await, 0);
    // The second outlasts a connection's ping and the check for a restore.
    for pause in [0, 1100].map(Duration::from_millis) {
        until("two round trips", async || {
            tries += 1;
            let _ = attempt(&store, "warm").await;
            sleep(pause).await;
            let mut outcome = UNKNOWN;
            let acquire = async { outcome = attempt(&store, &tries.to_string()).await };
            !exceeds(&proxy, 2, acquire).await && outcome.is_ok()
        })
        .await;
    }
}

/// Without the wait, a Galera node may serve a stale row.
#[tokio::test]
async fn the_first_request_of_a_connection_has_wsrep_sync_wait() {
    let server = MariadbServer::start_with(&[]);
    let (mut db, proxy) = proxied(&server, "first_request").await;
    let store = db.store().await;
    db.run(
        "CREATE TRIGGER causal BEFORE INSERT ON leasehold_locks FOR EACH ROW \
         IF @@wsrep_sync_wait & 1 = 0 THEN SIGNAL SQLSTATE '45000'; END IF",
    )
    .await;
    proxy.cut();
    until("closed", async || db.connections().await == 0).await;
    // It finds the connection closed.
    let _ = store.register().read(CallContext::NORMAL, "x").await;
    assert_eq!(attempt(&store, "x").await, Ok(()));
}

/// The dump may contain the same name, and would fail on a duplicate key.
#[tokio::test]
async fn no_row_is_inserted_into_a_table_that_is_being_restored() {
    let mut db = Database::new("restoring").await;
    let store = db.store().await;
    db.run(
        "TRUNCATE leasehold_locks; CREATE TRIGGER early BEFORE INSERT ON leasehold_locks FOR EACH ROW \
         IF NEW.name = 'x' AND NOT EXISTS (SELECT 1 FROM leasehold_locks) \
         THEN SIGNAL SQLSTATE '45000'; END IF",
    )
    .await;
    assert_eq!(attempt(&store, "x").await, Ok(()));
}

/// It would lock the row, and could wait for replicas.
#[tokio::test]
async fn no_insert_runs_for_a_name_that_has_a_row() {
    let mut db = Database::new("has_row").await;
    lock_and_release(&db.client().await, "x").await;
    db.fail_next("INSERT", "x", 1142).await;
    assert_eq!(attempt(&db.store().await, "x").await, Ok(()));
}

#[tokio::test]
#[ignore = "slow"]
async fn only_a_waiter_polls_eagerly() {
    let (db, proxy) = proxied(mariadb().0, "polls").await;
    let client = db.client().await;
    let _guard = client.lock("x").acquire().await.unwrap();
    assert!(!exceeds(&proxy, 8, sleep(Duration::from_secs(3))).await);
    let _waiter = enqueue(&client, client.lock("x").with_wait(SOON)).await;
    assert!(exceeds(&proxy, 8, sleep(Duration::from_secs(2))).await);
}

#[tokio::test]
#[ignore = "slow"]
async fn one_caller_shares_its_connection_with_the_polls() {
    let (mut db, proxy) = proxied(mariadb().0, "sharing").await;
    proxy.delay(Duration::from_millis(20));
    until("one connection", async || {
        let client = db.client().await;
        for _ in 0..20 {
            client.ping().await.unwrap();
            sleep(Duration::from_millis(110)).await;
            client.ping().await.unwrap();
            sleep(Duration::from_millis(30)).await;
        }
        db.connections().await == 1
    })
    .await;
}
