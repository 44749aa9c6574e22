//! What a record cannot tell after its store has lost writes, in a crash or a failover.
//!
//! The store says only before when it may have lost some. Most records from before that time are
//! complete, so a job is unconfirmed only if its record lacks something that should be there.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::record::{Entries, JobOutcome, JobRecord, Stored};

impl JobRecord {
    /// Whether the store may have lost [a run](Self::unconfirmed_before), or the end of
    /// [the job's pause](super::JobPause::unconfirmed), in a crash or a failover.
    #[must_use]
    pub fn is_unconfirmed(&self) -> bool {
        self.unconfirmed_before.is_some() || self.pause.as_ref().is_some_and(|it| it.unconfirmed)
    }
}

impl Entries<'_> {
    /// Whether the store may have lost what was written at this `time` since 1970.
    pub(super) fn may_have_lost(&self, time: Duration) -> bool {
        Some(time) < self.lost_before
    }

    /// The time of the loss, if it may include the run that was `due`, or the result of the latest
    /// run that is `finished`.
    pub(super) fn unconfirmed_before(
        &self,
        due: Duration,
        finished: Option<&Stored<'_>>,
        now: Duration,
    ) -> Option<SystemTime> {
        let without_result = finished.filter(|it| self.outcome(it, now) == JobOutcome::Crashed);
        let is_unconfirmed = self.may_have_lost(due)
            || without_result.is_some_and(|it| self.may_have_lost(it.start(now)));
        is_unconfirmed.then_some(UNIX_EPOCH + self.lost_before?)
    }
}
