//! Runs a closure as a job.

use super::{JobCall, JobGuard, OncePer};
use crate::{
    error::{Error, Result},
    guard::Guard,
    multi_guard::MultiGuard,
    run::{self, RunError},
};

impl OncePer {
    /// Runs `work` unless another host does in this period; `None` then. `Ok` counts as success.
    ///
    /// The outer `Result` is the lock's, and the inner one is the work's, so that the compiler warns
    /// if you ignore either. [`run_fallible`](Self::run_fallible) merges them.
    ///
    /// # Errors
    ///
    /// As [`Lock::run`](crate::Lock::run), with the errors of [`call`](Self::call).
    ///
    /// # Cancel safety
    ///
    /// As [`Lock::run`](crate::Lock::run). Cancelled work counts as failed.
    pub async fn run<T, E, F>(
        &self,
        work: F,
    ) -> Result<Result<Option<T>, E>, RunError<Result<T, E>>>
    where
        F: AsyncFnOnce(&Guard) -> Result<T, E>,
    {
        match self.call().await.map_err(RunError::NotAcquired)? {
            JobCall::Run(run) => Ok(Self::supervise(run, work).await?.map(Some)),
            JobCall::Skipped(_) => Ok(Ok(None)),
        }
    }

    /// [`run`](Self::run) as a [manual run](Self::call_now), which is never skipped.
    ///
    /// # Errors
    ///
    /// As [`Lock::run`](crate::Lock::run), with the errors of [`call_now`](Self::call_now).
    ///
    /// # Cancel safety
    ///
    /// As [`call_now`](Self::call_now). Cancelled work counts as failed.
    pub async fn run_now<T, E, F>(&self, work: F) -> Result<Result<T, E>, RunError<Result<T, E>>>
    where
        F: AsyncFnOnce(&Guard) -> Result<T, E>,
    {
        let run = self.call_now().await.map_err(RunError::NotAcquired)?;
        Self::supervise(run, work).await
    }

    /// [`run`](Self::run) for work that returns a `Result`, with one error type for both.
    ///
    /// # Errors
    ///
    /// As [`Lock::run_fallible`](crate::Lock::run_fallible).
    ///
    /// # Cancel safety
    ///
    /// As [`run`](Self::run).
    pub async fn run_fallible<T, E, F>(&self, work: F) -> Result<Option<T>, E>
    where
        E: From<Error>,
        F: AsyncFnOnce(&Guard) -> Result<T, E>,
    {
        run::flatten_skippable(self.run(work).await)
    }

    /// [`run_now`](Self::run_now) for work that returns a `Result`, with one error type for both.
    ///
    /// # Errors
    ///
    /// As [`Lock::run_fallible`](crate::Lock::run_fallible).
    ///
    /// # Cancel safety
    ///
    /// As [`run_now`](Self::run_now).
    pub async fn run_now_fallible<T, E, F>(&self, work: F) -> Result<T, E>
    where
        E: From<Error>,
        F: AsyncFnOnce(&Guard) -> Result<T, E>,
    {
        run::flatten(self.run_now(work).await)
    }

    async fn supervise<T, E, F>(
        run: JobGuard,
        work: F,
    ) -> Result<Result<T, E>, RunError<Result<T, E>>>
    where
        F: AsyncFnOnce(&Guard) -> Result<T, E>,
    {
        let JobGuard { locks, index, .. } = run;
        let work = async move |locks: &MultiGuard| {
            let guard = &locks.guards[index];
            work(guard).await.inspect(|_| guard.report_success())
        };
        locks.run(work).await
    }
}
