//! When the token sequence jumps, and when it does not.

use super::*;

const BASE: &str = "SELECT version FROM leasehold.locks WHERE name = '~epoch'";
/// Forces a jump.
const ANNOUNCE: &str = "UPDATE leasehold.locks SET entry = 'restored' WHERE name = '~epoch'";
const HOUR: u64 = 3_600_000_000;

#[tokio::test]
async fn an_announced_restore_causes_one_jump_that_connected_clients_follow() {
    let mut db = Database::new("jump").await;
    let connected = db.client().await;
    let readers = connected.rw_lock("x");
    let before = readers.read().await.unwrap();
    db.store().await;
    assert_eq!(db.number(BASE).await, 0);
    db.run(ANNOUNCE).await;
    db.store().await;
    let base = db.number(BASE).await;
    assert!(base > before.fencing_token().get() + HOUR);
    let after = readers.read().await.unwrap();
    assert!(after.fencing_token().get() > base);
    assert_eq!(db.number(BASE).await, base);
    before.release().await.unwrap();
}

#[tokio::test]
async fn a_connected_client_notices_a_sequence_that_went_back() {
    let mut db = Database::new("rewound").await;
    let client = db.client().await;
    let mut last = lock_and_release(&client, "x").await;
    for change in [
        "SELECT setval('leasehold.numbers', last_value - 640) FROM leasehold.numbers",
        "ALTER SEQUENCE leasehold.numbers RESTART",
        "DROP SCHEMA leasehold CASCADE",
    ] {
        db.run(change).await;
        for _ in 0..2 {
            let next = lock_and_release(&client, "x").await;
            assert!(next > last, "{change}: {next} after {last}");
            last = next;
        }
    }
}

#[tokio::test]
async fn the_documented_statement_raises_tokens_after_any_restore() {
    const PAGE: &str = include_str!("../../../../../docs/operations.md");
    let statement = PAGE.split("```").find(|it| it.contains("INSERT INTO"));
    let statement = statement.unwrap().trim_start_matches("sql");
    let mut db = Database::new("announced").await;
    db.store().await;
    db.run("DELETE FROM leasehold.locks").await;
    for seen in [4_000_000_000_000_000_u64, 5_000_000_000_000_000] {
        let statement = statement.replace(", N,", &format!(", {seen},"));
        db.run(&statement.replace(", N)", &format!(", {seen})")))
            .await;
        assert!(lock_and_release(&db.client().await, "x").await.get() > seen);
    }
}

/// The sequence is ahead of the clock after a jump, so the clock alone would cover nothing.
#[tokio::test]
async fn time_since_a_jump_covers_lost_commits() {
    let mut db = Database::new("slewed").await;
    db.store().await;
    db.run(ANNOUNCE).await;
    db.store().await;
    let base = db.number(BASE).await;
    db.run("UPDATE leasehold.locks SET written = written - interval '20 minutes'")
        .await;
    let token = lock_and_release(&db.client().await, "x").await;
    assert!(token.get() > base + HOUR / 6, "{token} after {base}");
}

#[tokio::test]
async fn restricted_roles_keep_working_and_leave_the_jump_to_others() {
    let mut db = Database::new("restricted").await;
    db.store().await;
    db.run(
        "CREATE ROLE drawer LOGIN; CREATE ROLE viewer LOGIN; \
         GRANT USAGE ON SCHEMA leasehold TO drawer, viewer; \
         GRANT USAGE ON leasehold.numbers TO drawer, viewer; \
         GRANT SELECT ON leasehold.locks TO viewer; GRANT ALL ON leasehold.locks TO drawer",
    )
    .await;
    db.run(ANNOUNCE).await;
    let [viewer, drawer] = ["viewer@", "drawer@"].map(|it| db.url.replace("postgres@", it));
    assert!(connect(&viewer).await.list("").await.unwrap().is_empty());
    let drawn = lock_and_release(&connect(&drawer).await, "x").await;
    let base = db.number(BASE).await;
    assert!(base > 0 && drawn.get() > base);
    connect(&drawer).await;
    assert_eq!(db.number(BASE).await, base);
    assert!(lock_and_release(&db.client().await, "x").await.get() > base + HOUR);

    db.run("REVOKE EXECUTE ON FUNCTION pg_current_wal_lsn FROM PUBLIC")
        .await;
    let (base, client) = (db.number(BASE).await, connect(&drawer).await);
    let findings = client.diagnose().await;
    assert!(
        findings.iter().any(|it| it.topic == "tokens"),
        "{findings:?}"
    );
    assert_eq!(db.number(BASE).await, base);
}

/// As a restore of only the data does it: the sequence stays above the client's last token.
#[tokio::test]
#[ignore = "slow"]
async fn an_idle_client_notices_a_sequence_that_went_back() {
    let db = Database::new("heartbeat").await;
    let idle = db.client().await;
    let is_due = async |_: &mut Database| tokio::time::sleep(Duration::from_secs(32)).await;
    rewind_after(db, &idle, is_due).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_client_that_only_renews_notices_a_sequence_that_went_back() {
    let db = Database::new("renewing").await;
    let holder = db.client().await;
    let _guard = holder.lock("held").acquire().await.unwrap();
    rewind_after(db, &holder, await_heartbeat).await;
}

/// The dump has that row too, and would fail on a duplicate key.
#[tokio::test]
#[ignore = "slow"]
async fn a_heartbeat_inserts_no_epoch_into_a_table_that_is_being_restored() {
    let mut db = Database::new("truncated").await;
    let lock = db
        .client()
        .await
        .lock("held")
        .with_ttl(Duration::from_secs(3600));
    let _guard = lock.acquire().await.unwrap();
    db.run("TRUNCATE leasehold.locks").await;
    await_heartbeat(&mut db).await;
    assert_eq!(db.number("SELECT count(*) FROM leasehold.locks").await, 0);
}

async fn await_heartbeat(db: &mut Database) {
    let last = "SELECT last_value FROM leasehold.numbers";
    let before = db.number(last).await;
    tokio::time::sleep(Duration::from_secs(29)).await;
    let follows = async || db.number(last).await > before + 20_000_000;
    until("a heartbeat advances the sequence", follows).await;
    // Its transaction holds this lock.
    db.run("SELECT pg_advisory_xact_lock(1818583411, 'leasehold.numbers'::regclass::oid::int4)")
        .await;
}

async fn rewind_after(mut db: Database, client: &Client, wait: impl AsyncFnOnce(&mut Database)) {
    lock_and_release(client, "x").await;
    let saved = db.number("SELECT nextval('leasehold.numbers')").await;
    let lost = lock_and_release(&db.client().await, "x").await;
    wait(&mut db).await;
    db.run(&format!("SELECT setval('leasehold.numbers', {saved})"))
        .await;
    assert!(lock_and_release(client, "x").await > lost);
}
