//! `leasehold jobs [NAME]...`

use std::time::{Duration, SystemTime};

use futures_util::{StreamExt, TryStreamExt};
use leasehold::{Client, Error, ErrorKind, JobHistoryEntry, JobPause, JobRecord};
use serde_json::{Map, Value, json};

use super::{
    crontab::{CrontabJob, CrontabJobs},
    history, pause,
    table::table,
};
use crate::{
    cli::{Global, Jobs},
    concurrent::in_order,
    duration,
    exit::{Exit, Problem},
    output::{self, Level, Reporter, escape, with_name, word},
    records,
    store::Store,
    time,
};

/// Shows, checks or deletes job records, or changes a pause.
///
/// # Errors
///
/// The store is unavailable, or has no periodic jobs.
pub(crate) async fn run(
    args: &Jobs,
    global: &Global,
    reporter: &Reporter,
) -> Result<Exit, Problem> {
    let changes_pause = args.pause || args.resume;
    if args.crontab.is_some() && !args.names.is_empty() && !changes_pause {
        let message = "--crontab takes names only with --pause or --resume";
        return Err(Problem::usage(message).hint("remove the names to see all of the file's jobs"));
    }
    let crontab = args.crontab.as_ref();
    let crontab = crontab
        .map(|it| CrontabJobs::load(it, global, reporter))
        .transpose()?;
    let store = Store::find(global)?;
    let client = store.connect().await?;
    if args.forget {
        return forget(&client, &store, &args.names, global, reporter).await;
    }
    if changes_pause {
        let change = pause::run(args, crontab.as_ref(), (&client, &store), global, reporter);
        return Box::pin(change).await;
    }
    let mut found = Found::read(args, crontab.as_ref(), &client, reporter).await?;
    found
        .jobs
        .iter_mut()
        .for_each(|job| args.overdue.apply(job));
    if args.history {
        let histories = found.jobs.iter().map(|job| client.job_history(&job.name));
        found.histories = in_order(histories).try_collect().await?;
    }
    let is_sound = crontab.as_ref().is_none_or(|it| it.check(reporter));
    let is_healthy = is_sound && found.is_healthy(crontab.is_some() || !args.names.is_empty());
    if global.json {
        output::json(found.object(&store, is_healthy))?;
    } else {
        if !found.jobs.is_empty() {
            reporter.say(Level::Info, format!("jobs in {store}"));
        }
        let mut text = found.text(&store, global.verbose > 0);
        if text.is_empty() && found.damaged.is_empty() {
            text = no_jobs(args.name_prefix.as_deref(), &store);
        }
        output::data(&text)?;
    }
    Ok(if !found.damaged.is_empty() {
        Exit::ERROR
    } else if args.check && !is_healthy {
        Exit::NO
    } else {
        Exit::YES
    })
}

/// The selected jobs, by what the store has about them.
#[derive(Default)]
struct Found {
    jobs: Vec<JobRecord>,
    /// One for each of `jobs`, or none unless they were asked for.
    histories: Vec<Vec<JobHistoryEntry>>,
    /// These have no record, but are paused.
    paused: Vec<(String, JobPause)>,
    /// These have no record, and need not have run yet. Each comes with a description for people.
    pending: Vec<(String, String)>,
    /// These should have a record.
    missing: Vec<String>,
    damaged: Vec<String>,
}

