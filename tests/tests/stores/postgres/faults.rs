//! A server that is killed.

use std::time::Duration;

use leasehold_testkit::{UnlessBusy, servers::PostgresServer};
use tokio::time::sleep;

use super::{LONG, SOON, on, pool, rows};
use crate::common::{enqueue, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b20_a_killed_server_comes_back_with_its_locks_and_their_order() {
    let mut server = PostgresServer::start();
    let (client, other) = (on(&server, "a", SOON).await, on(&server, "a", SOON).await);
    let guard = client.lock("x").acquire().await.unwrap();
    let waits = enqueue(&client, other.lock("x").with_wait(LONG)).await;
    server.kill();
    sleep(Duration::from_secs(1)).await;
    server.restart();
    let again = client.lock("x").with_wait(SOON);
    until("connected", async || client.inspect("x").await.is_ok()).await;
    assert!(again.try_acquire().await.was_busy(), "it is held");
    guard.check().unwrap();
    let token = guard.fencing_token();
    guard.release().await.unwrap();
    let next = waits.await.unwrap();
    assert!(next.fencing_token() > token);
    next.release().await.unwrap();
    again.acquire().await.unwrap().release().await.unwrap();
    assert_eq!(rows(&pool(&server, 1).await).await, 0);
}
