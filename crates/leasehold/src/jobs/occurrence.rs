//! Decides which call runs an occurrence of a cron schedule.
//!
//! The job's lock keeps runs from overlapping, and [markers](super::markers) keep an occurrence
//! from starting twice. The lock's short minimum hold is for hosts that use a period, and so
//! ignore these markers.

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use leasehold_core::{
    FencingToken, Holder, HolderKind, Name, Ttl, backoff::Backoff, lifecycle::Event,
};

use super::{
    attempt::{Attempt, MAX_POLL, release_all},
    channel::{Flush, RunChannel},
    claim::{ClaimedOccurrence, hold},
    cron::{Cron, Occurrence, span},
    guard::{JobCall, JobGuard},
    job::OncePer,
    manual,
    markers::{Marker, Markers, OwnMarker, unconfirmed},
    recorder::Recorder,
    review::Review,
    skip::JobSkip,
    state::{Claim, RunState},
    wire::{Plan, ScheduleId},
};
use crate::{
    backend::common::warnings,
    driver::{acquire::spec::LockSpec, caller::Caller, release},
    error::{Error, ErrorKind, Result},
    expiry::take_if_free,
    guard::Guard,
    request::LockRequest,
};

/// One call of a cron job.
pub(super) struct Call<'a> {
    pub(super) job: &'a OncePer,
    pub(super) cron: &'a Cron,
    pub(super) spec: LockSpec,
    /// The other locks that its run needs, sorted by name.
    pub(super) also: Vec<LockSpec>,
    /// An earlier attempt has failed.
    pub(super) is_repeated: bool,
    /// The last holder in its way that was known to be alive.
    pub(super) live_holder: Option<Holder>,
    pub(super) markers: Markers,
    /// The grants under which it did not start. Their markers are removed in the background.
    pub(super) abandoned: Vec<FencingToken>,
}

impl<'a> Call<'a> {
    pub(super) fn new(job: &'a OncePer, cron: &'a Cron) -> Result<Self> {
        if job.unaligned {
            let error = Error::new(ErrorKind::Invalid, "a cron schedule cannot be unaligned");
            return Err(error.with_hint("use a period for interval timers"));
        }
        let client = &job.terms.client;
        let spec = job.lock_spec()?;
        client.require_jobs()?;
        client.driver().check_accepting()?;
        cron.advice().into_iter().for_each(warnings::advise);
        let also = LockRequest::new(&job.also);
        let also = also.names().map(|name| {
            if name == spec.name.as_str() {
                return Err(job_name_error(name));
            }
            let name = Name::new(name)?;
            let min_hold = None;
            Ok(LockSpec {
                name,
                min_hold,
                ..spec.clone()
            })
        });
        Ok(Self {
            job,
            cron,
            also: also.collect::<Result<_>>()?,
            is_repeated: false,
            live_holder: None,
            markers: Markers::new(&client.driver().shared, &spec.name, spec.ttl)?,
            abandoned: Vec::new(),
            spec,
        })
    }

