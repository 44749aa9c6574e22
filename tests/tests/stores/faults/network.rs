//! A Redis server that restarts, or loses a key.

use std::time::Duration;

use leasehold::{Client, Loss};
use leasehold_testkit::{
    UnlessBusy,
    servers::{Data, RedisServer},
};
use tokio::time::{sleep, timeout};

use crate::common::{SOON, connect_with_defaults, enqueue};

const LONG: Duration = Duration::from_secs(60);
/// How long a call may take.
const CALL: Duration = Duration::from_secs(2);

async fn connect(server: &RedisServer) -> Client {
    let builder = Client::builder().connect_timeout(SOON).call_timeout(CALL);
    builder.connect(&server.url()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_lost_its_data_still_gives_rising_fencing_tokens() {
    let mut server = RedisServer::start();
    // With a grace period, the holder would restore its lock.
    let client = connect_with_defaults(&(server.url() + "?grace=0")).await;
    let lock = client.lock("x").with_ttl(LONG);
    let guard = lock.acquire().await.unwrap();
    server.restart(Data::Lost);
    let loss = timeout(SOON * 3, guard.lost())
        .await
        .expect("told at the next renewal");
    std::assert_matches!(loss, Loss::Missing | Loss::Taken);
    let next = lock.with_wait(SOON).acquire().await.unwrap();
    assert!(next.fencing_token() > guard.fencing_token());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_kept_its_data_keeps_the_lock() {
    let mut server = RedisServer::start();
    let lock = connect(&server).await.lock("x").with_ttl(SOON);
    let guard = lock.acquire().await.unwrap();
    server.restart(Data::Kept);
    sleep(Duration::from_secs(1)).await;
    guard.check().unwrap();
    let spared = connect_with_defaults(&server.url()).await;
    assert!(spared.lock("x").try_acquire().await.was_busy());
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b02_a_key_that_somebody_deleted_is_lost_and_passes_on() {
    let server = RedisServer::start();
    let lock = connect(&server)
        .await
        .lock("x")
        .with_ttl(Duration::from_secs(9));
    let guard = lock.acquire().await.unwrap();
    let spared = connect_with_defaults(&server.url()).await;
    let waiter = enqueue(&spared, spared.lock("x").with_wait(SOON)).await;
    server.cli(&["DEL", "lock:x"]);
    // Nobody told the waiter: the holder's next renewal, or the waiter's own question, wakes it.
    let next = waiter.await.unwrap();
    assert!(next.fencing_token() > guard.fencing_token());
    let loss = timeout(SOON, guard.lost())
        .await
        .expect("told at the next renewal");
    std::assert_matches!(loss, Loss::Missing | Loss::Taken);
    next.check().unwrap();
    next.release().await.unwrap();
}
