//! Decides which of several hosts runs a periodic job.

use std::{sync::Arc, time::Duration};

use leasehold_core::{Mode, run};

#[cfg(feature = "cron")]
use super::occurrence;
use super::{
    channel::{Flush, RunChannel},
    guard::{JobCall, JobGuard},
    holder::{enclosing_owners, is_held_by},
    period,
    wire::Plan,
};
use crate::{
    driver::acquire::spec::LockSpec,
    error::{Error, ErrorKind, Result},
    terms::Terms,
};

/// A job that runs on one host per period, or per occurrence of a cron schedule. Made by
/// [`Lock::once_per`](crate::Lock::once_per), or by `Lock::cron` with the feature `cron`. What the
/// methods say of a period also applies to an occurrence.
///
/// With a period, every host calls on the same schedule, by its own clock. The first gets the lock,
/// and the name stays taken for half a period (at most a year), however short the job is. All calls
/// for one period must arrive within half a period, less one TTL; `docs/job-rules.md` has the
/// details for each store. A TTL that leaves no tolerance is logged as a warning. For interval
/// timers, which share no schedule, use [`unaligned`](Self::unaligned). However the hosts call, N
/// periods give at most N + 1 runs, if the client may also use the lock `leasehold-run.NAME`.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> leasehold::Result<()> {
/// # let client = leasehold::Client::connect("memory:").await?;
/// const WEEK: std::time::Duration = std::time::Duration::from_secs(7 * 24 * 3600);
/// let job = client.lock("report").once_per(WEEK).with_retry_failed(true);
/// let run = async |result: Result<u8, &'static str>| job.run(async |_| result).await;
/// assert_eq!(run(Err("disk full")).await?, Err("disk full"));
/// assert_eq!(run(Ok(1)).await?, Ok(Some(1)));
/// assert_eq!(run(Ok(2)).await?, Ok(None));
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a job does nothing until it is run"]
pub struct OncePer {
    pub(super) terms: Terms,
    pub(super) timing: Timing,
    pub(super) retry_failed: bool,
    pub(super) unaligned: bool,
    pub(super) record: bool,
    pub(super) overdue_after: Option<Duration>,
    pub(super) wait: Duration,
    pub(super) skip_if_busy: bool,
    pub(super) also: Vec<String>,
    #[cfg(feature = "cron")]
    pub(super) skips_at_once: bool,
    #[cfg(feature = "cron")]
    pub(super) is_late_start: bool,
    /// The digest of the job's command.
    #[cfg(feature = "cron")]
    pub(super) command: Option<u16>,
}

/// When a job is due.
#[derive(Clone, Debug)]
pub(crate) enum Timing {
    Period(Duration),
    #[cfg(feature = "cron")]
    Cron(crate::Cron),
}

impl OncePer {
    pub(crate) const fn new(terms: Terms, timing: Timing) -> Self {
        Self {
            terms,
            timing,
            retry_failed: false,
            unaligned: false,
            record: false,
            overdue_after: None,
            wait: Duration::ZERO,
            skip_if_busy: false,
            also: Vec::new(),
            #[cfg(feature = "cron")]
            skips_at_once: false,
            #[cfg(feature = "cron")]
            is_late_start: false,
            #[cfg(feature = "cron")]
            command: None,
        }
    }

    /// Validates a period that a user gave, without a client.
    ///
    /// # Errors
    ///
    /// `Invalid` below one second, where network latency alone would decide who runs.
    #[doc(hidden)]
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
    /// `leasehold jobs`. Default: `false`, because a record stays for 366 days.
    ///
    /// The record is written beside the work, and never affects whether the job runs or what it
    /// returns. The release waits for it, at most for the call timeout. A recorded run ends when
    /// its lock is released or lost.
    pub const fn with_record(mut self, record: bool) -> Self {
        self.record = record;
        self
    }

    /// Sets how late a run may start before the job's record [is overdue](crate::JobRecord::grace).
    pub const fn with_overdue_after(mut self, allowance: Duration) -> Self {
        self.overdue_after = Some(allowance);
        self
    }

    /// Lets a scheduled call of a cron job wait this long for an unavailable store or an earlier
    /// run, but never beyond the deadline. It repeats its attempt, and never queues. Default: zero;
    /// the `wait` of the lock and of the client does not apply to jobs.
    pub const fn with_wait(mut self, limit: Duration) -> Self {
        self.wait = limit;
        self
    }