impl Found {
    async fn read(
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
                    found.missing.extend(one.missing);
                }
                Err(error) => found.damaged.push(report_damage(name, error, reporter)?),
            }
        }
        Ok(found)
    }

    /// Looks up the job `name`. With `remember`, the store keeps the age of a crontab's `line`.
    async fn one(
        name: &str,
        line: Option<&CrontabJob>,
        remember: bool,
        client: &Client,
    ) -> Result<Self, Error> {
        let mut found = Self::default();
        let keeps_record = line.is_none_or(|it| it.keeps_record);
        let mut record = None;
        if keeps_record {
            record = client.job(name).await?;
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
        if let Some(pause) = pause.filter(|it| now < it.until) {
            found.paused.push((name.into(), pause));
        } else if keeps_record {
            // Such a record counts again if it is newer than any pause, or the line has missed a run.
            let started = record.as_ref().map(|it| it.last_run.started_at);
            let line = line.filter(|_| started.is_none() || started <= until);
            let state = match line {
                Some(line) => first_run(line, line.since(client, remember).await?, until, now),
                None => None,
            };
            match (state, record) {
                (Some(state), _) => found.pending.push((name.into(), state)),
                (None, Some(job)) => found.jobs.push(job),
                (None, None) => found.missing.push(name.into()),
            }
        }
        Ok(found)
    }

    /// A check of no job at all fails, as in the wrong store. A job without a record counts only if
    /// it `is_named`, or a deploy's pause would hide an empty store.
    fn is_healthy(&self, is_named: bool) -> bool {
        let is_expected = is_named && self.paused.len() + self.pending.len() > 0;
        (is_expected || !self.jobs.is_empty())
            && self.missing.is_empty()
            && self.damaged.is_empty()
            && self.paused.iter().all(|it| !it.1.unconfirmed)
            && self.jobs.iter().all(JobRecord::is_healthy)
    }

    fn text(&self, store: &Store, is_verbose: bool) -> String {
        let mut text = String::new();
        if !self.jobs.is_empty() {
            text = listing(&self.jobs, is_verbose);
        }
        for job in &self.jobs {
            let line = |why| format!("{}: unconfirmed: {why}\n", word(&job.name));
            text.extend(records::unconfirmed(job).map(line));
        }
        for (name, pause) in &self.paused {
            text += &format!("{}: no record in {store}\n", word(name));
            text += &records::pause_line(pause);
        }
        for name in &self.missing {
            text += &format!("{}: no record in {store}\n", word(name));
        }
        for (name, state) in &self.pending {
            text += &format!("{}: {state}\n", word(name));
        }
        for (job, entries) in self.jobs.iter().zip(&self.histories) {
            text += &history::text(job, entries, is_verbose);
        }
        text
    }

    fn object(&self, store: &Store, is_healthy: bool) -> Map<String, Value> {
        let pending = self.pending.iter().map(|it| it.0.as_str());
        let mut object = store.object();
        object.insert("healthy".into(), is_healthy.into());
        let mut jobs = Vec::from_iter(self.jobs.iter().map(records::object));
        for (job, entries) in jobs.iter_mut().zip(&self.histories) {
            job["history"] = history::array(entries);
        }
        object.insert("jobs".into(), jobs.into());
        object.insert("paused".into(), records::pauses(&self.jobs, &self.paused));
        object.insert("missing".into(), json!(self.missing));
        object.insert("pending".into(), pending.collect());
        object.insert("damaged".into(), json!(self.damaged));
        object
    }
}

/// A record knows only the schedule of its last run. If `line` has another, the job is due by that
/// too, so that a runner with the old file fails the check.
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

/// Why `line` need not have run yet, or `None` if it should have. Its first occurrence is the one
/// after it was `added`, and after any pause that lasted `until` a later time.
fn first_run(
    line: &CrontabJob,
    added: SystemTime,
    until: Option<SystemTime>,
    now: SystemTime,
) -> Option<String> {
    let first_after = |time: SystemTime| {
        let time = until.map_or(time, |it| it.max(time));
        line.cron.next_after(time).ok()
    };
    if first_after(added).is_some_and(|it| it.is_past_deadline(now)) {
        return None;
    }
    // The runner also starts a line that is added within its occurrence's own minute.
    let started = [added - Duration::from_secs(60), added].map(first_after);
    let due = (started.into_iter().flatten()).find(|it| it.at <= now && !it.is_past_deadline(now));
    Some(match due {
        Some(due) => format!(
            "its first run has been due since {}; its runner may be stopped, or waiting for a lock",
            line.cron.local_time(due.at)
        ),
        None => "its first run is not due yet".into(),
    })
}

