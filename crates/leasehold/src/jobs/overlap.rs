//! What a record says about runs without the lock, of which several can be alive at once.
//!
//! Each has a heartbeat and a start entry, which later runs spare. A run that finds such an entry
//! without its heartbeat replaces it with a crash. That dates the crash, so that its alert can end.

use std::time::Duration;

use leasehold_core::{Owner, Ttl};

use super::{
    JobOutcome,
    record::{Entries, Stored},
    wire::{Entry, Kind},
};
use crate::driver::millis;

impl<'a> Entries<'a> {
    /// The runs without the lock that have no result. Each is running, or has crashed.
    pub(super) fn open_runs(&self) -> impl Iterator<Item = &Stored<'a>> {
        let runs = self.latest_entries().into_iter();
        runs.filter(|it| it.entry.overlaps && it.entry.kind == Kind::Started)
    }

    /// The latest run without the lock that may still be running.
    pub(super) fn overlapping_run(&self, now: Duration) -> Option<&Stored<'a>> {
        let [_, _, success, _] = self.relevant(now);
        let unwatched = success.filter(|it| it.entry.kind == Kind::Ended(JobOutcome::Started));
        self.open_runs().next().or(unwatched)
    }

    /// The crashes that no run has reported yet, and then the latest that was reported recently.
    pub(super) fn recent_crashes(&self, now: Duration) -> impl Iterator<Item = &Stored<'a>> {
        let reported = (self.latest_entries().into_iter())
            .filter(|it| it.entry.kind == Kind::Ended(JobOutcome::Crashed) && it.is_recent(now));
        (self.unreported_crashes(now)).chain(reported.max_by_key(|it| it.end()))
    }

    /// The result for each crash before `run`, with the start entry that it replaces.
    pub(super) fn crash_reports(&self, run: &Entry, now: Duration) -> Vec<(Entry, &Owner)> {
        let earlier = (self.unreported_crashes(now)).filter(|it| it.entry.token < run.token);
        let reports = earlier.map(|it| {
            let report = Entry {
                kind: Kind::Ended(JobOutcome::Crashed),
                elapsed: Duration::from_millis(millis(now.saturating_sub(it.start(now)))),
                lag: Duration::ZERO,
                hold: Some(Ttl::MAX_HOLD),
                ..it.entry.clone()
            };
            (report, &it.owner)
        });
        reports.collect()
    }

    fn unreported_crashes(&self, now: Duration) -> impl Iterator<Item = &Stored<'a>> {
        (self.open_runs()).filter(move |it| self.outcome(it, now) == JobOutcome::Crashed)
    }
}
