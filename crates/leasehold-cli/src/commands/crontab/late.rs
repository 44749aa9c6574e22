//! Finds the occurrences that may start after their own minute, over one connection.

use std::{process::Command, time::SystemTime};

use futures_util::StreamExt;
use leasehold::{Cron, ErrorKind};

use super::file::{Job, Options};
use crate::{
    cli::{Global, Run},
    concurrent::in_order,
    exit::{Exit, Problem},
    output::{self, Level, Reporter},
    store::Store,
};

/// What the process prints for a job that may start. It prints one byte for each job, in order.
pub(super) const DUE: u8 = b'1';

/// Completes `command` to the question about `jobs`.
pub(super) fn prepare<'a>(command: &mut Command, jobs: impl Iterator<Item = &'a Job>) {
    command.args(jobs.map(|it| serde_json::json!(it.arguments).to_string()));
}

/// One of the arguments that [`prepare`] has added.
pub(super) fn parse(job: &str, options: &mut Options) -> Result<(Run, Cron), Problem> {
    let arguments: Vec<String> = serde_json::from_str(job).unwrap_or_default();
    options.parse(&arguments)
}

/// Whether the store would let the `occurrence` of `run` start late, once nothing blocks it.
pub(super) async fn may_follow(
    run: &Run,
    cron: Cron,
    occurrence: SystemTime,
    global: &Global,
) -> Result<bool, Problem> {
    let client = Store::find(global)?.connect().await?;
    let retries = run.schedule.retry_failed;
    let job = client.lock(&run.name).cron(cron).with_retry_failed(retries);
    let record = client.job(&run.name).await?;
    let is_unconfirmed = Some(occurrence) < record.and_then(|it| it.lost_before);
    Ok((retries || !is_unconfirmed) && job.is_due().await?)
}

/// A failure is only logged: the calls in an occurrence's own minute report what is wrong.
pub(super) async fn run(
    jobs: &[String],
    global: &Global,
    reporter: &Reporter,
) -> Result<Exit, Problem> {
    let answer = async {
        let client = Store::find(global)?.connect().await?;
        let mut options = Options::new();
        let mut questions = Vec::new();
        for job in jobs {
            let (run, cron) = parse(job, &mut options)?;
            let job = client.lock(&run.name).cron(cron);
            let job = job.with_retry_failed(run.schedule.retry_failed);
            questions.push(async move { job.is_due().await });
        }
        let mut answers = in_order(questions);
        while let Some(answer) = answers.next().await {
            let is_due = match answer {
                Ok(is_due) => is_due,
                Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error.into()),
                // Such as one damaged record.
                Err(error) => {
                    reporter.say(Level::Info, error.to_string());
                    false
                }
            };
            output::bytes(&[if is_due { DUE } else { b'0' }])?;
        }
        Ok::<_, Problem>(())
    };
    if let Err(problem) = Box::pin(answer).await {
        reporter.say(
            Level::Info,
            format!("cannot look for late occurrences: {problem}"),
        );
    }
    Ok(Exit::YES)
}
