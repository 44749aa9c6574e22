//! One attempt at an occurrence: takes the locks, or finds out why they are busy.

use std::time::{Duration, SystemTime};

use leasehold_core::{Holder, HolderKind, Label};

use super::{
    claim::hold,
    cron::{MAX_SKEW, Occurrence, span},
    guard::JobGuard,
    holder::current_holder,
    markers::Marker,
    occurrence::Call,
    verdict::{MARKER_DELAY, Poll, Run, Sighting, Verdict},
    writer::Writer,
};
use crate::{
    backend::common::settings::duration::rounded,
    driver::{acquire::acquire, caller::Caller, release},
    error::{Error, ErrorKind, Result},
    guard::Guard,
};

pub(super) const MAX_POLL: Duration = Duration::from_secs(1);

/// How an attempt ends, unless an error ends it that waiting might overcome.
pub(super) enum Attempt {
    Started(JobGuard),
    /// With the markers that it has read, and the holder that counts as the run if none of them does.
    Skipped(Vec<Marker>, Option<Holder>),
    PastDeadline,
    /// The job may have started, so this call must never run it.
    Unconfirmed(Error),
}

impl Call<'_> {
    pub(super) async fn attempt(&mut self, occurrence: &Occurrence) -> Result<Attempt> {
        let client = &self.job.terms.client;
        let clock = client.clock();
        if occurrence.is_past_deadline(clock.wall()) {
            return Ok(Attempt::PastDeadline);
        }
        // A punctual call finds the lock taken if the job has run. A late one would take it in vain.
        if span(occurrence.at, clock.wall()) > occurrence.skew / 2 {
            let markers = self.read_markers().await?;
            if self.is_used_up(occurrence, &markers) {
                return Ok(Attempt::Skipped(markers, None));
            }
        }
        self.refuse_job_names().await?;
        let began = clock.now();
        let mut pause = Duration::from_millis(25);
        let mut own_lock = Sighting::default();
        let mut other_lock = Sighting::default();
        loop {
            if self.job.is_late_start
                && let Some(ending) = self.recheck_late_start(occurrence).await?
            {
                return Ok(ending);
            }
            let busy = match self.take(occurrence).await {
                Ok((caller, also)) => return self.start(caller, also, *occurrence).await,
                Err(error) if error.kind() == ErrorKind::Busy => error,
                Err(error) => return Err(error),
            };
            let name = busy.lock_name().unwrap_or(self.spec.name.as_str());
            let is_own_lock = name == self.spec.name.as_str();
            let sighting = if is_own_lock {
                &mut own_lock
            } else {
                &mut other_lock
            };
            sighting.update(current_holder(client, name, &busy).await?, clock.now());
            let seen = clock.wall();
            let markers = self.read_markers().await?;
            if self.is_used_up(occurrence, &markers) {
                return Ok(Attempt::Skipped(markers, None));
            }
            // In each poll, because each lock has its own last renewal.
            if let Some(holder) = &sighting.holder {
                self.observe_locks_after(name, holder.seems_expired).await;
            }
            pause = (pause * 2).min(MAX_POLL);
            let poll = self.poll(occurrence, clock.now() - began, pause);
            if sighting.is_known_alive(&poll) {
                self.live_holder.clone_from(&sighting.holder);
            }
            let verdict = match sighting.judge_obstacle(&poll) {
                _ if is_own_lock => {
                    sighting.judge(self.run_of(sighting, occurrence, &markers, seen), &poll)
                }
                // Another host may have taken it for this occurrence.
                Verdict::Blocked if has_marker(occurrence, &markers) => Verdict::Skip,
                _ if poll.waited < MARKER_DELAY => Verdict::Undecided,
                verdict => verdict,
            };
            match (verdict, &sighting.holder) {
                (Verdict::Skip, holder) => return Ok(skipped(occurrence, markers, holder.clone())),
                (Verdict::Unconfirmed, _) => {
                    return Ok(self.confirm(own_lock, busy, occurrence).await);
                }
                (Verdict::Evict, Some(kept)) if self.evict(kept, &markers).await? => {}
                (_, holder) if verdict == Verdict::Blocked || poll.is_last => {
                    return Err(self.blocked(busy, holder.clone(), occurrence));
                }
                _ => clock.sleep_until(clock.now().after(pause)).await,
            }
        }
    }

    /// Takes all locks or none. The job's own comes last, because other hosts take its holder for
    /// the occurrence's run.
    async fn take(&mut self, occurrence: &Occurrence) -> Result<(Caller, Vec<Guard>)> {
        let client = &self.job.terms.client;
        let mut also = Vec::new();
        let caller = async {
            for spec in &self.also {
                also.push(Guard::new(
                    acquire(client.driver(), spec, Duration::ZERO).await?,
                ));
            }
            let hold = hold(occurrence, client.clock().wall());
            self.spec.min_hold = hold.filter(|_| !self.job.retry_failed);
            acquire(client.driver(), &self.spec, Duration::ZERO).await
        };
        match caller.await {
            Ok(caller) => Ok((caller, also)),
            Err(error) => {
                release_all(&also).await;
                Err(error)
            }
        }
    }

    /// A store without server-side expiry counts a crashed run's lease from when this client first
    /// sees it. So this looks at the locks that are taken after `name`, and takes none of them.
    /// With `marks_expiry`, the time also counts for later calls, in case this one gives up.
    pub(super) async fn observe_locks_after(&self, name: &str, marks_expiry: bool) {
        let shared = &self.job.terms.client.driver().shared;
        let locks = self.also.iter().chain([&self.spec]);
        for spec in locks.skip_while(|it| it.name.as_str() != name).skip(1) {
            let lock = Writer::new(shared, spec.name.clone(), spec.ttl);
            let observed = if marks_expiry {
                // Any write request marks the leases that seem expired. This owner holds nothing.
                lock.release(&lock.owner(&Label::default()), None).await
            } else {
                lock.read().await.map(drop)
            };
            // The next request for a lock reports the failure, if it lasts.
            if observed.is_err() {
                return;
            }
        }
    }

    /// Waits for evidence that the holder in `sighting` has started the job. It takes no lock, so
    /// the expiry of that holder cannot start the job a second time.
    async fn confirm(
        &self,
        mut sighting: Sighting,
        busy: Error,
        occurrence: &Occurrence,
    ) -> Attempt {
        let client = &self.job.terms.client;
        let name = self.job.terms.name();
        let (clock, Some(holder)) = (client.clock(), sighting.holder.clone()) else {
            return Attempt::Unconfirmed(busy);
        };
        // A holder renews after a third of its TTL.
        let began = clock.now();
        let limit = self.spec.ttl.get() / 2 + MARKER_DELAY;
        let pause = (self.spec.ttl.get() / 12).min(MAX_POLL);
        loop {
            let poll = self.poll(occurrence, clock.now() - began, pause);
            // A read that fails is no evidence.
            let (status, markers, record) = tokio::join!(biased;
                client.inspect(name), self.markers.read_with_loss(), client.job(name));
            if let Ok(status) = status {
                let mut holders = status.holders.into_iter();
                sighting.update(holders.find(|it| it.value == holder.value), clock.now());
            }
            let (mut markers, lost_before) = markers.unwrap_or_default();
            markers.retain(|it| !self.abandoned.contains(&it.token));
            let run = record.ok().flatten();
            let is_recorded = run.is_some_and(|it| Some(it.last_run.fencing_token) == holder.token);
            if is_recorded
                || has_marker(occurrence, &markers)
                || sighting.judge(Run::Unmarked, &poll) == Verdict::Skip
            {
                return skipped(occurrence, markers, Some(holder));
            }
            // The holder has found the same, and so has written no marker.
            if let Some(error) = lost_before.and_then(|it| self.may_be_forgotten(occurrence, it)) {
                return Attempt::Unconfirmed(error);
            }
            if poll.is_last || poll.waited > limit {
                break;
            }
            clock.sleep_until(clock.now().after(pause)).await;
        }
        let at = self.cron.local_time(occurrence.at);
        let message = format!(
            "the run of {at} may not have started: {holder} took the lock, but has left no run \
             marker and sends no heartbeat"
        );
        let hint = match sighting.holder {
            Some(_) => {
                "check that host's log; if the job did not run, free the lock with leasehold \
                 release --force NAME --yes, and run the job by hand"
            }
            None => "check that host's log; if the job did not run, run it by hand",
        };
        Attempt::Unconfirmed(busy.with_holder(message, holder).with_hint(hint))
    }

    /// Returns whether it has removed `kept`.
    async fn evict(&self, kept: &Holder, markers: &[Marker]) -> Result<bool> {
        let client = &self.job.terms.client;
        let name = self.job.terms.name();
        let is_removed = client.force_release(name, &kept.value).await?;
        let left = kept.remaining.unwrap_or_default();
        let is_of_a_run = markers.iter().any(|it| Some(it.token) == kept.token);
        if is_removed && left > MAX_SKEW && !is_of_a_run {
            tracing::warn!(
                target: "leasehold",
                "the job {name:?} has ended a minimum hold of {kept} with {:?} left: that is \
                 expected after a switch from a period; to pause a job, use leasehold jobs \
                 --pause NAME --for 2h",
                rounded(left)
            );
        }
        Ok(is_removed)
    }

    /// A host that uses a period writes no marker of an occurrence, so the time of its grant decides.
    fn run_of(
        &self,
        sighting: &Sighting,
        occurrence: &Occurrence,
        markers: &[Marker],
        seen: SystemTime,
    ) -> Run {
        let Some(holder) = &sighting.holder else {
            return Run::Other;
        };
        let client = self.job.terms.client.driver().shared.client.id();
        let is_own = holder.owner().is_some_and(|it| it.is_of(client));
        let age = holder.held_for.unwrap_or_default();
        match markers.iter().find(|it| Some(it.token) == holder.token) {
            Some(marker) if marker.occurrence >= occurrence.at => Run::Marked,
            // The grant of a failed attempt is released in the background.
            None if self.is_repeated && is_own && holder.kind == HolderKind::Held => Run::Other,
            None if age <= span(occurrence.at - occurrence.skew, seen) => Run::Unmarked,
            _ => Run::Other,
        }
    }

    fn poll(&self, occurrence: &Occurrence, waited: Duration, pause: Duration) -> Poll {
        Poll {
            ttl: self.spec.ttl.get(),
            skew: occurrence.skew,
            retry_failed: self.job.retry_failed,
            waited,
            is_last: occurrence.is_past_deadline(self.job.terms.client.clock().wall() + pause),
        }
    }

    fn blocked(&self, busy: Error, holder: Option<Holder>, occurrence: &Occurrence) -> Error {
        let Some(holder) = holder else { return busy };
        let [at, deadline] =
            [occurrence.at, occurrence.deadline].map(|it| self.cron.local_time(it));
        let message = format!("the run of {at} is blocked by {holder}");
        let next_poll = self.job.terms.client.clock().wall() + MAX_POLL;
        let remedy = if occurrence.wait_limit(next_poll, Duration::MAX).is_zero() {
            "its deadline is reached, so run it by hand if it is still needed".into()
        } else {
            format!("a call by {deadline} can still run it")
        };
        busy.with_holder(message, holder).with_hint(format!(
            "{remedy}; see how long the lock has been held with leasehold status NAME, and limit \
             the job's run time"
        ))
    }
}

/// A release that fails is retried in the background.
pub(super) async fn release_all(guards: &[Guard]) {
    for guard in guards {
        let _ = release::release(&guard.caller).await;
    }
}

fn skipped(occurrence: &Occurrence, markers: Vec<Marker>, holder: Option<Holder>) -> Attempt {
    let holder = holder.filter(|_| !has_marker(occurrence, &markers));
    Attempt::Skipped(markers, holder)
}

fn has_marker(occurrence: &Occurrence, markers: &[Marker]) -> bool {
    markers.iter().any(|it| it.occurrence >= occurrence.at)
}
