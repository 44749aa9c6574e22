//! Decides which call runs an occurrence of a cron schedule.
//!
//! The job's lock keeps runs from overlapping, and [markers](super::markers) keep an occurrence
//! from starting twice. The lock's short minimum hold is for hosts that use a period, and so read
//! no markers.

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use leasehold_core::{Holder, HolderKind, Mode, Ttl, lifecycle::Event};

use super::{
    cron::{Cron, MAX_SKEW, Occurrence, span},
    job::{OncePer, current_holder, has_heartbeat, longest_lifetime},
    manual,
    markers::{Marker, Markers},
    recorder::{Flush, Recording},
    wire::Plan,
};
use crate::{
    backend::common::warnings,
    driver::{acquire, caller::Caller, release, spec::LockSpec},
    error::{Error, ErrorKind, Result},
    guard::Guard,
};

/// How long a new holder may take to write a marker.
const MARKER_DELAY: Duration = Duration::from_secs(2);

const MAX_POLL: Duration = Duration::from_secs(1);

/// One call of a cron job.
pub(super) struct Call<'a> {
    job: &'a OncePer,
    cron: &'a Cron,
    spec: LockSpec,
    markers: Markers,
}

/// What the current holder means for this occurrence.
enum Verdict {
    /// The occurrence has run or is running.
    Skip,
    /// Something else is in the way, and the caller must hear of it.
    Blocked,
    /// The holder may have crashed, or be about to write its marker.
    Undecided,
    /// Only the minimum hold of an earlier occurrence or schedule is left.
    Evict,
}

impl<'a> Call<'a> {
    pub(super) fn new(job: &'a OncePer, cron: &'a Cron) -> Result<Self> {
        if job.unaligned {
            let error = Error::new(ErrorKind::Invalid, "a cron schedule cannot be unaligned");
            return Err(error.with_hint("use a period for interval timers"));
        }
        let (client, spec) = (&job.terms.client, job.terms.ask(Mode::Exclusive)?);
        client.require_jobs()?;
        client.driver().check_accepting()?;
        Ok(Self {
            job,
            cron,
            markers: Markers::new(&client.driver().shared, &spec.name, spec.ttl)?,
            spec,
        })
    }

    pub(super) async fn acquire(mut self) -> Result<Option<Guard>> {
        let (client, name) = (&self.job.terms.client, self.job.terms.name());
        let clock = client.clock();
        let occurrence = self.cron.occurrence_of_call(clock.wall())?;
        let early = span(clock.wall(), occurrence.at);
        clock.sleep_until(clock.now().after(early)).await;
        // A punctual call finds the lock taken if the job has run. A late one would take it in vain.
        let is_late = span(occurrence.at, clock.wall()) > occurrence.skew / 2;
        if clock.wall() > occurrence.deadline
            || is_late && self.is_used_up(&occurrence, &self.markers.read().await?)
        {
            return Ok(None);
        }
        let (began, mut pause, mut previous) = (clock.now(), Duration::from_millis(25), None);
        loop {
            let hold = hold(&occurrence, clock.wall());
            self.spec.min_hold = hold.filter(|_| !self.job.retry_failed);
            let busy = match acquire::acquire(client.driver(), &self.spec, Duration::ZERO).await {
                Ok(caller) => return self.start(caller, occurrence).await,
                Err(error) if error.kind() == ErrorKind::Busy => error,
                Err(error) => return Err(error),
            };
            let holder = current_holder(&self.job.terms, &busy).await?;
            let seen = clock.wall();
            let markers = self.markers.read().await?;
            if self.is_used_up(&occurrence, &markers) {
                return Ok(None);
            }
            pause = (pause * 2).min(MAX_POLL);
            let sight = Sight {
                is_current: holder
                    .as_ref()
                    .is_some_and(|it| belongs_to(&occurrence, it, &markers, seen)),
                waited: clock.now() - began,
                is_last: clock.wall() + pause > occurrence.deadline,
            };
            match (
                self.judge(holder.as_ref(), previous.as_ref(), &sight),
                &holder,
            ) {
                (Verdict::Skip, _) => return Ok(None),
                (Verdict::Blocked, _) => return Err(self.blocked(busy, holder, &occurrence)),
                (Verdict::Evict, Some(kept)) if client.force_release(name, &kept.value).await? => {}
                _ if sight.is_last => return Err(self.blocked(busy, holder, &occurrence)),
                _ => clock.sleep_until(clock.now().after(pause)).await,
            }
            previous = holder;
        }
    }

