//! Keeps a job's record through a pause that is longer than the record would last.
//!
//! A minimum hold cannot be extended, so the command that sets the pause stores an entry again with
//! a longer one.

use std::time::Duration;

use leasehold_core::Ttl;

use super::{
    record::{Entries, Stored},
    wire::{Entry, Plan},
    writer::Writer,
};
use crate::{backend::Failure, driver::millis};

/// A job that does not run after its pause stays overdue for at least this long.
const MIN_ALERT: Duration = Duration::from_secs(24 * 3600);

impl Entries<'_> {
    /// Replaces each entry that readers need, and that would expire during the pause, with a copy.
    pub(super) async fn prolong(&self, writer: &Writer) -> Result<(), Failure> {
        let relevant = self.relevant(writer.now());
        let [_, _, _, scheduled] = relevant;
        let mut runs = Vec::from_iter(relevant.into_iter().flatten());
        runs.sort_by_key(|it| &it.owner);
        runs.dedup_by_key(|it| it.owner.clone());
        // These notes excuse the occurrences since the last run.
        let skip = scheduled.and_then(|it| self.skip_after(it));
        let pauses = self.notes.iter().filter(|it| it.pause().is_some());
        for stored in Vec::from_iter(runs.into_iter().chain(skip).chain(pauses)) {
            let Some(copy) = self.longer_copy(stored, writer.now()) else {
                continue;
            };
            let owner = writer.owner_like(&stored.owner, &copy.label());
            writer.store(&owner, copy.retention()).await?;
            writer.remove(&[&stored.owner]).await?;
        }
        Ok(())
    }

    /// The copy of `stored`, if it needs one. Its lag keeps the run's times.
    fn longer_copy(&self, stored: &Stored<'_>, now: Duration) -> Option<Entry> {
        let entry = &stored.entry;
        let lag = now.saturating_sub(stored.start(now) + entry.elapsed);
        let left = (entry.lag + entry.retention()).saturating_sub(lag);
        if !self.expires_in_pause(&entry.plan, left, now) {
            return None;
        }
        Some(Entry {
            // Of two copies, readers take the one with the greater lag.
            lag: Duration::from_millis(millis(lag).max(millis(entry.lag) + 1)),
            hold: Some(Ttl::MAX_HOLD),
            ..entry.clone()
        })
    }

    /// Whether the time that an entry with `plan` has `left` is too short for the job's pauses.
    fn expires_in_pause(&self, plan: &Plan, left: Duration, now: Duration) -> bool {
        let pauses = self.notes.iter().filter(|it| it.pause().is_some());
        let next_run = pauses
            .map(|it| it.entry.plan.due())
            .max()
            .unwrap_or_default();
        let needed = |wait| wait + plan.grace.unwrap_or_default() + MIN_ALERT;
        next_run > plan.due()
            && next_run
                .checked_sub(now)
                .is_some_and(|it| left < needed(it))
    }
}
