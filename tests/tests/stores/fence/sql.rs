//! What holders of one resource do to each other in a SQL database, and what its table can lack.

use std::time::Duration;

use leasehold::{
    Client, FencingToken, Guard, Ttl,
    fence::{Error, Pass, postgres as fence_postgres, sqlx as fence},
};
use leasehold_testkit::{proxy::Proxy, servers::MariadbServer};
use leasehold_tests::topology::shared;
use sqlx::{Connection, Executor, MySqlConnection, PgConnection};
use tokio::time::{sleep, timeout};
use tokio_postgres::NoTls;

use super::fixture::{Fixture, mariadb, postgres, run, token};

/// Far more than any of this takes.
const PATIENCE: Duration = Duration::from_secs(60);

/// A holder of the lock `a`.
async fn holder() -> Guard {
    let client = Client::connect("memory:").await.unwrap();
    let lock = client.lock("a").with_ttl(10 * PATIENCE);
    lock.acquire().await.unwrap()
}

/// The pass of `guard`, with an idle timeout of one second.
fn impatient(guard: &Guard) -> Pass {
    Pass::from(guard).with_idle_timeout(Duration::from_secs(1))
}

fn invalid(error: &Error, reason: &str, hint: &str) {
    std::assert_matches!(error, Error::Invalid { .. });
    assert!(error.to_string().contains(reason), "{error}");
    assert!(error.hint().unwrap().contains(hint), "{error:?}");
}

/// What differs between the databases, as SQL.
struct Dialect {
    server: fn() -> Fixture,
    /// A table `fences` that somebody made from memory.
    nullable: &'static str,
    /// Makes the table lose what is written.
    loses: &'static [&'static str],
    repeatable_read: &'static str,
    /// How many transactions wait for another.
    waiting: &'static str,
    /// For how long the server listens to a silent transaction.
    limit: &'static str,
}

const POSTGRES: Dialect = Dialect {
    server: postgres,
    nullable: "CREATE TABLE fences (resource text PRIMARY KEY, fence bigint)",
    loses: &[
        "CREATE FUNCTION lose() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'",
        "CREATE TRIGGER lose BEFORE INSERT ON fences FOR EACH ROW EXECUTE FUNCTION lose()",
    ],
    repeatable_read: "SET default_transaction_isolation = 'repeatable read'",
    waiting: "SELECT count(*) FROM pg_locks WHERE NOT granted",
    limit: "SELECT current_setting('idle_in_transaction_session_timeout')",
};

const MARIADB: Dialect = Dialect {
    server: mariadb,
    nullable: "CREATE TABLE fences (resource VARBINARY(512) PRIMARY KEY, fence BIGINT)",
    // Cuts short what is too long.
    loses: &["SET sql_mode = ''"],
    repeatable_read: "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ",
    // Not `innodb_trx`: it is a cache, refreshed only after 100 ms without a read.
    waiting: "SELECT CAST(variable_value AS SIGNED) FROM information_schema.global_status \
              WHERE variable_name = 'Innodb_row_lock_current_waits'",
    limit: "SELECT CAST(@@wait_timeout AS CHAR)",
};

/// An empty database of this name, and the server that has it.
macro_rules! database {
    ($dialect:ident, $connection:ty, $name:ident) => {{
        let server = ($dialect.server)();
        let (base, _) = server.place.rsplit_once('/').unwrap();
        let url = format!("{base}/{}", stringify!($name));
        run(async {
            let mut database = <$connection>::connect(&server.place).await.unwrap();
            let create = concat!("CREATE DATABASE ", stringify!($name));
            database.execute(create).await.unwrap();
        });
        (server, url)
    }};
}

