//! The client's access to job records.

use std::time::{Duration, UNIX_EPOCH};

use leasehold_core::{FencingToken, HolderKind, Label, Name, Status};

use super::{
    ack::JobAbsence,
    pause::JobPause,
    record::{Entries, JobRecord},
    wire::{self, Entry, Kind, Note, Plan, is_companion},
    writer::Writer,
};
use crate::{
    backend::{
        common::warnings,
        health::{Check, Finding},
    },
    client::Client,
    error::{Error, ErrorKind, Result},
};

/// How long a deleted record leaves a note. The shipped alert misses a record for one day.
const FORGOTTEN: Duration = Duration::from_secs(2 * 24 * 3600);

const RECORDS: Check = Check::new(
    "job records",
    "periodic jobs still run, but leasehold jobs and its alerts may not see them",
    "allow this client to use the lock leasehold-job.NAME for each job, and \
     leasehold-job.leasehold-doctor for this check",
);

const MARKERS: Check = Check::new(
    "run markers",
    "cron jobs fail without them, and other jobs can run twice in a period",
    "allow this client to use the lock leasehold-run.NAME for each job, and \
     leasehold-run.leasehold-doctor for this check",
);

/// The locks and job records under a prefix. Made by [`Client::overview`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Overview {
    /// As from [`Client::list`].
    pub locks: Vec<Status>,
    /// As from [`Client::jobs`]. Empty if the store has no records or denies access to them.
    pub jobs: Vec<JobRecord>,
    /// The error, if the store denies access to the records but not to the locks.
    pub jobs_denied: Option<Error>,
    /// Why some are missing, as from [`Client::list_partial`].
    pub incomplete: Option<Error>,
    /// As in [`JobListing`].
    #[doc(hidden)]
    pub paused_without_record: Vec<(String, JobPause)>,
    /// As in [`JobListing`].
    #[doc(hidden)]
    pub damaged: Vec<String>,
    /// As in [`JobListing`].
    #[doc(hidden)]
    pub absent_jobs: Vec<(String, JobAbsence)>,
}

/// What one scan of the store shows about jobs. Each list is sorted by name.
#[doc(hidden)]
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct JobListing {
    /// As from [`Client::jobs`].
    pub records: Vec<JobRecord>,
    /// The jobs whose records are damaged.
    pub damaged: Vec<String>,
    /// The paused jobs that have no run on record.
    pub paused_without_record: Vec<(String, JobPause)>,
    /// The jobs that have no run on record for a known reason.
    pub absent: Vec<(String, JobAbsence)>,
}

impl JobListing {
    fn warn_of_damage(self) -> Self {
        for name in &self.damaged {
            warnings::log_once(format!(
                "the record of the job {name:?} is damaged, so it is not listed: see leasehold status {}NAME",
                wire::PREFIX
            ));
        }
        self
    }
}

impl Client {
    /// The record of the periodic job `name`; `None` if no run was
    /// [recorded](crate::OncePer::with_record) in the last 366 days.
    ///
    /// # Errors
    ///
    /// As [`inspect`](Self::inspect), and `Unsupported` on a store without periodic jobs.
    ///
    /// # Cancel safety
    ///
    /// Safe: it changes nothing.
    pub async fn job(&self, name: &str) -> Result<Option<JobRecord>> {
        Ok(self.job_listing_of(name).await?.records.pop())
    }

    /// Like [`job_listing`](Self::job_listing), for the one job `name`.
    ///
    /// # Errors
    ///
    /// As [`job`](Self::job).
    ///
    /// # Cancel safety
    ///
    /// Safe: it changes nothing.
    #[doc(hidden)]
    pub async fn job_listing_of(&self, name: &str) -> Result<JobListing> {
        self.require_jobs()?;
        let companion = wire::companion(wire::PREFIX, &Name::new(name)?)?;
        let status = self.inspect(companion.as_str()).await?;
        Ok(self.listing_of(&[status]))
    }

