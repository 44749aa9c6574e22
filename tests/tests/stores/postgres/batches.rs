//! Set-based and prepared statements.

use leasehold::{Client, Guard, Result};
use leasehold_testkit::{UnlessBusy, proxy::Proxy, servers::PostgresServer};
use sqlx::PgPool;
use tokio::task::JoinSet;

use super::{LONG, on, pool, rows};
use crate::common::{connect, retry};

/// Logs each update of the table, and can make the session forget its prepared statements.
const SPY: &str = "
CREATE TABLE updates (query text);
CREATE TABLE forget ();
CREATE FUNCTION spy() RETURNS trigger LANGUAGE plpgsql SET jit = off AS $$ BEGIN
    INSERT INTO updates VALUES (current_query());
    IF EXISTS (SELECT FROM forget) THEN EXECUTE 'DEALLOCATE ALL'; END IF;
    RETURN NULL;
END $$;
CREATE TRIGGER spy AFTER UPDATE ON leasehold.locks EXECUTE FUNCTION spy()";

/// Names that mean something in an array literal or in SQL.
const NAMES: [&str; 10] = [
    "NULL", "a,b", "{c}", "d\"e", "f\\", "g'h", "$1", "i j", "ü", "\\\",",
];

/// A client on the test's only thread, so that concurrent calls land in one batch.
async fn batching(server: &PostgresServer) -> Client {
    let (builder, url) = (Client::builder().ttl(LONG).caller_runtime(), server.url());
    retry(&url, || builder.clone().connect(&url)).await
}

async fn take_all(client: &Client) -> Vec<Guard> {
    let locks = NAMES.into_iter().map(|name| client.lock(name));
    let tasks = locks.map(|lock| async move { lock.try_acquire().await.unwrap() });
    tasks.collect::<JoinSet<_>>().join_all().await
}

/// Acquires and releases all names; whether the grants were written by a prepared statement, and
/// how many numbers they drew.
async fn cycle(client: &Client, pool: &PgPool) -> (bool, i64) {
    // On a busy machine a request can miss its deadline, and then needs a second statement.
    retry("one statement", || try_cycle(client, pool)).await
}

async fn try_cycle(client: &Client, pool: &PgPool) -> Result<(bool, i64), Vec<String>> {
    let number = async || {
        let last = sqlx::query_scalar::<_, i64>("SELECT last_value FROM leasehold.numbers");
        last.fetch_one(pool).await.unwrap()
    };
    let before = number().await;
    let guards = take_all(client).await;
    let drawn = (number().await - before) / 64;
    let updates = sqlx::query_scalar("DELETE FROM updates RETURNING query");
    let updates: Vec<String> = updates.fetch_all(pool).await.unwrap();
    for guard in &guards {
        let entry = sqlx::query_scalar("SELECT entry FROM leasehold.locks WHERE name = $1");
        let entry: String = entry
            .bind(guard.name().as_str())
            .fetch_one(pool)
            .await
            .unwrap();
        assert!(entry.contains(guard.owner().as_str()), "{entry}");
    }
    let releases: JoinSet<_> = guards.into_iter().map(Guard::release).collect();
    releases
        .join_all()
        .await
        .into_iter()
        .for_each(Result::unwrap);
    assert_eq!(rows(pool).await, 0);
    match &updates[..] {
        [update] => Ok((update.contains("EXECUTE"), drawn)),
        _ => Err(updates),
    }
}

#[tokio::test]
async fn a_batch_is_one_statement_which_is_prepared_while_the_session_keeps_it() {
    let server = PostgresServer::start();
    let (client, pool) = (batching(&server).await, pool(&server, 1).await);
    sqlx::raw_sql(SPY).execute(&pool).await.unwrap();
    assert_eq!(cycle(&client, &pool).await, (false, 2));
    for _ in 0..9 {
        cycle(&client, &pool).await;
    }
    assert_eq!(cycle(&client, &pool).await, (true, 2));
    let forget = sqlx::raw_sql("INSERT INTO forget DEFAULT VALUES");
    forget.execute(&pool).await.unwrap();
    // This one is rolled back and repeated.
    cycle(&client, &pool).await;
    assert_eq!(cycle(&client, &pool).await, (false, 2));
}

