//! What a hand-off and a crowd of shared holders cost, on a register like those of SQL.

use std::sync::atomic::Ordering::Relaxed;

use tokio::{
    task::{JoinHandle, JoinSet},
    time::{sleep, timeout},
};

use super::{
    sql::{ROUND_TRIP, Sql},
    *,
};
use crate::{Client, ErrorKind, Guard, backend::CallContext, terms::UnlessBusy};

const TTL: Duration = Duration::from_secs(30);

async fn enqueue(client: &Client) -> JoinHandle<Guard> {
    let lock = client.lock("x");
    let waiter = tokio::spawn(async move { lock.acquire().await.unwrap() });
    sleep(3 * ROUND_TRIP).await;
    waiter
}

/// The holder believes in almost its whole TTL, and in no more than a stranger would wait.
async fn assert_has_full_ttl(sql: &Sql, guard: &Guard) {
    let status = sql.client(9).inspect("x").await.unwrap();
    let stored = status.holders[0].remaining.unwrap();
    assert!(stored > TTL - ROUND_TRIP, "{stored:?}");
    assert!(guard.remaining() > TTL * 9 / 10, "{:?}", guard.remaining());
}

#[tokio::test(start_paused = true)]
async fn a_waiter_starts_without_a_request_and_then_extends_its_lease() {
    for releaser in [1, 2] {
        let sql = Sql::default();
        let clients = [sql.client(1), sql.client(2)];
        let first = clients[releaser - 1].lock("x").acquire().await.unwrap();
        let waiter = enqueue(&clients[0]).await;
        first.release().await.unwrap();
        sql.take_requests();
        let second = waiter.await.unwrap();
        assert!(second.remaining() < Duration::from_secs(9));
        assert_eq!(sql.take_requests(), 0);
        sleep(Duration::from_millis(100) + 2 * ROUND_TRIP).await;
        assert_has_full_ttl(&sql, &second).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_takes_its_hand_off_late_renews() {
    let sql = Sql::default();
    let lock = sql.client(1).lock("x");
    let first = lock.acquire().await.unwrap();
    let mut waiter = Box::pin(lock.acquire());
    timeout(3 * ROUND_TRIP, &mut waiter).await.unwrap_err();
    first.release().await.unwrap();
    sleep(TTL / 5).await;
    assert_has_full_ttl(&sql, &waiter.await.unwrap()).await;
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_is_cancelled_during_its_hand_off_frees_the_lock() {
    for halves in 0..4 {
        let sql = Sql::default();
        let client = sql.client(1);
        let first = client.lock("x").acquire().await.unwrap();
        let (waiter, next) = (enqueue(&client).await, enqueue(&sql.client(2)).await);
        let cancel = async {
            sleep(ROUND_TRIP * halves / 2).await;
            waiter.abort();
        };
        tokio::join!(first.release(), cancel).0.unwrap();
        let _next = timeout(6 * ROUND_TRIP, next).await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_of_another_process_confirms_without_a_read() {
    let sql = Sql::default();
    let first = sql.client(1).lock("x").acquire().await.unwrap();
    let waiter = enqueue(&sql.client(2)).await;
    sleep(Duration::from_secs(4)).await;
    // After this, the releaser knows of the waiter.
    first.extend(TTL).await.unwrap();
    sql.take_requests();
    first.release().await.unwrap();
    let second = waiter.await.unwrap();
    assert_eq!(sql.take_requests(), 3, "a read and two writes");
    assert_has_full_ttl(&sql, &second).await;
}

#[tokio::test(start_paused = true)]
async fn a_forged_hint_changes_nothing() {
    let sql = Sql::default();
    let guard = sql.client(1).lock("x").acquire().await.unwrap();
    let alone = sql
        .0
        .cells
        .read(CallContext::NORMAL, "x")
        .await
        .unwrap()
        .unwrap()
        .text;
    let _waiter = enqueue(&sql.client(2)).await;
    let current = sql
        .0
        .cells
        .read(CallContext::NORMAL, "x")
        .await
        .unwrap()
        .unwrap();
    *sql.0.hint.lock().unwrap() = Some(Found {
        text: alone,
        ..current
    });
    guard.extend(TTL).await.unwrap();
    assert!(sql.0.hint.lock().unwrap().is_none(), "it was not used");
    let status = sql.client(9).inspect("x").await.unwrap();
    assert_eq!(status.waiters.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_semaphore_with_free_permits_needs_few_retries() {
    const CYCLES: u32 = 20;
    let (sql, mut tasks) = (Sql::default(), JoinSet::new());
    let clock = Clock::virtual_time();
    for seed in 0..16 {
        let semaphore = sql.client(seed).semaphore("x", 300);
        tasks.spawn(async move {
            for _ in 0..CYCLES {
                let permit = semaphore.acquire().await.unwrap();
                sleep(Duration::from_secs(1)).await;
                permit.release().await.unwrap();
            }
        });
    }
    let began = clock.now();
    tasks.join_all().await;
    let (requests, cycle) = (
        sql.take_requests() / 16 / CYCLES,
        (clock.now() - began) / CYCLES,
    );
    assert!(requests < 9, "{requests} requests per cycle");
    assert!(cycle < Duration::from_secs(3), "{cycle:?} per cycle");
}

/// Has 8 clients hold permits of `x`, and returns the guards and one more client.
async fn crowded(sql: &Sql) -> (Vec<Guard>, Client) {
    let mut permits = Vec::new();
    for seed in 0..8 {
        let semaphore = sql.client(seed).semaphore("x", 300);
        permits.push(semaphore.acquire().await.unwrap());
    }
    (permits, sql.client(8))
}

#[tokio::test(start_paused = true)]
async fn a_try_a_short_wait_and_a_release_do_not_back_off_for_long() {
    let sql = Sql::default();
    let (_permits, client) = crowded(&sql).await;
    let (semaphore, second) = (client.semaphore("x", 300), Duration::from_secs(1));
    let _known_latency = semaphore.acquire().await.unwrap();
    for wait in [Duration::ZERO, second] {
        sql.0.losses.store(2, Relaxed);
        let hurried = semaphore.clone().with_wait(wait);
        let permit = timeout(second, hurried.acquire()).await.unwrap().unwrap();
        sql.0.losses.store(3, Relaxed);
        timeout(second, permit.release()).await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn an_acquire_that_needs_more_permits_than_are_free_queues_without_a_backoff() {
    let sql = Sql::default();
    let (_permits, client) = crowded(&sql).await;
    let semaphore = client.semaphore("x", 300);
    let _known_latency = semaphore.acquire().await.unwrap();
    sql.0.losses.store(2, Relaxed);
    let _waiter = tokio::spawn(async move { semaphore.acquire_many(292).await });
    sleep(10 * ROUND_TRIP).await;
    let overtaker = sql.client(9).semaphore("x", 300);
    assert!(
        overtaker
            .try_acquire()
            .await
            .unless_busy()
            .unwrap()
            .is_none()
    );
}

#[tokio::test(start_paused = true)]
async fn a_backoff_delays_neither_a_release_nor_a_shutdown() {
    let sql = Sql::default();
    let (_permits, client) = crowded(&sql).await;
    let semaphore = client.semaphore("x", 300);
    let permit = semaphore.acquire().await.unwrap();
    sql.0.losses.store(2, Relaxed);
    let other = tokio::spawn(async move { semaphore.acquire().await });
    sleep(10 * ROUND_TRIP).await;
    let prompt = 4 * ROUND_TRIP;
    timeout(prompt, permit.release()).await.unwrap().unwrap();
    assert!(!other.is_finished(), "it does not back off");
    client.shutdown(prompt).await.unwrap();
    let error = timeout(prompt, other).await.unwrap().unwrap().unwrap_err();
    assert!(error.to_string().contains("shut down"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_backoff_leaves_no_permit_of_a_swap_that_was_made() {
    let sql = Sql::default();
    let (permits, client) = crowded(&sql).await;
    let semaphore = client.semaphore("x", 300);
    let _known_latency = semaphore.acquire().await.unwrap();
    sql.0.losses.store(1, Relaxed);
    sql.0.is_replayed.store(true, Relaxed);
    let _permit = semaphore.acquire().await.unwrap();
    let status = client.inspect("x").await.unwrap();
    assert_eq!(status.holders.len(), permits.len() + 2);
}

#[tokio::test(start_paused = true)]
async fn only_readers_and_a_semaphore_that_stays_half_free_back_off() {
    for (limit, backs_off) in [
        (Some(10), false),
        (Some(19), false),
        (Some(20), true),
        (None, true),
    ] {
        let sql = Sql::default();
        let client = sql.client(1);
        let acquire = async || match limit {
            Some(limit) => client.semaphore("x", limit).acquire().await.unwrap(),
            None => client.rw_lock("x").read().await.unwrap(),
        };
        let mut held = Vec::new();
        for _ in 0..9 {
            held.push(acquire().await);
        }
        sql.0.losses.store(2, Relaxed);
        let prompt = timeout(10 * ROUND_TRIP, acquire()).await;
        assert_eq!(prompt.is_err(), backs_off, "{limit:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_cannot_enter_the_queue_is_told_of_the_contention() {
    // These end before the call timeout, after it, and after the round's own time limit.
    for wait in [2, 7, 10, 30].map(Duration::from_secs) {
        let sql = Sql::default();
        let mut holder = request(1);
        holder.ttl = Ttl::clamped(9 * TTL);
        sql.store(1)
            .acquire(CallContext::NORMAL, &holder)
            .await
            .unwrap();
        sql.0.losses.store(u32::MAX, Relaxed);
        let lock = sql.client(2).lock("x").with_wait(wait);
        let error = lock.acquire().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Contended, "{error}");
        assert!(error.to_string().contains("is contended"), "{error}");
        assert!(error.hint().unwrap().contains("Redis"), "{error:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn contention_skips_a_try_and_leaves_a_release_unconfirmed() {
    let sql = Sql::default();
    let lock = sql.client(1).rw_lock("x");
    // The release of the last reader would delete the row.
    let (reader, _other) = (lock.read().await.unwrap(), lock.read().await.unwrap());
    sql.0.losses.store(u32::MAX, Relaxed);
    let tried = sql.client(2).rw_lock("x").try_read().await.unless_busy();
    std::assert_matches!(tried, Ok(None));
    let error = reader.release().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Ambiguous, "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_has_only_backed_off_is_told_of_the_contention() {
    let sql = Sql::default();
    let lock = sql.client(1).rw_lock("x").with_wait(Duration::from_secs(4));
    let _first = lock.read().await.unwrap();
    sql.0.losses.store(u32::MAX, Relaxed);
    // The store confirms the withdrawal.
    let calm = async {
        sleep(Duration::from_secs(4)).await;
        sql.0.losses.store(0, Relaxed);
    };
    let error = tokio::join!(lock.read(), calm).0.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Contended, "{error}");
    assert!(error.to_string().contains("is contended"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_store_that_falls_silent_after_lost_writes_is_reported_as_a_timeout() {
    let sql = Sql::default();
    let _holder = sql.client(1).lock("x").acquire().await.unwrap();
    sql.0.losses.store(u32::MAX, Relaxed);
    let lock = sql.client(2).lock("x").with_wait(Duration::from_secs(7));
    let outage = async {
        sleep(10 * ROUND_TRIP).await;
        sql.0.is_silent.store(true, Relaxed);
    };
    let error = tokio::join!(lock.acquire(), outage).0.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Ambiguous, "{error}");
    assert!(error.to_string().contains("timed out"), "{error}");
}
