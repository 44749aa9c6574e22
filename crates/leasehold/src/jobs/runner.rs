//! What a crontab's runner tells monitors between its calls: that a line has a new schedule, and that
//! the store has lost the records.
//!
//! An emptied store looks like a new one, and a runner keeps no connection that could see the
//! difference. So it remembers one entry, the witness, which no run or edit removes.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use leasehold_core::{FencingToken, Holder, Label, Name, Ttl};

use super::{
    cron::span,
    history,
    job::{OncePer, Timing},
    occurrence::Call,
    pausing::Snapshot,
    record::{Entries, Stored},
    review::add,
    wire::{self, Entry, MARKER_PREFIX, MARKER_VERSION, Note},
    writer::Writer,
};
use crate::{client::Client, error::Result};

const KIND: &str = "witness";

/// The witnesses beside the run markers of one job.
#[doc(hidden)]
pub struct Witnesses {
    writer: Writer,
    entries: Vec<Holder>,
}

impl Witnesses {
    /// Whether the witness `known` is one of them.
    #[must_use]
    pub fn contains(&self, known: &str) -> bool {
        self.entries.iter().any(|it| it.value == known)
    }

    /// The witness to remember from now on. It stores one if none lasts long enough.
    ///
    /// # Errors
    ///
    /// As [`Client::forget_job`].
    ///
    /// # Cancel safety
    ///
    /// Safe: it may have stored a witness, which any runner can use.
    pub async fn choose(self) -> Result<String> {
        let Self { writer, entries } = self;
        let lasts = |it: &Holder| it.remaining.is_none_or(|left| left > Ttl::MAX_HOLD / 2);
        if let Some(entry) = entries.into_iter().find(lasts) {
            return Ok(entry.value);
        }
        let label = format!("{MARKER_VERSION},{KIND}");
        let owner = writer.owner(&Label::new(label).unwrap_or_default());
        let stored = writer.store(&owner, Ttl::MAX_HOLD).await;
        stored.map_err(|failure| writer.shared.error(failure))?;
        Ok(owner.as_str().into())
    }
}

impl std::fmt::Debug for Witnesses {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Witnesses").field(&self.entries).finish()
    }
}

impl Client {
    /// Reads the witnesses of the job `name`.
    ///
    /// # Errors
    ///
    /// As [`job`](Self::job).
    ///
    /// # Cancel safety
    ///
    /// Safe: it changes nothing.
    #[doc(hidden)]
    pub async fn job_witnesses(&self, name: &str) -> Result<Witnesses> {
        let writer = Writer {
            name: wire::companion(MARKER_PREFIX, &Name::new(name)?)?,
            ..self.record_writer(name)?
        };
        let mut entries = self.inspect(writer.name.as_str()).await?.holders;
        entries.retain(|it| {
            it.owner()
                .is_some_and(|it| it.label().split(',').nth(1) == Some(KIND))
        });
        Ok(Witnesses { writer, entries })
    }
}

impl OncePer {
    /// Notes that the store has been emptied since it was `last_seen`, so that the occurrences from
    /// the latest one before that time are unconfirmed. It does nothing if the record has survived,
    /// or another runner has noted the loss.
    ///
    /// # Errors
    ///
    /// As [`Client::forget_job`].
    ///
    /// # Cancel safety
    ///
    /// Safe: the note may have been stored.
    #[doc(hidden)]
    pub async fn report_loss(&self, last_seen: SystemTime) -> Result<()> {
        let Timing::Cron(cron) = &self.timing else {
            return Ok(());
        };
        let job = Snapshot::read(&self.terms.client, self.terms.name(), Some(cron)).await?;
        let (writer, mut entries) = (&job.record_writer, Entries::of(&job.entries));
        let now = writer.now();
        let oldest = entries.runs().last();
        let resumed = oldest.map(|it| UNIX_EPOCH + it.start(now));
        let is_noted = (entries.notes.iter().filter_map(Stored::gap)).any(|it| it.unconfirmed);
        // A full history may have dropped the runs since the loss.
        let is_full = entries.recent_runs().len() == history::LENGTH;
        if is_noted || is_full || resumed.is_some_and(|it| it < last_seen) {
            return Ok(());
        }
        let (first, latest) = (cron.latest(last_seen)?, cron.latest(UNIX_EPOCH + now)?);
        // A call can still start the latest occurrence.
        let is_open = latest.at > first.at && !latest.is_past_deadline(UNIX_EPOCH + now);
        let end = match resumed {
            Some(start) => cron.latest(start)?.at,
            None if is_open => latest.at,
            None => latest.next,
        };
        entries.lost_before = Some(Duration::MAX);
        let markers = Vec::from_iter(job.markers.iter().map(|it| it.1.clone()));
        let gaps = entries.gaps(cron, first.at..end, &markers).await;
        let due = span(UNIX_EPOCH, end);
        let note = |gap| Entry::expecting(Note::Missed(gap), FencingToken::MIN, now, due);
        let stored = add(writer, gaps.into_iter().map(note)).await;
        stored.map_err(|failure| writer.shared.error(failure))
    }

    /// Makes monitors expect the next run by this job's schedule, if its record has another. A run
    /// that was due before the schedule was `changed` stays due.
    ///
    /// # Errors
    ///
    /// As [`Client::forget_job`].
    ///
    /// # Cancel safety
    ///
    /// Safe: the note may have been stored.
    #[doc(hidden)]
    pub async fn announce_schedule(&self, changed: SystemTime) -> Result<()> {
        let Timing::Cron(cron) = &self.timing else {
            return Ok(());
        };
        let client = &self.terms.client;
        let writer = client.record_writer(self.terms.name())?;
        let status = client.inspect(writer.name.as_str()).await?;
        let (entries, now) = (Entries::of(&status), writer.now());
        let (Some(record), Some(run)) = (entries.record(now), entries.relevant(now)[3]) else {
            return Ok(());
        };
        let plan = Call::new(self, cron)?.plan(&cron.latest(UNIX_EPOCH + now)?, false);
        let known = &entries.last_call(run, now).entry.plan.cron;
        if known.is_none() || *known == plan.cron {
            return Ok(());
        }
        let is_late = record.due_at < changed.min(UNIX_EPOCH + now)
            || record.is_overdue()
            || Some(record.due_at) < record.lost_before;
        let (due, grace) = match is_late {
            true => (span(UNIX_EPOCH, record.due_at), Some(record.grace)),
            false => (plan.due(), plan.grace),
        };
        let mut note = Entry::expecting(Note::Rescheduled, run.entry.token, now, due);
        (note.plan.cron, note.plan.grace) = (plan.cron, grace);
        let stored = add(&writer, [note]).await;
        stored.map_err(|failure| writer.shared.error(failure))
    }
}
