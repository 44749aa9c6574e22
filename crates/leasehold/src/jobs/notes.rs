//! What a record's notes say: misses, skipped occurrences, pauses, other schedules and commands,
//! failures of overlapping runs, and descendants that keep a run alive. Notes are entries of their
//! own, because a run's label has no room for them.

use std::{
    cmp::Reverse,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use leasehold_core::Owner;

use super::{
    JobOutcome,
    pause::JobPause,
    record::{CLOCK_TOLERANCE, Entries, Stored},
    wire::{Gap, Kind, MIN_CRON_RETENTION, Note, Plan},
};

/// How long a miss fails the check, so that a monitor which polls can see it.
const MISS_ALERT: Duration = Duration::from_secs(15 * 60).saturating_add(CLOCK_TOLERANCE);

/// Two commands or schedules share a name for longer than this only by mistake, and not in a rollout.
pub(super) const MAX_ROLLOUT: Duration = Duration::from_secs(3600);

/// How many other schedules or commands a record keeps, for each kind of note.
const MAX_SCHEDULES: usize = 3;

/// Consecutive occurrences of a cron job that have no run on record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobMiss {
    /// How many there were.
    pub count: u32,
    /// The scheduled time of the last of them.
    pub last: SystemTime,
    /// Whether the store may have lost their runs in a crash or a failover. Otherwise no host ran
    /// them.
    pub unconfirmed: bool,
}

/// How late a job was when a call noticed a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecentGap {
    length: Duration,
    /// An allowance that was set explicitly.
    pub(super) tolerated: Option<Duration>,
}

impl RecentGap {
    pub(super) fn counts(self) -> bool {
        Some(self.length) > self.tolerated
    }
}

impl Gap {
    pub(super) fn describe(self) -> JobMiss {
        JobMiss {
            count: self.count,
            last: UNIX_EPOCH + self.last,
            unconfirmed: self.unconfirmed,
        }
    }

    pub(super) fn contains(self, time: Duration) -> bool {
        (self.first..=self.last).contains(&time)
    }
}

impl<'a> Entries<'a> {
    pub(super) fn last_miss(&self) -> Option<JobMiss> {
        let mut misses = self.notes.iter().filter_map(Stored::miss);
        misses.find(|it| !it.unconfirmed)
    }

