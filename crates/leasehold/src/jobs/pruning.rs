//! Which entries of a record a writer removes, so that its size stays bounded.

use std::time::Duration;

use leasehold_core::Owner;

use super::{
    record::{Entries, Stored},
    wire::{Entry, Kind},
};

impl<'a> Entries<'a> {
    /// The entries that no longer matter once `written` is stored. Later runs remove their own.
    pub(super) fn obsolete(&self, written: &Entry, now: Duration) -> Vec<&Owner> {
        let needed = self.needed(now);
        let is_obsolete = |it: &&Stored<'_>| {
            let key = |it: &Entry| (it.token, it.overlaps, it.elapsed, it.lag);
            let is_older = key(&it.entry) < key(written) && !is_heartbeat_of(&it.entry, written);
            let is_over = it.entry.token == written.token && written.kind != Kind::Started;
            // A call without the lock shares its token with a run that may still be alive.
            let is_own = written.kind != Kind::Unstarted || it.entry.kind == Kind::Unstarted;
            (is_older || is_over) && is_own && needed.iter().all(|kept| kept.owner != it.owner)
        };
        self.all
            .iter()
            .filter(is_obsolete)
            .map(|it| &it.owner)
            .chain(self.obsolete_notes(now))
            .collect()
    }

    fn needed(&self, now: Duration) -> Vec<&Stored<'a>> {
        let mut needed = self.recent_runs();
        needed.extend(self.failed_starts());
        needed.extend(self.relevant(now).into_iter().flatten());
        // A run without a result may still report a success, so it replaces the previous failure
        // only when a later run has ended.
        let ended = self
            .runs()
            .find(|it| matches!(it.entry.kind, Kind::Ended(_)));
        let is_settled =
            |run: &&Stored<'_>| ended.is_some_and(|it| run.entry.token <= it.entry.token);
        needed.extend(self.failures(now).find(is_settled));
        needed.extend(self.open_runs().chain(self.recent_crashes(now)));
        let overlapping = Vec::from_iter(needed.iter().copied().filter(|it| it.entry.overlaps));
        for Stored { entry: run, .. } in overlapping {
            needed.extend((self.all.iter()).find(|it| is_heartbeat_of(&it.entry, run)));
        }
        needed
    }
}

/// A heartbeat is never copied, so it also belongs to the copies of its run's entry.
fn is_heartbeat_of(heartbeat: &Entry, start: &Entry) -> bool {
    let key = |it: &Entry| (it.token, it.overlaps, it.elapsed);
    (heartbeat.kind, start.kind) == (Kind::Heartbeat, Kind::Started) && key(heartbeat) == key(start)
}
