//! The servers make the edits of a row as [`Edit::apply`] specifies them.

use leasehold::{
    backend::{
        mysql::{self, Mysql},
        postgres::{self, Postgres},
        register::{Change, Edit, Register, Swap, Written},
    },
    clock::Clock,
};
use leasehold_testkit::servers::{MariadbServer, PgBouncer, PostgresServer};
use sqlx::{Connection, MySqlConnection, PgConnection};

use super::*;

const CX: &CallContext = CallContext::NORMAL;
const HELD: &str = "first é\nholds a 1\nwaits b 2\nwaits c'\\é 3\nwaits d 4\n";
const KEPT: &str = "first\nkept a 1\nwaits b 2\n";

fn append(owners: &[&str], max_age: Duration, max_lines: usize, timeout: Duration) -> Edit {
    Edit::Append {
        lines: owners.iter().map(|it| format!("waits {it} 5\n")).collect(),
        owners: owners.iter().map(|it| (*it).into()).collect(),
        max_age,
        max_lines,
        deadline: Clock::system().now().after(timeout),
    }
}

fn cut(owners: &[&str]) -> Edit {
    Edit::Cut(owners.iter().map(|it| format!("waits {it} ")).collect())
}

fn hand_off(old: &str, last_token: u64) -> Edit {
    Edit::Prefix {
        old: old.into(),
        new: "second \u{1} é\nholds b \u{1}\n".into(),
        last_token,
        mints: true,
        notifications: vec![(ClientId::new(1), "granted \u{1}".into())],
    }
}

fn one_of_each() -> [Edit; 3] {
    [
        append(&["z"], SOON * 9, 9, SOON * 9),
        cut(&["d"]),
        hand_off("first é\n", 1),
    ]
}

const fn change<'a>(seen: &'a i64, text: &'a str) -> Change<'a, i64> {
    Change {
        key: "x",
        seen: Some(seen),
        text,
        is_free: false,
        last_token: 0,
        notifications: &[],
    }
}

async fn put(table: &impl Register<Version = i64>, text: &str) -> i64 {
    let seen = table.open(CX, "x").await.unwrap().unwrap().version;
    let Written::Done(versions) = table.write(CX, &[change(&seen, text)]).await.unwrap() else {
        panic!("nobody else writes")
    };
    versions[0].unwrap()
}

/// Twice, so that PostgreSQL also runs each with a prepared statement.
async fn follows_the_specification(table: &impl Register<Version = i64>) {
    let (long, none) = (SOON * 9, Duration::ZERO);
    let cases = [
        (HELD, append(&["y'\\", "z"], long, 4, long), true),
        (HELD, append(&["y", "c'\\é"], long, 9, long), false),
        (HELD, append(&["z"], none, 9, long), false),
        (HELD, append(&["z"], long, 3, long), false),
        (HELD, append(&["z"], long, 9, none), false),
        (KEPT, append(&["z"], long, 9, long), false),
        (HELD, cut(&["c'\\é"]), true),
        (HELD, cut(&["d", "z", "b"]), true),
        (HELD, cut(&["a", "B", "c"]), false),
        (KEPT, cut(&["b"]), false),
        (HELD, hand_off("first é\nholds a 1\nwaits b 2\n", 1), true),
        (HELD, hand_off(HELD, 1 << 52), true),
        (HELD, hand_off("First é\nholds a 1\n", 1), false),
        (HELD, hand_off("first é\nholds a 1\nwaits d 4\n", 1), false),
    ];
    for (text, edit, is_made) in cases.iter().chain(&cases) {
        // MySQL draws a token only right after a read, which a busy machine can delay.
        until("the edit is made", async || {
            let version = put(table, text).await;
            let before = table.read(CX, "x").await.unwrap().unwrap();
            let edited = table.edit(CX, "x", edit).await.unwrap();
            if *is_made && !edited.is_made {
                return false;
            }
            let found = edited.found.unwrap();
            let now = Clock::system().now();
            let expected = edit.apply(text, Duration::ZERO, now, edited.token);
            assert_eq!(
                (edited.is_made, expected.is_some()),
                (*is_made, *is_made),
                "{edit:?}"
            );
            assert_eq!(found.text, expected.as_deref().unwrap_or(text), "{edit:?}");
            assert_eq!(found.version != version, *is_made, "{edit:?}");
            match edit {
                Edit::Prefix { last_token, .. } if *is_made => {
                    assert!(edited.token >= *last_token && edited.token > before.floor);
                }
                _ => assert!(found.age > before.age, "{edit:?} keeps the age"),
            }
            true
        })
        .await;
    }
}