macro_rules! tests {
    ($kind:ident, $dialect:ident, $connection:ty) => {
        mod $kind {
            use super::*;

            async fn connect(url: &str) -> $connection {
                <$connection>::connect(url).await.unwrap()
            }

            #[test]
            fn a_holder_that_is_stopped_in_its_transaction_blocks_nobody_for_long() {
                let (_server, url) = database!($dialect, $connection, stopped);
                run(async {
                    let (mut old, mut new) = (connect(&url).await, connect(&url).await);
                    fence::prepare(&mut old).await.unwrap();
                    let guard = holder().await;
                    // All that a server notices of a stopped process is that it says nothing.
                    let stopped = fence::claim(&mut old, "a", impatient(&guard));
                    let stopped = stopped.await.unwrap();
                    let next = fence::claim(&mut new, "a", FencingToken::MAX);
                    let _ = timeout(PATIENCE, next).await.unwrap().unwrap();
                    stopped.commit().await.unwrap_err();
                });
            }

            #[test]
            fn a_healthy_holder_commits_a_transaction_that_was_idle_for_longer_than_its_ttl() {
                let (_server, url) = database!($dialect, $connection, healthy);
                run(async {
                    let mut database = connect(&url).await;
                    fence::prepare(&mut database).await.unwrap();
                    let ttl = Ttl::from_millis(1000).unwrap();
                    let pass = Pass::from(token(34)).with_ttl(ttl);
                    let claimed = fence::claim(&mut database, "a", pass).await.unwrap();
                    sleep(2 * ttl.get()).await;
                    claimed.commit().await.unwrap();
                });
            }

            #[test]
            fn the_limit_on_silence_ends_with_the_transaction() {
                let (_server, url) = database!($dialect, $connection, limited);
                run(async {
                    let mut database = connect(&url).await;
                    fence::prepare(&mut database).await.unwrap();
                    let limit = async |database: &mut $connection| -> String {
                        let query = sqlx::query_scalar($dialect.limit);
                        query.fetch_one(database).await.unwrap()
                    };
                    let before = limit(&mut database).await;
                    let guard = holder().await;
                    for commits in [true, false] {
                        let claim = fence::claim(&mut database, "a", &guard);
                        let mut claimed = claim.await.unwrap();
                        assert_ne!(limit(&mut claimed).await, before);
                        let ended = match commits {
                            true => claimed.commit().await,
                            false => claimed.rollback().await,
                        };
                        ended.unwrap();
                        assert_eq!(limit(&mut database).await, before);
                    }
                    let next = fence::claim(&mut database, "a", FencingToken::MAX);
                    next.await.unwrap().commit().await.unwrap();
                    let late = fence::claim(&mut database, "a", &guard).await;
                    assert!(late.unwrap_err().is_stale());
                    assert_eq!(limit(&mut database).await, before, "after a refusal");
                });
            }

            #[test]
            fn under_repeatable_read_a_successor_sees_what_it_waited_for() {
                let (_server, url) = database!($dialect, $connection, repeatable);
                run(async {
                    let (mut old, mut new) = (connect(&url).await, connect(&url).await);
                    fence::prepare(&mut old).await.unwrap();
                    old.execute("CREATE TABLE totals (total int)")
                        .await
                        .unwrap();
                    old.execute("INSERT INTO totals VALUES (1)").await.unwrap();
                    new.execute($dialect.repeatable_read).await.unwrap();
                    // Whether the row is there at first makes a difference to some.
                    for number in [33, 35] {
                        let claim = fence::claim(&mut old, "a", token(number));
                        let mut claimed = claim.await.unwrap();
                        let raise = "UPDATE totals SET total = total + 1";
                        claimed.execute(raise).await.unwrap();
                        let before = async {
                            let mut third = connect(&url).await;
                            let waiting = || sqlx::query_scalar::<_, i64>($dialect.waiting);
                            while waiting().fetch_one(&mut third).await.unwrap() == 0 {
                                sleep(Duration::from_millis(20)).await;
                            }
                            claimed.commit().await.unwrap();
                        };
                        let next = async {
                            let claim = fence::claim(&mut new, "a", token(number + 1));
                            let mut claimed = claim.await.unwrap();
                            let read = sqlx::query_scalar::<_, i32>("SELECT total FROM totals");
                            let total = read.fetch_one(&mut **claimed).await.unwrap();
                            claimed.execute(raise).await.unwrap();
                            claimed.commit().await.unwrap();
                            total
                        };
                        let both = async { tokio::join!(before, next).1 };
                        let total = timeout(PATIENCE, both).await.unwrap();
                        assert_eq!(total, i32::try_from(number).unwrap() - 31);
                    }
                });
            }

            #[test]
            fn where_no_number_is_kept_anybody_is_the_first() {
                let (_server, url) = database!($dialect, $connection, nullable);
                run(async {
                    let mut database = connect(&url).await;
                    database.execute($dialect.nullable).await.unwrap();
                    let row = "INSERT INTO fences (resource) VALUES ('a')";
                    database.execute(row).await.unwrap();
                    let first = fence::claim(&mut database, "a", token(34)).await;
                    first.unwrap().commit().await.unwrap();
                    let late = fence::claim(&mut database, "a", token(33)).await;
                    assert_eq!(late.unwrap_err().seen(), Some(token(34)));
                });
            }

            #[test]
            fn a_missing_table_is_told_with_the_statement_that_creates_it() {
                let (_server, url) = database!($dialect, $connection, tableless);
                run(async {
                    let mut database = connect(&url).await;
                    let claim = fence::claim(&mut database, "a", token(34)).await;
                    invalid(&claim.unwrap_err(), "no table", "CREATE TABLE");
                    fence::prepare(&mut database).await.unwrap();
                    let _ = fence::claim(&mut database, "a", token(34)).await.unwrap();
                });
            }

            #[test]
            fn a_table_that_keeps_no_mark_lets_nobody_in() {
                let (_server, url) = database!($dialect, $connection, rowless);
                run(async {
                    let mut database = connect(&url).await;
                    fence::prepare(&mut database).await.unwrap();
                    for statement in $dialect.loses {
                        database.execute(*statement).await.unwrap();
                    }
                    let claim = fence::claim(&mut database, &"a".repeat(600), token(34)).await;
                    invalid(&claim.unwrap_err(), "has no row", "too long");
                });
            }

            #[test]
            fn a_claim_begins_its_own_transaction() {
                let server = ($dialect.server)();
                run(async {
                    let mut database = connect(&server.place).await;
                    let mut own = database.begin().await.unwrap();
                    let claim = fence::claim(&mut *own, "a", token(34)).await;
                    invalid(&claim.unwrap_err(), "in a transaction", "commit it first");
                });
            }
        }
    };
}

