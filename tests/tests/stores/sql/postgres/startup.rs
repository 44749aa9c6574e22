//! What a new connection does before and with its first lock.

use leasehold::backend::ClientHandle;

use super::*;

#[tokio::test]
async fn a_failed_check_changes_neither_the_table_nor_the_sequence() {
    let mut db = Database::new("unchanged").await;
    for defect in [
        "ALTER TABLE leasehold.locks DROP CONSTRAINT locks_pkey",
        "ALTER TABLE leasehold.locks ALTER version TYPE numeric",
        "ALTER SEQUENCE leasehold.numbers INCREMENT BY 1",
        "ALTER SEQUENCE leasehold.numbers CACHE 20",
    ] {
        db.store().await;
        db.run("TRUNCATE leasehold.locks; SELECT setval('leasehold.numbers', 7)")
            .await;
        db.run(defect).await;
        assert_eq!(table_defect(&db.url).await.unwrap().0, Reaction::Refuses);
        let rows = db.number("SELECT count(*) FROM leasehold.locks").await;
        let number = db.number("SELECT last_value FROM leasehold.numbers").await;
        assert_eq!((rows, number), (0, 7), "{defect}");
        db.run("DROP SCHEMA leasehold CASCADE").await;
    }
}

#[tokio::test]
async fn the_sequence_catches_up_with_and_without_plpgsql() {
    let mut db = Database::new("languages").await;
    let mut last = lock_and_release(&db.client().await, "x").await;
    for change in ["", "DROP EXTENSION plpgsql"] {
        db.run(&format!("SELECT setval('leasehold.numbers', 7); {change}"))
            .await;
        let token = lock_and_release(&db.client().await, "x").await;
        assert!(token > last, "{change}");
        last = token;
    }
}

#[tokio::test]
async fn a_client_listens_although_its_first_transaction_is_rolled_back() {
    let mut db = Database::new("listening").await;
    let store = db.store().await;
    db.run("CREATE SEQUENCE calls").await;
    let hook = "IF nextval('calls') = 1 THEN RAISE SQLSTATE '40001'; END IF; \
        ASSERT NEW.name = 'first' OR EXISTS (SELECT pg_listening_channels())";
    db.before("INSERT", hook).await;
    let _events = store.attach(ClientHandle::new(ClientId::new(1))).events;
    assert_eq!(attempt(&store, "first").await, RETRIED);
    assert_eq!(attempt(&store, "second").await, Ok(()));
}