    /// The notes of the gaps that have ended recently.
    pub(super) fn recent_gaps(&self, now: Duration) -> impl Iterator<Item = &Stored<'a>> {
        (self.notes.iter()).filter(move |it| it.gap().is_some() && it.is_recent(now))
    }

    /// The longest of them that is not acknowledged, and is either `unconfirmed` or missed.
    pub(super) fn longest_recent_gap(
        &self,
        unconfirmed: bool,
        now: Duration,
    ) -> Option<&Stored<'a>> {
        let is_open = |it: &&Stored<'_>| {
            it.gap().is_some_and(|it| it.unconfirmed == unconfirmed) && self.ack_of(it).is_none()
        };
        (self.recent_gaps(now).filter(is_open)).max_by_key(|it| it.gap_length())
    }

    /// The recent failures of runs without the lock, which later starts may have replaced, the
    /// latest first.
    pub(super) fn recent_failures(&self, now: Duration) -> Vec<&Stored<'a>> {
        let mut recent = Vec::from_iter(self.noted(Note::Failed).filter(|it| it.is_recent(now)));
        recent.sort_by_key(|it| Reverse(it.end()));
        recent
    }

    /// What sets the due time after `run`: a skipped call, a new schedule, or else that run.
    pub(super) fn last_call<'b>(&'b self, run: &'b Stored<'a>, now: Duration) -> &'b Stored<'a> {
        let Some(note) = self.rescheduled_after(run, now) else {
            return self.skip_after(run).unwrap_or(run);
        };
        let mut skips = self.noted(Note::Skipped);
        (skips.find(|it| it.start(now) >= note.start(now))).unwrap_or(note)
    }

    /// The latest schedule that a runner has loaded since `call`.
    pub(super) fn rescheduled_after(
        &self,
        call: &Stored<'_>,
        now: Duration,
    ) -> Option<&Stored<'a>> {
        let latest = self.noted(Note::Rescheduled).max_by_key(|it| it.end())?;
        // A note that keeps an earlier due time starts then, so the run of that time replaces it.
        (latest.start(now) > call.start(now)).then_some(latest)
    }

    /// The latest occurrence that was skipped on purpose since `run`, which then sets the due time.
    pub(super) fn skip_after(&self, run: &Stored<'_>) -> Option<&Stored<'a>> {
        self.noted(Note::Skipped).find(|it| {
            it.entry.token == run.entry.token && it.entry.plan.due() > run.entry.plan.due()
        })
    }

    /// Also those that have ended.
    pub(super) fn pauses(&self) -> impl Iterator<Item = JobPause> {
        self.notes.iter().filter_map(Stored::pause)
    }

    /// Until when pauses and acknowledgements postpone the run that is due after `call`; zero if
    /// they do not.
    pub(super) fn postponed_to(&self, call: &Stored<'_>) -> Duration {
        let plan = &call.entry.plan;
        // A period obeys no pause. An acknowledgement does not store its job's schedule.
        let obeys_pauses = plan.cron.is_some() || call.acked_gap().is_some();
        let postpone = |due: &Duration| {
            let excuses = |it: JobPause| obeys_pauses && it.excuses(UNIX_EPOCH + *due);
            let notes = self
                .notes
                .iter()
                .filter(|it| it.pause().is_some_and(excuses));
            let ends = notes.map(|it| it.entry.plan.due());
            ends.chain([self.excuse(*due)]).find(|next| next > due)
        };
        let due = std::iter::successors(postpone(&plan.due()), postpone).last();
        due.unwrap_or_default()
    }

    /// The schedules that compete with that of `run` for the job's name.
    pub(super) fn conflicts(&self, run: &Stored<'_>, now: Duration) -> Vec<String> {
        let schedules = self
            .noted(Note::Conflict)
            .filter(|it| it.is_expected(now) && it.entry.plan.cron != run.entry.plan.cron)
            .filter_map(|it| Some(it.entry.plan.cron.as_ref()?.text.to_string()));
        let mut schedules: Vec<_> = schedules.collect();
        schedules.sort();
        schedules.dedup();
        schedules
    }

    /// Whether two schedules have competed for the job's name for longer than a rollout takes.
    pub(super) fn has_lasting_conflict(&self, now: Duration) -> bool {
        let current = self.noted(Note::Conflict).filter(|it| it.is_expected(now));
        let mut starts = current.filter_map(|it| Some((it.entry.since?, it.entry.plan.start)));
        starts.any(|(first, last)| last > first + MAX_ROLLOUT)
    }

    /// The notes about two commands whose next call may still come, each with its `pair` and `first`.
    pub(super) fn contests(&self, now: Duration) -> impl Iterator<Item = (&Plan, u32, Duration)> {
        let current = self.notes.iter().filter(move |it| it.is_expected(now));
        current.filter_map(|it| match it.entry.kind {
            Kind::Note(Note::Contested { pair, first }) => Some((&it.entry.plan, pair, first)),
            _ => None,
        })
    }

    pub(super) fn has_command_conflict(&self, now: Duration) -> bool {
        (self.contests(now)).any(|(plan, _, first)| plan.due() > first + MAX_ROLLOUT)
    }

    pub(super) fn noted(&self, note: Note) -> impl Iterator<Item = &Stored<'a>> {
        (self.notes.iter()).filter(move |it| it.entry.kind == Kind::Note(note))
    }

    /// The notes that no reader needs any more. Without them, a record's size is bounded.
    pub(super) fn obsolete_notes(&self, now: Duration) -> Vec<&Owner> {
        let run = self.started_runs().next();
        let history = self.recent_misses();
        let mut kept: Vec<&Stored<'_>> = Vec::new();
        let mut obsolete = Vec::new();
        for note in &self.notes {
            let Stored { entry, .. } = note;
            let mut newer = kept.iter().filter(|it| it.entry.kind == entry.kind);
            let is_needed = match entry.kind {
                _ if history.iter().any(|it| it.owner == note.owner) => true,
                Kind::Note(Note::Missed(gap)) => {
                    let is_alike = |it: &Gap| it.unconfirmed == gap.unconfirmed;
                    let later = kept
                        .iter()
                        .filter(|it| it.gap().as_ref().is_some_and(is_alike));
                    match later.filter_map(|it| it.gap_length()).max() {
                        None => now <= note.start(now) + MIN_CRON_RETENTION,
                        // A reader's own allowance may excuse a later and shorter gap, but not this one.
                        longest => note.is_recent(now) && note.gap_length() > longest,
                    }
                }
                Kind::Note(Note::Acknowledged(_)) => self.needs_ack(note),
                Kind::Note(Note::Rescheduled) => (self
                    .runs()
                    .next()
                    .and_then(|it| self.rescheduled_after(it, now)))
                .is_some_and(|it| it.owner == note.owner),
                Kind::Note(Note::Forgotten) => run.is_none(),
                Kind::Note(Note::Skipped) => {
                    newer.count() == 0 && run.is_some_and(|it| it.entry.token <= entry.token)
                }
                // The margin is for a writer whose clock is ahead.
                Kind::Note(Note::Paused { last, .. }) => {
                    now <= last + MISS_ALERT || run.is_some_and(|it| it.entry.plan.due() <= last)
                }
                Kind::Note(Note::Contested { pair, .. }) => {
                    let pairs = Vec::from_iter(kept.iter().filter_map(|it| match it.entry.kind {
                        Kind::Note(Note::Contested { pair, .. }) => Some(pair),
                        _ => None,
                    }));
                    note.is_expected(now) && pairs.len() < MAX_SCHEDULES && !pairs.contains(&pair)
                }
                Kind::Note(Note::Failed) => {
                    note.is_recent(now) && newer.all(|it| it.end() < note.end())
                }
                Kind::Note(Note::Exited) => run.is_some_and(|it| {
                    it.entry.token == entry.token && self.outcome(it, now) == JobOutcome::Running
                }),
                _ => {
                    newer.clone().count() < MAX_SCHEDULES
                        && note.is_expected(now)
                        && newer.all(|it| it.entry.plan.cron != entry.plan.cron)
                }
            };
            if is_needed {
                kept.push(note);
            } else {
                obsolete.push(&note.owner);
            }
        }
        obsolete
    }
}

