//! Finds a job whose calls come on time, but whose work is not done.
//!
//! A skip on purpose and an overlapping start both move the due time on. Without a limit, a hung run
//! or a lock that is never released would pass the check for ever.

use std::time::Duration;

use super::{
    JobOutcome,
    record::{Entries, Stored, due},
};

/// How long a run may go on after the next one was due, unless a later run has ended.
const MAX_OVERRUN: Duration = Duration::from_secs(3600);

/// How long other holders may keep a job from running. A nightly or weekly one is normal.
const MAX_SKIPPING: Duration = Duration::from_secs(24 * 3600);

impl Entries<'_> {
    /// When the job was first due without result, if that is too long ago. `scheduled` is its latest
    /// scheduled run.
    pub(super) fn stalled_since(&self, scheduled: &Stored<'_>, now: Duration) -> Option<Duration> {
        let runs = self.latest_entries();
        let is_running = |it: &Stored<'_>| self.outcome(it, now) == JobOutcome::Running;
        let unfinished = runs.iter().copied().take_while(|it| is_running(it));
        let (run, last_seen, limit) = match unfinished.last() {
            Some(oldest) => (oldest, now, MAX_OVERRUN),
            None => {
                let skip = self.skip_after(scheduled)?;
                (scheduled, skip.start(now), MAX_SKIPPING)
            }
        };
        let pauses = self.notes.iter().filter(|it| it.pause().is_some());
        let after_pauses = pauses.map(|it| it.entry.plan.due());
        // Long runs that overlap are healthy while they keep ending.
        let finished = runs
            .iter()
            .filter(|it| it.entry.overlaps && !is_running(it));
        let ends = finished.map(|it| it.start(now) + it.entry.elapsed);
        let due = (after_pauses.chain(ends)).fold(due(run, run, now), Duration::max);
        (last_seen > due + limit).then_some(due)
    }
}
