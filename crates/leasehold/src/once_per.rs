//! Decides which of several hosts runs a periodic job.

use std::time::Duration;

use leasehold_core::{Holder, HolderKind, Mode, Ttl};

use crate::{
    error::{Error, ErrorKind, Result},
    guard::Guard,
    run::RunError,
    terms::{self, Terms},
};

/// A job that runs on one host per period. Made by [`Lock::once_per`](crate::Lock::once_per).
///
/// Every host calls on the same schedule, by its own clock. The first gets the lock, and the name
/// stays taken for half a period (at most a year), however short the job is. Clock skew, start-up
/// delays and retries must together stay below half a period, less one TTL.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> leasehold::Result<()> {
/// # let client = leasehold::Client::connect("memory:").await?;
/// const WEEK: std::time::Duration = std::time::Duration::from_secs(7 * 24 * 3600);
/// let job = client.lock("report").once_per(WEEK).with_retry_failed(true);
/// let run = async |result: Result<u8, &'static str>| job.run(async |_| result).await;
/// assert_eq!(run(Err("disk full")).await?, Some(Err("disk full")));
/// assert_eq!(run(Ok(1)).await?, Some(Ok(1)));
/// assert_eq!(run(Ok(2)).await?, None);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a job does nothing until it is run"]
pub struct OncePer {
    terms: Terms,
    period: Duration,
    retry_failed: bool,
}

/// What the current holder means for this period.
enum Verdict {
    /// The job has run or is running.
    Skip,
    /// Something else is in the way, and the caller must hear of it.
    Blocked,
    /// The holder may have crashed: its lease will expire or be renewed.
    Undecided,
}

impl OncePer {
    pub(crate) const fn new(terms: Terms, period: Duration) -> Self {
        Self {
            terms,
            period,
            retry_failed: false,
        }
    }

    /// Validates a period that a user gave, without a client.
    ///
    /// # Errors
    ///
    /// `Invalid` below one second, where network latency alone would decide who runs.
    pub fn check_period(period: Duration) -> Result<()> {
        if period < Duration::from_secs(1) {
            let error = Error::new(ErrorKind::Invalid, "a period must be at least 1s");
            return Err(error.with_hint("give the job's interval, such as 1h"));
        }
        Ok(())
    }

    /// With `true`, only a successful run uses up its period: after a failure or a crash, the next
    /// call on any host runs the job again. The job must then be safe to repeat. Default: `false`,
    /// at most one start per period.
    pub const fn with_retry_failed(mut self, retry: bool) -> Self {
        self.retry_failed = retry;
        self
    }

    /// Runs `work` unless another host does in this period; `None` then. `Ok` counts as success.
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

