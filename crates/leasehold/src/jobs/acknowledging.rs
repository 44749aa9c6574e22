//! Acknowledges what fails a job's check now. It changes no marker, so it decides nothing about who
//! runs.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use leasehold_core::FencingToken;

use super::{
    JobMiss, JobRun,
    cron::{Cron, span},
    pausing::{Snapshot, stored_user},
    record::{Entries, JobRecord, Stored},
    review::add,
    wire::{Entry, Gap, Note, Subject},
};
use crate::{client::Client, driver::millis, error::Result};

/// What a check knows beside the job's record.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "only the CLI builds it")]
pub struct JobExpectation<'a> {
    /// That of a crontab's line.
    pub schedule: Option<&'a Cron>,
    /// When that line expects a run at the latest.
    pub due_at: Option<SystemTime>,
    /// As for [`JobRecord::set_overdue_after`].
    pub overdue_after: Option<Duration>,
}

/// What an acknowledgement has covered.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Acknowledged {
    /// The runs that have failed, or have no result.
    pub runs: Vec<JobRun>,
    /// Each with its first occurrence.
    pub misses: Vec<(SystemTime, JobMiss)>,
    /// When the run was due for which the job was overdue or unconfirmed.
    pub was_due: Option<SystemTime>,
    /// The end of a pause that was unconfirmed.
    pub pause: Option<SystemTime>,
    /// The first occurrence that it does not cover, if the job has one.
    pub due_at: Option<SystemTime>,
}

impl Client {
    /// Acknowledges the failures, misses and unconfirmed runs and pauses of the job `name`. Returns
    /// `None` if it has none.
    ///
    /// # Errors
    ///
    /// As [`forget_job`](Self::forget_job).
    ///
    /// # Cancel safety
    ///
    /// Not safe: only some of them may be acknowledged. Call it again.
    #[doc(hidden)]
    pub async fn acknowledge_job(
        &self,
        name: &str,
        mut expectation: JobExpectation<'_>,
        user: &str,
    ) -> Result<Option<Acknowledged>> {
        let mut job = Snapshot::read(self, name, expectation.schedule).await?;
        if let Some(record) = &mut job.record {
            expectation.due_at.take_if(|it| *it >= record.due_at);
            expectation.due_at.inspect(|it| record.expect_by(*it));
            (expectation.overdue_after).inspect(|it| record.set_overdue_after(*it));
            job.cron.take_if(|_| record.cron.is_none());
        } else if job.cron.is_none() {
            job.cron = self.sighted_schedule(name).await?;
        }
        let (writer, entries) = (&job.record_writer, Entries::of(&job.entries));
        let now = writer.now();
        let mut covered = Acknowledged::default();
        let mut subjects = Vec::new();
        // Only the note of a delay expects a later run.
        let identity = |it: &Stored<'_>| (it.entry.token, it.subject(), now);
        for run in entries.current_failures(now) {
            if entries.ack_of(run).is_none() && !subjects.contains(&identity(run)) {
                subjects.push(identity(run));
                covered.runs.push(entries.run(run, now));
            }
        }
        if let Some(note) = entries.unconfirmed_pause(now) {
            subjects.push(identity(note));
            covered.pause = note.pause().map(|it| it.until);
        }
        let noted = (entries.open_gaps()).filter(|it| job.record.is_none() || it.is_recent(now));
        for (token, gap) in noted.filter_map(|it| Some((it.entry.token, it.gap()?))) {
            if subjects.iter().all(|it| it.1 != Subject::Gap(gap)) {
                subjects.push((token, Subject::Gap(gap), gap.first));
            }
        }
        let delay = job.delay(&entries, expectation, now).await;
        if let Some(delay) = &delay {
            let (token, next) = (
                entries.token().unwrap_or(FencingToken::MIN),
                span(UNIX_EPOCH, delay.next),
            );
            subjects.extend(delay.gaps.iter().map(|it| (token, Subject::Gap(*it), next)));
            (covered.was_due, covered.due_at) = (delay.was_due, Some(delay.next));
        }
        if subjects.is_empty() {
            return Ok(None);
        }
        covered.misses = Vec::from_iter(subjects.iter().filter_map(|it| match it.1 {
            Subject::Gap(gap) if gap.count > 0 => Some((UNIX_EPOCH + gap.first, gap.describe())),
            _ => None,
        }));
        covered.misses.sort_by_key(|it| it.0);

        let at = span(UNIX_EPOCH, job.time_of_change()).max(now);
        // Otherwise the job's last call has it.
        let grace = delay.map(|it| it.grace).filter(|_| job.record.is_none());
        let notes = subjects.into_iter().map(|(token, subject, due)| {
            let mut note = Entry::expecting(Note::Acknowledged(subject), token, at, due);
            (note.user, note.plan.grace) = (stored_user(user), grace);
            note
        });
        let stored = add(writer, notes).await;
        stored.map_err(|failure| writer.shared.error(failure))?;
        Ok(Some(covered))
    }
}

