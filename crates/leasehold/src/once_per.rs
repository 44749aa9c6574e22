//! Decides which of several hosts runs a periodic job.

use std::time::Duration;

use leasehold_core::{Holder, HolderKind, Mode, Ttl, lifecycle::Event};

use crate::{
    backend::common::warnings,
    error::{Error, ErrorKind, Result},
    guard::Guard,
    jobs::{JobOutcome, Recording},
    run::RunError,
    terms::{self, Terms},
};

mod manual;

/// A job that runs on one host per period. Made by [`Lock::once_per`](crate::Lock::once_per).
///
/// Every host calls on the same schedule, by its own clock. The first gets the lock, and the name
/// stays taken for half a period (at most a year), however short the job is. All calls for one
/// period must arrive within half a period, less one TTL; `docs/lock-types.md` has the details for
/// each store. A TTL that leaves no tolerance is logged as a warning. For interval timers, which
/// share no schedule, use [`unaligned`](Self::unaligned).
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
    unaligned: bool,
    record: bool,
}

/// What the current holder means for this period.
enum Verdict {
    /// The job has run or is running.
    Skip,
    /// Something else is in the way, and the caller must hear of it.
    Blocked,
    /// The holder may have crashed: its lease will expire or be renewed.
    Undecided,
    /// The last run's hold ends after this long, which is worth waiting for.
    Expiring(Duration),
}