    /// Acquires the lock for this period; `None` if the job has run or is running elsewhere.
    ///
    /// It never queues. If the holder may have crashed, it waits about one TTL at most to find out.
    ///
    /// # Errors
    ///
    /// `Busy` if this period is missed, because an earlier run or a foreign value still blocks the
    /// name, or the caller was paused too long to learn the outcome of this period's run.
    /// `Unsupported` on stores without a minimum hold. Otherwise as
    /// [`Lock::try_acquire`](crate::Lock::try_acquire).
    ///
    /// # Cancel safety
    ///
    /// Safe: a grant is undone in the background, and does not use up the period.
    pub async fn acquire(&self) -> Result<Option<Guard>> {
        let client = &self.terms.client;
        let mut ask = self.terms.ask(Mode::Exclusive)?;
        // A store without a minimum hold is sent one all the same, and rejects it.
        let defers = self.retry_failed && client.capabilities().min_hold;
        let clock = client.clock();
        let (began, mut waited) = (clock.now(), Duration::ZERO);
        let mut previous = None;
        loop {
            // A late start must not reach into the next period. Hosts that poll still have to
            // see it.
            let hold = (self.period / 2).saturating_sub(waited);
            let hold = hold.max(self.period / 10).min(Ttl::MAX_HOLD);
            ask.min_hold = Some(hold).filter(|hold| !defers && !hold.is_zero());
            let looked = clock.now();
            let busy = match terms::take(client, &ask, Duration::ZERO).await {
                Ok(guard) => {
                    guard.held().hold_on_completion(hold);
                    return Ok(Some(guard));
                }
                Err(error) if error.kind() == ErrorKind::Busy => error,
                Err(error) => return Err(error),
            };
            let holder = match busy.holder().filter(|it| it.held_for.is_some()) {
                Some(holder) => Some(holder.clone()),
                None => client.inspect(self.terms.name()).await?.holders.pop(),
            };
            // etcd lets a lease outlive its TTL by a tenth, and rounds up.
            let limit = (ask.ttl.get() * 5 / 4 + Duration::from_secs(4)).min(self.period);
            let verdict = match &holder {
                Some(holder) if holder.seems_expired && waited < self.period => Verdict::Undecided,
                Some(holder) => self.judge(holder, previous.as_ref(), waited >= limit),
                None if waited < limit => Verdict::Undecided,
                None => Verdict::Blocked,
            };
            match verdict {
                Verdict::Skip => return Ok(None),
                Verdict::Blocked => return Err(missed(busy, holder)),
                Verdict::Undecided => previous = holder,
            }
            clock.sleep_until(clock.now().after(self.poll())).await;
            waited = clock.now() - began;
            let since = clock.now() - looked;
            if previous
                .as_ref()
                .is_some_and(|it| self.lost_track_of(it, since))
            {
                return Err(missed(busy, previous));
            }
        }
    }

    /// Marks the run under `guard` as successful, so that its release uses up the period. Only
    /// needed after [`with_retry_failed`](Self::with_retry_failed).
    pub fn complete(&self, guard: &Guard) {
        guard.held().complete();
    }

    fn judge(&self, holder: &Holder, previous: Option<&Holder>, timed_out: bool) -> Verdict {
        let (age, half) = (holder.held_for.unwrap_or_default(), self.period / 2);
        let is_alive = timed_out
            || previous
                .is_some_and(|it| it.value != holder.value || it.remaining < holder.remaining);
        match holder.kind {
            _ if holder.seems_expired => Verdict::Blocked,
            HolderKind::Held if age > half && is_alive => Verdict::Blocked,
            HolderKind::Held if age > half => Verdict::Undecided,
            // After half a period a success leaves no trace, and would look like a failure.
            HolderKind::Held if self.retry_failed && !is_alive && age + self.poll() * 2 < half => {
                Verdict::Undecided
            }
            HolderKind::Held => Verdict::Skip,
            // Stores round a hold up, but not by this much.
            HolderKind::Kept if age <= self.period / 4 * 3 => Verdict::Skip,
            // Another lock library, during a migration.
            HolderKind::Foreign if holder.remaining.is_some() => Verdict::Skip,
            _ => Verdict::Blocked,
        }
    }

    /// Whether a run of this period, last seen `since` ago, may have succeeded and its hold expired
    /// while the caller was paused.
    fn lost_track_of(&self, holder: &Holder, since: Duration) -> bool {
        let half = self.period / 2;
        matches!(holder.kind, HolderKind::Held)
            && since > self.poll() * 2
            && holder
                .held_for
                .is_some_and(|age| age <= half && age + since >= half)
    }

    fn poll(&self) -> Duration {
        (self.period / 40).clamp(Duration::from_millis(10), Duration::from_secs(1))
    }
}

fn missed(busy: Error, holder: Option<Holder>) -> Error {
    let Some(holder) = holder else { return busy };
    let message = format!("this period is skipped: still blocked by {holder}");
    busy.with_holder(message, holder).with_hint(
        "see how long it has held the lock with leasehold status NAME, and limit the job's run time",
    )
}
