//! symfony/lock keeps a lock as a sorted set, and takes a string at its key for a holder.

use std::process::Command;

use leasehold::backend::HolderKind;
use tokio::time::timeout;

use super::ground::{Ground, LONG};

pub(crate) async fn check(driver: Command) {
    let mut ground = Ground::new(driver, "symfony", 1).await;
    let writer = ground.client.lock("writer").acquire().await.unwrap();
    let reader = ground.client.rw_lock("reader").read().await.unwrap();
    for (name, guard) in [("writer", writer), ("reader", reader)] {
        assert_eq!(ground.they_try(name, LONG), "busy");
        guard.release().await.unwrap();
    }
    ground.they_take("writer").await;
    ground
        .we_are_kept_out("writer", HolderKind::WrongType)
        .await;
    let waiter = ground.we_wait("writer").await;
    ground.they_release();
    let guard = timeout(LONG, waiter).await.expect("soon").unwrap();
    guard.release().await.unwrap();
}
