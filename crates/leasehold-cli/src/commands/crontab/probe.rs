//! Tries the store, so that a wrong address or password shows before the first job is due.
//!
//! It also tells monitors what only a runner knows: since when the file has had each job, that a line
//! has a new schedule, and that the store has been emptied since the last probe.

use std::{
    process::Command,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures_util::TryStreamExt;
use leasehold::{Client, Cron, Error, OncePer};
use serde_json::json;

use super::{
    file::{Crontab, Options},
    late,
};
use crate::{
    cli::{CrontabProbe, Global, Run},
    concurrent::in_order,
    exit::{Exit, Problem},
    output::{self, Level, Reporter, escape},
    store::Store,
    time,
};

/// A job's name, the witness beside it, and when that was seen, in milliseconds since 1970.
type Memory = (String, String, u64);

/// Completes `command` to the probe for a `crontab` that was `modified` then.
pub(super) fn prepare(command: &mut Command, crontab: &Crontab, modified: SystemTime) {
    command.arg(format!("--modified={}", since_1970(modified)));
    command.args((crontab.jobs.first()).map(|it| format!("--name={}", it.run.name)));
    command.arg("--");
    late::prepare(
        command,
        crontab.jobs.iter().filter(|it| !it.run.schedule.no_record),
    );
}

/// A failure is only a warning, because the store may be back in time for the jobs.
pub(super) async fn run(
    args: &CrontabProbe,
    global: &Global,
    reporter: &Reporter,
) -> Result<Exit, Problem> {
    if args.foreground {
        output::keep_log();
    }
    let store = Store::find(global)?;
    let probe = async {
        let client = store.connect().await?;
        if let Some(name) = args.name.as_ref().filter(|_| !args.announced) {
            client.inspect(name).await?;
        }
        if args.foreground
            && args.memory.is_none()
            && let Some(risk) = client.restart_risk().await
        {
            reporter.say(Level::Warning, escape(&risk.to_string()));
        }
        let has_lost = report_loss(args, &client, reporter).await?;
        if has_lost || !args.announced {
            announce(args, &client, reporter).await?;
        }
        if let Some(name) = args.name.as_ref().filter(|_| args.foreground) {
            let seen = since_1970(time::now());
            let witnesses = unless_refused(client.job_witnesses(name).await, reporter)?;
            let known = memory(args).filter(|it| it.0 == *name && !has_lost);
            let witness = match (witnesses, known) {
                // The store was emptied just now, which the next probe must still see.
                (Some(all), Some(known)) if !all.contains(&known.1) => return Ok(()),
                (Some(all), _) => unless_refused(all.choose().await, reporter)?,
                (None, _) => None,
            };
            let memory = json!(witness.map(|it| (name, it, seen)));
            output::bytes(memory.to_string().as_bytes())?;
        }
        Ok::<_, Problem>(())
    };
    let level = |level| if args.again { Level::Debug } else { level };
    match Box::pin(probe).await {
        Ok(()) => reporter.say(level(Level::Info), format!("{store} is available")),
        Err(problem) => {
            let message =
                format!("cannot use the store: {problem}; each job will try again when it is due");
            reporter.say_hinted(level(Level::Warning), &message, problem.hint.as_deref());
        }
    }
    Ok(Exit::YES)
}

/// Marks the jobs as unconfirmed if the witness of the last probe is gone, and returns whether it is.
async fn report_loss(
    args: &CrontabProbe,
    client: &Client,
    reporter: &Reporter,
) -> Result<bool, Problem> {
    let Some((name, witness, seen)) = memory(args) else {
        return Ok(false);
    };
    let witnesses = unless_refused(client.job_witnesses(&name).await, reporter)?;
    if witnesses.is_none_or(|it| it.contains(&witness)) {
        return Ok(false);
    }
    let seen = UNIX_EPOCH + Duration::from_millis(seen);
    let report = |(run, cron): (Run, Cron)| async move {
        unless_refused(job(client, &run, cron).report_loss(seen).await, reporter)
    };
    let reports = in_order(lines(args)?.into_iter().map(report));
    reports.try_collect::<Vec<_>>().await?;
    let message = "the store has lost data, so the jobs whose records are gone are unconfirmed";
    reporter.say_hinted(Level::Warning, message, Some("leasehold jobs lists them"));
    Ok(true)
}

/// Stores the age and the schedule of each line.
async fn announce(
    args: &CrontabProbe,
    client: &Client,
    reporter: &Reporter,
) -> Result<(), Problem> {
    let modified = UNIX_EPOCH + Duration::from_millis(args.modified);
    let announce = |(run, cron): (Run, Cron)| async move {
        let schedule = cron.to_string();
        (client.job_scheduled_since(&run.name, &schedule, modified, true)).await?;
        unless_refused(
            job(client, &run, cron).announce_schedule(modified).await,
            reporter,
        )
    };
    let announcements = in_order(lines(args)?.into_iter().map(announce));
    Ok(announcements.try_collect::<Vec<_>>().await.map(drop)?)
}

fn memory(args: &CrontabProbe) -> Option<Memory> {
    serde_json::from_str(args.memory.as_deref()?).ok()
}

fn lines(args: &CrontabProbe) -> Result<Vec<(Run, Cron)>, Problem> {
    let mut options = Options::new();
    (args.jobs.iter().map(|it| late::parse(it, &mut options))).collect()
}

fn job(client: &Client, run: &Run, cron: Cron) -> OncePer {
    let job = client.lock(&run.name).cron(cron);
    (run.schedule.overdue_after.into_iter()).fold(job, OncePer::with_overdue_after)
}

/// A damaged record or a missing permission concerns one job, and a later probe would not change it.
fn unless_refused<T>(result: Result<T, Error>, reporter: &Reporter) -> Result<Option<T>, Error> {
    match result {
        Err(error) if !error.is_retryable() => {
            reporter.say(Level::Info, error.to_string());
            Ok(None)
        }
        result => result.map(Some),
    }
}

fn since_1970(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    since.as_millis().try_into().unwrap_or(u64::MAX)
}
