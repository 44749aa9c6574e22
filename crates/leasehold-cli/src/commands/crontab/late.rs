//! Finds the occurrences that may start after their own minute, over one connection.
//!
//! A missing marker alone does not show that nobody has run an occurrence: cron may have, before the
//! import; the schedule may be new; the store may have been emptied. So a late start also needs the
//! record of an earlier run on the same schedule.

use std::process::Command;

use leasehold::{Client, Cron, Error, ErrorKind, JobOutcome, JobRecord};

use super::file::{Job, Options};
use crate::{
    cli::Global,
    exit::{Exit, Problem},
    output::{self, Level, Talk},
    store::Store,
    time,
};

/// What the process prints for a job that may start. It prints one byte for each job, in order.
pub(super) const DUE: u8 = b'1';

/// Completes `command` to the question about `jobs`.
pub(super) fn prepare<'a>(command: &mut Command, jobs: impl Iterator<Item = &'a Job>) {
    command.args(jobs.map(|it| serde_json::json!(it.arguments).to_string()));
}

/// A failure is only logged: the calls in an occurrence's own minute report what is wrong.
pub(super) async fn run(jobs: &[String], global: &Global, talk: &Talk) -> Result<Exit, Problem> {
    let answer = async {
        let client = Store::find(global, talk)?.connect().await?;
        let mut options = Options::new();
        for job in jobs {
            let arguments: Vec<String> = serde_json::from_str(job).unwrap_or_default();
            let (run, cron) = options.parse(&arguments)?;
            let is_due = match may_start(&client, &run.name, cron, run.schedule.retry_failed).await
            {
                Ok(is_due) => is_due,
                Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error.into()),
                // Such as one damaged record.
                Err(error) => {
                    talk.say(Level::Info, error.to_string());
                    false
                }
            };
            output::bytes(&[if is_due { DUE } else { b'0' }])?;
        }
        Ok::<_, Problem>(())
    };
    if let Err(problem) = Box::pin(answer).await {
        talk.say(
            Level::Info,
            format!("cannot look for late occurrences: {problem}"),
        );
    }
    Ok(Exit::YES)
}

async fn may_start(
    client: &Client,
    name: &str,
    cron: Cron,
    retry_failed: bool,
) -> Result<bool, Error> {
    let (schedule, open) = (cron.to_string(), cron.occurrence_of_call(time::now())?);
    let job = client.lock(name).cron(cron).with_retry_failed(retry_failed);
    // The record comes second, so that a store which is emptied in between repeats nothing.
    if !job.is_due().await? {
        return Ok(false);
    }
    let record = client.job(name).await?;
    let Some(JobRecord { last_run, .. }) = record.filter(|it| it.cron == Some(schedule)) else {
        return Ok(false);
    };
    // A run that outlives an emptied store writes its record again, but not its marker.
    let is_earlier = last_run.started_at + open.skew < open.at;
    let is_retry = retry_failed && last_run.outcome != JobOutcome::Succeeded;
    Ok(!last_run.unstarted && (is_earlier || is_retry))
}
