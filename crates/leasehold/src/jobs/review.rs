//! Compares a call of a cron job with the job's record, to find missed occurrences and other
//! schedules or commands under the same name. Nothing here decides who runs.

use std::{
    ops::Range,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use leasehold_core::FencingToken;

use super::{
    cron::{Cron, MAX_SKEW, Occurrence, span},
    markers::Marker,
    record::{CLOCK_TOLERANCE, Entries, Stored},
    wire::{self, Entry, Gap, Kind, Note, Plan, ScheduleId},
    writer::Writer,
};
use crate::backend::{Failure, common::warnings};

/// Counting stops here, after ten weeks of a job that is due every minute.
const MAX_MISSES: u32 = 100_000;

const TWO_SCHEDULES: &str = "use one schedule and time zone on all hosts; lines that must only \
                             exclude each other need names of their own, and a common --also";

/// What a call knows before it reads the record.
#[derive(Debug)]
pub(super) struct Review {
    pub(super) cron: Cron,
    pub(super) occurrence: Occurrence,
    pub(super) markers: Vec<Marker>,
    /// The job's explicit `overdue_after`.
    pub(super) allowance: Option<Duration>,
}

impl Review {
    /// The notes that `run` adds to the record, which still has the run before it.
    pub(super) async fn notes(
        &self,
        entries: &Entries<'_>,
        run: &Entry,
        now: Duration,
    ) -> Vec<Entry> {
        // A later success has removed the run before this one, and may have left an old failure.
        let is_later_success = |it: &Stored<'_>| {
            it.entry.token > run.token
                && matches!(it.entry.kind, Kind::Ended(outcome) if outcome.is_success())
        };
        if entries.started_runs().any(is_later_success) {
            return Vec::new();
        }
        let is_earlier = |it: &&Stored<'_>| it.entry.token < run.token;
        let Some(previous) = entries.started_runs().find(is_earlier) else {
            return Vec::new();
        };
        let change = self.change(entries, previous, run);
        let last_call = entries.last_call(previous, now);
        let missed = self.missed(entries, last_call, run, now).await;
        change.into_iter().chain(missed).collect()
    }

    /// Notes that a call with `plan` is skipped on purpose, so that it is no miss.
    pub(super) async fn note_skip(&self, writer: &Writer, plan: Plan) -> Result<(), Failure> {
        let status = writer.read().await?;
        let entries = Entries::of(&status);
        let Some(run) = entries.started_runs().next() else {
            return Ok(());
        };
        let last_call = entries.last_call(run, plan.start);
        // During a pause, only this note tells a resume that the job has a new schedule.
        let is_paused = |it: &Marker| it.pause.is_some() && it.occurrence >= self.occurrence.at;
        let is_new_schedule = self.markers.iter().any(is_paused)
            && last_call.entry.plan.cron != plan.cron
            && (entries.noted(Note::Skipped)).all(|it| it.entry.plan.due() != plan.due());
        if last_call.entry.plan.due() >= plan.due() && !is_new_schedule {
            return Ok(());
        }
        let skip = Entry::new(Kind::Note(Note::Skipped), run.entry.token, plan);
        let missed = self
            .missed(&entries, last_call, &skip, skip.plan.start)
            .await;
        // The miss first, because the skip hides it from the next run.
        add(writer, missed.into_iter().chain([skip])).await
    }

    /// Reports a call with `plan` that only the markers of another schedule have skipped. With a
    /// `record`, that happens once per occurrence.
    pub(super) async fn report_skip(
        &self,
        job: &str,
        record: Option<&Writer>,
        plan: Plan,
    ) -> Result<(), Failure> {
        let at = self.occurrence.at;
        let covering = || self.markers.iter().filter(|it| it.occurrence >= at);
        let is_foreign = |it: &Marker| self.is_own(it.schedule.as_ref(), at) == Some(false);
        let other = covering().max_by_key(|it| it.token);
        let Some(other) = other.filter(|_| covering().all(is_foreign)) else {
            return Ok(());
        };
        let warn = || {
            warnings::log_once(format!(
                "the job {job:?} is skipped on the schedule {}, because it has run on {}: unless \
                 you have just changed the schedule, {TWO_SCHEDULES}",
                self.cron,
                shown(other.schedule.as_ref()),
            ));
        };
        // A run from long ago may have been the last before a change of schedule.
        let is_in_use = span(other.started, UNIX_EPOCH + plan.start) <= MAX_SKEW;
        let status = match record {
            Some(writer) => writer.read().await.ok(),
            None => None,
        };
        let Some((writer, status)) = record.zip(status) else {
            is_in_use.then(warn);
            return Ok(());
        };
        let entries = Entries::of(&status);
        let is_conflict = is_in_use
            || self
                .earlier_calls(&entries)
                .any(|it| it.token < other.token);
        let note = Kind::Note(if is_conflict {
            Note::Conflict
        } else {
            Note::Displaced
        });
        let is_known = |it: &Entry| {
            it.plan.due() == plan.due() && [note, Kind::Note(Note::Conflict)].contains(&it.kind)
        };
        if self.earlier_calls(&entries).any(is_known) {
            return Ok(());
        }
        is_conflict.then(warn);
        add(writer, [entries.rivalry(note, other.token, plan)]).await
    }

    /// Notes that only the markers of another command have skipped a call of `command` with `plan`.
    /// Returns for how long the two have kept skipping each other.
    pub(super) async fn note_other_command(
        &self,
        command: u16,
        writer: &Writer,
        plan: Plan,
    ) -> Option<Duration> {
        let covering = || (self.markers.iter()).filter(|it| it.occurrence >= self.occurrence.at);
        if covering().any(|it| it.command == Some(command)) {
            return None;
        }
        let (token, other) = covering()
            .filter_map(|it| Some((it.token, it.command?)))
            .max()?;
        let pair = u32::from(command.min(other)) << 16 | u32::from(command.max(other));
        let status = writer.read().await.inspect_err(|it| writer.log(it)).ok()?;
        let entries = Entries::of(&status);
        let earlier = entries.contests(plan.start).find(|it| it.1 == pair);
        let (due, first) = (plan.due(), earlier.map_or(plan.due(), |it| it.2));
        if earlier.is_none_or(|it| it.0.due() != due) {
            let note = Entry::new(Kind::Note(Note::Contested { pair, first }), token, plan);
            let _ = add(writer, [note]).await.inspect_err(|it| writer.log(it));
        }
        Some(due.saturating_sub(first))
    }

    /// The note about `previous`, if it had another schedule. One change is no conflict, but a
    /// schedule that comes back without a pause is.
    fn change(&self, entries: &Entries<'_>, previous: &Stored<'_>, run: &Entry) -> Option<Entry> {
        let Entry { token, plan, .. } = &previous.entry;
        if run.plan.manual || plan.manual || self.has_schedule_of(plan)? {
            return None;
        }
        let alternates = self.earlier_calls(entries).any(|it| it.token < *token);
        let (job, own, other) = (entries.job()?, &self.cron, shown(plan.cron.as_ref()));
        if alternates {
            warnings::log_once(format!(
                "the job {job:?} alternates between the schedules {own} and {other}, so its runs \
                 can be lost or doubled: {TWO_SCHEDULES}"
            ));
        } else if own.has_expression_of(other) {
            warnings::log_once(format!(
                "the job {job:?} runs on the schedule {own}, but its last run was on {other}: give \
                 all hosts the same time zone, or it runs once in each"
            ));
        }
        let note = if alternates {
            Note::Conflict
        } else {
            Note::Displaced
        };
        Some(Entry {
            elapsed: (run.plan.start + run.elapsed).saturating_sub(plan.start),
            ..entries.rivalry(Kind::Note(note), *token, plan.clone())
        })
    }

    /// The notes of calls on this schedule, for this occurrence or the one before it.
    fn earlier_calls<'a>(&self, entries: &'a Entries<'_>) -> impl Iterator<Item = &'a Entry> {
        let notes = entries
            .noted(Note::Displaced)
            .chain(entries.noted(Note::Conflict));
        notes.map(|it| &it.entry).filter(|it| {
            UNIX_EPOCH + it.plan.due() >= self.occurrence.at
                && self.has_schedule_of(&it.plan) == Some(true)
        })
    }

    /// The notes about the occurrences between `previous` and `call`. If unsure, it counts none.
    async fn missed(
        &self,
        entries: &Entries<'_>,
        previous: &Stored<'_>,
        call: &Entry,
        now: Duration,
    ) -> Vec<Entry> {
        let plan = &previous.entry.plan;
        let at = UNIX_EPOCH + plan.due();
        // The store's clock has seen less time pass than the clocks of the two hosts.
        let is_jump = previous.start(now) > plan.start + MAX_SKEW + CLOCK_TOLERANCE;
        if at >= self.occurrence.at
            || is_jump
            || self.has_schedule_of(plan) != Some(true)
            || !self.cron.latest(at).is_ok_and(|it| it.at == at)
        {
            return Vec::new();
        }
        let gaps = entries.gaps(&self.cron, at..self.occurrence.at, &self.markers);
        let plan = Plan {
            grace: self.allowance,
            // That leaves room in the label for the hold, which the history needs.
            cron: None,
            occurrence: None,
            ..call.plan.clone()
        };
        let note = |gap| Entry {
            elapsed: now.saturating_sub(plan.start),
            ..Entry::of_run(Kind::Note(Note::Missed(gap)), call.token, plan.clone())
        };
        gaps.await.into_iter().map(note).collect()
    }

    fn has_schedule_of(&self, plan: &Plan) -> Option<bool> {
        self.is_own(plan.cron.as_ref(), UNIX_EPOCH + plan.start)
    }

    /// Whether `schedule` has this job's occurrences `from` then on; `None` if it is unknown.
    fn is_own(&self, schedule: Option<&ScheduleId>, from: SystemTime) -> Option<bool> {
        let schedule = schedule?;
        let is_equal = schedule.digest? == wire::digest(&self.cron.to_string());
        Some(is_equal || self.cron.agrees_with(&schedule.text, from))
    }
}

