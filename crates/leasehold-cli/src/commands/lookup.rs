//! What the store has about the jobs that `leasehold jobs` has selected, and the verdict on them.

use std::time::{Duration, SystemTime};

use futures_util::StreamExt;
use leasehold::{Client, Error, JobAbsence, JobHistoryEntry, JobMiss, JobPause, JobRecord};

use super::{
    crontab::{CrontabJob, CrontabJobs},
    jobs::{report_damage, warn_of_damage},
};
use crate::{cli::Jobs, concurrent::in_order, exit::Problem, output::Reporter, records, time};

/// The selected jobs, by what the store has about them.
#[derive(Default)]
pub(super) struct Found {
    pub(super) jobs: Vec<JobRecord>,
    /// One for each of `jobs`, or none unless they were asked for.
    pub(super) histories: Vec<Vec<JobHistoryEntry>>,
    /// These have no record, but are paused.
    pub(super) paused: Vec<(String, JobPause)>,
    /// These have no record, and need not have run yet. Each comes with a description for people.
    pub(super) pending: Vec<(String, String)>,
    /// The store has lost the records of these.
    pub(super) unconfirmed: Vec<(String, JobMiss)>,
    /// These should have a record. A crontab's line comes with its first occurrence.
    pub(super) missing: Vec<(String, Option<SystemTime>)>,
    pub(super) damaged: Vec<String>,
}

impl Found {
    pub(super) async fn read(
        args: &Jobs,
        crontab: Option<&CrontabJobs>,
        client: &Client,
        reporter: &Reporter,
    ) -> Result<Self, Problem> {
        let mut found = Self::default();
        let mut selected = Vec::new();
        if let Some(crontab) = crontab {
            let lines = crontab.jobs.iter();
            selected.extend(lines.map(|it| (it.name.as_str(), Some(it))));
        } else if args.names.is_empty() {
            let prefix = args.name_prefix.as_deref().unwrap_or_default();
            let listing = client.job_listing(prefix).await?;
            warn_of_damage(&listing.damaged, reporter);
            (found.jobs, found.damaged) = (listing.records, listing.damaged);
            found.paused = listing.paused_without_record;
            for (name, absence) in listing.absent {
                found.explain(&name, absence);
            }
        } else {
            selected.extend(args.names.iter().map(|it| (it.as_str(), None)));
        }
        let look_up =
            |(name, line)| async move { (name, Self::one(name, line, args.check, client).await) };
        let mut results = in_order(selected.into_iter().map(look_up));
        while let Some((name, result)) = results.next().await {
            match result {
                Ok(one) => {
                    found.jobs.extend(one.jobs);
                    found.paused.extend(one.paused);
                    found.pending.extend(one.pending);
                    found.unconfirmed.extend(one.unconfirmed);
                    found.missing.extend(one.missing);
                }
                Err(error) => found.damaged.push(report_damage(name, error, reporter)?),
            }
        }
        Ok(found)
    }

    /// Looks up the job `name`. With `remember`, the store keeps the age of a crontab's `line`.
    pub(super) async fn one(
        name: &str,
        line: Option<&CrontabJob>,
        remember: bool,
        client: &Client,
    ) -> Result<Self, Error> {
        let mut found = Self::default();
        let keeps_record = line.is_none_or(|it| it.keeps_record);
        let (mut record, mut absence) = (None, None);
        if keeps_record {
            let mut listing = client.job_listing_of(name).await?;
            (record, absence) = (listing.records.pop(), listing.absent.pop().map(|it| it.1));
        }
        // A record with a period is from before the line's conversion, and shows no pause.
        if let Some(mut job) = record.take_if(|it| line.is_none() || it.cron.is_some()) {
            if let Some(line) = line {
                expect_new_schedule(&mut job, line, remember, client).await?;
            }
            found.jobs.push(job);
            return Ok(found);
        }
        let pause = last_pause(name, client).await?;
        let (now, until) = (time::now(), pause.as_ref().map(|it| it.until));
        let pause = pause.filter(|it| now < it.until);
        found.paused.extend(pause.map(|it| (name.into(), it)));
        let is_explained = absence.is_some_and(|it| found.explain(name, it));
        if keeps_record && !is_explained && found.paused.is_empty() {
            // Such a record counts again if it is newer than any pause, or the line has missed a run.
            let started = record.as_ref().map(|it| it.last_run.started_at);
            let line = line.filter(|_| started.is_none() || started <= until);
            let state = match line {
                Some(line) => Some(first_run(
                    line,
                    line.since(client, remember).await?,
                    until,
                    now,
                )),
                None => None,
            };
            match (state, record) {
                (Some(Ok(state)), _) => found.pending.push((name.into(), state)),
                (_, Some(job)) => found.jobs.push(job),
                (state, None) => found
                    .missing
                    .push((name.into(), state.and_then(Result::err))),
            }
        }
        Ok(found)
    }