    /// Waiting repeats the attempt. A waiter in the lock's queue would follow this occurrence's run.
    pub(super) async fn acquire(mut self) -> Result<JobCall> {
        let client = &self.job.terms.client;
        let clock = client.clock();
        let occurrence = self.cron.occurrence_of_call(clock.wall())?;
        let too_late = || Ok(JobCall::Skipped(self.cron.past_deadline(&occurrence)));
        let when = || format!("for {}", self.cron.local_time(occurrence.at));
        if occurrence.is_past_deadline(clock.wall()) {
            self.job.refuse_nested_call().await?;
            self.check_zone(&occurrence).await?;
            return too_late();
        }
        let early = span(clock.wall(), occurrence.at);
        clock.sleep_until(clock.now().after(early)).await;
        let give_up = clock
            .now()
            .after(occurrence.wait_limit(clock.wall(), self.job.wait));
        let mut backoff = Backoff::new(Duration::from_millis(100), MAX_POLL);
        let mut obstacle = None;
        let mut is_logged = false;
        let error = loop {
            let attempt = match self.job.refuse_nested_call().await {
                Ok(()) => self.attempt(&occurrence).await,
                // The manual run around this call cannot end while it waits.
                Err(error) if error.kind() == ErrorKind::Busy => return Err(error),
                Err(error) => Err(error),
            };
            let error = match (attempt, obstacle) {
                (Ok(Attempt::Started(run)), _) => return Ok(JobCall::Run(run)),
                (Ok(Attempt::Skipped(markers, holder)), _) => {
                    let skip = self.skip(occurrence, markers, holder).await?;
                    return Ok(JobCall::Skipped(skip));
                }
                (Ok(Attempt::Unconfirmed(error)), _) => return Err(error),
                (Ok(Attempt::PastDeadline), None) => return too_late(),
                (Ok(Attempt::PastDeadline), Some(error)) => break error,
                (Err(error), _) => error,
            };
            let is_closing = client.driver().check_accepting().is_err();
            let skips = self.job.skips_at_once && self.is_live_overrun(&error) == Some(true);
            if !error.is_retryable() || clock.now() >= give_up || is_closing || skips {
                break error;
            }
            if !is_logged && error.holder().is_some() {
                let until = self.cron.local_time(clock.wall() + (give_up - clock.now()));
                tracing::info!(target: "leasehold::blocked", "{error}; waiting until {until}");
                is_logged = true;
            }
            let pause = backoff.next(client.driver().shared.random.dice());
            clock
                .sleep_until(clock.now().after(pause).min(give_up))
                .await;
            (obstacle, self.is_repeated) = (Some(error), true);
        };
        match self.is_live_overrun(&error).zip(error.holder().cloned()) {
            None => return Err(error),
            Some((true, holder)) => {
                self.note_skip(occurrence).await;
                let lock = error.lock_name().unwrap_or(self.spec.name.as_str());
                return Ok(JobCall::Skipped(JobSkip::busy(&when(), lock, holder)));
            }
            Some((false, _)) => {}
        }
        Err(error.with_hint(
            "the holder was not seen to renew, so it may have crashed: check its host; if it is \
             healthy, keep its TTL below the deadline, and call earlier",
        ))
    }

    /// Explains and records why `markers`, or else `holder`, have used up `occurrence`.
    async fn skip(
        &self,
        occurrence: Occurrence,
        markers: Vec<Marker>,
        holder: Option<Holder>,
    ) -> Result<JobSkip> {
        let when = format!("for {}", self.cron.local_time(occurrence.at));
        let (pauses, runs): (Vec<_>, Vec<_>) =
            markers.into_iter().partition(|it| it.pause.is_some());
        let pauses = pauses.into_iter().filter_map(|it| it.pause);
        // Within a pause, a run's marker may be that of a call which is about to withdraw it.
        if let Some(pause) = pauses.max_by_key(|it| it.until)
            && occurrence.at <= pause.until
            && (pause.excuses(occurrence.at) || !self.is_used_up(&occurrence, &runs))
        {
            self.note_skip(occurrence).await;
            let until = self.cron.local_time(pause.until);
            return Ok(JobSkip::paused(&when, &pause.by, &until));
        }
        self.report_skip(occurrence, runs.clone()).await;
        self.check_command(occurrence, runs).await?;
        Ok(match holder {
            Some(holder) => JobSkip::taken(&when, holder),
            None => JobSkip::already_started(&when),
        })
    }

    /// If `error` is a lease for which this job skips its call, whether the holder is known to live.
    fn is_live_overrun(&self, error: &Error) -> Option<bool> {
        let is_lease = |it: &&Holder| it.kind == HolderKind::Held && !it.seems_expired;
        let holder = error.holder().filter(is_lease)?;
        let live = self.live_holder.as_ref();
        (self.job.skip_if_busy).then(|| live.is_some_and(|it| it.value == holder.value))
    }

    /// A manual run belongs to the latest occurrence, whatever its deadline and markers say.
    pub(super) async fn acquire_now(self) -> Result<JobGuard> {
        let terms = &self.job.terms;
        let clock = self.job.terms.client.clock();
        self.refuse_job_names().await?;
        if let Some(first) = self.also.first() {
            self.observe_locks_after(first.name.as_str(), false).await;
        }
        let mut also = Vec::new();
        let guard = async {
            for spec in &self.also {
                let taken = take_if_free(&terms.client, spec, MAX_POLL).await;
                also.push(Guard::new(taken.map_err(manual::advise_retry)?));
            }
            let hold = hold(&self.cron.latest(clock.wall())?, clock.wall());
            let caller = manual::take(terms, self.spec.clone(), MAX_POLL, |kept| {
                kept.remaining.min(hold).filter(|it| !it.is_zero())
            });
            self.start_by_hand(caller.await?).await
        };
        match guard.await {
            Ok((state, guard)) => Ok(JobGuard::new(&terms.client, state, guard, also)),
            Err(error) => {
                release_all(&also).await;
                Err(error)
            }
        }
    }