    /// With `true`, a scheduled call of a cron job is skipped if an earlier run still holds the lock
    /// when its [wait](Self::with_wait) ends. The record does not count that as a miss, but is
    /// [overdue](crate::JobRecord::due_at) if it goes on for too long. Default: `false`, and the call
    /// fails with `Busy`. It also fails if that run is not seen to renew its lease before the
    /// deadline.
    pub const fn with_skip_if_busy(mut self, skip: bool) -> Self {
        self.skip_if_busy = skip;
        self
    }

    /// With `true`, a call that [skips a busy lock](Self::with_skip_if_busy) does so as soon as the
    /// holder is known to be alive. Its [wait](Self::with_wait) then only covers outages and crashes.
    /// Default: `false`.
    #[cfg(feature = "cron")]
    #[doc(hidden)]
    pub const fn with_skip_at_once(mut self, at_once: bool) -> Self {
        self.skips_at_once = at_once;
        self
    }

    /// Set this for a call that follows `is_due`. The call then reads the job's
    /// record again while it waits. If the record is gone, another host may have run the occurrence
    /// before the store was emptied, so the call fails as busy. Default: `false`.
    #[cfg(feature = "cron")]
    #[doc(hidden)]
    pub const fn with_late_start(mut self, is_late_start: bool) -> Self {
        self.is_late_start = is_late_start;
        self
    }

    /// Stores a 16-bit digest of `command` in the markers of a cron job. If two commands
    /// keep skipping each other under one name for over an hour, their calls and the record fail.
    #[cfg(feature = "cron")]
    #[doc(hidden)]
    pub fn with_command(mut self, command: &str) -> Self {
        let [.., high, low] = super::wire::digest(command).to_be_bytes();
        self.command = Some(u16::from_be_bytes([high, low]));
        self
    }

    /// Makes each run of a cron job hold these locks too, so that jobs can exclude each other. A busy
    /// one blocks the call as an earlier run does. A call fails with `Invalid` if one is a job's name,
    /// or if this job has a period.
    pub fn with_also(mut self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.also = names.into_iter().map(Into::into).collect();
        self
    }

    /// Makes a scheduled call, which gives this period's run or the reason why it is skipped.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> leasehold::Result<()> {
    /// # let client = leasehold::Client::connect("memory:").await?;
    /// use leasehold::{JobCall, JobEnding};
    ///
    /// let job = client.lock("report").once_per(std::time::Duration::from_secs(3600));
    /// match job.call().await? {
    ///     JobCall::Run(run) => {
    ///         println!("reporting with token {}", run.guard().fencing_token());
    ///         run.finish(JobEnding::Succeeded).await?;
    ///     }
    ///     JobCall::Skipped(why) => println!("{why}"),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// It never queues. If the holder may have crashed, it waits about one TTL to find out.
    ///
    /// # Errors
    ///
    /// `Busy` if this period is missed, because an earlier run or a foreign value still blocks the
    /// name, or the caller was paused too long to learn the outcome of this period's run. Also
    /// `Busy` if it cannot tell whether the holder has started the job, and while this client runs
    /// the job by hand.
    /// `Unsupported` on stores without a minimum hold. `Invalid` for an unaligned period over 366
    /// days, inside a `leasehold run` that holds the job's lock, and if the scheduler's time zone
    /// keeps a cron job from running. Otherwise as
    /// [`Lock::try_acquire`](crate::Lock::try_acquire).
    ///
    /// # Cancel safety
    ///
    /// Safe: a grant is undone in the background, and does not use up the period.
    pub async fn call(&self) -> Result<JobCall> {
        let call = match &self.timing {
            &Timing::Period(period) => {
                self.refuse_nested_call().await?;
                Box::pin(period::Call { job: self, period }.acquire()).await
            }
            #[cfg(feature = "cron")]
            Timing::Cron(cron) => Box::pin(occurrence::Call::new(self, cron)?.acquire()).await,
        };
        if let Ok(JobCall::Skipped(skip)) = &call {
            skip.log(self.terms.name());
        }
        call
    }

    /// Starts a manual run, even if the job has run in this period.
    ///
    /// A free name is taken without a minimum hold, so the next scheduled run is not affected. The
    /// hold of a finished run is taken over, and still ends at about the same time. A scheduled
    /// call during the manual run is skipped on other clients, and fails with `Busy` on this one.
    ///
    /// The manual run of a cron job counts as a run of the latest occurrence. It blocks a later
    /// occurrence while it lasts.
    ///
    /// # Errors
    ///
    /// `Busy` if the lock has waiters or is held, even by a run that is recorded as crashed: its
    /// process may only be paused. Otherwise as [`call`](Self::call).
    ///
    /// # Cancel safety
    ///
    /// Not safe: the finished run's hold may be gone, so that only its run marker stops a late host.
    pub async fn call_now(&self) -> Result<JobGuard> {
        self.refuse_enclosing_run().await?;
        let run = match &self.timing {
            &Timing::Period(period) => {
                Box::pin(period::Call { job: self, period }.acquire_now()).await?
            }
            #[cfg(feature = "cron")]
            Timing::Cron(cron) => {
                Box::pin(occurrence::Call::new(self, cron)?.acquire_now()).await?
            }
        };
        let manual_runs = &self.terms.client.driver().shared.manual_runs;
        manual_runs.add(run.guard());
        Ok(run)
    }

