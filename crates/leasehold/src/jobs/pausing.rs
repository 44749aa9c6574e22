//! Pauses and resumes a cron job.
//!
//! A marker makes the calls skip, and a note in the record informs monitors. A change stores its own
//! entries before it removes those that it has read, so a skipped occurrence is never uncovered.

use std::{
    iter,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use leasehold_core::{FencingToken, Name, Owner, Status, Ttl};

use super::{
    cron::{Cron, MAX_SKEW, span},
    markers::{Marker, Markers},
    pause::JobPause,
    record::{Entries, JobRecord},
    wire::{Entry, Kind, MIN_CRON_RETENTION, Note, Plan},
    writer::Writer,
};
use crate::{
    backend::Failure,
    client::Client,
    error::{Error, ErrorKind, Result},
};

/// With the time to the next occurrence, it should fit into the longest minimum hold.
const MAX_PAUSE: Duration = Duration::from_secs(300 * 24 * 3600);

/// Leaves room for the schedule in the marker's label.
const MAX_USER_CHARS: usize = 24;

/// What a pause or a resume has stored.
#[doc(hidden)]
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PauseChange {
    /// After a resume, it has just ended.
    pub pause: JobPause,
    /// The pause that was in effect before, which this change has replaced or ended.
    pub previous: Option<JobPause>,
    /// Unknown if the schedule is too long for the store's entries.
    pub cron: Option<Cron>,
    /// The latest occurrence, if it is overdue or open to retries. No call starts it any more.
    pub unfinished: Option<SystemTime>,
}

impl PauseChange {
    /// The occurrences that the pause skips, if the schedule is known.
    pub fn skipped(&self) -> impl Iterator<Item = SystemTime> {
        let after = |time: &SystemTime| self.cron.as_ref()?.time_after(*time).ok();
        let first = after(&(self.pause.first - Duration::from_secs(1)));
        iter::successors(first, after).take_while(|it| *it <= self.pause.until)
    }

    /// The first occurrence after the pause, if the schedule is known.
    #[must_use]
    pub fn next_run(&self) -> Option<SystemTime> {
        self.cron.as_ref()?.time_after(self.pause.until).ok()
    }
}

impl Client {
    /// Pauses the cron job `name` for `duration` from now, which replaces any earlier end.
    ///
    /// With a `schedule`, the store need not know the job. Without one, this returns `None` if the
    /// store has neither a record nor a marker of it.
    ///
    /// # Errors
    ///
    /// As [`forget_job`](Self::forget_job). `Invalid` if only the record knows the job, and shows a
    /// period.
    ///
    /// # Cancel safety
    ///
    /// Not safe: the job may be paused although its record does not show it. Call it again.
    #[doc(hidden)]
    pub async fn pause_job(
        &self,
        name: &str,
        schedule: Option<&Cron>,
        duration: Duration,
        user: &str,
    ) -> Result<Option<PauseChange>> {
        if !(Duration::from_secs(1)..=MAX_PAUSE).contains(&duration) {
            let error = Error::new(ErrorKind::Invalid, "a pause must last from 1s to 300d");
            return Err(error.with_hint("give its length, such as 2h"));
        }
        let job = Snapshot::read(self, name, schedule).await?;
        if schedule.is_none() {
            if !job.is_known() {
                return Ok(None);
            }
            job.refuse_period().map_err(|it| it.with_lock_name(name))?;
        }
        let until = job.now + Duration::from_secs(duration.as_secs());
        let first = (job.current()).map_or_else(|| job.first_to_skip(), |it| it.first);
        job.replace(first, until, user).await.map(Some)
    }

    /// Ends the pause of the cron job `name` now. Returns `None` if it is not paused.
    ///
    /// # Errors
    ///
    /// As [`forget_job`](Self::forget_job).
    ///
    /// # Cancel safety
    ///
    /// Not safe: the job may still be paused, or be shown so. Call it again.
    #[doc(hidden)]
    pub async fn resume_job(
        &self,
        name: &str,
        schedule: Option<&Cron>,
        user: &str,
    ) -> Result<Option<PauseChange>> {
        let job = Snapshot::read(self, name, schedule).await?;
        match job.current() {
            Some(pause) => job.replace(pause.first, job.now, user).await.map(Some),
            None => Ok(None),
        }
    }

    /// The pause of the cron job `name`, which needs no record.
    ///
    /// # Errors
    ///
    /// As [`job`](Self::job).
    ///
    /// # Cancel safety
    ///
    /// Safe: it changes nothing.
    #[doc(hidden)]
    pub async fn job_pause(&self, name: &str) -> Result<Option<JobPause>> {
        let last = self.last_job_pause(name).await?;
        Ok(JobPause::current(last.into_iter(), self.clock().wall()))
    }

    /// Like [`job_pause`](Self::job_pause), but the pause may have ended. The store keeps it until
    /// the deadline of the first occurrence after it.
    ///
    /// # Errors
    ///
    /// As [`job`](Self::job).
    ///
    /// # Cancel safety
    ///
    /// Safe: it changes nothing.
    #[doc(hidden)]
    pub async fn last_job_pause(&self, name: &str) -> Result<Option<JobPause>> {
        let markers = self.markers(name)?.read().await?;
        let pauses = markers.into_iter().filter_map(|it| it.pause);
        let Some(mut pause) = pauses.max_by_key(|it| it.until) else {
            return Ok(None);
        };
        // Only the record tells what the pause has cost. A client need not be allowed to read it.
        let record = self.record_writer(name)?;
        match self.inspect(record.name.as_str()).await {
            Ok(status) => {
                let noted = Entries::of(&status).current_pause(record.now());
                pause.unconfirmed = noted.is_some_and(|it| it.unconfirmed);
            }
            Err(error) if error.is_retryable() => return Err(error),
            Err(_) => {}
        }
        Ok(Some(pause))
    }

    fn markers(&self, job: &str) -> Result<Markers> {
        self.require_jobs()?;
        Markers::new(&self.driver().shared, &Name::new(job)?, self.defaults().ttl)
    }
}

/// What the store has about one job.
pub(super) struct Snapshot {
    marker_writer: Markers,
    pub(super) markers: Vec<(Owner, Marker)>,
    pub(super) record_writer: Writer,
    pub(super) entries: Status,
    pub(super) record: Option<JobRecord>,
    pub(super) cron: Option<Cron>,
    /// In whole seconds, like a marker's times.
    now: SystemTime,
}

impl Snapshot {
    pub(super) async fn read(client: &Client, name: &str, schedule: Option<&Cron>) -> Result<Self> {
        let marker_writer = client.markers(name)?;
        let record_writer = client.record_writer(name)?;
        let markers = marker_writer.read_with_owners().await?;
        let entries = client.inspect(record_writer.name.as_str()).await?;
        let now = record_writer.now();
        let record = Entries::of(&entries).record(now);
        let cron = schedule
            .cloned()
            .or_else(|| latest_schedule(&Entries::of(&entries), &markers));
        Ok(Self {
            marker_writer,
            markers,
            record_writer,
            entries,
            record,
            cron,
            now: UNIX_EPOCH + Duration::from_secs(now.as_secs()),
        })
    }

    fn is_known(&self) -> bool {
        self.record.is_some() || !self.markers.is_empty()
    }

    /// A note counts too, so that a second resume completes one that was interrupted.
    fn current(&self) -> Option<JobPause> {
        let entries = Entries::of(&self.entries);
        let marked = self.markers.iter().filter_map(|it| it.1.pause.clone());
        JobPause::current(marked.chain(entries.pauses()), self.now)
    }

    /// A new pause includes the latest occurrence if a call could still start it.
    fn first_to_skip(&self) -> SystemTime {
        let latest = self.cron.as_ref().and_then(|it| it.latest(self.now).ok());
        let open = match (latest, &self.record) {
            (Some(latest), Some(record)) => Some(latest.at..=latest.at + record.grace),
            (Some(latest), None) => Some(latest.at..=latest.deadline),
            (None, Some(record)) => Some(record.due_at..=record.due_at + record.grace),
            (None, None) => None,
        };
        open.filter(|it| it.contains(&self.now))
            .map(|it| *it.start())
            .filter(|at| self.markers.iter().all(|it| it.1.occurrence < *at))
            .unwrap_or(self.now + Duration::from_secs(1))
    }

    /// The marker also uses up the latest occurrence if that is before `first`.
    fn unfinished_before(&self, first: SystemTime) -> Option<SystemTime> {
        let at = self.cron.as_ref()?.latest(self.now).ok()?.at;
        let is_used_up = (self.markers.iter()).any(|it| it.1.is_final && it.1.occurrence >= at);
        (at < first && !is_used_up && self.is_known()).then_some(at)
    }

    /// A job with a period ignores the markers of cron jobs, so it would not obey a pause.
    fn refuse_period(&self) -> Result<()> {
        if self.record.as_ref().is_none_or(|it| it.cron.is_some()) {
            return Ok(());
        }
        let message = "the job has a period, and only a cron job can be paused";
        Err(Error::new(ErrorKind::Invalid, message).with_hint(
            "hold its lock instead, with leasehold acquire NAME --ttl 2h; that can wait for \
             half a period, and you must release it afterwards",
        ))
    }

    /// A change confirms a pause by being later than the store's loss. The store rounds that time up,
    /// and each reader converts it to its own clock, so a change just after a restart needs a margin.
    pub(super) fn time_of_change(&self) -> SystemTime {
        let lost_before = self.entries.lost_before.unwrap_or_default();
        (self.now).max(UNIX_EPOCH + Duration::from_secs(lost_before.as_secs() + 2))
    }

    async fn replace(
        &self,
        first: SystemTime,
        until: SystemTime,
        user: &str,
    ) -> Result<PauseChange> {
        let user = stored_user(user);
        let before = first - Duration::from_secs(1);
        let skipped = self.cron.as_ref().and_then(|it| it.time_after(before).ok());
        let next = self.cron.as_ref().and_then(|it| it.next_after(until).ok());
        let set_at = self.time_of_change();
        let [start, first, last] = [set_at, first, until].map(|it| span(UNIX_EPOCH, it));
        let label = Marker::pause_label([start, first, last], user.as_deref(), self.cron.as_ref());
        // Until then, it tells a monitor why a job without a record has not run yet.
        let retention = next.map_or(Ttl::MAX_HOLD, |it| span(self.now, it.deadline) + MAX_SKEW);
        let replaced = self.markers.iter().filter(|it| it.1.pause.is_some());
        let replaced = Vec::from_iter(replaced.map(|it| &it.0));
        let owner = self
            .marker_writer
            .replace(&label, retention, &replaced)
            .await?;
        let pause = JobPause::new(first, last, user.as_deref(), &owner);
        let plan = Plan {
            occurrence: skipped.map(|it| span(UNIX_EPOCH, it)),
            ..Plan::new(set_at, span(set_at, next.map_or(until, |it| it.at)))
        };
        let note = Entry {
            user,
            ..Entry::new(
                Kind::Note(Note::Paused { first, last }),
                FencingToken::MIN,
                plan,
            )
        };
        match self.update_record(&note).await {
            Ok(()) => {}
            // The client of a job that keeps no record need not be allowed to write one.
            Err(failure) if self.entries.holders.is_empty() && !failure.is_transient() => {
                self.record_writer.log(&failure);
            }
            Err(failure) => {
                let hint =
                    "the change is in effect, but monitors may not show it: repeat the command";
                return Err(self.record_writer.shared.error(failure).with_hint(hint));
            }
        }
        Ok(PauseChange {
            unfinished: self.unfinished_before(pause.first),
            pause,
            previous: self.current(),
            cron: self.cron.clone(),
        })
    }

    /// Stores `note` even without a record, because a manual run can start one during the pause. The
    /// note of a pause that has ended stays while it excuses an occurrence.
    async fn update_record(&self, note: &Entry) -> Result<(), Failure> {
        let writer = &self.record_writer;
        let entries = Entries::of(&self.entries);
        let notes = entries.notes.iter();
        let current = notes.filter(|it| it.pause().is_some_and(|it| self.now < it.until));
        let mut replaced = Vec::from_iter(current.map(|it| &it.owner));
        let retention = (note.plan.retention() + MIN_CRON_RETENTION).min(Ttl::MAX_HOLD);
        writer
            .store(&writer.owner(&note.label()), retention)
            .await?;
        replaced.extend(entries.obsolete_notes(writer.now()));
        writer.remove(&replaced).await?;
        let status = writer.read().await?;
        Entries::of(&status).prolong(writer).await
    }
}

/// What a label can hold of the name of `user`.
pub(super) fn stored_user(user: &str) -> Option<String> {
    let user = (user.chars()).filter(|it| it.is_alphanumeric() || "._-".contains(*it));
    Some(String::from_iter(user.take(MAX_USER_CHARS))).filter(|it| !it.is_empty())
}

/// The schedule that a run, a skipped call, a runner or a pause has stored last.
fn latest_schedule(entries: &Entries<'_>, markers: &[(Owner, Marker)]) -> Option<Cron> {
    let marked = markers.iter().map(|(_, it)| (it.started, &it.schedule));
    let calls = entries.runs().take(1).chain(entries.noted(Note::Skipped));
    let recorded = calls.map(|it| (it.entry.plan.start, it));
    let loaded = entries.noted(Note::Rescheduled).map(|it| (it.end(), it));
    let recorded = (recorded.chain(loaded)).map(|(at, it)| (UNIX_EPOCH + at, &it.entry.plan.cron));
    let mut schedules = Vec::from_iter(marked.chain(recorded));
    schedules.sort_by_key(|it| it.0);
    (schedules.iter().rev()).find_map(|it| Cron::from_displayed(&it.1.as_ref()?.text))
}
