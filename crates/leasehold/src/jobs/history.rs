//! A job's last runs, and the misses between them. They are the record's own entries, which
//! [pruning](super::pruning) spares.

use std::{
    cmp::Reverse,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use super::{
    JobAck, JobMiss, JobRun,
    record::{Entries, Stored},
    wire::{Gap, Kind, Plan},
};
use crate::{client::Client, error::Result};

/// How many runs a record keeps, and at most how many misses and failed starts beside them.
pub(super) const LENGTH: usize = 20;

/// An entry of [a job's history](Client::job_history). It has either a run or a miss.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobHistoryEntry {
    /// The occurrence of a run, or the first that was missed. A manual run has none, and neither
    /// has a job with a period.
    pub due_at: Option<SystemTime>,
    /// The run. Its start is by its own host's clock, as in that host's log.
    pub run: Option<JobRun>,
    /// The occurrences in a row that were missed, or are unconfirmed.
    pub miss: Option<JobMiss>,
    /// Who has acknowledged the failed run or the miss.
    pub acknowledged: Option<JobAck>,
}

impl Client {
    /// The last twenty [recorded](crate::OncePer::with_record) runs of the job `name`, and the
    /// misses and failed starts between them, newest first. It is empty if the job has no record.
    ///
    /// A miss appears when the next run notices it, or an operator acknowledges it. A paused or
    /// skipped occurrence is no miss.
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
        runs.retain(|it| it.entry.kind != Kind::Unstarted);
        runs.truncate(LENGTH);
        runs
    }

    /// The calls in the history that could not start: the last of each occurrence, or for a job with
    /// a period the last between two runs.
    pub(super) fn failed_starts(&self) -> Vec<&Stored<'a>> {
        let calls = self
            .all
            .iter()
            .filter(|it| it.entry.kind == Kind::Unstarted);
        self.beside_runs(calls, |Stored { entry, .. }| {
            (
                entry.token,
                entry.plan.cron.as_ref().map(|_| entry.plan.due()),
            )
        })
    }

    /// The note of each gap in the history. Several hosts can have noted the same one, and until the
    /// next call only its acknowledgement has it.
    pub(super) fn recent_misses(&self) -> Vec<&Stored<'a>> {
        let noted = Vec::from_iter(self.notes.iter().filter_map(Stored::gap));
        let is_new = |gap: Gap| gap.count > 0 && !noted.iter().any(|it| it.contains(gap.first));
        let notes = (self.notes.iter())
            .filter(|it| it.gap().is_some() || it.acked_gap().is_some_and(is_new));
        self.beside_runs(notes, Stored::due_at)
    }

    /// The first of `rows` for each `key`, as far back as the history has runs.
    fn beside_runs<'b, K: PartialEq>(
        &self,
        rows: impl Iterator<Item = &'b Stored<'a>>,
        key: impl Fn(&Stored<'a>) -> K,
    ) -> Vec<&'b Stored<'a>> {
        let oldest = self.recent_runs().get(LENGTH - 1).map(|it| it.entry.token);
        let mut kept = Vec::<&Stored<'_>>::new();
        for row in rows.filter(|it| Some(it.entry.token) >= oldest) {
            if kept.len() < LENGTH && kept.iter().all(|it| key(it) != key(row)) {
                kept.push(row);
            }
        }
        kept
    }

    fn history(&self, now: Duration) -> Vec<JobHistoryEntry> {
        let mut rows = [
            self.recent_runs(),
            self.failed_starts(),
            self.recent_misses(),
        ]
        .concat();
        // A miss has the token and the plan of the call that noticed it, and comes behind that.
        rows.sort_by_key(|it| {
            let follows_run = it.entry.kind == Kind::Unstarted || it.acked_gap().is_some();
            let first = it.any_gap().map_or(Duration::MAX, |it| it.first);
            Reverse((it.entry.token, follows_run, it.entry.plan.due(), first))
        });
        // The age of an old entry is no better than its clock: in a register, it drifts with each
        // writer whose clock differs.
        let run = |stored: &Stored<'_>| JobRun {
            started_at: UNIX_EPOCH + stored.entry.plan.start,
            ..self.run(stored, now)
        };
        let describe = |stored: &Stored<'_>| JobHistoryEntry {
            due_at: stored.due_at(),
            run: stored.any_gap().is_none().then(|| run(stored)),
            miss: stored.any_gap().map(Gap::describe),
            acknowledged: match stored.acked_gap() {
                Some(_) => Some(stored.ack()),
                None => self.ack_of(stored).map(Stored::ack),
            },
        };
        rows.into_iter().map(describe).collect()
    }
}

impl Stored<'_> {
    fn any_gap(&self) -> Option<Gap> {
        self.gap().or(self.acked_gap())
    }

    fn due_at(&self) -> Option<SystemTime> {
        match self.any_gap() {
            Some(gap) => Some(UNIX_EPOCH + gap.first),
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
