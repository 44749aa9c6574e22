//! Decides which call runs a job that has a period.
//!
//! The lock's minimum hold keeps two runs apart without any clock, and [markers](super::cadence)
//! limit their rate.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use leasehold_core::{Holder, HolderKind, Instant, Ttl, lifecycle::Event};

use super::{
    cadence::Cadence,
    channel::{Flush, RunChannel},
    guard::{JobCall, JobGuard},
    holder::{current_holder, has_heartbeat, longest_lifetime},
    job::OncePer,
    manual,
    markers::{Marker, Markers, OwnMarker, unconfirmed},
    recorder::Recorder,
    skip::JobSkip,
    state::{Claim, RunState},
};
use crate::{
    backend::common::warnings,
    driver::{acquire::acquire, caller::Caller, release},
    error::{Error, ErrorKind, Result},
    guard::Guard,
};

const WHEN: &str = "in this period";

/// One call of a job with a period.
pub(super) struct Call<'a> {
    pub(super) job: &'a OncePer,
    pub(super) period: Duration,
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

impl Call<'_> {
    pub(super) async fn acquire(&self) -> Result<JobCall> {
        let client = &self.job.terms.client;
        let mut ask = self.job.lock_spec()?;
        self.check_schedule(ask.ttl.get())?;
        let clock = client.clock();
        let (began, mut waited) = (clock.now(), Duration::ZERO);
        let mut previous = None;
        loop {
            let looked = clock.now();
            // Before the lock, or a call that is due could take this one for the period's run.
            let Some(due) = self.due(began).await? else {
                return Ok(JobCall::Skipped(JobSkip::already_started(WHEN)));
            };
            let hold = self.hold(waited);
            ask.min_hold = Some(hold).filter(|hold| !self.job.retry_failed && !hold.is_zero());
            let busy = match acquire(client.driver(), &ask, Duration::ZERO).await {
                Ok(caller) => return self.claim(caller, due, hold, began).await,
                Err(error) if error.kind() == ErrorKind::Busy => error,
                Err(error) => return Err(error),
            };
            let holder = current_holder(client, self.job.terms.name(), &busy).await?;
            if self.clear_prolonged_hold(holder.as_ref()).await? {
                continue;
            }
            let limit = longest_lifetime(ask.ttl.get()).min(self.period);
            let verdict = match &holder {
                Some(holder) if holder.seems_expired && waited < self.period => Verdict::Undecided,
                Some(holder) if self.job.unaligned && !holder.seems_expired => {
                    self.judge_unaligned(holder, previous.as_ref(), waited >= limit, ask.ttl.get())
                }
                Some(holder) => self.judge(holder, previous.as_ref(), waited >= limit),
                None if waited < limit => Verdict::Undecided,
                None => Verdict::Blocked,
            };
            let pause = match verdict {
                Verdict::Skip => return Ok(JobCall::Skipped(skip(holder))),
                Verdict::Blocked => return Err(self.blocked(busy, holder).await),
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

    pub(super) async fn acquire_now(&self) -> Result<JobGuard> {
        let spec = self.job.lock_spec()?;
        self.check_schedule(spec.ttl.get())?;
        self.job.terms.client.require_jobs()?;
        let rest_of_hold = |kept: &Holder| self.rest_of_hold(kept);
        let caller = manual::take(&self.job.terms, spec, self.poll(), rest_of_hold).await?;
        self.start(caller, self.job.new_run(true), None)
    }

    /// When the period was due that a call would run, which `began` then; `None` if it is used up.
    pub(super) async fn due(&self, began: Instant) -> Result<Option<SystemTime>> {
        let markers = unless_denied(self.markers()?.read().await)?;
        let clock = self.job.terms.client.clock();
        Ok(Cadence::new(self.period).due(&markers, clock.wall(), clock.now() - began))
    }

    /// Decides again under the lock. A grant that is not delivered leaves no minimum hold.
    async fn claim(
        &self,
        caller: Caller,
        due: SystemTime,
        hold: Duration,
        began: Instant,
    ) -> Result<JobCall> {
        let (job, cadence) = (self.job, Cadence::new(self.period));
        let clock = job.terms.client.clock();
        let (run, flush) = job.new_run(false);
        let marker = Marker::new(&caller, due, !job.retry_failed);
        let own = (self.markers()?).prepare(&caller, marker, cadence.expiry(due), (&run, &flush));
        let (others, lost_before) = unless_denied(self.write_marker(&own, &caller).await)?;
        let now = clock.wall();
        let is_forgotten = |it| !job.retry_failed && cadence.may_be_forgotten(&others, now, it);
        let refusal = if cadence.due(&others, now, clock.now() - began).is_none() {
            Ok(JobCall::Skipped(JobSkip::already_started(WHEN)))
        } else if lost_before.is_some_and(is_forgotten) {
            Err(unconfirmed("this period's run", job.terms.name()))
        } else {
            return self
                .start(caller, (run, flush), Some((hold, own)))
                .map(JobCall::Run);
        };
        // Both are retried in the background.
        let _ = own.cancel().await;
        let _ = release::release(&caller).await;
        refusal
    }

    /// Keeps trying for one TTL, because the other hosts have skipped the period for this call.
    async fn write_marker(
        &self,
        own: &OwnMarker,
        caller: &Caller,
    ) -> Result<(Vec<Marker>, Option<SystemTime>)> {
        let clock = self.job.terms.client.clock();
        let give_up = clock.now().after(self.job.lock_spec()?.ttl.get());
        let is_outage =
            |it: &Error| matches!(it.kind(), ErrorKind::Unavailable | ErrorKind::Ambiguous);
        loop {
            let written = own.write(false).await;
            if !written.as_ref().is_err_and(is_outage) || clock.now() >= give_up {
                return written;
            }
            clock.sleep_until(clock.now().after(self.poll())).await;
            if caller.apply(Event::Check).is_err() {
                return written;
            }
        }
    }

    /// A scheduled run has a `claim`: its minimum hold and its marker.
    fn start(
        &self,
        caller: Caller,
        run: (Arc<RunChannel>, Flush),
        claim: Option<(Duration, Arc<OwnMarker>)>,
    ) -> Result<JobGuard> {
        caller.apply(Event::Check)?;
        let (job, mut guard) = (self.job, Guard::new(caller));
        let plan = job.record.then(|| job.plan(self.period, claim.is_none()));
        let recorder = plan.and_then(|plan| Recorder::new(&guard, plan));
        let state = RunState::attach(&mut guard, run, Claim::Period(claim), recorder)?;
        Ok(JobGuard::new(&job.terms.client, state, guard, Vec::new()))
    }

    fn markers(&self) -> Result<Markers> {
        let (client, spec) = (&self.job.terms.client, self.job.lock_spec()?);
        client.require_jobs()?;
        client.driver().check_accepting()?;
        let markers = Markers::new(&client.driver().shared, &spec.name, spec.ttl)?;
        Ok(markers.with_period(Cadence::new(self.period).period))
    }

    /// A hold that outlasts its period makes every call miss, so it fails the job's check too.
    async fn blocked(&self, busy: Error, holder: Option<Holder>) -> Error {
        let is_kept = |it: &&Holder| it.kind == HolderKind::Kept && !it.seems_expired;
        let Some(kept) = holder.as_ref().filter(is_kept) else {
            return missed(busy, holder);
        };
        if self.job.record {
            let plan = async { Ok(Some(self.job.plan(self.period, false))) };
            let _ = self
                .job
                .terms
                .client
                .record_unstarted(self.job.terms.name(), plan, None)
                .await;
        }
        let left = kept.remaining.unwrap_or_default().as_secs();
        let message = format!(
            "this period is skipped: still blocked by {kept}, whose run is over but keeps the name \
             for another {left}s, too long for a period of {:?}",
            self.period
        );
        busy.with_holder(message, kept.clone()).with_hint(
            "if the period was shortened, end the old hold once all hosts have the new one: \
             leasehold release --force NAME --yes",
        )
    }

    /// Without the margin that etcd adds, which would otherwise grow with each manual run.
    fn rest_of_hold(&self, kept: &Holder) -> Option<Duration> {
        let (mut rest, age) = (kept.remaining?, kept.held_for.unwrap_or_default());
        let hold = self.hold(Duration::ZERO);
        if age + rest <= longest_lifetime(hold) {
            rest = rest.min(hold.saturating_sub(age));
        }
        Some(rest).filter(|it| !it.is_zero())
    }

    /// Removes an earlier period's minimum hold that is over, but that the store has prolonged, as
    /// etcd does at a restart. Returns whether that hold is gone.
    async fn clear_prolonged_hold(&self, holder: Option<&Holder>) -> Result<bool> {
        let least = if self.job.unaligned {
            self.period
        } else {
            self.period / 4 * 3
        };
        let is_old =
            |it: &&Holder| matches!(it.kind, HolderKind::Kept) && it.held_for > Some(least);
        let Some(old) = holder.filter(is_old).filter(|it| !it.seems_expired) else {
            return Ok(false);
        };
        let (client, name) = (&self.job.terms.client, self.job.terms.name());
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
        if !self.job.wait.is_zero() || self.job.skip_if_busy {
            let message = "a job with a period can neither wait nor skip a busy lock";
            return Err(Error::new(ErrorKind::Invalid, message)
                .with_hint("use a cron schedule, whose deadline says how late a run may start"));
        }
        if !self.job.also.is_empty() {
            let error = Error::new(ErrorKind::Invalid, "only a cron job takes other locks");
            return Err(error.with_hint("use a cron schedule, or acquire them in the job's work"));
        }
        if self.job.unaligned && period > Ttl::MAX_HOLD {
            let message = "an unaligned period must be at most 366 days";
            return Err(Error::new(ErrorKind::Invalid, message)
                .with_hint("run longer periods on a calendar schedule that all hosts share"));
        }
        let (limit, risk) = if self.job.unaligned {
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
        if self.job.unaligned {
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
            HolderKind::Held
                if self.job.retry_failed && !is_alive && age + self.poll() * 2 < half =>
            {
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
            HolderKind::Held if !is_alive && (self.job.retry_failed || age > self.period) => {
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
        !self.job.unaligned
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

/// A client that may use only the job's own lock still has that lock's hold. Like a refused record,
/// this is no warning, which cron would mail after every run.
fn unless_denied<T: Default>(markers: Result<T>) -> Result<T> {
    match markers {
        Err(error) if error.kind() == ErrorKind::Denied => {
            tracing::info!(target: "leasehold", %error, "run marker not used");
            Ok(T::default())
        }
        markers => markers,
    }
}

fn skip(holder: Option<Holder>) -> JobSkip {
    match holder.filter(|it| it.kind != HolderKind::Kept) {
        Some(holder) => JobSkip::taken(WHEN, holder),
        None => JobSkip::already_started(WHEN),
    }
}

fn missed(busy: Error, holder: Option<Holder>) -> Error {
    let Some(holder) = holder else { return busy };
    let message = format!("this period is skipped: still blocked by {holder}");
    busy.with_holder(message, holder).with_hint(
        "see how long it has held the lock with leasehold status NAME, and limit the job's run time",
    )
}
