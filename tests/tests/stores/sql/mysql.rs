//! MariaDB.

use leasehold::{
    backend::{
        CallContext,
        mysql::{Config, Mysql},
        register::Register,
    },
    fence,
};
use leasehold_testkit::{UnlessBusy, proxy::Proxy, servers::MariadbServer};
use leasehold_tests::topology::shared::mariadb;
use sqlx::{AssertSqlSafe, Connection, MySqlConnection, Row};
use tokio::task::JoinSet;

use super::*;
use crate::common::connect_with_defaults;

mod round_trips;

const PAGE: &str = include_str!("../../../../docs/stores/mysql.md");

/// One test's database, with an administrator's session.
struct Database {
    url: String,
    admin: MySqlConnection,
}

impl Database {
    async fn new(name: &str) -> Self {
        Self::on(mariadb().0, name).await
    }

    async fn on(server: &MariadbServer, name: &str) -> Self {
        let mut db = Self {
            url: format!("{}_{name}", server.url()),
            admin: MySqlConnection::connect(&server.url()).await.unwrap(),
        };
        db.run(&format!("CREATE DATABASE test_{name}; USE test_{name}"))
            .await;
        db
    }

    async fn run(&mut self, sql: &str) {
        let done = sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut self.admin);
        done.await.expect(sql);
    }

    async fn count(&mut self, rows: &str) -> i64 {
        let sql = sqlx::raw_sql(AssertSqlSafe(format!("SELECT count(*) FROM {rows}")));
        sql.fetch_one(&mut self.admin).await.unwrap().get(0)
    }

    async fn connections(&mut self) -> i64 {
        self.count("information_schema.processlist WHERE db = DATABASE()")
            .await
            - 1
    }

    async fn store(&self) -> Mysql {
        retry("connect", || {
            Mysql::connect(Config::from_url(&self.url).unwrap())
        })
        .await
    }

    async fn client(&self) -> Client {
        connect(&self.url).await
    }

    /// Fails the next `INSERT` or `UPDATE` of `name` with this error number.
    async fn fail_next(&mut self, verb: &str, name: &str, number: u16) {
        self.run(&format!(
            "DROP TABLE IF EXISTS calls; CREATE TABLE calls (id INT) ENGINE = MyISAM; \
             DROP TRIGGER IF EXISTS fail; \
             CREATE TRIGGER fail BEFORE {verb} ON leasehold_locks FOR EACH ROW \
             IF NEW.name = '{name}' AND NOT EXISTS (SELECT * FROM calls) THEN \
             INSERT INTO calls VALUES (1); \
             SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = {number}; END IF"
        ))
        .await;
    }
}

#[tokio::test]
async fn conflicts_are_retried_and_unknown_errors_are_transient() {
    let mut db = Database::new("errors").await;
    let store = db.store().await;
    for (verb, numbers, expected) in [
        ("UPDATE", &[1213, 1205, 1020, 1412, 3101][..], RETRIED),
        ("INSERT", &[1213, 1205], RETRIED),
        ("UPDATE", &[1047, 1290, 3032], NOT_EXECUTED),
        ("UPDATE", &[1053, 1180, 1317, 1969, 9001, 60000], UNKNOWN),
        ("INSERT", &[60000], NOT_EXECUTED),
        ("UPDATE", &[1054, 1406], INVALID),
        ("UPDATE", &[1142], DENIED),
    ] {
        for &number in numbers {
            let arm = async |name: &str| db.fail_next(verb, name, number).await;
            check_failure(&store, &format!("{verb} {number}"), expected, arm).await;
        }
    }
    db.fail_next("UPDATE", "a", 1213).await;
    let both = db
        .client()
        .await
        .lock_all(["a", "b"])
        .try_acquire()
        .await
        .unless_busy();
    assert!(both.unwrap().is_some());
}

#[tokio::test]
#[ignore = "slow"]
async fn the_documented_mysql_migration_is_enough() {
    let server = MariadbServer::start_with(&[]);
    let mut db = Database::on(&server, "migrated").await;
    db.run("CREATE USER app IDENTIFIED BY 'secret'").await;
    db.run(&documented_setup(PAGE)).await;
    let url = db.url.replace("root@", "app:secret@");
    let token = lock_and_release(&connect(&url).await, "x").await;
    assert_eq!(table_defect(&url).await, None);
    assert!(PAGE.contains(fence::sql::MYSQL.table));
    let mut session = MySqlConnection::connect(&url).await.unwrap();
    let claimed = fence::sqlx::claim(&mut session, "x", token).await;
    claimed.unwrap().commit().await.unwrap();
}

