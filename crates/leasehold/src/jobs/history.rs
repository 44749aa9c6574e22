//! A job's last runs, and the misses between them. They are the record's own entries, which
//! [pruning](super::pruning) spares.

use std::{
    cmp::Reverse,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use super::{
    notes::JobMiss,
    record::{Entries, JobRun, Stored},
    wire::{Kind, Note, Plan},
};
use crate::{client::Client, error::Result};

/// How many runs a record keeps, and at most how many misses beside them.
const LENGTH: usize = 20;

/// An entry of [a job's history](Client::job_history). It has either a run or a miss.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobHistoryEntry {
    /// The occurrence of a run, or the first that was missed. A manual run has none, and neither
    /// has a job with a period.
    pub due_at: Option<SystemTime>,
    /// The run. Its start is by its own host's clock, as in that host's log.
    pub run: Option<JobRun>,
    /// The occurrences in a row that no host ran.
    pub miss: Option<JobMiss>,
}

impl Client {
    /// The last twenty [recorded](crate::OncePer::with_record) runs of the job `name`, and the
    /// misses between them, newest first. It is empty if the job has no record.
    ///
    /// A miss appears when the next run notices it. A paused or skipped occurrence is no miss.
    ///
    /// # Errors
    ///
    /// As [`job`](Self::job).
    ///
    /// # Cancel safety
    ///
    /// Safe: it changes nothing.
    pub async fn job_history(&self, name: &str) -> Result<Vec<JobHistoryEntry>> {
        let record = self.record_writer(name)?;
        let status = self.inspect(record.name.as_str()).await?;
        Ok(Entries::of(&status).history(record.now()))
    }
}

impl<'a> Entries<'a> {
    /// The entry of each run in the history.
    pub(super) fn recent_runs(&self) -> Vec<&Stored<'a>> {
        let mut runs = self.latest_entries();
        runs.truncate(LENGTH);
        runs
    }

    /// The note of each miss in the history. Several hosts can have noted the same one.
    pub(super) fn recent_misses(&self) -> Vec<&Stored<'a>> {
        let oldest = self.recent_runs().last().map(|it| it.entry.token);
        let notes = self.notes.iter().filter(|it| it.miss().is_some());
        let mut notes = Vec::from_iter(notes.filter(|it| Some(it.entry.token) >= oldest));
        notes.dedup_by_key(|it| it.due_at());
        notes.truncate(LENGTH);
        notes
    }

    fn history(&self, now: Duration) -> Vec<JobHistoryEntry> {
        let mut rows = [self.recent_runs(), self.recent_misses()].concat();
        // A miss has the plan of the call that noticed it, so the stable sort leaves it behind that.
        rows.sort_by_key(|Stored { entry, .. }| {
            Reverse((entry.token, entry.kind == Kind::Unstarted, entry.plan.due()))
        });
        // The age of an old entry is no better than its clock: in a register, it drifts with each
        // writer whose clock differs.
        let run = |stored: &Stored<'_>| JobRun {
            started_at: UNIX_EPOCH + stored.entry.plan.start,
            ..self.run(stored, now)
        };
        let describe = |stored: &Stored<'_>| JobHistoryEntry {
            due_at: stored.due_at(),
            run: stored.miss().is_none().then(|| run(stored)),
            miss: stored.miss(),
        };
        rows.into_iter().map(describe).collect()
    }
}

impl Stored<'_> {
    fn due_at(&self) -> Option<SystemTime> {
        match self.entry.kind {
            Kind::Note(Note::Missed { first, .. }) => Some(UNIX_EPOCH + first),
            _ if self.entry.plan.manual => None,
            _ => self.entry.plan.due_at(),
        }
    }
}

impl Plan {
    /// A label without room for the occurrence has the schedule, from which it follows.
    fn due_at(&self) -> Option<SystemTime> {
        let stored = self.occurrence.map(|it| UNIX_EPOCH + it);
        #[cfg(feature = "cron")]
        let stored = stored.or_else(|| {
            let cron = super::Cron::from_displayed(&self.cron.as_ref()?.text)?;
            let before_next = UNIX_EPOCH + self.due().checked_sub(Duration::from_secs(1))?;
            Some(cron.latest(before_next).ok()?.at)
        });
        stored
    }
}
