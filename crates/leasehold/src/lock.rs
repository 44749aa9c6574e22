use std::time::Duration;

use leasehold_core::Mode;

use crate::{
    client::Client,
    error::{Error, Result},
    guard::Guard,
    jobs::{OncePer, Timing},
    run::{self, RunError},
    terms::{Terms, UnlessBusy, terms},
};

/// A named mutex and its settings. Acquiring it returns a [`Guard`].
///
/// Cheap to clone and to keep. Every acquisition has an owner of its own, so one `Lock` may be used
/// by any number of tasks at once; it is not re-entrant: a task that acquires twice waits for
/// itself, until [its wait](Self::with_wait) ends.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> leasehold::Result<()> {
/// use std::time::Duration;
///
/// let client = leasehold::Client::connect("memory:").await?;
/// let lock = client
///     .lock("invoices/42")
///     .with_wait(Duration::from_secs(5))
///     .with_ttl(Duration::from_secs(30))
///     .with_label("charge");
/// let total = lock.run(async |_guard| 3 + 4).await?;
/// assert_eq!(total, 7);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a lock does nothing until it is acquired"]
pub struct Lock {
    pub(crate) terms: Terms,
}

impl Client {
    /// The exclusive lock on `name`. Nothing is sent; a name that is not allowed is refused when
    /// the lock is used.
    pub fn lock(&self, name: impl Into<String>) -> Lock {
        Lock {
            terms: Terms::new(self, [name]),
        }
    }
}

impl Lock {
    /// Keeps the name taken for at least this long after the grant, also after a release or a
    /// crash: for short jobs on hosts whose clocks differ. At most 24 h. A waiter that never gets
    /// its guard starts no hold.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> leasehold::Result<()> {
    /// # let client = leasehold::Client::connect("memory:").await?;
    /// let job = client.lock("nightly").with_min_hold(std::time::Duration::from_secs(60));
    /// let guard = job.try_acquire().await?;
    /// guard.release().await?; // the job took a millisecond
    /// assert!(job.try_acquire().await.is_err()); // a host that is late does not run it again
    /// # Ok(())
    /// # }
    /// ```
    pub const fn with_min_hold(mut self, span: Duration) -> Self {
        self.terms.request.min_hold = Some(span);
        self
    }

    /// Acquires the lock, runs `work` under it, and releases it. If the work finishes, its result is
    /// returned even when the store does not confirm the release. For work that returns a `Result`,
    /// [`run_fallible`](Self::run_fallible) is more convenient.
    ///
    /// The lock is checked before each poll of the work, so after a loss the work does not resume
    /// from an `.await`: it is dropped. Only work that is itself waiting for [`Guard::lost`],
    /// [`Guard::remaining_below`] or [`Guard::lost_signal`] is polled once more, so that it can kill
    /// a child process. Put that branch first in a `biased` select, or the poll can resume another.
    /// Tasks that the work has spawned need [`Guard::ended_signal`]. Waiting for that signal earns
    /// the work no last poll.
    ///
    /// # Errors
    ///
    /// [`RunError::NotAcquired`] and then `work` did not run; [`RunError::Lost`] when it was
    /// dropped; [`RunError::LostAfter`], with its result, when it ended after the lock was lost.
    ///
    /// # Cancel safety
    ///
    /// Safe as far as `work` is: it is dropped, then the lock is released in the background.
    pub async fn run<T, F>(&self, work: F) -> Result<T, RunError<T>>
    where
        F: AsyncFnOnce(&Guard) -> T,
    {
        let guard = self.acquire().await.map_err(RunError::NotAcquired)?;
        guard.run(work).await
    }

    /// [`run`](Self::run) for work that returns a `Result`. The lock's errors are converted into the
    /// work's error type, so one `?` handles both.
    ///
    /// ```
    /// # async fn charge(_: leasehold::FencingToken) -> std::io::Result<u32> { Ok(7) }
    /// type AppError = Box<dyn std::error::Error + Send + Sync>; // or anyhow's, or your own
    ///
    /// async fn checkout(lock: &leasehold::Lock) -> Result<u32, AppError> {
    ///     lock.run_fallible(async |guard| Ok(charge(guard.fencing_token()).await?)).await
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// The work's error if it returned one. Otherwise those of [`acquire`](Self::acquire), or `Lost`
    /// if the lock was lost before its release, even if the work had finished. Check
    /// [`Error::work_finished`] before you retry.
    ///
    /// # Cancel safety
    ///
    /// As [`run`](Self::run).
    pub async fn run_fallible<T, E, F>(&self, work: F) -> Result<T, E>
    where
        E: From<Error>,
        F: AsyncFnOnce(&Guard) -> Result<T, E>,
    {
        run::flatten(self.run(work).await)
    }