tests!(postgres_sqlx, POSTGRES, PgConnection);
tests!(mariadb_sqlx, MARIADB, MySqlConnection);

#[test]
fn only_the_option_loosens_the_idle_timeout_of_the_database() {
    let (postgres, mariadb) = (postgres(), MariadbServer::start());
    macro_rules! limits {
        ($dialect:ident, $connection:ty, $url:expr, $stricter:literal) => {{
            let mut database = <$connection>::connect($url).await.unwrap();
            database.execute($stricter).await.unwrap();
            fence::prepare(&mut database).await.unwrap();
            let default = Pass::from(token(34)).with_ttl(Ttl::DEFAULT);
            let mut limits: Vec<String> = Vec::new();
            for pass in [default.clone(), default.with_idle_timeout(10 * PATIENCE)] {
                let mut claimed = fence::claim(&mut database, "strict", pass).await.unwrap();
                let limit = sqlx::query_scalar($dialect.limit);
                limits.push(limit.fetch_one(&mut **claimed).await.unwrap());
                claimed.commit().await.unwrap();
            }
            limits
        }};
    }
    run(async {
        let limits = limits!(
            POSTGRES,
            PgConnection,
            &postgres.place,
            "SET idle_in_transaction_session_timeout = '2min'"
        );
        assert_eq!(limits, ["2min", "10min"]);
        let limits = limits!(
            MARIADB,
            MySqlConnection,
            &mariadb.url(),
            "SET GLOBAL wait_timeout = 120"
        );
        assert_eq!(limits, ["120", "600"]);
    });
}

