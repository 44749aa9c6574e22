//! Locks on PostgreSQL: what befalls the server, the ways to it, and those who hold.

use std::time::Duration;

use leasehold::{
    Client, Renew,
    backend::postgres::{Config, Postgres},
};
use leasehold_testkit::{UnlessBusy, servers::PostgresServer};
use sqlx::{PgPool, postgres::PgPoolOptions};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::common::{SOON, cycle, retry, until};

mod access;
mod advisory;
mod batches;
mod failover;
mod faults;
mod pools;
mod rotation;
mod tls;

/// A TTL that does not end within a test.
const LONG: Duration = Duration::from_secs(120);

/// A client whose process is on the machine `machine`.
async fn on(server: &PostgresServer, machine: &str, ttl: Duration) -> Client {
    let config = Config::from_url(&server.url())
        .unwrap()
        .with_machine(machine);
    let store = retry(machine, || Postgres::connect(config.clone())).await;
    Client::builder().ttl(ttl).build(store).unwrap()
}

async fn pool(server: &PostgresServer, connections: u32) -> PgPool {
    let options = PgPoolOptions::new().max_connections(connections);
    options.connect(&server.url()).await.unwrap()
}

async fn rows(pool: &PgPool) -> i64 {
    let rows = sqlx::query_scalar("SELECT count(*) FROM leasehold.locks WHERE name <> '~epoch'");
    rows.fetch_one(pool).await.unwrap()
}

/// Every half second another process tries once and ends. On the holder's machine it has the lock
/// when the TTL is over. Elsewhere the clocks have to say so twice.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b04_a_crashed_holder_s_lock_is_had_by_those_who_only_try() {
    let server = PostgresServer::start();
    let crash = async |name: &str, ttl: Duration, times: u32, machine: fn(u32) -> String| {
        // A busy machine only makes it later, so the best of a few crashes counts.
        for round in 0..4 {
            let name = format!("{name} {round}");
            let crashed = on(&server, &machine(0), ttl).await;
            let lock = crashed.lock(&name).with_renew(Renew::Never);
            let begun = Instant::now();
            std::mem::forget(lock.acquire().await.unwrap());
            for at in 1.. {
                assert!(begun.elapsed() < LONG, "{name} is never had");
                sleep(Duration::from_millis(500)).await;
                let client = on(&server, &machine(at), ttl).await;
                match client.lock(&name).try_acquire().await.unless_busy() {
                    Ok(Some(_)) => break,
                    Ok(None) => {}
                    Err(error) => assert!(error.is_retryable(), "{error}"),
                }
                client.shutdown(SOON).await.unwrap();
            }
            let after = begun.elapsed();
            eprintln!("TTL {ttl:?}: had after {after:?}");
            assert!(after > ttl * times * 9 / 10, "{after:?}");
            if after < ttl * (times + 1) {
                return;
            }
        }
        panic!("{name}: it is always had too late");
    };
    tokio::join!(
        crash("here", Duration::from_secs(2), 1, |_| "one machine".into()),
        crash("elsewhere", Duration::from_secs(4), 2, |at| format!(
            "m{at}"
        )),
    );
}

/// A server whose clock is set ahead makes everything look old. Nobody gets a lock by that who has
/// not seen its holder be silent for the whole TTL.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b18_a_server_clock_that_is_set_ends_nothing_early() {
    let server = PostgresServer::start();
    let pool = pool(&server, 1).await;
    let holder = on(&server, "a", LONG).await;
    let guard = holder.lock("x").acquire().await.unwrap();
    for step in ["1 hour", "-1 hour", "10 years"] {
        // As good as the clock's own step: the server only ever tells how old a row is.
        let set = sqlx::query("UPDATE leasehold.locks SET written = written - $1::text::interval");
        set.bind(step).execute(&pool).await.unwrap();
        let other = on(&server, "b", LONG).await;
        assert!(other.lock("x").try_acquire().await.was_busy(), "{step}");
    }
    guard.check().unwrap();
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn ten_thousand_names_leave_nothing_behind_and_tokens_rise_all_the_same() {
    let server = PostgresServer::start();
    let pool = pool(&server, 1).await;
    let client = on(&server, "a", LONG).await;
    let first = cycle(&client.lock("0")).await;
    let begun = Instant::now();
    let mut workers = JoinSet::new();
    for worker in 0..100 {
        let client = client.clone();
        workers.spawn(async move {
            for name in (worker..10_000).step_by(100) {
                cycle(&client.lock(name.to_string())).await;
            }
        });
    }
    workers.join_all().await;
    eprintln!("10 000 locks taken and released in {:?}", begun.elapsed());
    assert_eq!(rows(&pool).await, 0);
    assert!(cycle(&client.lock("0")).await > first, "in its next life");
}

/// `SELECT * FROM leasehold.who` is for people.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_person_sees_who_holds_and_who_waits() {
    let server = PostgresServer::start();
    let pool = pool(&server, 1).await;
    let client = on(&server, "a", LONG).await;
    let lock = client.lock("it's \\ a 'name'").with_label("deploy");
    let guard = lock.acquire().await.unwrap();
    let waits = tokio::spawn(async move { lock.acquire().await });
    let states = async || {
        let who = sqlx::query_as("SELECT name, state, label, mode FROM leasehold.who");
        who.fetch_all(&pool).await.unwrap()
    };
    until("both are shown", async || states().await.len() >= 2).await;
    let found: Vec<(String, String, String, String)> = states().await;
    let line = |state: &str| {
        let text = |it: &str| it.to_owned();
        (
            text("it's \\ a 'name'"),
            text(state),
            text("deploy"),
            text("exclusive"),
        )
    };
    assert_eq!(found, [line("holds"), line("waits")]);
    guard.release().await.unwrap();
    waits.await.unwrap().unwrap().release().await.unwrap();
}

/// Whoever creates a row may have to wait for one who removes it, and whatever happened meanwhile
/// came before. A number that was drawn too early would be too small.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fencing_tokens_rise_though_rows_come_and_go() {
    let server = PostgresServer::start();
    let pool = pool(&server, 1).await;
    let client = on(&server, "a", LONG).await;
    let mut other = pool.begin().await.unwrap();
    let life = "INSERT INTO leasehold.locks VALUES ('x', 1, now(), '')";
    sqlx::raw_sql(life).execute(&mut *other).await.unwrap();
    let lock = client.lock("x");
    let waits = tokio::spawn(async move { lock.acquire().await });
    let blocked = "SELECT count(*) FROM pg_locks WHERE NOT granted";
    while sqlx::query_scalar::<_, i64>(blocked)
        .fetch_one(&mut *other)
        .await
        .unwrap()
        == 0
    {
        sleep(Duration::from_millis(5)).await;
    }
    let last = "SELECT nextval('leasehold.numbers')";
    let last: i64 = sqlx::query_scalar(last)
        .fetch_one(&mut *other)
        .await
        .unwrap();
    let end = "DELETE FROM leasehold.locks";
    sqlx::raw_sql(end).execute(&mut *other).await.unwrap();
    other.commit().await.unwrap();
    let guard = waits.await.unwrap().unwrap();
    assert!(
        guard.fencing_token().get() > last.cast_unsigned(),
        "after {last}"
    );
}
