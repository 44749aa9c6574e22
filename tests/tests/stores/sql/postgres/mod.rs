//! PostgreSQL.

use std::{sync::OnceLock, time::Duration};

use leasehold::backend::{
    CallContext,
    postgres::{Config, Postgres},
};
use leasehold_testkit::servers::PostgresServer;
use sqlx::{AssertSqlSafe, Connection, PgConnection, Row};
use tokio::task::JoinSet;

use super::*;

mod claims;
mod cleartext;
mod fleet;
mod notifications;
mod schemas;
mod startup;
mod tokens;

/// One test's database, with an administrator's session.
struct Database {
    url: String,
    admin: PgConnection,
}

impl Database {
    async fn new(name: &str) -> Self {
        static SERVER: OnceLock<PostgresServer> = OnceLock::new();
        let server = SERVER.get_or_init(PostgresServer::start);
        let mut db = Self {
            url: format!("postgres://postgres@{}/{name}", server.address()),
            admin: PgConnection::connect(&server.url()).await.unwrap(),
        };
        db.run(&format!("CREATE DATABASE {name}")).await;
        db.admin = PgConnection::connect(&db.url).await.unwrap();
        db
    }

    async fn run(&mut self, sql: &str) {
        let done = sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut self.admin);
        done.await.expect(sql);
    }

    async fn number(&mut self, sql: &str) -> u64 {
        let row = sqlx::raw_sql(AssertSqlSafe(sql)).fetch_one(&mut self.admin);
        row.await.expect(sql).get::<i64, _>(0).cast_unsigned()
    }

    async fn store(&self) -> Postgres {
        retry("connect", || {
            Postgres::connect(Config::from_url(&self.url).unwrap())
        })
        .await
    }

    /// With a short call timeout.
    async fn impatient_store(&self, url: &str) -> Postgres {
        let config = Config::from_url(url).unwrap();
        let config = config.with_call_timeout(Duration::from_millis(500));
        retry("connect", || Postgres::connect(config.clone())).await
    }

    /// How many other sessions are running a query.
    async fn busy_backends(&mut self) -> u64 {
        self.number(
            "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() \
             AND state = 'active' AND backend_type = 'client backend' AND pid <> pg_backend_pid()",
        )
        .await
    }

    async fn client(&self) -> Client {
        connect(&self.url).await
    }

    /// Runs `body` before each `INSERT` or `UPDATE` of the lock table.
    async fn before(&mut self, verb: &str, body: &str) {
        self.run(&format!(
            "DROP FUNCTION IF EXISTS hook CASCADE; \
             CREATE FUNCTION hook() RETURNS trigger LANGUAGE plpgsql \
             AS $$ BEGIN {body}; RETURN NEW; END $$; \
             CREATE TRIGGER hook BEFORE {verb} ON leasehold.locks \
             FOR EACH ROW EXECUTE FUNCTION hook()"
        ))
        .await;
    }
}

#[tokio::test]
async fn conflicts_are_retried_and_unknown_errors_are_transient() {
    let mut db = Database::new("errors").await;
    let store = db.store().await;
    for (verb, codes, expected) in [
        ("UPDATE", &["40001", "40P01"][..], RETRIED),
        ("INSERT", &["40001", "40P01"], RETRIED),
        (
            "UPDATE",
            &["25006", "25P03", "54000", "55P03", "57014", "57P05"],
            NOT_EXECUTED,
        ),
        (
            "UPDATE",
            &["08006", "40003", "57P01", "58000", "ZZ999"],
            UNKNOWN,
        ),
        ("INSERT", &["ZZ999"], UNKNOWN),
        ("UPDATE", &["22001", "42703"], INVALID),
        ("UPDATE", &["3F000", "42P01"], RETRIED),
        ("UPDATE", &["42501"], DENIED),
    ] {
        for code in codes {
            check_failure(&store, &format!("{verb} {code}"), expected, async |name| {
                db.run("DROP SEQUENCE IF EXISTS calls; CREATE SEQUENCE calls")
                    .await;
                // A sweep in the background writes to the table too.
                let once = format!(
                    "IF NEW.name = '{name}' THEN \
                     IF nextval('calls') = 1 THEN RAISE SQLSTATE '{code}'; END IF; END IF"
                );
                db.before(verb, &once).await;
            })
            .await;
        }
    }
}