    /// A manual run belongs to the latest occurrence, whatever its deadline and markers say.
    pub(super) async fn acquire_now(self) -> Result<Guard> {
        let (terms, clock) = (&self.job.terms, self.job.terms.client.clock());
        let hold = hold(&self.cron.latest(clock.wall())?, clock.wall());
        let rest_of_hold = |kept: &Holder| kept.remaining.min(hold).filter(|it| !it.is_zero());
        let caller = manual::take(terms, self.spec.clone(), MAX_POLL, rest_of_hold).await?;
        let markers = self.markers.read().await?;
        let mut occurrence = self.cron.latest(clock.wall())?;
        // A host whose clock is ahead may have started the next one.
        if span(clock.wall(), occurrence.next) <= occurrence.skew
            && markers.iter().any(|it| it.occurrence == occurrence.next)
        {
            occurrence = self.cron.next_after(occurrence.at)?;
        }
        // A run that starts just before the next occurrence must not pass for that one's run.
        let next = self.cron.next_after(occurrence.at).unwrap_or(occurrence);
        let until = occurrence.next.max(next.deadline) + next.skew;
        let (run, flush) = Recording::new();
        let marker = marker(&caller, &occurrence, false);
        let own = self.markers.prepare(&caller, marker, until, (&run, &flush));
        own.write().await?;
        self.deliver(caller, (run, flush), occurrence, true)
    }

    /// What to record for a call that cannot start its work; `None` if it would be skipped.
    pub(super) async fn plan_if_due(&self) -> Result<Option<Plan>> {
        let now = self.job.terms.client.clock().wall();
        let occurrence = self.cron.occurrence_of_call(now)?;
        let is_due = now <= occurrence.deadline
            && !self.is_used_up(&occurrence, &self.markers.read().await?);
        Ok(is_due.then(|| self.plan(&occurrence, false)))
    }

    /// Decides under the lock. A grant that is not delivered leaves no minimum hold.
    async fn start(&self, caller: Caller, occurrence: Occurrence) -> Result<Option<Guard>> {
        let (run, flush) = Recording::new();
        let marker = marker(&caller, &occurrence, !self.job.retry_failed);
        // Whatever deadline another host has, it ends before the next occurrence.
        let until = occurrence.next + occurrence.skew;
        let own = self.markers.prepare(&caller, marker, until, (&run, &flush));
        let others = own.write().await?;
        // After the read, because a pause before it could outlast the markers.
        let is_too_late = self.job.terms.client.clock().wall() > occurrence.deadline;
        if is_too_late || self.is_used_up(&occurrence, &others) {
            // Both are retried in the background.
            let _ = own.cancel().await;
            let _ = release::release(&caller).await;
            return Ok(None);
        }
        self.deliver(caller, (run, flush), occurrence, false)
            .map(Some)
    }

    fn deliver(
        &self,
        caller: Caller,
        (run, flush): (Arc<Recording>, Flush),
        occurrence: Occurrence,
        manual: bool,
    ) -> Result<Guard> {
        caller.apply(Event::Check)?;
        let _ = run
            .occurrence
            .set((occurrence, self.job.terms.client.clock().now()));
        let plan = self.job.record.then(|| self.plan(&occurrence, manual));
        let mut guard = Guard::new(caller);
        Recording::attach(&mut guard, (run, flush), plan);
        // A loss before the delivery removes the marker, so the work must not start after one.
        guard.check().inspect_err(|_| self.job.withdraw(&guard))?;
        Ok(guard)
    }

    /// A later occurrence counts too, so a host whose clock is far behind repeats nothing.
    fn is_used_up(&self, occurrence: &Occurrence, markers: &[Marker]) -> bool {
        markers.iter().any(|marker| {
            marker.occurrence > occurrence.at
                || marker.occurrence == occurrence.at && (marker.is_final || !self.job.retry_failed)
        })
    }