/// The claim writes its row although no reply arrives after that to the driver's own `BEGIN`.
#[test]
fn tokio_postgres_claims_in_one_round_trip() {
    const WRITERS: &str = "SELECT count(*) FROM pg_stat_activity \
                           WHERE datname = current_database() AND backend_xid IS NOT NULL \
                           AND query LIKE 'INSERT INTO fences%'";
    let (_server, url) = database!(POSTGRES, PgConnection, one_round_trip);
    let address = shared::postgres().0.address();
    run(async {
        let mut observer = PgConnection::connect(&url).await.unwrap();
        fence::prepare(&mut observer).await.unwrap();
        let proxy = Proxy::start(address).await;
        let behind = url.replace(&address.to_string(), &proxy.address().to_string());
        let (mut client, connection) = tokio_postgres::connect(&behind, NoTls).await.unwrap();
        tokio::spawn(connection);
        let pass = Pass::from(token(34)).with_ttl(Ttl::DEFAULT);
        proxy.swallow_replies_to("ROLLBACK; BEGIN");
        let written = async {
            let writers = || sqlx::query_scalar::<_, i64>(WRITERS);
            while writers().fetch_one(&mut observer).await.unwrap() == 0 {
                sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::select! {
            biased;
            claim = fence_postgres::claim(&mut client, "a", pass) => panic!("{claim:?}"),
            written = timeout(PATIENCE, written) => written.unwrap(),
        }
    });
}

#[test]
fn replicas_create_the_table_together() {
    let (_server, url) = database!(POSTGRES, PgConnection, replicas);
    run(async {
        let connect = async || PgConnection::connect(&url).await.unwrap();
        let mut first = connect().await;
        let mut second = connect().await;
        let mut observer = connect().await;
        let (third, connection) = tokio_postgres::connect(&url, NoTls).await.unwrap();
        tokio::spawn(connection);
        first.execute("BEGIN").await.unwrap();
        second.execute("BEGIN").await.unwrap();
        fence::prepare(&mut first).await.unwrap();
        let commit = async {
            let waiting = || sqlx::query_scalar::<_, i64>(POSTGRES.waiting);
            while waiting().fetch_one(&mut observer).await.unwrap() < 2 {
                sleep(Duration::from_millis(20)).await;
            }
            first.execute("COMMIT").await.unwrap();
        };
        let (inside, outside, committed) = tokio::join!(
            fence::prepare(&mut second),
            fence_postgres::prepare(&third),
            timeout(PATIENCE, commit),
        );
        committed.unwrap();
        inside.and(outside).unwrap();
        second.execute("SELECT FROM fences; COMMIT").await.unwrap();

        let without_plpgsql = "BEGIN; DROP TABLE fences; DROP EXTENSION plpgsql CASCADE";
        second.execute(without_plpgsql).await.unwrap();
        fence::prepare(&mut second).await.unwrap();
        second
            .execute("SELECT FROM fences; ROLLBACK")
            .await
            .unwrap();
        third.batch_execute(without_plpgsql).await.unwrap();
        fence_postgres::prepare(&third).await.unwrap();
    });
}

/// The same statements, sent in another way.
#[test]
fn tokio_postgres_knows_missing_tables_stopped_holders_and_repeatable_read() {
    let (_server, url) = database!(POSTGRES, PgConnection, other_client);
    run(async {
        let connect = async || {
            let (client, connection) = tokio_postgres::connect(&url, NoTls).await.unwrap();
            tokio::spawn(connection);
            client
        };
        let (mut old, mut new) = (connect().await, connect().await);
        let guard = holder().await;
        let claim = fence_postgres::claim(&mut old, "a", &guard).await;
        invalid(&claim.unwrap_err(), "no table", "CREATE TABLE");
        fence_postgres::prepare(&old).await.unwrap();

        new.batch_execute(POSTGRES.repeatable_read).await.unwrap();
        let claimed = fence_postgres::claim(&mut old, "a", &guard).await.unwrap();
        let third = connect().await;
        let before = async {
            let waiting = || third.query_one(POSTGRES.waiting, &[]);
            while waiting().await.unwrap().get::<_, i64>(0) == 0 {
                sleep(Duration::from_millis(20)).await;
            }
            claimed.commit().await.unwrap();
        };
        let next = fence_postgres::claim(&mut new, "a", impatient(&guard));
        let both = async { tokio::join!(before, next).1 };
        let stopped = timeout(PATIENCE, both).await.unwrap().unwrap();

        let next = fence_postgres::claim(&mut old, "a", FencingToken::MAX);
        let _ = timeout(PATIENCE, next).await.unwrap().unwrap();
        stopped.commit().await.unwrap_err();
    });
}
