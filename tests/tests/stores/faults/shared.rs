//! Readers behind a writer that is killed, and what many readers and semaphores cost.

use std::time::{Duration, Instant};

use leasehold_testkit::{UnlessBusy, conformance::client::waiters, servers::RedisServer};
use leasehold_tests::holder::{Holder, file_url};
use tempfile::tempdir;
use tokio::{task::JoinSet, time::sleep};

use crate::{common::connect_with_defaults, redis::cost::calls};

const HOLDER: &str = env!("CARGO_BIN_EXE_holder");
const TTL: Duration = Duration::from_secs(6);
/// Far more than anything takes that ends at all.
const LONG: Duration = Duration::from_secs(60);

#[tokio::test]
#[ignore = "slow"]
async fn b31_ten_thousand_semaphores_leave_nothing_but_counters() {
    let server = RedisServer::start();
    let client = connect_with_defaults(&server.url()).await;
    let mut tasks = JoinSet::new();
    for task in 0..50 {
        let client = client.clone();
        tasks.spawn(async move {
            for number in 0..200 {
                let pool = client.semaphore(format!("pool/{task}/{number}"), 2);
                pool.acquire().await.unwrap().release().await.unwrap();
            }
        });
    }
    tasks.join_all().await;
    let keys = server.cli(&["KEYS", "*"]);
    let left: Vec<&str> = keys
        .lines()
        .filter(|key| !key.contains("}~fence"))
        .collect();
    assert!(left.is_empty(), "{left:?}");
}

async fn readers_pass_a_dead_writer(url: &str) {
    let client = connect_with_defaults(url).await;
    let lock = client.rw_lock("config").with_ttl(TTL);
    let reads = lock.read().await.expect("free");
    let ttl = TTL.as_millis().to_string();
    let writer = Holder::start(HOLDER, &[url, "hold", "config", &ttl]);
    waiters(&client, "config", 1).await;
    assert!(
        lock.try_read().await.was_busy(),
        "a queued writer stops readers"
    );
    drop(writer);
    let joins = lock
        .with_wait(LONG)
        .read()
        .await
        .expect("the dead writer is passed");
    assert_eq!(
        joins.fencing_token(),
        reads.fencing_token(),
        "the first reader held throughout"
    );
    reads.check().expect("held");
}

#[tokio::test]
async fn b32_readers_pass_a_writer_that_was_killed_in_the_queue_at_a_file() {
    let home = tempdir().expect("a directory");
    readers_pass_a_dead_writer(&file_url(home.path())).await;
}

#[tokio::test]
async fn b32_readers_pass_a_writer_that_was_killed_in_the_queue_at_a_server() {
    let server = RedisServer::start();
    readers_pass_a_dead_writer(&server.url()).await;
}

#[tokio::test]
async fn b16_waiting_readers_ask_seldom() {
    const READERS: u64 = 20;
    let server = RedisServer::start();
    let client = connect_with_defaults(&server.url()).await;
    let lock = client.rw_lock("config");
    let writes = lock.write().await.expect("free");
    let mut readers = JoinSet::new();
    for _ in 0..READERS {
        let lock = lock.clone();
        readers.spawn(async move {
            lock.with_wait(LONG)
                .read()
                .await
                .map(|guard| guard.is_held())
        });
    }
    waiters(&client, "config", 20).await;
    let (before, begun) = (calls(&server), Instant::now());
    sleep(Duration::from_secs(4)).await;
    let (asked, seconds) = (calls(&server) - before, begun.elapsed().as_secs_f64());
    let each = f64::from(u32::try_from(asked).expect("few")) / seconds / 20.0;
    assert!(each < 5.0, "{each} commands a second for each waiter");
    writes.release().await.expect("held");
    while let Some(reader) = readers.join_next().await {
        assert!(reader.expect("no panic").expect("let in together"));
    }
}
