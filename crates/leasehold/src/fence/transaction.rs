//! What the `transaction` functions of the drivers share.

use std::pin::pin;

use super::{Error, Result};
use crate::{ErrorKind, Guard, run};

/// Runs `work` until it ends, or until the lock is lost, as [`Guard::run`] does.
pub(super) async fn while_held<T>(guard: &Guard, work: impl Future<Output = T>) -> Result<T> {
    run::supervise(guard, pin!(work)).await.ok_or_else(|| {
        let lost = guard.check().err();
        Error::Lost(lost.unwrap_or_else(|| crate::Error::new(ErrorKind::Lost, "lost")))
    })
}

/// The last check before a commit. `mark` is what the transaction now reads for the guard's name.
///
/// Work can catch an error after which the database has rolled back, and a `COMMIT` would then
/// succeed without storing anything. But the claim's mark has gone with the transaction.
pub(super) fn check(guard: &Guard, mark: Option<i64>) -> Result<()> {
    if mark != Some(guard.fencing_token().get().cast_signed()) {
        return Err(Error::invalid(
            "the transaction was rolled back before its work had finished",
            "return the database's errors from the work, and do not end the transaction in it",
        ));
    }
    guard.check().map_err(Error::Lost)
}

/// Releases the lock. The claim has protected the transaction, so a loss no longer matters.
pub(super) async fn release(guard: Guard) {
    let _ = run::finish(&guard).await;
}
