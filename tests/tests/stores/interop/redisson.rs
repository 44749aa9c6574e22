//! Redisson keeps a lock as a hash, which is no lock of ours.

use std::{process::Command, time::Duration};

use leasehold::backend::HolderKind;
use tokio::time::timeout;

use super::fixture::{Fixture, LONG, say};

pub(crate) async fn check(driver: &dyn Fn() -> Command) {
    let mut fixture = Fixture::new(driver(), "redisson", 1).await;
    they_are_refused(&mut fixture).await;
    we_are_refused(&mut fixture).await;
}

async fn they_are_refused(fixture: &mut Fixture) {
    let guard = fixture.client.lock("ours").acquire().await.unwrap();
    let stored = fixture.stored("ours");
    let said = fixture.they_try("ours", LONG);
    assert!(said.starts_with("error WRONGTYPE"), "{said}");
    assert_eq!(fixture.stored("ours"), stored);
    guard.check().unwrap();
    guard.release().await.unwrap();

    let guard = fixture.client.rw_lock("ours").read().await.unwrap();
    let said = fixture.they_try("ours", LONG);
    assert!(said.starts_with("error WRONGTYPE"), "{said}");
    guard.check().unwrap();
    guard.release().await.unwrap();
    fixture.they_take("ours").await;
    fixture.they_release();
}

async fn we_are_refused(fixture: &mut Fixture) {
    fixture.they_take("theirs").await;
    let error = fixture.we_are_kept_out("theirs", HolderKind::WrongType);
    let error = error.await.to_string();
    say(&format!("with redisson in the way we say: {error}"));
    assert!(error.contains("something that is no lock"), "{error}");
    let waiter = fixture.we_wait("theirs").await;
    let stored = fixture.stored("theirs");
    fixture.they_release();
    assert!(stored.contains(':'), "{stored}");
    let guard = timeout(Duration::from_secs(20), waiter).await;
    let guard = guard.expect("soon").unwrap();
    guard.release().await.unwrap();
}