/// After a switchover, open connections lead to the former primary, and new ones to the current.
#[tokio::test]
async fn a_connection_that_becomes_read_only_is_replaced() {
    let mut db = Database::new("demoted").await;
    let store = db.store().await;
    db.run("CREATE TABLE public.demoted AS SELECT pid FROM pg_stat_activity")
        .await;
    let refuse =
        "IF pg_backend_pid() IN (TABLE public.demoted) THEN RAISE SQLSTATE '25006'; END IF";
    db.before("UPDATE", refuse).await;
    assert_eq!(attempt(&store, "refused").await, NOT_EXECUTED);
    assert_eq!(attempt(&store, "granted").await, Ok(()));
}

#[tokio::test]
async fn grants_commit_synchronously_at_read_committed_whatever_the_defaults() {
    let mut db = Database::new("defaults").await;
    db.run("ALTER DATABASE defaults SET default_transaction_isolation = serializable")
        .await;
    for (default, used) in [
        ("off", "on"),
        ("local", "on"),
        ("remote_apply", "remote_apply"),
    ] {
        db.run(&format!(
            "ALTER DATABASE defaults SET synchronous_commit = {default}"
        ))
        .await;
        let store = db.store().await;
        let check = format!(
            "ASSERT current_setting('synchronous_commit') = '{used}'; \
             ASSERT current_setting('transaction_isolation') = 'read committed'"
        );
        db.before("UPDATE", &check).await;
        // Later ones rely on the session's settings.
        for name in (0..20).map(|it| format!("{default} {it}")) {
            assert_eq!(attempt(&store, &name).await, Ok(()), "{name}");
        }
    }
    // Operators fence a former primary this way.
    db.run("ALTER DATABASE defaults SET default_transaction_read_only = on")
        .await;
    let error = patient().connect(&db.url).await.unwrap_err();
    assert!(error.to_string().contains("read-only"), "{error}");
}

/// The database goes back to an earlier state, as after a failover or a restore.
#[tokio::test]
async fn fencing_tokens_rise_after_lost_commits() {
    let mut db = Database::new("restored").await;
    let client = db.client().await;
    for idle_micros in [0, 3_600_000_000_u64] {
        let guard = client.lock("stale row").acquire().await.unwrap();
        db.run("CREATE TABLE backup AS SELECT * FROM leasehold.locks WHERE name <> '~epoch'")
            .await;
        let sequence = db.number("SELECT last_value FROM leasehold.numbers").await - idle_micros;
        guard.release().await.unwrap();
        for _ in 0..3 {
            lock_and_release(&db.client().await, "no row").await;
        }
        let lost = lock_and_release(&client, "stale row").await;
        db.run(&format!(
            "INSERT INTO leasehold.locks TABLE backup; DROP TABLE backup; \
             UPDATE leasehold.locks SET entry = regexp_replace(entry, '(exclusive \\S+) \\d+', '\\1 0'); \
             SELECT setval('leasehold.numbers', {sequence})"
        ))
        .await;
        let after = db.client().await;
        for name in ["stale row", "no row"] {
            let token = lock_and_release(&after, name).await;
            assert!(token > lost, "{name}: {token} after {lost}");
            // The sequence itself has moved past the token.
            let next = db.number("SELECT last_value + 64 FROM leasehold.numbers");
            assert!(next.await > token.get());
        }
    }
    let ahead = db
        .number("SELECT setval('leasehold.numbers', 4000000000000000)")
        .await;
    assert!(lock_and_release(&db.client().await, "x").await.get() > ahead);
}

#[tokio::test]
async fn the_documented_migration_is_enough() {
    let page = include_str!("../../../../../docs/stores/postgres.md");
    let mut db = Database::new("migrated").await;
    // All databases of the server share their roles, and another test has `app`.
    db.run("CREATE ROLE migrated LOGIN").await;
    let setup = documented_setup(page).replace("TO app;", "TO migrated;");
    db.run(&setup).await;
    let url = db.url.replace("postgres@", "migrated@");
    let token = lock_and_release(&connect(&url).await, "x").await;
    assert_eq!(table_defect(&url).await, None);
    assert!(page.contains(leasehold::fence::sql::POSTGRES.table));
    let mut session = PgConnection::connect(&url).await.unwrap();
    let claimed = leasehold::fence::sqlx::claim(&mut session, "x", token).await;
    claimed.unwrap().commit().await.unwrap();
}

