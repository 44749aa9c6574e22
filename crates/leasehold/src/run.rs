//! Work under a lock, from its beginning to the release.

use std::{error::Error as StdError, fmt, pin::pin};

pub(crate) use self::supervise::{request_last_poll, supervise};
use crate::{
    error::{Error, ErrorKind, Result},
    guard::Guard,
};

mod supervise;

/// One lock or several that are held.
pub(crate) trait Hold: Sized + Sync {
    fn guards(&self) -> &[Guard];
    fn check(&self) -> Result<()> {
        self.guards().iter().try_for_each(Guard::check)
    }
    fn over(&self) -> impl Future<Output = ()> + Send;
    fn give_back(&self) -> impl Future<Output = Result<()>> + Send;
    /// After the release, waits for a job's record, at most for the call timeout.
    fn flush(&self) -> impl Future<Output = ()> + Send;
}

/// Runs `work` under `held` and releases it; the work is dropped when the lock is lost.
pub(crate) async fn run<H, T, F>(held: H, work: F) -> Result<T, RunError<T>>
where
    H: Hold,
    F: AsyncFnOnce(&H) -> T,
{
    // A closure can do work before it returns its future.
    let ended = match held.check() {
        Ok(()) => supervise(&held, pin!(work(&held))).await,
        Err(_) => None,
    };
    match (ended, finish(&held).await) {
        (Some(done), Ok(())) => Ok(done),
        (Some(done), Err(error)) => Err(RunError::LostAfter(done, error)),
        (None, Err(error)) => Err(RunError::Lost(error)),
        (None, Ok(())) => Err(RunError::Lost(Error::new(ErrorKind::Lost, "lost"))),
    }
}

/// Merges the errors of the lock and of the work. If both failed, the caller gets that of the work,
/// which would otherwise be seen by nobody.
pub(crate) fn flatten<T, E: From<Error>>(
    outcome: Result<Result<T, E>, RunError<Result<T, E>>>,
) -> Result<T, E> {
    match outcome {
        Ok(result) | Err(RunError::LostAfter(result @ Err(_), _)) => result,
        Err(error) => Err(Error::from(error).into()),
    }
}

/// [`flatten`] for work that may have been skipped.
#[allow(clippy::type_complexity, reason = "that of `OncePer::run`")]
pub(crate) fn flatten_skippable<T, E: From<Error>>(
    outcome: Result<Result<Option<T>, E>, RunError<Result<T, E>>>,
) -> Result<Option<T>, E> {
    outcome.unwrap_or_else(|error| flatten(Err(error)).map(Some))
}

/// Releases what was held by work that has ended. It fails only if the lock had been lost: that the
/// store does not confirm the release does not change how the work ended.
pub(crate) async fn finish<H: Hold>(held: &H) -> Result<()> {
    let state = held.check();
    let released = held.give_back().await;
    held.flush().await;
    match released {
        // The store knew of the loss before the holder's clock did.
        Err(error) if error.kind() == ErrorKind::Lost => state.and(Err(error)),
        Err(error) if state.is_ok() => {
            let hint = error.hint().unwrap_or_default();
            tracing::warn!(target: "leasehold", %error, %hint, "the release is not confirmed");
            Ok(())
        }
        _ => state,
    }
}

/// Why [`Lock::run`](crate::Lock::run) did not end well.
///
/// It converts into an [`Error`], so `?` works in a function that returns one.
#[derive(Debug)]
#[non_exhaustive]
pub enum RunError<T> {
    /// The lock was lost while the work ran, and the work was dropped.
    Lost(Error),
    /// The work ended, but the lock had been lost before: it may have run together with another's.
    LostAfter(T, Error),
    /// The lock was not acquired and the work did not run.
    NotAcquired(Error),
}

impl<T> RunError<T> {
    /// The error about the lock.
    #[must_use]
    pub const fn error(&self) -> &Error {
        match self {
            Self::Lost(error) | Self::LostAfter(_, error) | Self::NotAcquired(error) => error,
        }
    }
}

impl<T> From<RunError<T>> for Error {
    fn from(failed: RunError<T>) -> Self {
        match failed {
            RunError::Lost(error) | RunError::NotAcquired(error) => error,
            RunError::LostAfter(_, error) => error.after_finished_work(),
        }
    }
}

impl<T> fmt::Display for RunError<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lost(error) => write!(f, "stopped: {error}"),
            Self::LostAfter(_, error) => write!(f, "finished without the lock: {error}"),
            Self::NotAcquired(error) => error.fmt(f),
        }
    }
}

impl<T: fmt::Debug> StdError for RunError<T> {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        Some(self.error())
    }
}
