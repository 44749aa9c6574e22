//! Since when a crontab has had a job with its schedule.
//!
//! A job that has never run passes the check until its first deadline. A deploy gives the file a new
//! modification time, so the store keeps the earliest one. It does so beside the run markers, where
//! no run prunes it, and where the previous release does not list it as a lock.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use leasehold_core::{Holder, Label, Name, Owner, Ttl};

use super::{
    wire::{self, MARKER_PREFIX, MARKER_VERSION, MAX_MILLIS, ScheduleId},
    writer::Writer,
};
use crate::{backend::Failure, client::Client, driver::millis, error::Result};

const KIND: &str = "scheduled";

/// A stored modification time of a file that had the job with this schedule.
struct Sighting {
    owner: Owner,
    since: SystemTime,
    schedule: ScheduleId,
}

impl Sighting {
    fn label(since: SystemTime, schedule: &ScheduleId) -> Label {
        let since = millis(since.duration_since(UNIX_EPOCH).unwrap_or_default());
        let mut text = format!("{MARKER_VERSION},{KIND},since={since}");
        schedule.write(&mut text);
        Label::new(text).unwrap_or_default()
    }

    fn of(holder: &Holder) -> Option<Self> {
        let owner = holder.owner()?;
        let label = owner.label();
        let fields = Vec::from_iter(label.split(','));
        let [MARKER_VERSION, KIND, ..] = fields[..] else {
            return None;
        };
        let since: u64 = wire::field(&fields, "since=")?.parse().ok()?;
        Some(Self {
            since: UNIX_EPOCH + Duration::from_millis(since.min(MAX_MILLIS)),
            schedule: ScheduleId::parse(&fields)?,
            owner,
        })
    }
}

impl Client {
    /// Since when the job `name` has had `schedule`, which a file has that was `modified` then.
    /// With `remember`, this stores that time if it is the earliest, and if the store allows it.
    ///
    /// # Errors
    ///
    /// As [`job`](Self::job), but not if this client may only read records.
    ///
    /// # Cancel safety
    ///
    /// Safe: a later call completes the change.
    #[doc(hidden)]
    pub async fn job_scheduled_since(
        &self,
        name: &str,
        schedule: &str,
        modified: SystemTime,
        remember: bool,
    ) -> Result<SystemTime> {
        let (writer, sightings) = self.sightings(name).await?;
        let schedule = ScheduleId::new(schedule);
        let (same, others): (Vec<_>, Vec<_>) =
            sightings.iter().partition(|it| it.schedule == schedule);
        // A schedule that comes back is new again, and a host with an old file changes nothing.
        let changed = others.iter().map(|it| it.since).max();
        let is_current = |time: &SystemTime| changed.is_none_or(|it| it < *time);
        let stored = same.iter().map(|it| it.since).filter(is_current).min();
        let since = modified.min(self.clock().wall());
        if let Some(stored) = stored.filter(|it| *it <= since) {
            return Ok(stored);
        }
        if remember && is_current(&since) {
            let owner = writer.owner(&Sighting::label(since, &schedule));
            let replace = async {
                writer.store(&owner, Ttl::MAX_HOLD).await?;
                remove(&writer, &sightings).await
            };
            replace.await.unwrap_or_else(|it| writer.log(&it));
        }
        Ok(since)
    }

    /// The schedule that a crontab has last had for the job `name`.
    #[cfg(feature = "cron")]
    pub(super) async fn sighted_schedule(&self, name: &str) -> Result<Option<super::Cron>> {
        let (_, sightings) = self.sightings(name).await?;
        let latest = sightings.iter().max_by_key(|it| it.since);
        Ok(latest.and_then(|it| super::Cron::from_displayed(&it.schedule.text)))
    }

    /// Makes the job `name` new again, and returns whether it was not.
    pub(super) async fn forget_sightings(&self, name: &str) -> Result<bool> {
        let (writer, sightings) = self.sightings(name).await?;
        let removed = remove(&writer, &sightings).await;
        removed.map_err(|failure| writer.shared.error(failure))?;
        Ok(!sightings.is_empty())
    }

    async fn sightings(&self, job: &str) -> Result<(Writer, Vec<Sighting>)> {
        let writer = Writer {
            name: wire::companion(MARKER_PREFIX, &Name::new(job)?)?,
            ..self.record_writer(job)?
        };
        let holders = match self.inspect(writer.name.as_str()).await {
            Ok(status) => status.holders,
            Err(error) if error.is_retryable() => return Err(error),
            // A monitor may be allowed to read only the records.
            Err(_) => Vec::new(),
        };
        Ok((writer, holders.iter().filter_map(Sighting::of).collect()))
    }
}

async fn remove(writer: &Writer, sightings: &[Sighting]) -> Result<(), Failure> {
    let owners = Vec::from_iter(sightings.iter().map(|it| &it.owner));
    writer.remove(&owners).await
}
