//! Clients in the grace period after a failover.

#![allow(clippy::disallowed_methods)] // a stopwatch in virtual time

use leasehold_core::register::GracePeriod;
use tokio::time::{Instant, sleep, timeout};

use super::{sql::Sql, *};
use crate::{Renew, backend::register::wire, terms::UnlessBusy};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn holders_restore_their_locks_while_a_rival_waits() {
    let sql = Sql::with_standby();
    let (holder, rival) = (sql.client(1), sql.client(2));
    let unrenewed = holder.lock("a").with_renew(Renew::Never);
    let unrenewed = unrenewed.acquire().await.unwrap();
    let released = holder.lock("b").acquire().await.unwrap();
    sleep(SECOND).await;
    sql.fail_over(BTreeMap::new());
    let (began, a) = (Instant::now(), rival.lock("a"));
    let brief = rival.lock("b").with_ttl(2 * SECOND).with_wait(SECOND);
    let (released, a, b) = tokio::join!(released.release(), a.try_acquire(), brief.acquire());
    assert!(began.elapsed() >= GracePeriod::LENGTH);
    released.unwrap();
    assert!(a.unless_busy().unwrap().is_none());
    b.unwrap().release().await.unwrap();
    unrenewed.release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn waiters_keep_their_order_and_are_served_when_the_period_ends() {
    let sql = Sql::with_standby();
    let guard = sql.client(0).lock("x").acquire().await.unwrap();
    let mut waiters = Vec::new();
    for client in 1..4 {
        let lock = sql.client(client).lock("x").with_wait(5 * SECOND);
        waiters.push(tokio::spawn(async move {
            lock.acquire().await.unwrap().release().await.unwrap();
            Instant::now()
        }));
        sleep(SECOND).await;
    }
    let values = sql.0.cells.0.lock().unwrap().values.clone();
    sql.fail_over(values);
    let end = Instant::now() + GracePeriod::LENGTH;
    guard.release().await.unwrap();
    let mut times = vec![end];
    for waiter in waiters {
        times.push(waiter.await.unwrap());
    }
    times.push(end + SECOND);
    assert!(times.is_sorted(), "{times:?}");
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_the_new_server_has_confirmed_is_not_restored_again() {
    let sql = Sql::with_standby();
    let guard = sql.client(1).lock("x").with_ttl(2 * SECOND);
    let guard = guard.acquire().await.unwrap();
    sql.fail_over(BTreeMap::new());
    sleep(SECOND).await;
    guard.check().unwrap();
    // As a force-release whose notification a pooler drops.
    sql.0.cells.0.lock().unwrap().values.clear();
    sleep(SECOND).await;
    guard.check().unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn a_grant_that_the_former_server_has_pushed_is_confirmed() {
    let sql = Sql::with_standby();
    let holder = sql.client(1).lock("x").acquire().await.unwrap();
    let waiter = sql.client(2).lock("x");
    let mut waiter = Box::pin(waiter.acquire());
    timeout(SECOND, &mut waiter).await.unwrap_err();
    let before = sql.0.cells.0.lock().unwrap().values.clone();
    let queue = wire::parse(&before["x"].1).unwrap().entry.queue;
    let (token, owner) = (holder.fencing_token(), &queue[0].owner);
    sql.fail_over(before);
    sql.notify(
        owner,
        &format!("leasehold1 granted {} 0 {owner} x", token.get() + 1),
    );
    timeout(SECOND, waiter).await.unwrap_err();
    holder.check().unwrap();
}
