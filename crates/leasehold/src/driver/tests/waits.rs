//! The wait of a call that sets none.

#![allow(clippy::disallowed_methods)] // a stopwatch in virtual time

use std::{collections::BTreeSet, fmt::Debug, time::Duration};

use tokio::time::{Instant, sleep, timeout};

use super::client;
use crate::{Client, Error, ErrorKind, LockRequest, Renew, Result, backend::memory::Memory};

const HOUR: Duration = Duration::from_secs(3600);

/// The error of `call`, and after how many milliseconds it came.
async fn failure<T: Debug>(call: impl Future<Output = Result<T>>) -> (Error, u128) {
    let began = Instant::now();
    let outcome = timeout(HOUR, call).await.expect("the wait ends");
    (outcome.unwrap_err(), began.elapsed().as_millis())
}

fn hint(error: &Error) -> &str {
    error.hint().unwrap_or_default()
}

#[tokio::test(start_paused = true)]
async fn a_nested_acquire_of_any_lock_fails_after_the_default_wait() {
    let client = client(&Memory::new());
    let _held = client.lock("a").acquire().await.unwrap();
    for (error, waited) in [
        failure(client.lock("a").acquire()).await,
        failure(client.rw_lock("a").read()).await,
        failure(client.rw_lock("a").write()).await,
        failure(client.lock_all(["a", "b"]).acquire()).await,
        failure(client.acquire(&LockRequest::new(["a"]))).await,
    ] {
        assert_eq!(error.kind(), ErrorKind::Busy);
        assert!((33_000..=36_010).contains(&waited), "{waited}");
        assert!(hint(&error).contains("not reentrant"), "{error:?}");
        assert!(hint(&error).contains("Duration::MAX"), "{error:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_default_wait_outlasts_a_holder_that_has_crashed() {
    for seconds in [30, 600] {
        let (client, ttl) = (client(&Memory::new()), Duration::from_secs(seconds));
        let lock = client.lock("a").with_ttl(ttl);
        let crashed = lock.clone().with_renew(Renew::Never);
        let _crashed = crashed.acquire().await.unwrap();
        let _next = lock.acquire().await.unwrap();
        let (_, waited) = failure(lock.acquire()).await;
        assert!(waited >= ttl.as_millis() * 11 / 10, "{waited}");
        assert!(waited <= ttl.as_millis() * 12 / 10 + 10, "{waited}");
    }
}

#[tokio::test(start_paused = true)]
async fn default_waits_differ_so_that_one_side_of_a_deadlock_goes_on() {
    let lock = client(&Memory::new()).lock("a");
    let _held = lock.acquire().await.unwrap();
    let mut waits = BTreeSet::new();
    for _ in 0..30 {
        waits.insert(failure(lock.acquire()).await.1 / 100);
    }
    assert!(waits.len() > 5, "{waits:?}");
}

#[tokio::test(start_paused = true)]
async fn the_hint_says_whether_this_process_holds_the_lock() {
    let memory = Memory::new();
    let elsewhere = Client::builder().process(0).build(memory.clone());
    for (holder, is_own) in [(client(&memory), true), (elsewhere.unwrap(), false)] {
        let held = holder.lock("a").acquire().await.unwrap();
        let (error, _) = failure(client(&memory).lock("a").acquire()).await;
        let says_so = hint(&error).contains("this process holds");
        assert_eq!(says_so, is_own, "{error:?}");
        held.release().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_end_of_the_default_wait_is_explained_also_in_an_outage() {
    let memory = Memory::new();
    let lock = client(&memory).lock("a");
    memory.unavailable(true);
    let (error, _) = failure(lock.acquire()).await;
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert!(hint(&error).contains("Duration::MAX"), "{error:?}");
    let (error, waited) = failure(lock.with_wait(HOUR / 60).acquire()).await;
    assert!(waited >= 59_000 && !hint(&error).contains("default"));
}

#[tokio::test(start_paused = true)]
async fn permits_elections_and_lifted_limits_outlast_a_long_holder() {
    let memory = Memory::new();
    let client = client(&memory);
    let patient = Client::builder().wait(Duration::MAX).build(memory).unwrap();
    let (permits, election) = (client.semaphore("a", 1), client.election("b"));
    let lifted = client.lock("c").with_wait(Duration::MAX);
    let of_patient = patient.lock_all(["d", "e"]);
    let held = client.lock_all(["a", "b", "c", "d"]).acquire().await;
    let release = async {
        sleep(HOUR).await;
        held?.release().await
    };
    tokio::try_join!(
        permits.acquire(),
        election.campaign("me"),
        lifted.acquire(),
        of_patient.acquire(),
        release
    )
    .map(drop)
    .unwrap();
}