#[tokio::test]
async fn the_documented_statement_makes_tokens_jump() {
    let runbook = include_str!("../../../../docs/operations.md");
    let (_, statement) = runbook.rsplit_once("```sql").unwrap();
    let mut db = Database::new("announced").await;
    let before = lock_and_release(&db.client().await, "x").await.get();
    db.run(statement.split_once("```").unwrap().0.trim()).await;
    let after = lock_and_release(&db.client().await, "x").await.get();
    assert_eq!((after - before) >> 32, 1);
}

#[tokio::test]
async fn the_sweep_holds_no_lock_that_an_acquire_needs() {
    let mut db = Database::new("sweep").await;
    let (store, client) = (db.store().await, db.client().await);
    lock_and_release(&client, "hourly").await;
    // Stops the sweep after it has chosen its rows.
    db.run(
        "UPDATE leasehold_locks SET written = written - INTERVAL 1 HOUR; DO GET_LOCK('sweep', 0); \
         CREATE TRIGGER pause BEFORE UPDATE ON leasehold_locks FOR EACH ROW \
         IF NEW.name = '~removed' THEN DO GET_LOCK('sweep', 60); END IF",
    )
    .await;
    let sweep = tokio::spawn(async move { store.register().purge(CallContext::NORMAL).await });
    let paused = "information_schema.processlist WHERE db = DATABASE() AND state = 'User lock'";
    until("paused", async || db.count(paused).await == 1).await;
    let guard = client.lock("hourly").try_acquire().await.unwrap();
    db.run("DO RELEASE_LOCK('sweep')").await;
    sweep.await.unwrap().unwrap();
    guard.release().await.unwrap();
}

#[tokio::test]
async fn truncated_tables_keep_working() {
    let mut db = Database::new("truncate").await;
    let client = db.client().await;
    let before = lock_and_release(&client, "x").await;
    db.run("TRUNCATE leasehold_locks; TRUNCATE leasehold_news")
        .await;
    assert!(lock_and_release(&client, "x").await > before);
    // A new client puts this row back.
    db.client().await;
    assert_eq!(db.count("leasehold_locks WHERE name = '~removed'").await, 1);
}

#[tokio::test]
async fn clients_that_start_together_create_the_tables() {
    let db = Database::new("together").await;
    let start = |name: u32| {
        let url = db.url.clone();
        async move { lock_and_release(&connect(&url).await, &name.to_string()).await }
    };
    (0..12).map(start).collect::<JoinSet<_>>().join_all().await;
}

#[tokio::test]
async fn an_altered_table_is_reported_with_the_statement_that_fixes_it() {
    use {Reaction::*, Verdict::*};
    let mut db = Database::new("altered").await;
    assert_eq!(table_defect(&db.url).await, None);
    for (change, expected) in [
        ("DROP PRIMARY KEY", Refuses),
        ("DROP PRIMARY KEY, ADD PRIMARY KEY (name, version)", Refuses),
        ("DROP COLUMN token", Refuses),
        ("MODIFY token INT NOT NULL", Refuses),
        ("ENGINE = MyISAM", Reports(Danger)),
        ("MODIFY name VARCHAR(700) NOT NULL", Reports(Risk)),
        ("MODIFY name VARBINARY(100) NOT NULL", Reports(Risk)),
        ("MODIFY entry TEXT NOT NULL", Reports(Risk)),
        ("MODIFY written DATETIME NOT NULL", Reports(Risk)),
    ] {
        db.run(&format!(
            "TRUNCATE leasehold_locks; ALTER TABLE leasehold_locks {change}"
        ))
        .await;
        let (reaction, fix) = table_defect(&db.url).await.expect(change);
        assert_eq!(reaction, expected, "{change}");
        db.run(&fix).await;
        assert_eq!(table_defect(&db.url).await, None, "{change}");
    }
}

#[tokio::test]
async fn a_client_cut_off_in_a_transaction_does_not_block_the_name() {
    let mut db = Database::new("cut").await;
    let proxy = Proxy::start(mariadb().0.address()).await;
    let url = format!("{}_cut", mariadb().0.url_at(proxy.address()));
    let cut_off = connect_with_defaults(&url).await;
    db.run(
        "DO GET_LOCK('cut', 0); CREATE TRIGGER pause BEFORE UPDATE ON leasehold_locks FOR EACH ROW \
         IF NEW.name = 'b' THEN DO GET_LOCK('cut', 60); END IF",
    )
    .await;
    tokio::spawn(async move {
        cut_off
            .lock_all(["a", "b"])
            .try_acquire()
            .await
            .unless_busy()
    });
    let paused = "information_schema.processlist WHERE db = DATABASE() AND state = 'User lock'";
    until("paused", async || db.count(paused).await == 1).await;
    proxy.lose_client();
    db.run("DO RELEASE_LOCK('cut')").await;
    let other = db.client().await;
    let _guard = other.lock("a").with_wait(SOON).acquire().await.unwrap();
}