fn no_jobs(prefix: Option<&str>, store: &Store) -> String {
    let which = prefix.map_or_else(String::new, |it| format!(" that begins with {}", word(it)));
    format!("no job{which} has a record in {store}\n")
}

fn listing(jobs: &[JobRecord], is_verbose: bool) -> String {
    let has_cron = jobs.iter().any(|it| it.cron.is_some());
    let rows: Vec<_> = jobs.iter().map(|job| row(job, is_verbose)).collect();
    table("", head(has_cron), &rows)
}

pub(super) const fn head(has_cron: bool) -> [&'static str; 12] {
    [
        "NAME",
        if has_cron { "SCHEDULE" } else { "PERIOD" },
        "STATE",
        "STARTED",
        "DURATION",
        "HOST",
        "LAST SUCCESS",
        "DUE",
        "MISSED",
        "FENCING TOKEN",
        "SKIPPED",
        "PAUSED",
    ]
}

/// Warns of the jobs that a listing leaves out because their records are `damaged`.
pub(super) fn warn_of_damage(damaged: &[String], reporter: &Reporter) {
    for name in damaged {
        let message = format!("the record of {} is damaged", word(name));
        reporter.say_hinted(Level::Warning, &message, Some(&repair(name)));
    }
}

/// Reports an error that concerns only the record of `name`, and passes on any other.
fn report_damage(name: &str, error: Error, reporter: &Reporter) -> Result<String, Problem> {
    if !matches!(error.kind(), ErrorKind::Invalid | ErrorKind::Protocol) {
        return Err(error.into());
    }
    let problem = Problem::from(error);
    let hint = problem.hint.clone().unwrap_or_else(|| repair(name));
    reporter.problem(&problem.hint(hint));
    Ok(name.into())
}

pub(super) fn repair(name: &str) -> String {
    let lock = word(&format!("leasehold-job.{}", JobRecord::listed_name(name)));
    format!("delete the lock {lock} with the store's own tools; the next run writes a new record")
}

pub(super) fn row(job: &JobRecord, verbose: bool) -> [String; 12] {
    let (run, success) = (&job.last_run, job.last_success.as_ref());
    [
        word(&job.name),
        records::schedule(job),
        records::summary(job),
        records::relative(job, run.started_at),
        run.duration.map_or_else(|| "-".into(), duration::show),
        escape(&run.host) + if run.manual { " (by hand)" } else { "" },
        success.map_or_else(|| "-".into(), |it| records::relative(job, it.started_at)),
        records::relative(job, job.due_at),
        records::last_miss(job).unwrap_or_default(),
        if verbose {
            run.fencing_token.to_string()
        } else {
            String::new()
        },
        records::last_skip(job).unwrap_or_default(),
        job.pause.as_ref().map(records::pause).unwrap_or_default(),
    ]
}

async fn forget(
    client: &Client,
    store: &Store,
    names: &[String],
    global: &Global,
    reporter: &Reporter,
) -> Result<Exit, Problem> {
    let (mut missing, mut damaged) = (Vec::new(), Vec::new());
    for name in names {
        match client.forget_job(name).await {
            Ok(true) => {}
            Ok(false) => {
                let message = format!("{} has no record in {store}", word(name));
                reporter.say(Level::Note, message);
                missing.push(name);
            }
            Err(error) => damaged.push(report_damage(name, error, reporter)?),
        }
        if let Ok(Some(pause)) = client.job_pause(name).await {
            let message = format!("{} stays paused {}", word(name), records::pause(&pause));
            let hint = with_name("to end that, use leasehold jobs --resume NAME", name);
            reporter.say_hinted(Level::Note, &message, Some(&hint));
        }
    }
    if global.json {
        output::json(Map::from_iter([
            ("missing".into(), json!(missing)),
            ("damaged".into(), json!(damaged)),
        ]))?;
    }
    Ok(if !damaged.is_empty() {
        Exit::ERROR
    } else if missing.is_empty() {
        Exit::YES
    } else {
        Exit::NO
    })
}