impl Stored<'_> {
    pub(super) fn pause(&self) -> Option<JobPause> {
        let Kind::Note(Note::Paused { first, last }) = self.entry.kind else {
            return None;
        };
        Some(JobPause::new(
            first,
            last,
            self.entry.user.as_deref(),
            &self.owner,
        ))
    }

    pub(super) const fn gap(&self) -> Option<Gap> {
        match self.entry.kind {
            Kind::Note(Note::Missed(gap)) => Some(gap),
            _ => None,
        }
    }

    pub(super) fn miss(&self) -> Option<JobMiss> {
        self.gap().map(Gap::describe)
    }

    pub(super) fn lateness(&self) -> Option<RecentGap> {
        Some(RecentGap {
            length: self.gap_length()?,
            tolerated: self.entry.plan.grace,
        })
    }

    /// The time from a gap's first occurrence to the call that noticed it.
    fn gap_length(&self) -> Option<Duration> {
        Some(self.entry.plan.start.saturating_sub(self.gap()?.first))
    }

    /// By the writer's clock, so that all hosts agree on the order of two notes.
    pub(super) fn end(&self) -> Duration {
        self.entry.plan.start + self.entry.elapsed
    }

    pub(super) fn is_recent(&self, now: Duration) -> bool {
        now <= self.start(now) + self.entry.elapsed + MISS_ALERT
    }

    /// Whether the next call on this entry's schedule may still come.
    fn is_expected(&self, now: Duration) -> bool {
        let plan = &self.entry.plan;
        now <= self.start(now) + plan.period + plan.grace.unwrap_or_default().max(MISS_ALERT)
    }
}
