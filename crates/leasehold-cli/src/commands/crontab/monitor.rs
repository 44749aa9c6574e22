//! The jobs that `leasehold jobs --crontab FILE` shows, checks and pauses.

use std::{os::unix::process::CommandExt, path::Path, time::SystemTime};

use leasehold::{Client, Cron, Error};

use super::{
    file::{self, Crontab, Finding},
    mistakes,
    settings::Settings,
};
use crate::{
    cli::Global,
    env,
    exit::Problem,
    output::{Level, Reporter},
};

pub(crate) struct CrontabJobs {
    /// The valid lines, in the file's order.
    pub(crate) jobs: Vec<CrontabJob>,
    /// Some lines are invalid, and so never run.
    pub(crate) has_errors: bool,
    mistakes: Vec<Finding>,
    source: String,
}

pub(crate) struct CrontabJob {
    pub(crate) name: String,
    pub(crate) cron: Cron,
    pub(crate) keeps_record: bool,
    pub(crate) allows_overlap: bool,
    /// When its file was last changed.
    modified: SystemTime,
}

impl CrontabJob {
    /// Since when a file has had this job with its schedule, which need not have run before then.
    /// With `remember`, the store keeps that time, so that a copy of the file does not change it.
    pub(crate) async fn since(&self, client: &Client, remember: bool) -> Result<SystemTime, Error> {
        let schedule = self.cron.to_string();
        let since = client.job_scheduled_since(&self.name, &schedule, self.modified, remember);
        since.await
    }
}

impl CrontabJobs {
    /// The library reads some settings from the environment, so this process starts again with
    /// the file's, unless it has them.
    pub(crate) fn load(path: &Path, global: &Global, reporter: &Reporter) -> Result<Self, Problem> {
        file::require_regular(path)?;
        let (text, modified) = file::read(path)?;
        let crontab = Crontab::parse(&text)?;
        let settings = Settings::of(&crontab, global)?;
        settings.require_store()?;
        settings.require_password()?;
        if !settings.are_inherited() {
            let arguments = std::env::args_os().skip(1);
            let url = global.url.iter().map(|it| (env::URL_OPTION, it));
            let error = settings
                .program()
                .map_or_else(|it| it, |mut it| it.args(arguments).envs(url).exec());
            return Err(Problem::usage(format!("cannot start a process: {error}")));
        }
        let (source, mistakes) = (path.to_string_lossy(), mistakes::find(&crontab));
        crontab.report_errors(&source, reporter);
        let jobs = crontab.jobs.into_iter().map(|job| CrontabJob {
            keeps_record: !job.run.schedule.no_record,
            allows_overlap: job.run.schedule.allow_overlap,
            name: job.run.name,
            cron: job.cron,
            modified,
        });
        Ok(Self {
            jobs: jobs.collect(),
            has_errors: !crontab.errors.is_empty(),
            mistakes,
            source: source.into(),
        })
    }

    /// Reports the lines that make a job's record misleading, and returns whether the file is sound.
    pub(crate) fn check(&self, reporter: &Reporter) -> bool {
        for mistake in &self.mistakes {
            mistake.report(Level::Error, &self.source, reporter);
        }
        !self.has_errors && self.mistakes.is_empty()
    }

    pub(crate) fn job(&self, name: &str) -> Option<&CrontabJob> {
        self.jobs.iter().find(|it| it.name == name)
    }
}
