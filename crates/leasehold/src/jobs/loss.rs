//! What a record cannot tell after its store has lost writes, in a crash or a failover.
//!
//! The store says only before when it may have lost some. Most records from before that time are
//! complete, so a job is unconfirmed only if its record lacks something that should be there.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::record::{Entries, JobOutcome, JobRecord, Stored, due};

impl JobRecord {
    /// Whether the store may have lost [a run](Self::unconfirmed_before), or the end of
    /// [the job's pause](super::JobPause::unconfirmed), in a crash or a failover.
    #[must_use]
    pub fn is_unconfirmed(&self) -> bool {
        self.unconfirmed_before.is_some() || self.pause.as_ref().is_some_and(|it| it.unconfirmed)
    }

    /// Expects the next run no later than at `time`, as a changed schedule does.
    #[doc(hidden)]
    pub fn expect_by(&mut self, time: SystemTime) {
        self.due_at = self.due_at.min(time);
        if Some(time) < self.lost_before {
            self.unconfirmed_before = self.lost_before;
        }
    }
}

impl Entries<'_> {
    /// The time of the loss, if it may include the run after `call` and `last`, or the result of the
    /// latest run that is `finished`.
    pub(super) fn unconfirmed_before(
        &self,
        [call, last]: [&Stored<'_>; 2],
        finished: Option<&Stored<'_>>,
        now: Duration,
    ) -> Option<SystemTime> {
        let lost_before = self.lost_before?;
        let mut next = due(call, last, now);
        if call.entry.plan.unaligned {
            // It is due after two periods, but can run after one.
            next = next.saturating_sub(call.entry.plan.period);
        }
        // A pause excuses nothing if its resume may be lost. A resume is a pause that ends at once.
        let may_have_ended = |it: &Stored<'_>| {
            let start = it.entry.plan.start;
            start < lost_before && it.pause().is_some_and(|it| it.until > UNIX_EPOCH + start)
        };
        if !self.notes.iter().any(may_have_ended) {
            next = next.max(self.postponed_to(call));
        }
        let without_result = finished.filter(|it| self.outcome(it, now) == JobOutcome::Crashed);
        let earliest = without_result.map_or(next, |it| next.min(it.start(now)));
        (earliest < lost_before).then_some(UNIX_EPOCH + lost_before)
    }
}