    /// Instead of a scheduled call whose work cannot start, records a failure with an exit status.
    ///
    /// It takes no lock and uses up no period. It records nothing if the call would be skipped or
    /// blocked, or without [`with_record`](Self::with_record). The failure counts until the next run.
    ///
    /// # Errors
    ///
    /// As [`Client::forget_job`](crate::Client::forget_job).
    ///
    /// # Cancel safety
    ///
    /// Safe: the failure may have been recorded.
    #[doc(hidden)]
    pub async fn fail_to_start(&self, status: i32) -> Result<()> {
        if !self.record {
            return Ok(());
        }
        let (client, name) = (&self.terms.client, self.terms.name());
        let plan = async {
            if !client.inspect(name).await?.is_free() {
                return Ok(None);
            }
            match &self.timing {
                &Timing::Period(period) => {
                    let call = period::Call { job: self, period };
                    let due = call.due(client.clock().now()).await?;
                    Ok(due.map(|_| self.plan(period, false)))
                }
                #[cfg(feature = "cron")]
                Timing::Cron(cron) => occurrence::Call::new(self, cron)?.plan_if_due().await,
            }
        };
        client.record_unstarted(name, plan, Some(status)).await
    }

    /// Whether a scheduler should catch up on the latest occurrence of a cron job: it is within its
    /// deadline, nobody has run or skipped it, and the record shows an earlier run on this schedule.
    /// Without that run, the job may be new or the store emptied. It is `false` for a period.
    ///
    /// # Errors
    ///
    /// As [`Client::job`](crate::Client::job).
    ///
    /// # Cancel safety
    ///
    /// Safe: it changes nothing.
    #[cfg(feature = "cron")]
    #[doc(hidden)]
    pub async fn is_due(&self) -> Result<bool> {
        let Timing::Cron(cron) = &self.timing else {
            return Ok(false);
        };
        let call = occurrence::Call::new(self, cron)?;
        call.may_start_late().await
    }

    /// The job's lock. Its default TTL covers a slow failover only as far as the schedule allows,
    /// because a crashed run blocks the next one for that long.
    pub(super) fn lock_spec(&self) -> Result<LockSpec> {
        let Terms { client, request } = &self.terms;
        let mut spec = self.terms.ask(Mode::Exclusive)?;
        if request.ttl.is_none() {
            spec.ttl = client.defaults().job_ttl(|| match &self.timing {
                Timing::Period(period) => *period / 4,
                #[cfg(feature = "cron")]
                Timing::Cron(cron) => cron.tolerated_ttl(client.clock().wall()),
            });
        }
        Ok(spec)
    }

    /// The state of a run that has just got its lock.
    pub(super) fn new_run(&self, is_manual: bool) -> (Arc<RunChannel>, Flush) {
        RunChannel::new(run::Terms {
            is_manual,
            retry_failed: self.retry_failed,
        })
    }

    /// What to record about a run that starts now.
    pub(super) fn plan(&self, period: Duration, manual: bool) -> Plan {
        Plan {
            unaligned: self.unaligned,
            manual,
            grace: self.overdue_after,
            ..Plan::new(self.terms.client.clock().wall(), period)
        }
    }

    /// Fails if this scheduled call is the work of a run that holds the job's lock.
    pub(super) async fn refuse_nested_call(&self) -> Result<()> {
        self.refuse_enclosing_run().await?;
        let manual_runs = &self.terms.client.driver().shared.manual_runs;
        manual_runs.refuse_call(&self.terms).await
    }

    /// A job inside `leasehold run NAME` would skip because of its own wrapper, which would then
    /// report a success.
    async fn refuse_enclosing_run(&self) -> Result<()> {
        let (owners, name) = (enclosing_owners(), self.terms.name());
        let owners: Vec<_> = owners.split_whitespace().collect();
        if owners.is_empty() || !is_held_by(&self.terms, &owners).await? {
            return Ok(());
        }
        let message = "held by the leasehold run around this program, so the job cannot run; \
                       a manual run is run_now (runNow in Node.js)";
        Err(Error::new(ErrorKind::Invalid, message)
            .with_lock_name(name)
            .with_hint("start the program without leasehold run"))
    }
}