    /// [`run`](Self::run) without waiting. If the lock has a holder or waiters, it skips the work
    /// and returns `None`.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> leasehold::Result<()> {
    /// # let client = leasehold::Client::connect("memory:").await?;
    /// match client.lock("sync").try_run(async |_guard| 3 + 4).await? {
    ///     Some(total) => println!("the total is {total}"),
    ///     None => println!("another host does it"),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As [`run`](Self::run). An outage of the store is [`RunError::NotAcquired`], and no skip.
    ///
    /// # Cancel safety
    ///
    /// As [`run`](Self::run).
    pub async fn try_run<T, F>(&self, work: F) -> Result<Option<T>, RunError<T>>
    where
        F: AsyncFnOnce(&Guard) -> T,
    {
        let taken = self.try_acquire().await.unless_busy();
        match taken.map_err(RunError::NotAcquired)? {
            Some(guard) => guard.run(work).await.map(Some),
            None => Ok(None),
        }
    }

    /// [`try_run`](Self::try_run) for work that returns a `Result`, with one error type for both.
    ///
    /// # Errors
    ///
    /// As [`run_fallible`](Self::run_fallible). A `Busy` that the work returns stays an error.
    ///
    /// # Cancel safety
    ///
    /// As [`run`](Self::run).
    pub async fn try_run_fallible<T, E, F>(&self, work: F) -> Result<Option<T>, E>
    where
        E: From<Error>,
        F: AsyncFnOnce(&Guard) -> Result<T, E>,
    {
        run::flatten_skippable(self.try_run(work).await.map(Option::transpose))
    }

    /// This lock as a job that runs on one host per `period`. [`OncePer`] has an example, and
    /// explains how the hosts' calls must be timed.
    pub fn once_per(&self, period: Duration) -> OncePer {
        OncePer::new(self.terms.clone(), Timing::Period(period))
    }

    /// This lock as a job that starts at most once per occurrence of `schedule`, across all hosts.
    ///
    /// It schedules nothing: call it at the scheduled times, or every minute. A call runs the latest
    /// occurrence if nobody has and its [deadline](crate::Cron::with_deadline) has not passed. A
    /// call that is up to ten seconds early waits. The client must also be allowed to use the lock
    /// `leasehold-run.NAME`.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> leasehold::Result<()> {
    /// # let client = leasehold::Client::connect("memory:").await?;
    /// # async fn send_report(_: Option<std::time::SystemTime>) -> leasehold::Result<()> { Ok(()) }
    /// let weekdays = leasehold::Cron::new("0 6 * * 1-5", "Europe/Berlin")?;
    /// let job = client.lock("report").cron(weekdays).with_record(true);
    /// job.run_fallible(async |guard| send_report(guard.occurrence()).await).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[cfg(feature = "cron")]
    pub fn cron(&self, schedule: crate::Cron) -> OncePer {
        OncePer::new(self.terms.clone(), Timing::Cron(schedule))
    }

    /// Acquires the lock, in FIFO order on stores that have a queue. It waits as long as
    /// [`with_wait`](Self::with_wait) says, also through outages of the store.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> leasehold::Result<()> {
    /// # let client = leasehold::Client::connect("memory:").await?;
    /// let guard = client.lock("invoices/42").acquire().await?;
    /// guard.check()?; // before each step that needs the lock
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// `Busy`, with the [holder](crate::Error::holder), when another owner held the lock for the
    /// whole wait; `Unavailable` or `Ambiguous`, with the cause, when the store was unavailable
    /// when the wait ended, the client was shut down, its runtime has ended, or this is a forked
    /// child. `Invalid` for a name or setting that is not allowed, before anything is sent;
    /// `Denied`, `Conflict`, `Unsupported` and `Protocol` are permanent errors, and are not
    /// retried.
    ///
    /// # Cancel safety
    ///
    /// Safe: dropping the future leaves the queue and undoes a grant that may have been made, in
    /// the background.
    pub async fn acquire(&self) -> Result<Guard> {
        self.terms.take(Mode::Exclusive).await
    }

    /// Acquires the lock if it is free and nobody waits for it. To skip work while the lock is busy,
    /// [`try_run`](Self::try_run) is more convenient.
    ///
    /// Keep the guard in a variable: `try_acquire().await.is_ok()` releases the lock at once.
    ///
    /// If this client has just dropped a guard of the same name, the call first waits for up to a
    /// second for that release. After an outage, it can wait as long for an unconfirmed release.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> leasehold::Result<()> {
    /// # let client = leasehold::Client::connect("memory:").await?;
    /// match client.lock("nightly").try_acquire().await {
    ///     Ok(guard) => guard.release().await?,
    ///     Err(error) if error.kind().is_busy() => println!("another host does it"),
    ///     Err(error) => return Err(error),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// One that [`is_busy`](crate::ErrorKind::is_busy) if the lock has a holder or waiters.
    /// Otherwise as [`acquire`](Self::acquire); `Unavailable` or `Ambiguous` when the store is
    /// unavailable, without a retry.
    ///
    /// # Cancel safety
    ///
    /// As [`acquire`](Self::acquire).
    pub async fn try_acquire(&self) -> Result<Guard> {
        self.terms.try_to_take(Mode::Exclusive).await
    }
}

terms!(Lock);
