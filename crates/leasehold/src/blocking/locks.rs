use std::time::Duration;

use leasehold_core::lease::Renew;

use super::{
    guard::{Guard, Leadership, MultiGuard},
    wrap::{block_on, forward, wrapper},
};
use crate::{
    election::Leader,
    error::{Error, Result},
    jobs::JobGuard,
    run::{self, RunError},
    terms::UnlessBusy,
};

macro_rules! lock_types {
    ($($kind:ident),+) => {$(
        wrapper! { #[derive(Clone)] #[must_use = "a lock does nothing until acquired"] $kind }

        impl $kind {
            forward! { $kind:
                fn with_wait(self, limit: Duration) -> Self;
                fn with_ttl(self, ttl: Duration) -> Self;
                fn with_renew(self, renew: Renew) -> Self;
                fn with_label(self, label: impl Into<String>) -> Self;
            }
        }
    )+};
}
lock_types!(Lock, RwLock, Semaphore, MultiLock, AnyLock, Election);

wrapper! { #[derive(Clone)] #[must_use = "a job does nothing until it is run"] OncePer }

impl OncePer {
    forward! { OncePer:
        fn with_retry_failed(self, retry: bool) -> Self;
        fn with_record(self, record: bool) -> Self;
        fn with_overdue_after(self, allowance: Duration) -> Self;
        fn with_wait(self, limit: Duration) -> Self;
        fn with_skip_if_busy(self, skip: bool) -> Self;
        fn unaligned(self, unaligned: bool) -> Self;
    }

    /// Runs `work` unless another host does in this period; `None` then. `Ok` counts as success.
    ///
    /// # Errors
    ///
    /// As [`Lock::run`], with the errors of [`crate::OncePer::call`].
    #[allow(clippy::type_complexity, reason = "that of the async API")]
    pub fn run<T, E>(
        &self,
        work: impl FnOnce(&Guard) -> Result<T, E>,
    ) -> Result<Result<Option<T>, E>, RunError<Result<T, E>>> {
        let call = block_on(self.0.call()).map_err(RunError::NotAcquired)?;
        let ran = call.into_run().map(|run| run_job(run, work));
        Ok(ran.transpose()?.transpose())
    }

    /// Runs `work` as a [manual run](crate::OncePer::call_now), which is never skipped.
    ///
    /// # Errors
    ///
    /// As [`Lock::run`], with the errors of [`crate::OncePer::call_now`].
    pub fn run_now<T, E>(
        &self,
        work: impl FnOnce(&Guard) -> Result<T, E>,
    ) -> Result<Result<T, E>, RunError<Result<T, E>>> {
        let run = block_on(self.0.call_now()).map_err(RunError::NotAcquired)?;
        run_job(run, work)
    }

    /// [`run`](Self::run) for work that returns a `Result`, with one error type for both.
    ///
    /// # Errors
    ///
    /// As [`crate::Lock::run_fallible`].
    pub fn run_fallible<T, E: From<Error>>(
        &self,
        work: impl FnOnce(&Guard) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        run::flatten_skippable(self.run(work))
    }

    /// [`run_now`](Self::run_now) for work that returns a `Result`, with one error type for both.
    ///
    /// # Errors
    ///
    /// As [`crate::Lock::run_fallible`].
    pub fn run_now_fallible<T, E: From<Error>>(
        &self,
        work: impl FnOnce(&Guard) -> Result<T, E>,
    ) -> Result<T, E> {
        run::flatten(self.run_now(work))
    }
}

/// A blocking job has no `with_also`, so its run has only one lock.
fn run_job<T, E>(
    run: JobGuard,
    work: impl FnOnce(&Guard) -> Result<T, E>,
) -> Result<Result<T, E>, RunError<Result<T, E>>> {
    Guard(run.into_guard()).run(|guard| work(guard).inspect(|_| guard.0.report_success()))
}

#[cfg(feature = "cron")]
impl Guard {
    forward! { Guard: #[must_use] fn occurrence(&self) -> Option<std::time::SystemTime>; }
}

impl Lock {
    #[cfg(feature = "cron")]
    forward! { Lock: fn cron(&self, schedule: crate::Cron) -> OncePer => OncePer; }
    forward! { Lock: fn once_per(&self, period: Duration) -> OncePer => OncePer; }
    forward! { Lock: fn with_min_hold(self, span: Duration) -> Self; }
    forward! { Lock:
        async fn acquire(&self) -> Guard => Guard;
        async fn try_acquire(&self) -> Guard => Guard;
    }

    /// Acquires the lock, runs `work` under it, and releases it. Work that blocks cannot be stopped
    /// when the lock is lost: it is told afterwards.
    ///
    /// # Errors
    ///
    /// [`RunError::NotAcquired`] and then `work` did not run; [`RunError::LostAfter`], with its
    /// result, when the lock was lost before it ended.
    pub fn run<T>(&self, work: impl FnOnce(&Guard) -> T) -> Result<T, RunError<T>> {
        let guard = self.acquire().map_err(RunError::NotAcquired)?;
        guard.run(work)
    }

    /// [`run`](Self::run) for work that returns a `Result`, with one error type for both.
    ///
    /// # Errors
    ///
    /// As [`crate::Lock::run_fallible`].
    pub fn run_fallible<T, E: From<Error>>(
        &self,
        work: impl FnOnce(&Guard) -> Result<T, E>,
    ) -> Result<T, E> {
        run::flatten(self.run(work))
    }

    /// [`run`](Self::run) without waiting. If the lock has a holder or waiters, it skips the work
    /// and returns `None`.
    ///
    /// # Errors
    ///
    /// As [`run`](Self::run). An outage of the store is [`RunError::NotAcquired`], and no skip.
    pub fn try_run<T>(&self, work: impl FnOnce(&Guard) -> T) -> Result<Option<T>, RunError<T>> {
        let taken = self.try_acquire().unless_busy();
        let guard = taken.map_err(RunError::NotAcquired)?;
        guard.map(|it| it.run(work)).transpose()
    }

    /// [`try_run`](Self::try_run) for work that returns a `Result`, with one error type for both.
    ///
    /// # Errors
    ///
    /// As [`crate::Lock::try_run_fallible`].
    pub fn try_run_fallible<T, E: From<Error>>(
        &self,
        work: impl FnOnce(&Guard) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        run::flatten_skippable(self.try_run(work).map(Option::transpose))
    }
}

impl RwLock {
    forward! { RwLock:
        async fn read(&self) -> Guard => Guard;
        async fn try_read(&self) -> Guard => Guard;
        async fn write(&self) -> Guard => Guard;
        async fn try_write(&self) -> Guard => Guard;
    }
}

impl Semaphore {
    /// How many permits there are in all.
    #[must_use]
    pub const fn permits(&self) -> u32 {
        self.0.permits()
    }

    forward! { Semaphore: fn with_min_hold(self, span: Duration) -> Self; }
    forward! { Semaphore:
        async fn acquire(&self) -> Guard => Guard;
        async fn try_acquire(&self) -> Guard => Guard;
        async fn acquire_many(&self, count: u32) -> Guard => Guard;
        async fn try_acquire_many(&self, count: u32) -> Guard => Guard;
    }
}

impl MultiLock {
    forward! { MultiLock:
        async fn acquire(&self) -> MultiGuard => MultiGuard;
        async fn try_acquire(&self) -> MultiGuard => MultiGuard;
    }
}

impl AnyLock {
    forward! { AnyLock: fn with_min_hold(self, span: Duration) -> Self; }
    forward! { AnyLock:
        async fn acquire(&self) -> Guard => Guard;
        async fn try_acquire(&self) -> Guard => Guard;
    }
}

impl Election {
    /// Campaigns with `value`, runs `work` as the leader, and resigns.
    ///
    /// # Errors
    ///
    /// As [`Lock::run`].
    pub fn run<T>(
        &self,
        value: impl Into<String>,
        work: impl FnOnce(&Leadership) -> T,
    ) -> Result<T, RunError<T>> {
        let leadership = self.campaign(value).map_err(RunError::NotAcquired)?;
        leadership.run(work)
    }

    /// [`run`](Self::run) for work that returns a `Result`, with one error type for both.
    ///
    /// # Errors
    ///
    /// As [`crate::Lock::run_fallible`].
    pub fn run_fallible<T, E: From<Error>>(
        &self,
        value: impl Into<String>,
        work: impl FnOnce(&Leadership) -> Result<T, E>,
    ) -> Result<T, E> {
        run::flatten(self.run(value, work))
    }

    forward! { Election:
        async fn campaign(&self, value: impl Into<String>) -> Leadership => Leadership;
        async fn try_campaign(&self, value: impl Into<String>) -> Leadership => Leadership;
        async fn leader(&self) -> Option<Leader>;
    }
}
