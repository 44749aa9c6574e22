//! `leasehold jobs [NAME]...`

use futures_util::TryStreamExt;
use leasehold::{Client, Error, ErrorKind, JobRecord};
use serde_json::{Map, Value, json};

use super::{ack, crontab::CrontabJobs, history, lookup::Found, pause, table::table};
use crate::{
    cli::{Global, Jobs},
    concurrent::in_order,
    duration,
    exit::{Exit, Problem},
    output::{self, Level, Reporter, escape, with_name, word},
    records,
    store::Store,
};

/// Shows, checks, acknowledges or deletes job records, or changes a pause.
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
    if args.crontab.is_some() && !args.names.is_empty() && !changes_pause && !args.ack {
        let message = "--crontab takes names only with --pause, --resume or --ack";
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
    if args.ack {
        let change = ack::run(args, crontab.as_ref(), (&client, &store), global, reporter);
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

impl Found {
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
            text += &records::pause_line(name, pause);
        }
        for (name, miss) in &self.unconfirmed {
            let why = records::unconfirmed_miss(name, *miss);
            let state = records::absence(&leasehold::JobAbsence::Unconfirmed(*miss));
            text += &format!("{}: {state}: {why}\n", word(name));
        }
        for (name, _) in &self.missing {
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
        let missing = self.missing.iter().map(|it| it.0.as_str());
        object.insert("missing".into(), missing.collect());
        let unconfirmed = self.unconfirmed.iter().map(|it| it.0.as_str());
        object.insert("unconfirmed".into(), unconfirmed.collect());
        object.insert("pending".into(), pending.collect());
        object.insert("damaged".into(), json!(self.damaged));
        object
    }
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
pub(super) fn report_damage(
    name: &str,
    error: Error,
    reporter: &Reporter,
) -> Result<String, Problem> {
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
