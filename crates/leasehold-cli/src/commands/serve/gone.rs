//! The job records that a poll has shown and a later one has not. A store that returns empty would
//! otherwise look healthy.

use std::{collections::BTreeMap, time::Duration};

use leasehold::JobRecord;

use super::jobs::MAX_JOBS;
use crate::{records, time::Wall};

/// As long as the alert `LeaseholdJobMissing` lasts.
const REMEMBERED_FOR: Duration = Duration::from_hours(24);

/// The last state of each such record, by name, and when it was found to be gone.
#[derive(Debug, Default)]
pub(super) struct Gone(BTreeMap<String, (JobRecord, Wall)>);

impl Gone {
    /// Compares the records of two polls, which are sorted by name.
    pub(super) fn note(&mut self, mut old: Vec<JobRecord>, new: &[JobRecord], now: Wall) {
        let is_gone = |job: &JobRecord| records::find(new, &job.name).is_none();
        self.0
            .retain(|_, (job, at)| is_gone(job) && Some(*at) > now.before(REMEMBERED_FOR));
        old.retain(is_gone);
        self.0
            .extend(old.into_iter().map(|it| (it.name.clone(), (it, now))));
        if self.0.len() > MAX_JOBS {
            let mut all = Vec::from_iter(std::mem::take(&mut self.0));
            all.sort_by_key(|(_, (job, at))| (*at, !job.is_healthy()));
            self.0.extend(all.into_iter().rev().take(MAX_JOBS));
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &(JobRecord, Wall)> {
        self.0.values()
    }
}