#[tokio::test]
async fn a_dropped_client_closes_its_connections_without_a_timer() {
    let mut db = Database::new("dropped").await;
    let client = crate::common::connect_here(&db.url).await;
    lock_and_release(&client, "x").await;
    // A running blocking task keeps the paused clock from advancing.
    tokio::time::pause();
    let (_done, waits) = std::sync::mpsc::channel::<()>();
    let limit = tokio::task::spawn_blocking(move || waits.recv_timeout(SOON));
    drop(client);
    while db.connections().await > 0 {
        assert!(!limit.is_finished(), "a connection stays open");
    }
}

#[tokio::test]
async fn session_defaults_of_the_server_do_not_matter() {
    let server = MariadbServer::start_with(&[]);
    let mut db = Database::on(&server, "defaults").await;
    db.run(
        "SET GLOBAL autocommit = 0, GLOBAL completion_type = CHAIN, GLOBAL sql_safe_updates = 1, \
         GLOBAL innodb_default_row_format = COMPACT, GLOBAL sql_mode = EMPTY_STRING_IS_NULL, \
         GLOBAL wait_timeout = 2, GLOBAL max_prepared_stmt_count = 0",
    )
    .await;
    let store = db.store().await;
    // Without the wait, a Galera node may serve a stale row.
    db.run(
        "CREATE TRIGGER causal BEFORE UPDATE ON leasehold_locks FOR EACH ROW \
         IF @@wsrep_sync_wait & 1 = 0 THEN SIGNAL SQLSTATE '45000'; END IF",
    )
    .await;
    until("closed", async || db.connections().await == 0).await;
    assert_eq!(attempt(&store, "after the idle timeout").await, Ok(()));

    let (holder, waiter) = (db.client().await, db.client().await);
    let _both = holder.lock_all(["a", "b"]).acquire().await.unwrap();
    let guard = holder.lock("x").acquire().await.unwrap();
    assert_eq!(db.count("leasehold_locks WHERE NOT is_free").await, 4);

    db.run("INSERT INTO leasehold_news VALUES (NULL, 'gone', '2020-01-01', 'old')")
        .await;
    let waits = enqueue(&holder, waiter.lock("x").with_wait(SOON)).await;
    guard.release().await.unwrap();
    let _next = waits.await.unwrap();
    let stale = "leasehold_news WHERE client = 'gone'";
    until("swept", async || db.count(stale).await == 0).await;
}

/// A short-lived process may exit right after its grant.
#[tokio::test]
async fn a_new_process_deletes_expired_notifications_while_it_waits() {
    let mut db = Database::new("expired_news").await;
    let (holder, waiter) = (db.client().await, db.client().await);
    let _guard = holder.lock("x").acquire().await.unwrap();
    db.run("INSERT INTO leasehold_news VALUES (NULL, 'gone', '2020-01-01', 'old')")
        .await;
    let _waiter = enqueue(&holder, waiter.lock("x")).await;
    until("deleted", async || db.count("leasehold_news").await == 0).await;
}

const EPOCH: &str = "UPDATE leasehold_locks SET entry = 'restored' WHERE name = '~removed'";

/// The floor as it is stored.
const STORED_FLOOR: &str = "leasehold_locks WHERE name = '~removed' AND is_free \
    AND token > TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) + 4000000000";

#[tokio::test]
async fn tokens_jump_once_for_an_announced_restore_and_the_floor_is_stored() {
    let mut db = Database::new("jump").await;
    let client = db.client().await;
    let first = lock_and_release(&client, "x").await.get();
    assert_eq!(db.count(STORED_FLOOR).await, 0);
    db.run(EPOCH).await;
    let start = |name: u32| {
        let url = db.url.clone();
        async move { lock_and_release(&connect(&url).await, &name.to_string()).await }
    };
    for token in (0..4).map(start).collect::<JoinSet<_>>().join_all().await {
        assert_eq!((token.get() - first) >> 32, 1);
    }
    assert_eq!(db.count(STORED_FLOOR).await, 1);

    // A client that has seen the jump notices its loss, although the server seems the same.
    let ahead = lock_and_release(&client, "x").await;
    db.run("UPDATE leasehold_locks SET version = 0, token = 0, entry = IF(name = 'x', '', entry)")
        .await;
    assert!(lock_and_release(&client, "y").await > ahead);

    db.run(&EPOCH.replace("restored", "server jumps 1000"))
        .await;
    let error = client
        .lock("x")
        .try_acquire()
        .await
        .unless_busy()
        .unwrap_err();
    assert!(error.to_string().contains("keeps changing"), "{error}");
}

