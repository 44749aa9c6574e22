//! Tries the store once, so that a wrong address or password shows before the first job is due.
//! It also tells the store since when the file has had each job, for the monitor.

use std::{
    process::Command,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures_util::TryStreamExt;

use super::file::Crontab;
use crate::{
    cli::{CrontabProbe, Global},
    commands::show::millis,
    concurrent::in_order,
    exit::{Exit, Problem},
    output::{Level, Reporter},
    store::Store,
};

/// Completes `command` to the probe for a `crontab` that was `modified` then.
pub(super) fn prepare(command: &mut Command, crontab: &Crontab, modified: SystemTime) {
    let modified = modified.duration_since(UNIX_EPOCH).unwrap_or_default();
    command.arg(format!("--modified={}", millis(modified)));
    command.args((crontab.jobs.first()).map(|it| format!("--name={}", it.run.name)));
    command.arg("--");
    for job in crontab.jobs.iter().filter(|it| !it.run.schedule.no_record) {
        command.arg(&job.run.name).arg(job.cron.to_string());
    }
}

/// A failure is only a warning, because the store may be back in time for the jobs.
pub(super) async fn run(
    args: &CrontabProbe,
    global: &Global,
    reporter: &Reporter,
) -> Result<Exit, Problem> {
    let store = Store::find(global)?;
    let probe = async {
        let client = store.connect().await?;
        if let Some(name) = &args.name {
            client.inspect(name).await?;
        }
        let modified = UNIX_EPOCH + Duration::from_millis(args.modified);
        let jobs = args.schedules.as_chunks().0.iter();
        let ages = jobs.map(|[name, cron]| client.job_scheduled_since(name, cron, modified, true));
        in_order(ages).try_collect::<Vec<_>>().await?;
        Ok::<_, Problem>(())
    };
    match Box::pin(probe).await {
        Ok(()) => reporter.say(Level::Info, format!("{store} is available")),
        Err(problem) => {
            let message =
                format!("cannot use the store: {problem}; each job will try again when it is due");
            reporter.say_hinted(Level::Warning, &message, problem.hint.as_deref());
        }
    }
    Ok(Exit::YES)
}