impl Entries<'_> {
    /// The occurrences in `range`, which begins with one, that the record and the `markers` do not
    /// account for: first the unconfirmed ones, and then the missed ones.
    pub(super) async fn gaps(
        &self,
        cron: &Cron,
        range: Range<SystemTime>,
        markers: &[Marker],
    ) -> Vec<Gap> {
        let pauses = Vec::from_iter(self.pauses());
        let acked = Vec::from_iter(self.notes.iter().filter_map(Stored::acked_gap));
        let failed_starts = self.failed_starts();
        let (mut gaps, mut at, mut total) = (Vec::<Gap>::new(), range.start, 0);
        while at < range.end && total < MAX_MISSES {
            let Ok(next) = cron.time_after(at) else {
                break;
            };
            let time = span(UNIX_EPOCH, at);
            let is_known = pauses.iter().any(|it| it.excuses(at))
                || markers.iter().any(|it| it.occurrence == at)
                || acked.iter().any(|it| it.contains(time))
                || (failed_starts.iter()).any(|it| UNIX_EPOCH + it.entry.plan.due() == next);
            let unconfirmed = Some(time) < self.lost_before;
            match gaps.last_mut() {
                _ if is_known => {}
                Some(gap) if gap.unconfirmed == unconfirmed => {
                    (gap.count, gap.last) = (gap.count + 1, time);
                }
                _ => gaps.push(Gap {
                    count: 1,
                    first: time,
                    last: time,
                    unconfirmed,
                }),
            }
            (at, total) = (next, total + u32::from(!is_known));
            // This thread may also renew the job's lock.
            tokio::task::coop::consume_budget().await;
        }
        gaps
    }

    /// The note that another schedule has followed a call with `plan`. A conflict continues that of
    /// an earlier call on the same schedule, whose note stays only while the next call is expected.
    fn rivalry(&self, kind: Kind, token: FencingToken, plan: Plan) -> Entry {
        let conflicts = self.noted(Note::Conflict).map(|it| &it.entry);
        let earlier = conflicts.filter(|it| it.plan.cron == plan.cron);
        let since = earlier.filter_map(|it| it.since).fold(plan.start, Ord::min);
        Entry {
            since: (kind == Kind::Note(Note::Conflict)).then_some(since),
            ..Entry::new(kind, token, plan)
        }
    }
}

/// Stores `notes`, and removes those that no longer matter.
pub(super) async fn add(
    writer: &Writer,
    notes: impl IntoIterator<Item = Entry>,
) -> Result<(), Failure> {
    for note in Vec::from_iter(notes) {
        writer
            .store(&writer.owner(&note.label()), note.retention())
            .await?;
    }
    let status = writer.read().await?;
    writer
        .remove(&Entries::of(&status).obsolete_notes(writer.now()))
        .await
}

fn shown(schedule: Option<&ScheduleId>) -> &str {
    let text = schedule.map(|it| &*it.text).filter(|it| !it.is_empty());
    text.unwrap_or("another schedule")
}
