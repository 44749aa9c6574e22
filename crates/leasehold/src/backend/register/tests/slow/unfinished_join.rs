//! What a waiter is told whose time is up between its read and its write.

use super::*;
use crate::{ErrorKind, LockRequest, terms::UnlessBusy};

const LATENCY: Duration = Duration::from_millis(1400);
/// Long enough for a read, but not for a write after it.
const WAIT: Duration = Duration::from_secs(2);

/// A client near the store, the network of a distant one, and that client, which knows its latency.
async fn near_and_far() -> (Client, Remote, Client) {
    let near = Remote::default();
    let far = Remote(near.0.clone(), Arc::default(), None);
    far.delay(LATENCY);
    let client = far.client(2);
    let guard = client.lock("first").acquire().await.unwrap();
    guard.release().await.unwrap();
    (near.client(1), far, client)
}

async fn wait_for(client: &Client, wait: Duration) -> ErrorKind {
    let lock = client.lock("x").with_wait(wait);
    lock.acquire().await.unwrap_err().kind()
}

#[tokio::test(start_paused = true)]
async fn the_lock_is_busy_only_if_its_holders_keep_the_waiter_out() {
    let (one_of_one, one_of_two) = (Mode::permits(1, 1).unwrap(), Mode::permits(2, 1).unwrap());
    for (held, wanted, is_busy) in [
        (Mode::Exclusive, Mode::Exclusive, true),
        (Mode::Exclusive, Mode::Read, true),
        (Mode::Read, Mode::Exclusive, true),
        (Mode::Read, Mode::Read, false),
        (one_of_one, one_of_one, true),
        (one_of_two, one_of_two, false),
    ] {
        let (near, _, client) = near_and_far().await;
        let mut request = LockRequest::new(["x"]);
        request.mode = held;
        let _held = near.acquire(&request).await.unwrap();
        (request.mode, request.wait) = (wanted, Some(WAIT));
        let error = client.acquire(&request).await.unwrap_err();
        let kind = error.kind();
        assert_eq!(
            kind == ErrorKind::Busy,
            is_busy,
            "{held:?} {wanted:?}: {error}"
        );
        client.shutdown(30 * SECOND).await.unwrap();
        let status = near.inspect("x").await.unwrap();
        assert_eq!((status.holders.len(), status.waiting()), (1, 0));
        let named = error.holder().map(|it| &it.value);
        assert_eq!(named, is_busy.then_some(&status.holders[0].value));
    }
}

#[tokio::test(start_paused = true)]
async fn the_read_counts_if_it_ends_after_a_short_wait() {
    let (near, _, client) = near_and_far().await;
    let _held = near.lock("x").acquire().await.unwrap();
    // A first attempt always has a second, and the withdrawal has another.
    assert_eq!(wait_for(&client, SECOND / 5).await, ErrorKind::Busy);
}

#[tokio::test(start_paused = true)]
async fn a_release_after_the_end_of_the_wait_changes_nothing() {
    let (near, far, client) = near_and_far().await;
    far.delay(SECOND * 6 / 10);
    let held = near.lock("x").acquire().await.unwrap();
    let release = async {
        sleep(SECOND * 13 / 10).await;
        held.release().await.unwrap();
    };
    let (kind, ()) = tokio::join!(wait_for(&client, SECOND), release);
    assert_eq!(kind, ErrorKind::Busy);
}

#[tokio::test(start_paused = true)]
async fn a_write_that_loses_to_one_renewal_is_no_contention() {
    // Two reads and two writes take at least 5.6 seconds.
    for wait in [3000, 4000, 5000, 5500].map(Duration::from_millis) {
        let (near, _, client) = near_and_far().await;
        let held = near.lock("x").acquire().await.unwrap();
        let renewal = async {
            sleep(LATENCY).await;
            held.extend(60 * SECOND).await.unwrap();
        };
        let (kind, ()) = tokio::join!(wait_for(&client, wait), renewal);
        assert_eq!(kind, ErrorKind::Busy, "{wait:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_fast_store_whose_writes_stall_is_unavailable() {
    let remote = Remote::default();
    let _held = remote.client(1).lock("x").acquire().await.unwrap();
    remote.lose(Some(Loss::Writes));
    for wait in [SECOND / 5, WAIT] {
        let kind = wait_for(&remote.client(2), wait).await;
        assert_eq!(kind, ErrorKind::Ambiguous, "{wait:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_distant_waiter_that_keeps_losing_is_told_of_the_contention() {
    let (near, _, client) = near_and_far().await;
    let held = near.lock("x").acquire().await.unwrap();
    tokio::spawn(async move {
        while held.extend(60 * SECOND).await.is_ok() {
            sleep(SECOND / 2).await;
        }
    });
    let lock = client.lock("x").with_wait(15 * SECOND);
    let error = lock.acquire().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Contended, "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_read_that_was_sent_before_the_call_does_not_count() {
    let (near, far, client) = near_and_far().await;
    let held = near.lock("x").acquire().await.unwrap();
    let lock = client.lock("x");
    let later_call = async {
        sleep(LATENCY * 3 / 4).await;
        held.release().await.unwrap();
        far.1.lock().unwrap().silent_key = Some("x");
        wait_for(&client, WAIT).await
    };
    let (tried, kind) = tokio::join!(lock.try_acquire(), later_call);
    assert!(tried.unless_busy().unwrap().is_none());
    assert_eq!(kind, ErrorKind::Ambiguous);
}
