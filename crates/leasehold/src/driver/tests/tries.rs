//! Non-blocking attempts, and work that is skipped while its lock is busy.

use super::client;
use crate::{Error, ErrorKind, Guard, RunError, backend::memory::Memory};

#[tokio::test(start_paused = true)]
async fn a_try_of_every_lock_type_fails_with_the_name_of_the_busy_lock() {
    let client = client(&Memory::new());
    let _held = client.lock("b").try_acquire().await.unwrap();
    for error in [
        client.lock("b").try_acquire().await.unwrap_err(),
        client.rw_lock("b").try_read().await.unwrap_err(),
        client.rw_lock("b").try_write().await.unwrap_err(),
        client.semaphore("b", 2).try_acquire().await.unwrap_err(),
        client.lock_all(["a", "b"]).try_acquire().await.unwrap_err(),
        client.election("b").try_campaign("me").await.unwrap_err(),
    ] {
        assert_eq!(error.kind(), ErrorKind::Busy, "{error}");
        assert_eq!(error.lock_name(), Some("b"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn try_run_skips_a_busy_lock_and_reports_an_outage() {
    let memory = Memory::new();
    let lock = client(&memory).lock("a");
    let skipped = async |_: &Guard| -> Result<(), Error> { panic!("it ran without the lock") };
    let nested = lock.try_run_fallible(async |_| lock.try_run_fallible(skipped).await);
    assert_eq!(nested.await.unwrap(), Some(None));
    assert!(lock.inspect().await.unwrap().is_free());

    memory.unavailable(true);
    std::assert_matches!(lock.try_run(skipped).await, Err(RunError::NotAcquired(_)));
    let error = lock.try_run_fallible(skipped).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
}

#[tokio::test(start_paused = true)]
async fn a_busy_lock_inside_the_work_of_try_run_is_no_skip() {
    let lock = client(&Memory::new()).lock("a");
    let nested = lock.try_run_fallible(async |_| lock.try_acquire().await);
    assert_eq!(nested.await.unwrap_err().kind(), ErrorKind::Busy);
}
