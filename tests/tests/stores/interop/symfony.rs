//! symfony/lock keeps a lock as a sorted set, and takes a string at its key for a holder.

use std::process::Command;

use leasehold::backend::HolderKind;
use tokio::time::timeout;

use super::fixture::{Fixture, LONG};

pub(crate) async fn check(driver: Command) {
    let mut fixture = Fixture::new(driver, "symfony", 1).await;
    let writer = fixture.client.lock("writer").acquire().await.unwrap();
    let reader = fixture.client.rw_lock("reader").read().await.unwrap();
    for (name, guard) in [("writer", writer), ("reader", reader)] {
        assert_eq!(fixture.they_try(name, LONG), "busy");
        guard.release().await.unwrap();
    }
    fixture.they_take("writer").await;
    fixture
        .we_are_kept_out("writer", HolderKind::WrongType)
        .await;
    let waiter = fixture.we_wait("writer").await;
    fixture.they_release();
    let guard = timeout(LONG, waiter).await.expect("soon").unwrap();
    guard.release().await.unwrap();
}