    /// What to record for a call that cannot start its work; `None` if it would be skipped.
    pub(super) async fn plan_if_due(&self) -> Result<Option<Plan>> {
        let now = self.job.terms.client.clock().wall();
        let occurrence = self.cron.occurrence_of_call(now)?;
        let is_due = !occurrence.is_past_deadline(now)
            && !self.is_used_up(&occurrence, &self.read_markers().await?);
        Ok(is_due.then(|| self.plan(&occurrence, false)))
    }

    /// Decides under the lock. A grant that is not delivered leaves no minimum hold.
    pub(super) async fn start(
        &mut self,
        caller: Caller,
        also: Vec<Guard>,
        occurrence: Occurrence,
    ) -> Result<Attempt> {
        let (run, flush) = self.job.new_run(false);
        let marker = self.marker(&caller, &occurrence, !self.job.retry_failed);
        self.abandoned.push(marker.token);
        // Whatever deadline another host has, it ends before the next occurrence.
        let until = occurrence.next + occurrence.skew;
        let own = self.markers.prepare(&caller, marker, until, (&run, &flush));
        let (mut others, lost_before) = own.write(self.job.is_late_start).await?;
        others.retain(|it| !self.abandoned.contains(&it.token));
        // After the read, because a pause before it could outlast the markers.
        let is_too_late = occurrence.is_past_deadline(self.job.terms.client.clock().wall());
        let is_used_up = self.is_used_up(&occurrence, &others);
        let forgotten = lost_before.and_then(|it| self.may_be_forgotten(&occurrence, it));
        if is_too_late || is_used_up || forgotten.is_some() {
            // All are retried in the background.
            let _ = own.cancel().await;
            let _ = release::release(&caller).await;
            release_all(&also).await;
            return Ok(match forgotten {
                _ if is_used_up => Attempt::Skipped(others, None),
                Some(error) => Attempt::Unconfirmed(error),
                None => Attempt::PastDeadline,
            });
        }
        let review = self.review(occurrence, others);
        let (state, guard) = self.deliver(caller, (run, flush), own, review, false)?;
        let run = JobGuard::new(&self.job.terms.client, state, guard, also);
        Ok(Attempt::Started(run))
    }

    /// The error for an occurrence whose marker the store may have lost in a crash or a failover.
    pub(super) fn may_be_forgotten(
        &self,
        occurrence: &Occurrence,
        lost_before: SystemTime,
    ) -> Option<Error> {
        (occurrence.at < lost_before && !self.job.retry_failed).then(|| {
            let at = self.cron.local_time(occurrence.at);
            unconfirmed(&format!("the run of {at}"), self.spec.name.as_str())
        })
    }

    async fn start_by_hand(&self, caller: Caller) -> Result<(Arc<RunState>, Guard)> {
        let clock = self.job.terms.client.clock();
        let mut markers = self.read_markers().await?;
        markers.retain(|it| it.pause.is_none());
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
        let (run, flush) = self.job.new_run(true);
        let marker = self.marker(&caller, &occurrence, false);
        let own = self.markers.prepare(&caller, marker, until, (&run, &flush));
        own.write(false).await?;
        let review = self.review(occurrence, markers);
        self.deliver(caller, (run, flush), own, review, true)
    }

    fn deliver(
        &self,
        caller: Caller,
        run: (Arc<RunChannel>, Flush),
        marker: Arc<OwnMarker>,
        review: Review,
        manual: bool,
    ) -> Result<(Arc<RunState>, Guard)> {
        caller.apply(Event::Check)?;
        let (schedule, Review { occurrence, .. }) = (self.cron, &review);
        if self.job.record && span(occurrence.at, occurrence.next) >= Ttl::MAX_HOLD {
            warnings::log_once(format!(
                "the schedule {schedule} pauses for 366 days or more, so the job's record expires \
                 before it is overdue: monitor the next run in another way"
            ));
        }
        let plan = self.job.record.then(|| self.plan(occurrence, manual));
        let claim = Claim::Occurrence(ClaimedOccurrence {
            occurrence: *occurrence,
            began: self.job.terms.client.clock().now(),
            marker,
        });
        let mut guard = Guard::new(caller);
        let recorder = plan.and_then(|plan| Recorder::new(&guard, plan));
        let recorder = recorder.map(|it| it.with_review(review));
        let state = RunState::attach(&mut guard, run, claim, recorder)?;
        Ok((state, guard))
    }

