//! What many clients cost the application that shares their database.

use leasehold_testkit::servers::PgBouncer;

use super::*;
use crate::common::{cycle, hand_off};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_idle_client_stops_listening_and_listens_again_within_its_next_transaction() {
    let mut db = Database::new("unlisten").await;
    let (proxy, url) = claims::proxy(&db).await;
    let (client, other) = (connect(&url).await, db.client().await);
    let last = |text: &str| {
        format!(
            "SELECT count(*) FROM pg_stat_activity WHERE datname = 'unlisten' \
             AND state = 'idle' AND query LIKE '/* leasehold %{text} \"leasehold%'"
        )
    };
    let _held = other.lock("held").acquire().await.unwrap();
    for _ in 0..2 {
        hand_off(&other, &client).await;
        cycle(&client.lock("x")).await;
        let unlistened = last("; UNLISTEN");
        until("it is idle", async || db.number(&unlistened).await == 1).await;
        let before = proxy.traffic();
        let guard = client.lock("x").with_ttl(SOON * 10).acquire().await;
        assert_eq!(proxy.traffic(), (before.0, before.1 + 1));
        // Only a notification tells the holder before its first renewal.
        let guard = guard.unwrap();
        let owner = guard.owner().as_str();
        assert!(other.ask_to_release("x", owner).await.unwrap());
        tokio::time::timeout(SOON, guard.lost()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_client_that_starts_behind_a_pooler_occupies_it_briefly() {
    for count in [4, 40] {
        let server = PostgresServer::start_with(&["shared_preload_libraries=pg_stat_statements"]);
        let pooler = PgBouncer::start(&server);
        let (url, observer) = (
            server.url_at(pooler.address()),
            connect(&server.url()).await,
        );
        let _held = observer.lock("busy").acquire().await.unwrap();
        let mut db = Database {
            admin: PgConnection::connect(&server.url()).await.unwrap(),
            url: server.url(),
        };
        db.run("CREATE EXTENSION pg_stat_statements; SELECT pg_stat_statements_reset()")
            .await;
        let mut clients = Vec::new();
        for at in 0..count {
            clients.push(connect(&url).await);
            cycle(&clients[at].lock(at.to_string())).await;
        }
        // Only this client needs notifications. It is the last, so the others had time to probe.
        let waiter = connect(&url).await;
        let _waiting = enqueue(&observer, waiter.lock("busy")).await;
        until("it knows that they are lost", async || {
            let findings = waiter.diagnose().await;
            findings.iter().any(|it| it.topic == "messages")
        })
        .await;
        let mut total = async |column: &str, text: &str| {
            let sum = format!("SELECT coalesce(sum({column}), 0)::int8 FROM pg_stat_statements");
            db.number(&format!("{sum} WHERE query ~ '{text}'")).await
        };
        assert_eq!(total("calls", "pg_sleep").await, 0);
        // A notification that arrives by chance is repeated, but no other client sends one.
        assert!((1..=20).contains(&total("calls", "NOTIFY").await));
        // A stall of the machine lengthens one run of a statement, so its longest does not count.
        let milliseconds = total("total_exec_time - max_exec_time", "").await / (count as u64 + 1);
        assert!(milliseconds < 200, "{milliseconds} ms for each of {count}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn idle_periods_do_not_spread_a_subscription_over_a_pool() {
    let server = PostgresServer::start();
    let for_sqlx = "ignore_startup_parameters = extra_float_digits";
    let pooler = PgBouncer::start_with("postgres", &server, for_sqlx);
    let url = server.url_at(pooler.address());
    let (client, mut application) = (connect(&url).await, Vec::new());
    let unlistened =
        "SELECT count(*) FROM pg_stat_activity WHERE state = 'idle' AND query ~ 'UNLISTEN'";
    let mut subscriptions = 0;
    for _ in 0..3 {
        cycle(&client.lock("x")).await;
        // The pooler lends the most recently used backend, which this transaction then keeps.
        let mut db = Database {
            admin: PgConnection::connect(&url).await.unwrap(),
            url: url.clone(),
        };
        db.run("BEGIN").await;
        subscriptions += db
            .number("SELECT count(*) FROM pg_listening_channels()")
            .await;
        application.push(db);
        until("it is idle", async || server.sql(unlistened).trim() == "1").await;
    }
    assert_eq!(subscriptions, 1);
}

#[tokio::test]
async fn a_full_server_s_error_names_the_idle_timeout() {
    let mut db = Database::new("full_server").await;
    db.run("CREATE ROLE limited LOGIN CONNECTION LIMIT 0").await;
    let url = db.url.replace("postgres@", "limited@");
    let refused = Postgres::connect(Config::from_url(&url).unwrap()).await;
    let error = leasehold::Error::from(refused.unwrap_err());
    assert!(error.hint().unwrap().contains("idle_timeout"), "{error}");
}