#[tokio::test]
async fn a_single_row_takes_the_same_names_as_a_batch() {
    let server = PostgresServer::start();
    let client = batching(&server).await;
    for _prepared in [false, true] {
        for guard in take_all(&client).await {
            guard.release().await.unwrap();
        }
    }
}

/// Starts to release `guard` and to acquire `name` at the same moment.
async fn swap(client: &Client, guard: Guard, name: &str) -> (Result<()>, Result<Option<Guard>>) {
    let lock = client.lock(name);
    let (released, taken) = tokio::join!(guard.release(), lock.try_acquire());
    (released, taken.unless_busy())
}

#[tokio::test]
async fn concurrent_acquires_and_releases_share_a_commit() {
    const TRANSACTIONS: &str = "
        CREATE TABLE transactions (id bigint);
        CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            INSERT INTO transactions VALUES (txid_current());
            RETURN NULL;
        END $$;
        CREATE TRIGGER note AFTER INSERT OR DELETE ON leasehold.locks
            FOR EACH ROW EXECUTE FUNCTION note()";
    let server = PostgresServer::start();
    let client = batching(&server).await;
    let guard = client.lock("old").acquire().await.unwrap();
    server.sql(TRANSACTIONS);
    let (released, acquired) = swap(&client, guard, "new").await;
    released.unwrap();
    assert!(acquired.as_ref().unwrap().is_some());
    let counts = server.sql("SELECT count(*) || ' in ' || count(DISTINCT id) FROM transactions");
    assert_eq!(counts.trim(), "2 in 1");
}

#[tokio::test]
async fn an_acquire_that_a_row_lock_blocks_does_not_fail_a_release() {
    let server = PostgresServer::start();
    let (client, pool) = (batching(&server).await, pool(&server, 1).await);
    let guard = client.lock("old").acquire().await.unwrap();
    let mut blocker = pool.begin().await.unwrap();
    let insert = sqlx::raw_sql("INSERT INTO leasehold.locks VALUES ('new', 1, now(), '')");
    insert.execute(&mut *blocker).await.unwrap();
    let (released, acquired) = swap(&client, guard, "new").await;
    released.unwrap();
    acquired.unwrap_err();
    let left = server.sql("SELECT count(*) FROM leasehold.locks WHERE name = 'old'");
    assert_eq!(left.trim(), "0");
}

#[tokio::test]
async fn a_held_name_whose_row_is_being_written_is_busy() {
    let server = PostgresServer::start();
    let (holder, pool) = (on(&server, "a", LONG).await, pool(&server, 1).await);
    let _guard = holder.lock("held").acquire().await.unwrap();
    let client = on(&server, "b", LONG).await;
    let mut blocker = pool.begin().await.unwrap();
    let update = sqlx::raw_sql("UPDATE leasehold.locks SET entry = entry WHERE name = 'held'");
    update.execute(&mut *blocker).await.unwrap();
    assert!(client.lock("held").try_acquire().await.was_busy());
}

#[tokio::test]
async fn a_huge_value_of_another_program_is_refused_unread() {
    let server = PostgresServer::start();
    let proxy = Proxy::start(server.address()).await;
    let client = connect(&server.url_at(proxy.address())).await;
    server.sql("INSERT INTO leasehold.locks VALUES ('x', 1, now(), repeat('a', 17 << 20))");
    let error = client
        .lock("x")
        .try_acquire()
        .await
        .unless_busy()
        .unwrap_err();
    assert!(error.to_string().contains("is not a lock"), "{error}");
    assert!(proxy.reply_bytes() < 1 << 20, "{}", proxy.reply_bytes());
}
