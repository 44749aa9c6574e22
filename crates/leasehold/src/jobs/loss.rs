//! What a record cannot tell after its store has lost writes, in a crash or a failover.
//!
//! The store says only before when it may have lost some. Most records from before that time are
//! complete, so a job is unconfirmed only if its record lacks something that should be there.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::{
    JobOutcome,
    notes::RecentGap,
    pause::JobPause,
    record::{Entries, JobRecord, Stored},
    wire::{Kind, Note},
};

/// How long after a loss an earlier pause may keep a job from running. That is time enough to
/// resume the jobs after a planned restart.
const MAX_DOUBTFUL_PAUSE: Duration = Duration::from_secs(3600);

impl JobRecord {
    /// Whether the store may have lost [a run](Self::unconfirmed_before), or
    /// [the end of a pause](JobPause::unconfirmed), in a crash or a failover. After the next run,
    /// unconfirmed occurrences count for as long as [missed ones](Self::has_missed).
    #[must_use]
    pub fn is_unconfirmed(&self) -> bool {
        self.unconfirmed_before.is_some()
            || self.unconfirmed_pause
            || self.unconfirmed_gap.is_some_and(RecentGap::counts)
    }

    /// Expects the next run no later than at `time`, as a changed schedule does.
    #[doc(hidden)]
    pub fn expect_by(&mut self, mut time: SystemTime) {
        if let Some((_, next)) = self.excused.filter(|it| time <= it.0) {
            time = time.max(next);
        }
        self.due_at = self.due_at.min(time);
        if Some(time) < self.lost_before {
            self.unconfirmed_before = self.lost_before;
        }
    }
}

impl<'a> Entries<'a> {
    /// The time of the loss, if it may include the run that is due `next` after `call`, or the
    /// result of the run that counts as the job's `failure`.
    pub(super) fn unconfirmed_before(
        &self,
        call: &Stored<'_>,
        mut next: Duration,
        failure: Option<&Stored<'_>>,
        now: Duration,
    ) -> Option<SystemTime> {
        let lost_before = self.lost_before?;
        if call.entry.plan.unaligned {
            // It is due after two periods, but can run after one.
            next = next.saturating_sub(call.entry.plan.period);
        }
        let without_result = failure.filter(|it| self.outcome(it, now) == JobOutcome::Crashed);
        let earliest = without_result.map_or(next, |it| next.min(it.start(now)));
        (earliest < lost_before).then_some(UNIX_EPOCH + lost_before)
    }

    /// Whether `run` is the last from before the loss. The store has kept all that preceded its start.
    pub(super) fn may_be_cut_off(&self, run: &Stored<'_>, now: Duration) -> bool {
        let is_earlier = |it: &Stored<'_>| Some(it.start(now)) < self.lost_before;
        let mut later = (self.started_runs()).filter(|it| it.entry.token > run.entry.token);
        // A run without the lock can outlast later ones.
        let is_open = run.entry.overlaps && run.entry.kind == Kind::Started;
        is_earlier(run) && (is_open || !later.any(is_earlier))
    }

    /// The pause that is in effect `now`.
    pub(super) fn current_pause(&self, now: Duration) -> Option<JobPause> {
        let mut pause = JobPause::current(self.pauses(), UNIX_EPOCH + now)?;
        let unconfirmed = self.unconfirmed_pause(now).and_then(Stored::pause);
        pause.unconfirmed = unconfirmed.is_some_and(|it| it.until == pause.until);
        Some(pause)
    }

    /// The note of a pause whose resume may be lost, once that has cost a run.
    pub(super) fn unconfirmed_pause(&self, now: Duration) -> Option<&Stored<'a>> {
        let lost_before = self.lost_before?;
        let run = self.started_runs().next();
        let idle_since = run.map_or(lost_before, |it| it.start(now).max(lost_before));
        if now <= idle_since + MAX_DOUBTFUL_PAUSE {
            return None;
        }
        // A call that the store has kept from before the loss also came before a lost resume.
        let in_doubt = run.map(|it| self.last_call(it, now)).map(|call| {
            let plan = &call.entry.plan;
            match call.entry.kind {
                Kind::Note(Note::Skipped) if call.start(now) >= lost_before => {
                    plan.occurrence.unwrap_or(plan.start)
                }
                _ => call.start(now) + plan.period,
            }
        });
        self.notes.iter().find(|note| {
            let Kind::Note(Note::Paused { first, last }) = note.entry.kind else {
                return false;
            };
            let plan = &note.entry.plan;
            let confirmed = self.ack_of(note).map_or(plan.start, Stored::end);
            let skipped = in_doubt
                .unwrap_or_default()
                .max(plan.occurrence.unwrap_or(first));
            // A resume is a pause that ends at once.
            plan.start < last && confirmed < lost_before && skipped <= last.min(now)
        })
    }
}
