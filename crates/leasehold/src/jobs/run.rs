//! Runs a closure as a job.

use super::OncePer;
use crate::{
    error::{Error, Result},
    guard::Guard,
    run::{self, RunError},
};

impl OncePer {
    /// Runs `work` unless another host does in this period; `None` then. `Ok` counts as success.
    ///
    /// A `?` after it ignores the work's error, unlike after [`run_fallible`](Self::run_fallible).
    ///
    /// # Errors
    ///
    /// As [`Lock::run`](crate::Lock::run), with the errors of [`acquire`](Self::acquire).
    ///
    /// # Cancel safety
    ///
    /// As [`Lock::run`](crate::Lock::run). Cancelled work counts as failed.
    pub async fn run<T, E, F>(
        &self,
        work: F,
    ) -> Result<Option<Result<T, E>>, RunError<Result<T, E>>>
    where
        F: AsyncFnOnce(&Guard) -> Result<T, E>,
    {
        let Some(guard) = self.acquire().await.map_err(RunError::NotAcquired)? else {
            return Ok(None);
        };
        let work = async move |guard: &Guard| work(guard).await.inspect(|_| self.complete(guard));
        guard.run(work).await.map(Some)
    }

    /// [`run`](Self::run) as a [manual run](Self::acquire_now), which is never skipped.
    ///
    /// # Errors
    ///
    /// As [`Lock::run`](crate::Lock::run), with the errors of [`acquire_now`](Self::acquire_now).
    ///
    /// # Cancel safety
    ///
    /// As [`acquire_now`](Self::acquire_now). Cancelled work counts as failed.
    pub async fn run_now<T, E, F>(&self, work: F) -> Result<Result<T, E>, RunError<Result<T, E>>>
    where
        F: AsyncFnOnce(&Guard) -> Result<T, E>,
    {
        let guard = self.acquire_now().await.map_err(RunError::NotAcquired)?;
        let work = async move |guard: &Guard| work(guard).await.inspect(|_| self.complete(guard));
        guard.run(work).await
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
        run::flatten_job(self.run(work).await)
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
}
