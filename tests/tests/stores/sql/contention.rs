//! What saves round trips on a contended row.

use leasehold::backend::{
    CallContext, ClientHandle, Event, Wait, mysql, postgres,
    register::{Change, Register, Swap, Swapped, Written},
};
use leasehold_testkit::servers::{MariadbServer, PostgresServer};

use super::*;

async fn swap(
    table: &impl Register<Version = i64>,
    seen: i64,
    text: &str,
    hinted: Option<&str>,
) -> Swapped<i64> {
    let change = Change {
        key: "x",
        seen: Some(&seen),
        text,
        is_free: false,
        last_token: 0,
        notifications: &[],
    };
    let opens = true;
    table
        .swap(
            CallContext::NORMAL,
            Swap {
                change,
                hinted,
                opens,
            },
        )
        .await
        .unwrap()
}

/// More often than it takes to prepare the statements.
async fn a_lost_swap_returns_the_row(table: &impl Register<Version = i64>) {
    for round in 0..12 {
        let seen = table.open(CallContext::NORMAL, "x").await.unwrap().unwrap();
        let text = format!("{round}\nwinner");
        let (Written::Done(versions), None) = swap(table, seen.version, &text, None).await else {
            panic!("the first swap wins, and returns no row")
        };
        let (Written::Changed, Some(row)) = swap(table, seen.version, "loser", None).await else {
            panic!("the second swap loses, and returns the row")
        };
        assert_eq!((Some(row.version), row.text), (versions[0], text));
        assert!(row.floor >= seen.floor, "the floor is current");
    }
}

async fn postgres(server: &PostgresServer) -> postgres::Postgres {
    let config = postgres::Config::from_url(&server.url()).unwrap();
    postgres::Postgres::connect(config).await.unwrap()
}

#[tokio::test]
async fn a_lost_swap_returns_the_row_on_postgres() {
    let server = PostgresServer::start();
    a_lost_swap_returns_the_row(postgres(&server).await.register()).await;
}

#[tokio::test]
async fn a_lost_swap_returns_the_row_on_mysql() {
    let server = MariadbServer::start();
    let config = mysql::Config::from_url(&server.url()).unwrap();
    let store = mysql::Mysql::connect(config).await.unwrap();
    a_lost_swap_returns_the_row(store.register()).await;
}

#[tokio::test]
async fn a_postgres_hand_off_carries_the_row_or_its_beginning() {
    let server = PostgresServer::start();
    let (holder, waiter) = (postgres(&server).await, postgres(&server).await);
    let (mut events, table) = (
        waiter.attach(ClientHandle::new(ClientId::new(2))).events,
        waiter.register(),
    );
    for (name, waiters) in [("x", 3), ("long", 100)] {
        let request = |number, client| {
            let owner = Owner::new(number, &ClientId::new(client), "host", 1, &Label::default());
            let mut request = Request::new(
                Name::new(name).unwrap(),
                owner,
                Mode::Exclusive,
                Ttl::DEFAULT,
            );
            request.wait = Some(Wait::new(0, None, 10 * SOON));
            request
        };
        let first = request(0, 1);
        holder.acquire(CallContext::NORMAL, &first).await.unwrap();
        for number in 1..=waiters {
            waiter
                .acquire(CallContext::NORMAL, &request(number, 2))
                .await
                .unwrap();
        }
        holder
            .release(CallContext::NORMAL, &first.name, &first.owner, None)
            .await
            .unwrap();
        let granted =
            async { while !matches!(events.recv().await.unwrap(), Event::Granted { .. }) {} };
        tokio::time::timeout(SOON, granted).await.unwrap();
    }
    let row = table
        .read(CallContext::NORMAL, "long")
        .await
        .unwrap()
        .unwrap();
    let beginning = table.take_hint("long").unwrap().text;
    assert!(
        row.text
            .strip_prefix(&beginning)
            .unwrap()
            .starts_with("waits ")
    );
    let (hint, row) = (
        table.take_hint("x").unwrap(),
        table.read(CallContext::NORMAL, "x").await.unwrap().unwrap(),
    );
    assert_eq!((hint.version, &hint.text), (row.version, &row.text));
    let forged = swap(table, hint.version, "new", Some("forged")).await;
    assert_eq!(forged.0, Written::Changed);
    let genuine = swap(table, hint.version, "new", Some(&hint.text)).await;
    assert_ne!(genuine.0, Written::Changed);
}