    /// Adds a job without a record, and returns whether its `absence` decides the verdict.
    fn explain(&mut self, name: &str, absence: JobAbsence) -> bool {
        match absence {
            JobAbsence::Unconfirmed(miss) => self.unconfirmed.push((name.into(), miss)),
            JobAbsence::Acknowledged(_) => {
                self.pending.push((name.into(), records::absence(&absence)));
            }
            JobAbsence::Overdue => self.missing.push((name.into(), None)),
            _ => return false,
        }
        true
    }

    /// A check of no job at all fails, as in the wrong store. A paused job without a record counts
    /// only if it `is_named`, or a deploy's pause would hide an empty store.
    pub(super) fn is_healthy(&self, is_named: bool) -> bool {
        let is_expected = is_named && !self.paused.is_empty() || !self.pending.is_empty();
        (is_expected || !self.jobs.is_empty())
            && self.unconfirmed.is_empty()
            && self.missing.is_empty()
            && self.damaged.is_empty()
            && self.paused.iter().all(|it| !it.1.unconfirmed)
            && self.jobs.iter().all(JobRecord::is_healthy)
    }
}

/// A record has the schedule that a runner has last used or loaded. If `line` has another, the job is
/// due by that too, so that a runner with the old file fails the check.
async fn expect_new_schedule(
    job: &mut JobRecord,
    line: &CrontabJob,
    remember: bool,
    client: &Client,
) -> Result<(), Error> {
    // It is empty if the record has no room for it.
    if (job.cron.as_ref()).is_none_or(|it| it.is_empty() || *it == line.cron.to_string()) {
        return Ok(());
    }
    let paused_until = last_pause(&line.name, client).await?.map(|it| it.until);
    let excused = [Some(job.last_run.started_at), job.last_skip, paused_until];
    let changed = line.since(client, remember).await?;
    let since = excused.into_iter().flatten().fold(changed, Ord::max);
    job.expect_by(line.cron.next_after(since)?.at);
    Ok(())
}

async fn last_pause(name: &str, client: &Client) -> Result<Option<JobPause>, Error> {
    match client.last_job_pause(name).await {
        Err(error) if error.is_retryable() => Err(error),
        // A monitor may be allowed to read only the records.
        found => Ok(found.unwrap_or_default()),
    }
}

/// Why `line` need not have run yet, or else when it should have. Its first occurrence is the one
/// after it was `added`, and after any pause that lasted `until` a later time.
fn first_run(
    line: &CrontabJob,
    added: SystemTime,
    until: Option<SystemTime>,
    now: SystemTime,
) -> Result<String, SystemTime> {
    let first_after = |time: SystemTime| {
        let time = until.map_or(time, |it| it.max(time));
        line.cron.next_after(time).ok()
    };
    if let Some(first) = first_after(added).filter(|it| it.is_past_deadline(now)) {
        return Err(first.at);
    }
    // The runner also starts a line that is added within its occurrence's own minute.
    let started = [added - Duration::from_secs(60), added].map(first_after);
    let due = (started.into_iter().flatten()).find(|it| it.at <= now && !it.is_past_deadline(now));
    Ok(match due {
        Some(due) => format!(
            "its first run has been due since {}; its runner may be stopped, or waiting for a lock",
            line.cron.local_time(due.at)
        ),
        None => "its first run is not due yet".into(),
    })
}