impl OncePer {
    pub(crate) const fn new(terms: Terms, period: Duration) -> Self {
        Self {
            terms,
            period,
            retry_failed: false,
            unaligned: false,
            record: false,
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

    /// With `true`, hosts may call at any phase, as interval timers started at different times do.
    /// All hosts must set it. Default: `false`.
    ///
    /// The name stays taken for a full period, so runs start at least one period apart. The next
    /// run starts with the first call after that, so the gap can reach two periods. A call that is
    /// early by at most a tenth of a period, and at most one TTL, waits for the hold to end.
    pub const fn unaligned(mut self, unaligned: bool) -> Self {
        self.unaligned = unaligned;
        self
    }

    /// With `true`, each run leaves a record for [`Client::jobs`](crate::Client::jobs) and
    /// `leasehold jobs`. Default: `false`, because a record stays in the store for ten periods.
    ///
    /// The record is written beside the work, and never affects whether the job runs or what it
    /// returns. The release waits for it, at most for the call timeout. A recorded run ends when
    /// its guard is released, lost, downgraded or handed over.
    pub const fn with_record(mut self, record: bool) -> Self {
        self.record = record;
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
    /// `Unsupported` on stores without a minimum hold. `Invalid` for an unaligned period over 366
    /// days. Otherwise as [`Lock::try_acquire`](crate::Lock::try_acquire).
    ///
    /// # Cancel safety
    ///
    /// Safe: a grant is undone in the background, and does not use up the period.
    pub async fn acquire(&self) -> Result<Option<Guard>> {
        let client = &self.terms.client;
        let mut ask = self.terms.ask(Mode::Exclusive)?;
        self.check_schedule(ask.ttl.get())?;
        // A store without a minimum hold is sent one all the same, and rejects it.
        let defers = self.retry_failed && client.capabilities().min_hold;
        let clock = client.clock();
        let (began, mut waited) = (clock.now(), Duration::ZERO);
        let mut previous = None;
        loop {
            let hold = self.hold(waited);
            ask.min_hold = Some(hold).filter(|hold| !defers && !hold.is_zero());
            let looked = clock.now();
            let busy = match terms::take(client, &ask, Duration::ZERO).await {
                Ok(guard) => {
                    let _ = guard.caller.completion_hold.set(hold);
                    return Ok(Some(self.recorded(guard, false)));
                }
                Err(error) if error.kind() == ErrorKind::Busy => error,
                Err(error) => return Err(error),
            };
            let holder = match busy.holder().filter(|it| it.held_for.is_some()) {
                Some(holder) => Some(holder.clone()),
                None => client.inspect(self.terms.name()).await?.holders.pop(),
            };
            if self.clear_prolonged_hold(holder.as_ref()).await? {
                continue;
            }
            let limit = longest_lifetime(ask.ttl.get()).min(self.period);
            let verdict = match &holder {
                Some(holder) if holder.seems_expired && waited < self.period => Verdict::Undecided,
                Some(holder) if self.unaligned && !holder.seems_expired => {
                    self.judge_unaligned(holder, previous.as_ref(), waited >= limit, ask.ttl.get())
                }
                Some(holder) => self.judge(holder, previous.as_ref(), waited >= limit),
                None if waited < limit => Verdict::Undecided,
                None => Verdict::Blocked,
            };
            let pause = match verdict {
                Verdict::Skip => return Ok(None),
                Verdict::Blocked => return Err(missed(busy, holder)),
                // Any longer, and the delay would add up from period to period. Stores round down.
                Verdict::Expiring(left) if !left.is_zero() => left + Duration::from_millis(1),
                Verdict::Expiring(_) | Verdict::Undecided => self.poll(),
            };
            previous = holder;
            clock.sleep_until(clock.now().after(pause)).await;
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
    /// needed after [`with_retry_failed`](Self::with_retry_failed) or
    /// [`with_record`](Self::with_record).
    pub fn complete(&self, guard: &Guard) {
        set_result(guard, JobOutcome::Succeeded, None);
        if let Some(&hold) = guard.caller.completion_hold.get() {
            guard.caller.report(Event::Complete(hold));
        }
    }

    /// Records the run under `guard` as failed with an exit status. A run that is released without
    /// any result is recorded as failed too.
    pub fn fail(&self, guard: &Guard, status: i32) {
        set_result(guard, JobOutcome::Failed, Some(status));
    }

    /// Records the run under `guard` as terminated, as by a signal or a time limit.
    pub fn abort(&self, guard: &Guard) {
        set_result(guard, JobOutcome::Terminated, None);
    }

    fn recorded(&self, mut guard: Guard, manual: bool) -> Guard {
        if self.record {
            guard.recording = Recording::start(&guard, self.period, self.unaligned, manual);
        }
        guard
    }

    /// Removes an earlier period's minimum hold that is over, but that the store has prolonged, as
    /// etcd does at a restart. Returns whether that hold is gone.
    async fn clear_prolonged_hold(&self, holder: Option<&Holder>) -> Result<bool> {
        let least = if self.unaligned {
            self.period
        } else {
            self.period / 4 * 3
        };
        let is_old =
            |it: &&Holder| matches!(it.kind, HolderKind::Kept) && it.held_for > Some(least);
        let Some(old) = holder.filter(is_old).filter(|it| !it.seems_expired) else {
            return Ok(false);
        };
        let (client, name) = (&self.terms.client, self.terms.name());
        let holders = client.inspect(name).await?.holders;
        match holders.iter().find(|it| it.value == old.value) {
            Some(it) if it.seems_expired || it.remaining != Some(Duration::ZERO) => Ok(false),
            Some(it) => client.force_release(name, &it.value).await.map(|_| true),
            None => Ok(true),
        }
    }

    /// Rejects a period that no store can hold, and warns of a TTL that is too long for it.
    fn check_schedule(&self, ttl: Duration) -> Result<()> {
        let period = self.period;
        if self.unaligned && period > Ttl::MAX_HOLD {
            let message = "an unaligned period must be at most 366 days";
            return Err(Error::new(ErrorKind::Invalid, message)
                .with_hint("run longer periods on a calendar schedule that all hosts share"));
        }
        let (limit, risk) = if self.unaligned {
            (
                period,
                "no time to recover from a crash, so later calls may fail",
            )
        } else {
            (
                period / 2,
                "no tolerance for clock skew, so a period may be skipped or run twice",
            )
        };
        if ttl >= limit {
            // Without the lock's name, so that the set of logged warnings stays small.
            warnings::log_once(format!(
                "a TTL of {ttl:?} leaves a job with a period of {period:?} {risk}: set the TTL to \
                 {:?} or less",
                period / 4
            ));
        }
        Ok(())
    }

    /// The minimum hold of a run that starts `waited` after its call.
    fn hold(&self, waited: Duration) -> Duration {
        if self.unaligned {
            return self.period;
        }
        // A late start must not reach into the next period. Hosts that poll still have to see it.
        let hold = (self.period / 2).saturating_sub(waited);
        hold.max(self.period / 10).min(Ttl::MAX_HOLD)
    }

    fn judge(&self, holder: &Holder, previous: Option<&Holder>, timed_out: bool) -> Verdict {
        let (age, half) = (holder.held_for.unwrap_or_default(), self.period / 2);
        let is_alive = timed_out || has_heartbeat(holder, previous);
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

    fn judge_unaligned(
        &self,
        holder: &Holder,
        previous: Option<&Holder>,
        timed_out: bool,
        ttl: Duration,
    ) -> Verdict {
        let age = holder.held_for.unwrap_or_default();
        let is_alive = timed_out || has_heartbeat(holder, previous);
        // A timer's next tick comes just before its own hold ends. Skipping it would halve the rate.
        let left = holder.remaining.unwrap_or(Duration::MAX);
        let ends_soon = left <= (self.period / 10).min(ttl);
        match holder.kind {
            HolderKind::Held if !is_alive && (self.retry_failed || age > self.period) => {
                Verdict::Undecided
            }
            HolderKind::Kept if ends_soon && !timed_out => Verdict::Expiring(left),
            HolderKind::Held | HolderKind::Kept if age <= longest_lifetime(self.period) => {
                Verdict::Skip
            }
            HolderKind::Foreign if holder.remaining.is_some() => Verdict::Skip,
            _ => Verdict::Blocked,
        }
    }

    /// Whether a run of this period, last seen `since` ago, may have succeeded and its hold expired
    /// while the caller was paused. An unaligned job is due again by then.
    fn lost_track_of(&self, holder: &Holder, since: Duration) -> bool {
        let half = self.period / 2;
        !self.unaligned
            && matches!(holder.kind, HolderKind::Held)
            && since > self.poll() * 2
            && holder
                .held_for
                .is_some_and(|age| age <= half && age + since >= half)
    }

    fn poll(&self) -> Duration {
        (self.period / 40).clamp(Duration::from_millis(10), Duration::from_secs(1))
    }
}

/// The first result of a run counts.
fn set_result(guard: &Guard, outcome: JobOutcome, status: Option<i32>) {
    if let Some(recording) = &guard.recording {
        let _ = recording.result.set((outcome, status));
    }
}

/// Whether the lease was renewed or changed hands since the `previous` poll.
fn has_heartbeat(holder: &Holder, previous: Option<&Holder>) -> bool {
    previous.is_some_and(|it| it.value != holder.value || it.remaining < holder.remaining)
}

/// How long a lease or hold of `span` can last: etcd adds a tenth, and rounds up.
fn longest_lifetime(span: Duration) -> Duration {
    span * 5 / 4 + Duration::from_secs(4)
}

fn missed(busy: Error, holder: Option<Holder>) -> Error {
    let Some(holder) = holder else { return busy };
    let message = format!("this period is skipped: still blocked by {holder}");
    busy.with_holder(message, holder).with_hint(
        "see how long it has held the lock with leasehold status NAME, and limit the job's run time",
    )
}