#[tokio::test]
async fn the_table_is_created_in_an_existing_schema() {
    let mut db = Database::new("schemas").await;
    db.run("CREATE ROLE app LOGIN; CREATE SCHEMA own AUTHORIZATION app")
        .await;
    db.run("REVOKE CREATE ON SCHEMA public FROM PUBLIC").await;
    let url = db.url.replace("postgres@", "app@");
    let start = |name: u32| {
        let url = format!("{url}?schema=own");
        async move { lock_and_release(&connect(&url).await, &name.to_string()).await }
    };
    (0..12).map(start).collect::<JoinSet<_>>().join_all().await;

    let public = format!("{url}?leasehold_schema=public");
    let error = patient().connect(&public).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
    db.run(error.hint().unwrap().split_once('\n').unwrap().1)
        .await;
    assert_eq!(table_defect(&public).await, None);

    db.run("REVOKE UPDATE ON numbers FROM app; SELECT setval('numbers', 1)")
        .await;
    lock_and_release(&connect(&public).await, "x").await;
    let (reaction, fix) = table_defect(&public).await.unwrap();
    assert_eq!(reaction, Reaction::Reports(Verdict::Risk));
    db.run(&fix).await;
    assert_eq!(table_defect(&public).await, None);
}

#[tokio::test]
async fn an_altered_table_is_reported_with_the_statement_that_fixes_it() {
    use {Reaction::*, Verdict::*};
    let mut db = Database::new("altered").await;
    assert_eq!(table_defect(&db.url).await, None);
    db.run("SET search_path = leasehold; DROP VIEW who").await;
    for (change, expected) in [
        ("ALTER TABLE locks DROP CONSTRAINT locks_pkey", Refuses),
        ("ALTER TABLE locks SET UNLOGGED", Reports(Danger)),
        (
            "ALTER TABLE locks ALTER name TYPE varchar(100)",
            Reports(Risk),
        ),
        (
            "ALTER TABLE locks ALTER entry TYPE varchar(999)",
            Reports(Risk),
        ),
        ("ALTER SEQUENCE numbers INCREMENT BY 1", Refuses),
        ("ALTER SEQUENCE numbers CACHE 20", Refuses),
        ("DROP SEQUENCE numbers", Refuses),
        ("ALTER TABLE locks ALTER version TYPE int USING 0", Refuses),
    ] {
        db.run(change).await;
        let (reaction, fix) = table_defect(&db.url).await.expect(change);
        assert_eq!(reaction, expected, "{change}");
        db.run(&fix).await;
        assert_eq!(table_defect(&db.url).await, None, "{change}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn queries_that_never_end_occupy_two_backends() {
    let mut db = Database::new("stuck").await;
    let store = db.impatient_store(&db.url).await;
    db.before("INSERT", "PERFORM pg_sleep(600)").await;
    for name in 0..6 {
        assert!(attempt(&store, &name.to_string()).await.is_err());
    }
    let failure = store.ping(CallContext::NORMAL).await.unwrap_err();
    assert!(failure.message().contains("timed out"), "{failure}");
    until("only two are left", async || db.busy_backends().await <= 2).await;
    db.run("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND datname = 'stuck'")
        .await;
    retry("it recovers", || store.ping(CallContext::NORMAL)).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_slow_commit_renews_the_lock_and_keeps_its_connection_until_the_timeout() {
    let mut db = Database::new("slow_commit").await;
    let client = crate::common::connect_with_defaults(&db.url).await;
    let guard = client.lock("x").acquire().await.unwrap();
    let oldest = "SELECT pid::int8 FROM pg_stat_activity WHERE datname = 'slow_commit' \
        AND starts_with(query, '/* leasehold') ORDER BY backend_start LIMIT 1";
    let first = db.number(oldest).await;
    for seconds in [3, 7] {
        assert_eq!(db.number(oldest).await, first);
        db.before("UPDATE", &format!("PERFORM pg_sleep({seconds})"))
            .await;
        let deadline = guard.deadline();
        until("it is renewed", async || {
            guard.check().unwrap();
            guard.deadline() > deadline
        })
        .await;
        until("it is idle", async || db.busy_backends().await == 0).await;
    }
}
