//! Acquires that have to pause, for the server's next second or because they are throttled.

use std::time::Duration;

use leasehold::ErrorKind;
use leasehold_testkit::UnlessBusy;
use tokio::task::JoinSet;

use super::{mock::Mock, *};
use crate::common::{SOON, assert_error, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_names_wait_for_the_server_s_next_second_side_by_side() {
    // More than the requests that may be in flight.
    const NAMES: usize = 40;
    let server = Mock::start().await;
    let client = connect(&server.url()).await;
    let acquire = |number: usize| {
        let lock = client.lock(format!("order-{number}"));
        async move { lock.try_acquire().await.unless_busy() }
    };
    let calls = JoinSet::from_iter((0..NAMES).map(acquire));
    until("all Leases exist", async || {
        server.state().leases.len() == NAMES
    })
    .await;
    // An acquire gives up after 35 reads of the clock. The first 32 have kept no other waiting for that.
    let requests = server.state().requests;
    server.state().second += 1;
    assert!(requests < 32 * 35, "{requests} requests");
    for call in calls.join_all().await {
        assert!(call.unwrap().is_some());
    }
}

/// A server that has the Lease `job`, and that answers the next updates with these pauses.
async fn throttling(seconds: &[u64]) -> (Mock, Client) {
    let server = Mock::start().await;
    let client = connect(&server.url()).await;
    let next_second = async {
        until("it exists", async || !server.state().leases.is_empty()).await;
        server.state().second += 1;
    };
    let lock = client.lock("job");
    tokio::join!(crate::common::cycle(&lock), next_second);
    server.state().updates.clear();
    server.state().throttles = seconds.to_vec();
    (server, client)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acquire_obeys_retry_after() {
    for waits in [true, false] {
        let (server, client) = throttling(&[2, 2][..=usize::from(waits)]).await;
        let lock = client.lock("job").with_wait(SOON);
        let _guard = match waits {
            true => lock.acquire().await.unwrap(),
            false => lock.try_acquire().await.unwrap(),
        };
        let updates = server.state().updates.clone();
        for pair in updates.windows(2).take(1 + usize::from(waits)) {
            assert!(
                pair[1] - pair[0] >= Duration::from_secs(2),
                "{waits}: {updates:?}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acquire_fails_if_retry_after_exceeds_its_wait() {
    let (server, client) = throttling(&[32]).await;
    let error = client
        .lock("job")
        .with_wait(SOON)
        .acquire()
        .await
        .unwrap_err();
    assert_error(&error, ErrorKind::Unavailable, "throttled");
    assert_eq!(server.state().updates.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewal_and_a_release_do_not_wait_out_a_long_retry_after() {
    let (server, client) = throttling(&[]).await;
    let guard = client.lock("job").acquire().await.unwrap();
    server.state().throttles = vec![60];
    guard.extend(SOON).await.unwrap();
    server.state().throttles = vec![60];
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_try_leaves_a_server_that_shuts_down_without_its_pause() {
    let (server, client) = throttling(&[60]).await;
    server.state().is_leaving = true;
    let lock = client.lock("job");
    lock.try_acquire().await.unwrap().release().await.unwrap();

    // A proxy that closes after each 429 still gets its pause.
    server.state().throttles = vec![60; 100];
    let error = lock.try_acquire().await.unwrap_err();
    assert_error(&error, ErrorKind::Unavailable, "throttled");
    assert!(server.state().throttles.len() > 90);
}
