//! What a record's notes say: misses, skipped occurrences, pauses, other schedules and commands,
//! failures of overlapping runs, and descendants that keep a run alive. Notes are entries of their
//! own, because a run's label has no room for them.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use leasehold_core::Owner;

use super::{
    pause::JobPause,
    record::{CLOCK_TOLERANCE, Entries, JobOutcome, Stored},
    wire::{Kind, MIN_CRON_RETENTION, Note, Plan},
};

/// How long a miss fails the check, so that a monitor which polls can see it.
const MISS_ALERT: Duration = Duration::from_secs(15 * 60).saturating_add(CLOCK_TOLERANCE);

/// Two commands or schedules share a name for longer than this only by mistake, and not in a rollout.
pub(super) const MAX_ROLLOUT: Duration = Duration::from_secs(3600);

/// How many other schedules or commands a record keeps, for each kind of note.
const MAX_SCHEDULES: usize = 3;

/// Consecutive occurrences of a cron job that no host ran.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobMiss {
    /// How many there were.
    pub count: u32,
    /// The scheduled time of the last of them.
    pub last: SystemTime,
}

impl<'a> Entries<'a> {
    pub(super) fn last_miss(&self) -> Option<JobMiss> {
        self.notes.iter().find_map(Stored::miss)
    }

    /// The note of the longest gap that has ended recently, and by how much the job was late then.
    pub(super) fn recent_gap(&self, now: Duration) -> Option<(&Stored<'a>, Duration)> {
        let recent = self.notes.iter().filter(|it| it.is_recent(now));
        recent
            .filter_map(|it| Some((it, it.gap()?)))
            .max_by_key(|it| it.1)
    }

    /// The latest recent failure of a run without the lock, which later starts may have replaced.
    pub(super) fn recent_failure(&self, now: Duration) -> Option<&Stored<'a>> {
        let recent = self.noted(Note::Failed).filter(|it| it.is_recent(now));
        recent.max_by_key(|it| it.end())
    }

    /// The latest occurrence that was skipped on purpose since `run`, which then sets the due time.
    pub(super) fn skip_after(&self, run: &Stored<'_>) -> Option<&Stored<'a>> {
        self.noted(Note::Skipped).find(|it| {
            it.entry.token == run.entry.token && it.entry.plan.due() > run.entry.plan.due()
        })
    }

    /// Also those that have ended.
    pub(super) fn pauses(&self) -> impl Iterator<Item = JobPause> {
        (self.notes.iter())
            .filter_map(|it| Some(it.pause()?.set_at(it.entry.plan.start, self.lost_before)))
    }

    /// Until when pauses postpone the run that is due after `call`; zero if they do not.
    pub(super) fn postponed_to(&self, call: &Stored<'_>) -> Duration {
        let plan = &call.entry.plan;
        let after_pause = |due: &Duration| {
            let excuses = |it: JobPause| plan.cron.is_some() && it.excuses(UNIX_EPOCH + *due);
            let notes = self
                .notes
                .iter()
                .filter(|it| it.pause().is_some_and(excuses));
            notes.map(|it| it.entry.plan.due()).find(|next| next > due)
        };
        let due = std::iter::successors(after_pause(&plan.due()), after_pause).last();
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
                Kind::Note(Note::Missed { .. })
                    if history.iter().any(|it| it.owner == note.owner) =>
                {
                    true
                }
                Kind::Note(Note::Missed { .. }) => {
                    match kept.iter().filter_map(|it| it.gap()).max() {
                        None => now <= note.start(now) + MIN_CRON_RETENTION,
                        // A reader's own allowance may excuse a later and shorter gap, but not this one.
                        longest => note.is_recent(now) && note.gap() > longest,
                    }
                }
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

    pub(super) fn miss(&self) -> Option<JobMiss> {
        let Kind::Note(Note::Missed { count, last, .. }) = self.entry.kind else {
            return None;
        };
        let last = UNIX_EPOCH + last;
        Some(JobMiss { count, last })
    }

    /// For a miss, the time from its first occurrence to the call that noticed it.
    fn gap(&self) -> Option<Duration> {
        let Kind::Note(Note::Missed { first, .. }) = self.entry.kind else {
            return None;
        };
        Some(self.entry.plan.start.saturating_sub(first))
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