    /// The records of the periodic jobs whose names begin with `prefix`, sorted by name.
    ///
    /// # Errors
    ///
    /// As [`list`](Self::list), and `Unsupported` on a store without periodic jobs.
    ///
    /// # Cancel safety
    ///
    /// Safe: it changes nothing.
    pub async fn jobs(&self, prefix: &str) -> Result<Vec<JobRecord>> {
        Ok(self.job_listing(prefix).await?.warn_of_damage().records)
    }

    /// Like [`jobs`](Self::jobs), and also names the jobs whose records are damaged.
    ///
    /// # Errors
    ///
    /// As [`jobs`](Self::jobs).
    ///
    /// # Cancel safety
    ///
    /// Safe: it changes nothing.
    pub async fn jobs_partial(&self, prefix: &str) -> Result<(Vec<JobRecord>, Vec<String>)> {
        let listing = self.job_listing(prefix).await?;
        Ok((listing.records, listing.damaged))
    }

    /// Like [`jobs_partial`](Self::jobs_partial), and also finds the paused jobs without a record.
    ///
    /// # Errors
    ///
    /// As [`jobs`](Self::jobs).
    ///
    /// # Cancel safety
    ///
    /// Safe: it changes nothing.
    #[doc(hidden)]
    pub async fn job_listing(&self, prefix: &str) -> Result<JobListing> {
        self.require_jobs()?;
        let (entries, missing) = self.scan(&format!("{}{prefix}", wire::PREFIX)).await?;
        missing.map_or_else(|| Ok(self.listing_of(&entries)), Err)
    }

    /// Lists both locks and job records. Without a prefix, that takes only one scan of the store.
    ///
    /// # Errors
    ///
    /// As [`list_partial`](Self::list_partial).
    ///
    /// # Cancel safety
    ///
    /// Safe: it changes nothing.
    pub async fn overview(&self, prefix: &str) -> Result<Overview> {
        let (mut locks, mut incomplete) = self.scan(prefix).await?;
        let mut jobs_denied = None;
        let listing = match prefix {
            "" => Ok(self.listing_of(&locks)),
            _ => self
                .job_listing(prefix)
                .await
                .map(JobListing::warn_of_damage),
        };
        let listing = listing.unwrap_or_else(|error| {
            match error.kind() {
                ErrorKind::Unsupported => {}
                ErrorKind::Denied => jobs_denied = Some(error),
                _ => {
                    incomplete.get_or_insert(error);
                }
            }
            JobListing::default()
        });
        locks.retain(|it| !is_companion(it));
        Ok(Overview {
            locks,
            jobs: listing.records,
            jobs_denied,
            incomplete,
            paused_without_record: listing.paused_without_record,
            damaged: listing.damaged,
            absent_jobs: listing.absent,
        })
    }

    /// Deletes the record of a retired job, which would otherwise be overdue for 366 days.
    /// Returns whether there was one, or the age of a crontab's line, which it deletes too. The
    /// job's lock and its pause are not affected.
    ///
    /// # Errors
    ///
    /// As [`job`](Self::job), and `Ambiguous`.
    ///
    /// # Cancel safety
    ///
    /// Not safe: a part of the record may be gone. Call it again.
    pub async fn forget_job(&self, name: &str) -> Result<bool> {
        let writer = self.record_writer(name)?;
        let status = self.inspect(writer.name.as_str()).await?;
        let entries = Entries::of(&status);
        let owners = entries.owners();
        let delete = async {
            if !owners.is_empty() {
                // First, so that no monitor takes the record for lost.
                let plan = Plan::new(self.clock().wall(), Duration::ZERO);
                let note = Entry {
                    hold: Some(FORGOTTEN),
                    ..Entry::new(Kind::Note(Note::Forgotten), FencingToken::MIN, plan)
                };
                writer
                    .store(&writer.owner(&note.label()), FORGOTTEN)
                    .await?;
            }
            writer.remove(&owners).await
        };
        delete
            .await
            .map_err(|failure| writer.shared.error(failure))?;
        Ok(self.forget_sightings(name).await? || !owners.is_empty())
    }