    pub(super) async fn read_markers(&self) -> Result<Vec<Marker>> {
        let mut markers = self.markers.read().await?;
        markers.retain(|it| !self.abandoned.contains(&it.token));
        Ok(markers)
    }

    /// A later occurrence counts too, so a host whose clock is far behind repeats nothing.
    pub(super) fn is_used_up(&self, occurrence: &Occurrence, markers: &[Marker]) -> bool {
        markers.iter().any(|marker| {
            marker.occurrence > occurrence.at
                || marker.occurrence == occurrence.at && (marker.is_final || !self.job.retry_failed)
        })
    }

    /// Another job would take this call's hold on its lock for its own run, and skip.
    pub(super) async fn refuse_job_names(&self) -> Result<()> {
        let client = &self.job.terms.client;
        for LockSpec { name, ttl, .. } in &self.also {
            let markers = Markers::new(&client.driver().shared, name, *ttl)?;
            let (markers, record) = tokio::join!(biased; markers.read(), client.job(name.as_str()));
            for is_job in [
                markers.map(|it| !it.is_empty()),
                record.map(|it| it.is_some()),
            ] {
                match is_job {
                    Ok(true) => return Err(job_name_error(name.as_str())),
                    Err(error) if error.is_retryable() => return Err(error),
                    // This client need not be allowed to read them.
                    _ => {}
                }
            }
        }
        Ok(())
    }

    async fn report_skip(&self, occurrence: Occurrence, markers: Vec<Marker>) {
        let client = &self.job.terms.client;
        let name = self.job.terms.name();
        let record = client.record_writer(name).ok().filter(|_| self.job.record);
        let plan = self.plan(&occurrence, false);
        let review = self.review(occurrence, markers);
        if let (Err(failure), Some(record)) = (
            review.report_skip(name, record.as_ref(), plan).await,
            &record,
        ) {
            record.log(&failure);
        }
    }

    async fn note_skip(&self, occurrence: Occurrence) {
        let client = &self.job.terms.client;
        let name = self.job.terms.name();
        if self.job.record
            && let Ok(record) = client.record_writer(name)
            && let Ok(markers) = self.read_markers().await
            && let Err(failure) = (self.review(occurrence, markers))
                .note_skip(&record, self.plan(&occurrence, false))
                .await
        {
            record.log(&failure);
        }
    }

    pub(super) fn review(&self, occurrence: Occurrence, markers: Vec<Marker>) -> Review {
        Review {
            cron: self.cron.clone(),
            occurrence,
            markers,
            allowance: self.job.overdue_after,
        }
    }

    pub(super) fn plan(&self, occurrence: &Occurrence, manual: bool) -> Plan {
        let next = self.cron.next_after(occurrence.at).unwrap_or(*occurrence);
        let mut plan = self.job.plan(Duration::ZERO, manual);
        plan.period = span(UNIX_EPOCH + plan.start, occurrence.next);
        plan.grace = plan.grace.or(Some(next.grace()));
        plan.cron = Some(ScheduleId::new(&self.cron.to_string()));
        plan.occurrence = Some(span(UNIX_EPOCH, occurrence.at));
        plan
    }

    fn marker(&self, caller: &Caller, occurrence: &Occurrence, is_final: bool) -> Marker {
        Marker {
            schedule: Some(ScheduleId::new(&self.cron.to_string())),
            command: self.job.command,
            ..Marker::new(caller, occurrence.at, is_final)
        }
    }
}

impl Guard {
    /// The scheduled time that the run of a [cron job](crate::Lock::cron) belongs to; `None` for
    /// other guards. It is the same for every retry, so it can serve as an idempotency key.
    #[must_use]
    pub fn occurrence(&self) -> Option<SystemTime> {
        match &self.run.as_ref()?.claim {
            Claim::Occurrence(claim) => Some(claim.occurrence.at),
            Claim::Period(_) => None,
        }
    }
}

fn job_name_error(name: &str) -> Error {
    let message = "it is a job's name, so a job cannot take it as another lock";
    Error::new(ErrorKind::Invalid, message)
        .with_lock_name(name)
        .with_hint("give --also a name that no job has, in every line that must be excluded")
}
