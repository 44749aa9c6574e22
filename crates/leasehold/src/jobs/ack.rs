//! What an operator's acknowledgements mean for a record.
//!
//! Each is a note that names one run, one pause or one gap, so it can cover nothing that happens
//! later. It stays as long as what it names.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::{
    JobOutcome,
    notes::JobMiss,
    pause::operator,
    record::{Entries, Stored},
    wire::{Gap, Kind, Note, Subject},
};

/// An acknowledgement, which `leasehold jobs --ack` stores.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobAck {
    /// Who has dealt with the problem, as `user@host` or only the host: untrusted text.
    pub by: String,
    /// When that was, by that host's clock.
    pub at: SystemTime,
}

/// Why a job has no run on record, if its notes tell.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JobAbsence {
    /// The store has lost the record, with any runs of these occurrences.
    Unconfirmed(JobMiss),
    /// An operator has dealt with that, and the next run is not overdue yet.
    Acknowledged(JobAck),
    /// That run is overdue.
    Overdue,
    /// An operator has deleted the record.
    Forgotten,
}

impl<'a> Entries<'a> {
    /// The latest acknowledgement of a run, a pause or a gap.
    pub(super) fn ack_of(&self, stored: &Stored<'_>) -> Option<&Stored<'a>> {
        let acks = self.notes.iter().filter(|it| it.covers(stored));
        acks.max_by_key(|it| it.end())
    }

    /// The latest acknowledgement that moves the due time on. That of a gap which a call had noted
    /// is due at the start of that gap.
    pub(super) fn delay_ack(&self) -> Option<&Stored<'a>> {
        let postpones = |it: &&Stored<'_>| {
            it.acked_gap()
                .is_some_and(|gap| it.entry.plan.due() > gap.first)
        };
        let acks = self.notes.iter().filter(postpones);
        acks.max_by_key(|it| it.end())
    }

    /// When the next run is expected, if one was `due` then.
    pub(super) fn excuse(&self, due: Duration) -> Duration {
        let ack = self.delay_ack().filter(|it| due <= it.end());
        ack.map_or(due, |it| it.entry.plan.due().max(due))
    }

    /// The acknowledgement without which the `finished` run, a gap, a pause or the run that was
    /// `due` would fail the check.
    pub(super) fn ack_in_effect(
        &self,
        finished: Option<&Stored<'_>>,
        due: Duration,
        now: Duration,
    ) -> Option<JobAck> {
        let run = finished.filter(|it| !it.entry.kind.is_success());
        let of_run = run.and_then(|it| self.ack_of(it));
        let of_gaps = self.recent_gaps(now).filter_map(|it| self.ack_of(it));
        let of_delay = self.delay_ack().filter(|_| self.excuse(due) > due);
        let acks = of_run.into_iter().chain(of_gaps).chain(of_delay);
        acks.max_by_key(|it| it.end()).map(Stored::ack)
    }

    /// Whether what `ack` names is still there. The history has its own rule for the gaps that only
    /// an acknowledgement names.
    pub(super) fn needs_ack(&self, ack: &Stored<'_>) -> bool {
        let is_it = |it: &Stored<'_>| it.owner == ack.owner;
        let mut entries = self.all.iter().chain(&self.notes);
        self.delay_ack().is_some_and(is_it)
            || entries.any(|it| ack.covers(it) && self.ack_of(it).is_some_and(is_it))
    }

    /// The notes of the gaps that nobody has acknowledged.
    pub(super) fn open_gaps(&self) -> impl Iterator<Item = &Stored<'a>> {
        (self.notes.iter()).filter(|it| it.gap().is_some() && self.ack_of(it).is_none())
    }

    /// For a job without runs.
    pub(super) fn absence(&self, now: Duration) -> Option<JobAbsence> {
        let lost = self
            .open_gaps()
            .filter_map(Stored::miss)
            .find(|it| it.unconfirmed);
        let acknowledged = self.delay_ack().map(|ack| {
            let due = ack.entry.plan.due().max(self.postponed_to(ack));
            match due + ack.entry.plan.grace.unwrap_or_default() >= now {
                true => JobAbsence::Acknowledged(ack.ack()),
                false => JobAbsence::Overdue,
            }
        });
        let forgotten = self.noted(Note::Forgotten).next();
        (lost.map(JobAbsence::Unconfirmed))
            .or(acknowledged)
            .or(forgotten.map(|_| JobAbsence::Forgotten))
    }
}

impl Stored<'_> {
    pub(super) fn ack(&self) -> JobAck {
        JobAck {
            by: operator(self.entry.user.as_deref(), &self.owner),
            at: UNIX_EPOCH + self.end(),
        }
    }

    pub(super) const fn acked_gap(&self) -> Option<Gap> {
        match self.entry.kind {
            Kind::Note(Note::Acknowledged(Subject::Gap(gap))) => Some(gap),
            _ => None,
        }
    }

    fn covers(&self, other: &Stored<'_>) -> bool {
        let Kind::Note(Note::Acknowledged(subject)) = self.entry.kind else {
            return false;
        };
        match (subject, other.entry.kind) {
            (Subject::Gap(own), Kind::Note(Note::Missed(gap))) => {
                own.contains(gap.first) && own.contains(gap.last)
            }
            _ => (self.entry.token, subject) == (other.entry.token, other.subject()),
        }
    }

    /// How an acknowledgement names this entry. That of a note which is no run or pause names nothing.
    pub(super) fn subject(&self) -> Subject {
        let start = self.entry.plan.start;
        match self.entry.kind {
            Kind::Started | Kind::Ended(JobOutcome::Crashed) => Subject::Crash(start),
            Kind::Ended(_) | Kind::Unstarted | Kind::Note(Note::Failed | Note::Paused { .. }) => {
                Subject::Entry(start)
            }
            _ => Subject::Entry(Duration::MAX),
        }
    }
}