    /// Records a failed call that has no lock, unless `plan` finds that it was not due.
    pub(crate) async fn record_unstarted(
        &self,
        name: &str,
        plan: impl Future<Output = Result<Option<Plan>>> + Send,
        status: Option<i32>,
    ) -> Result<()> {
        let writer = self.record_writer(name)?;
        // First, so that a run which `plan` does not see has a greater token, and replaces this.
        let before = self.inspect(writer.name.as_str()).await?;
        let Some(plan) = plan.await? else {
            return Ok(());
        };
        let before = Entries::of(&before);
        let entry = Entry {
            status,
            ..Entry::of_run(
                Kind::Unstarted,
                before.token().unwrap_or(FencingToken::MIN),
                plan,
            )
        };
        let write = async {
            let owner = writer.owner(&entry.label());
            writer.store(&owner, entry.retention()).await?;
            let after = writer.read().await?;
            writer
                .remove(&Entries::of(&after).obsolete(&entry, writer.now()))
                .await
        };
        write.await.map_err(|failure| writer.shared.error(failure))
    }

    /// Writes and removes an entry of the record of `name`, and a marker, if the store has jobs.
    pub(crate) async fn diagnose_records(&self, name: &str) -> Vec<Finding> {
        let Ok(record) = self.record_writer(name) else {
            return Vec::new();
        };
        // A heartbeat alone is no run, and neither is a marker without an occurrence.
        let plan = Plan::new(UNIX_EPOCH, Duration::ZERO);
        let retention = plan.retention();
        let heartbeat = Entry::new(Kind::Heartbeat, FencingToken::MAX, plan).label();
        let probe = async |check: Check, what, prefix, label: Label| {
            let name = wire::companion(prefix, &Name::new(name).ok()?).ok()?;
            let writer = Writer {
                name,
                ..record.clone()
            };
            let owner = writer.owner(&label);
            let written = async {
                writer.store(&owner, retention).await?;
                writer.remove(&[&owner]).await
            };
            Some(match written.await {
                Ok(()) => check.good("can be written"),
                // No lock is at risk, and permissions may differ from name to name.
                Err(failure) => check.unknown(format!("cannot write a test {what}: {failure}")),
            })
        };
        let marker = Label::new(wire::MARKER_VERSION).unwrap_or_default();
        let (record, marker) = tokio::join!(biased;
            probe(RECORDS, "record", wire::PREFIX, heartbeat),
            probe(MARKERS, "marker", wire::MARKER_PREFIX, marker),
        );
        record.into_iter().chain(marker).collect()
    }

    pub(super) fn record_writer(&self, job: &str) -> Result<Writer> {
        self.require_jobs()?;
        let name = wire::companion(wire::PREFIX, &Name::new(job)?)?;
        Ok(Writer::new(
            &self.driver().shared,
            name,
            self.defaults().ttl,
        ))
    }

    fn listing_of(&self, statuses: &[Status]) -> JobListing {
        let wall = self.clock().wall();
        let now = wall.duration_since(UNIX_EPOCH).unwrap_or_default();
        let named = statuses
            .iter()
            .filter_map(|it| Some((it.name.strip_prefix(wire::PREFIX)?, it)));
        let mut named = Vec::from_iter(named);
        named.sort_by_key(|it| it.0);
        let mut listing = JobListing::default();
        for (name, status) in named {
            let entries = Entries::of(status);
            if let Some(record) = entries.record(now) {
                listing.records.push(record);
            } else {
                let pause = entries.current_pause(now).map(|it| (name.into(), it));
                listing.paused_without_record.extend(pause);
                (listing.absent).extend(entries.absence(now).map(|it| (name.into(), it)));
            }
            if (status.holders.iter()).any(|it| it.kind == HolderKind::WrongType) {
                listing.damaged.push(name.into());
            }
        }
        listing
    }

    /// Fails on a store without periodic jobs.
    pub(crate) fn require_jobs(&self) -> Result<()> {
        let store = self.capabilities();
        if store.min_hold {
            return Ok(());
        }
        let message = format!("the {} store does not support periodic jobs", store.name);
        Err(Error::new(ErrorKind::Unsupported, message)
            .with_hint("use a store with minimum holds, such as Redis, PostgreSQL or etcd"))
    }
}