/// The runs that a job is late with.
struct Delay {
    /// `None` if it is on time.
    was_due: Option<SystemTime>,
    gaps: Vec<Gap>,
    /// The first occurrence that is neither overdue nor unconfirmed.
    next: SystemTime,
    grace: Duration,
}

impl Snapshot {
    /// `None` if nothing tells when the job is due.
    async fn delay(
        &self,
        entries: &Entries<'_>,
        expectation: JobExpectation<'_>,
        now: Duration,
    ) -> Option<Delay> {
        let (due, grace) = match &self.record {
            Some(record) => (record.due_at, record.grace),
            None => {
                let notes = entries.open_gaps().chain(entries.delay_ack());
                let noted = notes.map(|it| UNIX_EPOCH + it.entry.plan.due()).max();
                let due = noted.max(expectation.due_at)?;
                let next = self.cron.as_ref()?.next_after(UNIX_EPOCH + now).ok()?;
                (due, expectation.overdue_after.unwrap_or(next.grace()))
            }
        };
        // Every run that was due earlier is overdue or unconfirmed.
        let mut end = UNIX_EPOCH
            + now
                .saturating_sub(grace)
                .max(entries.lost_before.unwrap_or_default());
        let call = (entries.relevant(now)[3]).map(|it| entries.last_call(it, now));
        if let Some(plan) = call.map(|it| &it.entry.plan).filter(|it| it.unaligned) {
            // It is due after two periods, but can run after one.
            let lost_before = entries.lost_before.map(|it| UNIX_EPOCH + it + plan.period);
            end = lost_before.map_or(end, |it| it.max(end));
        }
        let mut delay = Delay {
            was_due: Some(due).filter(|it| *it < end),
            gaps: Vec::new(),
            next: due,
            grace,
        };
        if delay.was_due.is_none() {
            // Without a record, nothing else says when the next run is due.
            let is_lost = self.record.is_none() && entries.open_gaps().next().is_some();
            delay.gaps.extend(is_lost.then(Gap::default));
            return Some(delay);
        }
        if let Some(cron) = &self.cron {
            // The calls of a stalled job have come, and the store's age can shift a due time.
            let called =
                call.map(|it| UNIX_EPOCH + it.entry.plan.due().max(entries.postponed_to(it)));
            let first = called
                .filter(|_| expectation.due_at.is_none())
                .unwrap_or(due);
            let markers = Vec::from_iter(self.markers.iter().map(|it| it.1.clone()));
            delay.gaps = entries.gaps(cron, first..end, &markers).await;
            delay.next = first.max(cron.time_after(end - Duration::from_millis(1)).ok()?);
        } else {
            delay.next = next_period(self.record.as_ref()?, end);
        }
        if delay.gaps.is_empty() {
            delay.gaps.push(Gap::default());
        }
        Some(delay)
    }
}

/// The first time from `end` on at which a job without a known schedule is due.
fn next_period(record: &JobRecord, end: SystemTime) -> SystemTime {
    let period = millis(record.period).max(1);
    let periods = millis(span(record.due_at, end)) / period + 1;
    record.due_at + Duration::from_millis(periods * period)
}
