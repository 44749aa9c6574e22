//! Which notifications start a waiter's work.

use super::*;

/// A role that may read the locks knows every waiter's owner, and needs no permission to notify.
#[tokio::test]
async fn a_notification_from_a_role_that_may_not_write_grants_no_lock() {
    let mut db = Database::new("notifications").await;
    let (holder, waiter) = (db.client().await, db.client().await);
    db.run("CREATE ROLE auditor LOGIN IN ROLE pg_read_all_data")
        .await;
    let url = db.url.replace("postgres@", "auditor@");
    let mut auditor = PgConnection::connect(&url).await.unwrap();
    until("a waiter believes the holder", async || {
        starts_early(&holder, &waiter, Duration::ZERO).await
    })
    .await;
    for (name, ttl) in [("short", 9), ("long", 30)] {
        let guard = holder.lock(name).acquire().await.unwrap();
        let lock = waiter.lock(name).with_ttl(Duration::from_secs(ttl));
        let waiting = enqueue(&holder, lock).await;
        let queued = async || {
            let waiters = holder.inspect(name).await.unwrap().waiters;
            waiters.first().map(|it| Owner::parse(&it.value).unwrap())
        };
        let owner = queued().await.unwrap();
        let token = guard.fencing_token().get() + 1;
        let client = owner.client();
        let grant = format!("leasehold1 granted {token} 0 {owner} {name}");
        let notify = AssertSqlSafe(format!("NOTIFY \"leasehold_{client}\", '{grant}'"));
        sqlx::raw_sql(notify).execute(&mut auditor).await.unwrap();
        // A waiter whose confirmation is refused queues again under a new owner.
        until("the waiter has acted on it", async || {
            waiting.is_finished() || queued().await.is_some_and(|it| it != owner)
        })
        .await;
        assert!(!waiting.is_finished(), "{name} has two holders");
        guard.release().await.unwrap();
        waiting.await.unwrap().release().await.unwrap();
    }
}