/// The row is the same on the new server, which may lack a later holder.
async fn refuses_edits_until_the_grace_period_ends(table: &impl Register<Version = i64>) {
    for edit in one_of_each().iter().cycle().take(6) {
        let is_made = table.edit(CX, "x", edit).await.is_ok_and(|it| it.is_made);
        let is_over = table
            .grace_period()
            .is_some_and(|it| !it.lasts(Clock::system().now()));
        assert!(!is_made || is_over, "{edit:?}");
        let _ = table.open(CX, "x").await;
    }
    until("an edit is made", async || {
        put(table, HELD).await;
        table.edit(CX, "x", &cut(&["d"])).await.unwrap().is_made
    })
    .await;
}

async fn postgres_at(url: &str) -> Postgres {
    let config = postgres::Config::from_url(url).unwrap();
    retry("connect", || Postgres::connect(config.clone())).await
}

#[tokio::test]
async fn postgres_follows_the_specification() {
    let server = PostgresServer::start();
    follows_the_specification(postgres_at(&server.url()).await.register()).await;
}

#[tokio::test]
async fn no_edit_spans_a_postgres_failover() {
    let primary = PostgresServer::start();
    let pooler = PgBouncer::start(&primary);
    let store = postgres_at(&primary.url_at(pooler.address())).await;
    put(store.register(), HELD).await;
    let standby = primary.standby();
    standby.promote();
    pooler.switch(&primary, &standby);
    refuses_edits_until_the_grace_period_ends(store.register()).await;
}

/// After a failback, another client has advanced the sequence, and this one has not read since.
#[tokio::test]
async fn postgres_draws_the_token_of_a_hand_off() {
    let server = PostgresServer::start();
    let store = postgres_at(&server.url()).await;
    put(store.register(), HELD).await;
    let lost =
        server.sql("SELECT setval('leasehold.numbers', nextval('leasehold.numbers') + 999999999)");
    let edited = store
        .register()
        .edit(CX, "x", &hand_off(HELD, 1))
        .await
        .unwrap();
    assert!(edited.token > lost.trim().parse().unwrap(), "{edited:?}");
}

#[tokio::test]
async fn no_edit_waits_for_a_locked_postgres_row() {
    let server = PostgresServer::start();
    let store = postgres_at(&server.url()).await;
    put(store.register(), HELD).await;
    let mut person = PgConnection::connect(&server.url()).await.unwrap();
    let lock = sqlx::raw_sql("BEGIN; SELECT FROM leasehold.locks FOR UPDATE");
    lock.execute(&mut person).await.unwrap();
    for edit in one_of_each() {
        let edited = store.register().edit(CX, "x", &edit).await.unwrap();
        assert!(!edited.is_made && edited.found.is_some(), "{edit:?}");
    }
}

async fn no_lost_join_waits_for_a_locked_row(url: &str, table: &impl Register<Version = i64>) {
    let (old, current) = (put(table, KEPT).await, put(table, HELD).await);
    let join = async |seen: i64| {
        let swap = Swap {
            change: change(&seen, "second\n"),
            hinted: None,
            opens: true,
        };
        table.swap(CX, swap).await.unwrap()
    };
    let mut person = MySqlConnection::connect(url).await.unwrap();
    let lock = sqlx::raw_sql("BEGIN; SELECT 1 FROM leasehold_locks WHERE name = 'x' FOR UPDATE");
    lock.execute(&mut person).await.unwrap();
    let (written, winner) = join(old).await;
    assert_eq!(written, Written::Changed);
    assert_eq!(winner.expect("no lock wait").version, current);
    person.close().await.unwrap();
    std::assert_matches!(join(current).await.0, Written::Done(_));
}

/// To a client, a promoted replica is the same rows under another `server_id`.
async fn check_mysql(server: MariadbServer) {
    let config = mysql::Config::from_url(&server.url()).unwrap();
    let store = retry("connect", || Mysql::connect(config.clone())).await;
    let table = store.register();
    follows_the_specification(table).await;

    let news =
        || server.sql("SELECT COUNT(*) FROM test.leasehold_news WHERE message LIKE 'granted _%'");
    assert_eq!(news().trim(), "4", "only the swaps that were made notify");
    no_lost_join_waits_for_a_locked_row(&server.url(), table).await;

    put(table, HELD).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let edited = table.edit(CX, "x", &hand_off(HELD, 1)).await.unwrap();
    assert!(!edited.is_made, "its floor is too old for a new token");

    put(table, HELD).await;
    server.sql("SET GLOBAL server_id = 4294967295");
    refuses_edits_until_the_grace_period_ends(table).await;
}

#[tokio::test]
async fn mariadb_follows_the_specification_and_no_edit_spans_a_failover() {
    check_mysql(MariadbServer::start()).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn mysql_follows_the_specification_and_no_edit_spans_a_failover() {
    check_mysql(MariadbServer::mysql(&[])).await;
}