#[tokio::test]
async fn a_connected_client_outlives_a_restore_and_dropped_tables() {
    let mut db = Database::new("restore").await;
    let client = db.client().await;
    let reader = client.rw_lock("doc").read().await.unwrap();
    // A table's creation time has whole seconds.
    db.run(
        "DO SLEEP(1); CREATE TABLE dump LIKE leasehold_locks; \
         INSERT INTO dump SELECT * FROM leasehold_locks",
    )
    .await;
    reader.release().await.unwrap();
    let lost = lock_and_release(&client, "doc").await;
    db.run("DROP TABLE leasehold_locks; RENAME TABLE dump TO leasehold_locks")
        .await;
    let reader = client.rw_lock("doc").read().await.unwrap();
    assert!(reader.fencing_token() > lost);

    db.run("DROP TABLE leasehold_locks, leasehold_news").await;
    assert!(lock_and_release(&client, "doc").await > reader.fencing_token());
}

/// A trigger cannot set `read_only`, so the server changes its id while a grant is under way.
#[tokio::test]
async fn a_write_that_commits_on_a_demoted_server_does_not_count() {
    let server = MariadbServer::start();
    let mut db = Database::on(&server, "demoted").await;
    let store = db.store().await;
    assert_eq!(attempt(&store, "warm").await, Ok(()));
    db.run(
        "CREATE TRIGGER moves BEFORE UPDATE ON leasehold_locks FOR EACH ROW \
         IF NEW.name = 'x' THEN SET GLOBAL server_id = 7; END IF",
    )
    .await;
    assert_eq!(attempt(&store, "x").await, UNKNOWN);

    let is_granted = async || attempt(&store, "y").await.is_ok();
    until("the grace period has ended", is_granted).await;
    db.run("SET GLOBAL read_only = 1").await;
    assert_eq!(attempt(&store, "z").await, NOT_EXECUTED);
    assert_eq!(db.count("leasehold_locks WHERE name = 'z'").await, 0);
}

/// The server's certificate comes from a CA that stands for a public one. The test runs again in a
/// child process, whose system roots are that CA.
#[tokio::test]
async fn the_ca_file_of_a_pool_is_the_only_trust_root() {
    use leasehold_testkit::servers::Authority;

    const WRONG_CA: &str = "LEASEHOLD_TEST_URL_WITH_WRONG_CA";
    let connect = async |url: &str| {
        let pool = sqlx::MySqlPool::connect_lazy(url).unwrap();
        Mysql::connect(Config::from_pool(&pool)).await
    };
    if let Ok(url) = std::env::var(WRONG_CA) {
        let refusal = connect(&url).await.unwrap_err().to_string();
        return assert!(refusal.contains("not signed by a trusted CA"), "{refusal}");
    }
    let (public, private) = (Authority::new(), Authority::new());
    let identity = public.server();
    let server = MariadbServer::start_with(&[
        &format!("--ssl-cert={}", identity.cert.display()),
        &format!("--ssl-key={}", identity.key.display()),
    ]);
    server.sql("CREATE USER app IDENTIFIED BY 'p@ss' REQUIRE SSL; GRANT ALL ON test.* TO app");
    let url = |authority: &Authority| {
        let (address, ca) = (server.address(), authority.ca().display().to_string());
        format!("mysql://app:p%40ss@{address}/test?ssl-mode=VERIFY_CA&ssl-ca={ca}")
    };
    connect(&url(&public)).await.unwrap();
    let child = std::process::Command::new(std::env::current_exe().unwrap())
        .arg("the_ca_file_of_a_pool_is_the_only_trust_root")
        .env(WRONG_CA, url(&private))
        .env("SSL_CERT_FILE", public.ca())
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&child.stdout);
    assert!(said.contains(" 1 passed"), "{said}");
}

/// A waiter can read a grant that no replica has acknowledged.
#[tokio::test]
async fn a_waiter_confirms_its_grant_on_a_semi_synchronous_server() {
    let server =
        MariadbServer::start_with(&["--log-bin", "--rpl-semi-sync-master-wait-no-slave=0"]);
    let db = Database::on(&server, "semi_sync").await;
    let (holder, waiter) = (db.client().await, db.client().await);
    until("an early start", async || {
        starts_early(&holder, &waiter, Duration::ZERO).await
    })
    .await;
    server.sql("SET GLOBAL rpl_semi_sync_master_enabled = 1");
    let (holder, waiter) = (db.client().await, db.client().await);
    // After a brief hold it polls the row, and after a longer one it reads a notification.
    for hold in [0, 0, 0, 600, 600].map(Duration::from_millis) {
        assert!(!starts_early(&holder, &waiter, hold).await, "{hold:?}");
    }
}