    fn judge(&self, holder: Option<&Holder>, previous: Option<&Holder>, sight: &Sight) -> Verdict {
        // A crashed run's entry lasts for its lease or its minimum hold.
        let limit = longest_lifetime(self.spec.ttl.get().max(MAX_SKEW));
        let Some(holder) = holder else {
            let is_queued_for = sight.waited > longest_lifetime(self.spec.ttl.get());
            return if is_queued_for {
                Verdict::Blocked
            } else {
                Verdict::Undecided
            };
        };
        let stays = has_heartbeat(holder, previous.filter(|it| it.value == holder.value))
            || holder.remaining.is_none_or(|it| it > limit)
            || sight.waited > limit
            || sight.is_last;
        let is_new = holder.held_for.unwrap_or_default().max(sight.waited) < MARKER_DELAY;
        match holder.kind {
            _ if holder.seems_expired => Verdict::Undecided,
            HolderKind::Kept if sight.is_current => Verdict::Skip,
            HolderKind::Kept => Verdict::Evict,
            HolderKind::Held if !sight.is_current && stays => Verdict::Blocked,
            HolderKind::Held if !sight.is_current => Verdict::Undecided,
            HolderKind::Held if !stays && (self.job.retry_failed || is_new) => Verdict::Undecided,
            HolderKind::Held => Verdict::Skip,
            // Another lock library, during a migration.
            HolderKind::Foreign if holder.remaining.is_some() => Verdict::Skip,
            _ => Verdict::Blocked,
        }
    }

    fn plan(&self, occurrence: &Occurrence, manual: bool) -> Plan {
        let schedule = self.cron.to_string();
        if self.job.record && span(occurrence.at, occurrence.next) >= Ttl::MAX_HOLD {
            warnings::log_once(format!(
                "the schedule {schedule} pauses for 366 days or more, so the job's record expires \
                 before it is overdue: monitor the next run in another way"
            ));
        }
        // A late call is no miss, so the job is overdue only when no host can start it any more.
        let next = self.cron.next_after(occurrence.at).unwrap_or(*occurrence);
        let grace = span(next.at, next.deadline) + next.skew;
        let mut plan = self.job.plan(Duration::ZERO, manual);
        plan.period = span(UNIX_EPOCH + plan.start, occurrence.next);
        plan.grace = plan.grace.or(Some(grace));
        plan.cron = Some(schedule.into());
        plan
    }

    fn blocked(&self, busy: Error, holder: Option<Holder>, occurrence: &Occurrence) -> Error {
        let Some(holder) = holder else { return busy };
        let [at, deadline] =
            [occurrence.at, occurrence.deadline].map(|it| self.cron.local_time(it));
        let message = format!("the run of {at} is blocked by {holder}");
        busy.with_holder(message, holder).with_hint(format!(
            "a call by {deadline} can still run it; see how long the lock has been held with \
             leasehold status NAME, and limit the job's run time"
        ))
    }
}

/// What one poll says about the holder.
struct Sight {
    /// Its run belongs to this occurrence or a later one.
    is_current: bool,
    waited: Duration,
    /// The deadline leaves no time for another poll.
    is_last: bool,
}

impl Guard {
    /// The scheduled time that the run of a [cron job](crate::Lock::cron) belongs to; `None` for
    /// other guards. It is the same for every retry, so it can serve as an idempotency key.
    #[must_use]
    pub fn occurrence(&self) -> Option<SystemTime> {
        Some(self.recording.as_ref()?.occurrence.get()?.0.at)
    }
}

/// Keeps the name taken after a success, while its final marker is on the way.
pub(super) fn complete(guard: &Guard) {
    let Some(run) = &guard.recording else { return };
    let Some(&(occurrence, began)) = run.occurrence.get() else {
        return;
    };
    let clock = &guard.caller.driver.shared.clock;
    if clock.wall() <= occurrence.deadline + occurrence.skew {
        let hold = hold(&occurrence, clock.wall()).unwrap_or_default();
        let since_grant = (clock.now() - began) + hold.max(MARKER_DELAY);
        guard.caller.report(Event::Complete(since_grant));
    }
    run.completed.cancel();
}

/// The minimum hold from `now`. It covers the skew, and ends before any host's next occurrence.
fn hold(occurrence: &Occurrence, now: SystemTime) -> Option<Duration> {
    let room = span(now, occurrence.next).saturating_sub(occurrence.skew);
    Some(room.min(occurrence.skew)).filter(|it| !it.is_zero())
}

fn marker(caller: &Caller, occurrence: &Occurrence, is_final: bool) -> Marker {
    Marker {
        occurrence: occurrence.at,
        token: caller.lock().lifecycle.token(),
        is_final,
    }
}

/// Whether `holder`, as it was at `seen`, runs `occurrence` or a later one. A host that uses a
/// period writes no marker, so the time of its grant decides.
fn belongs_to(
    occurrence: &Occurrence,
    holder: &Holder,
    markers: &[Marker],
    seen: SystemTime,
) -> bool {
    match markers.iter().find(|it| Some(it.token) == holder.token) {
        Some(marker) => marker.occurrence >= occurrence.at,
        None => holder.held_for.unwrap_or_default() <= span(occurrence.at - occurrence.skew, seen),
    }
}
