//! The jobs that `leasehold jobs --crontab FILE` shows and checks.

use std::{os::unix::process::CommandExt, path::Path};

use super::{
    file::{self, Crontab},
    settings::Settings,
};
use crate::{cli::Global, exit::Problem, output::Talk, time};

pub(crate) struct Monitored {
    /// The jobs that keep a record.
    pub(crate) names: Vec<String>,
    /// Those that need not have run since the file was changed.
    pub(crate) new: Vec<String>,
    /// Some lines are invalid, and so never run.
    pub(crate) has_errors: bool,
}

impl Monitored {
    /// The library reads some settings from the environment, so this process starts again with
    /// the file's, unless it has them.
    pub(crate) fn load(path: &Path, global: &Global, talk: &Talk) -> Result<Self, Problem> {
        file::require_regular(path)?;
        let (text, modified) = file::read(path)?;
        let crontab = Crontab::parse(&text)?;
        let settings = Settings::of(&crontab, global)?;
        settings.require_store()?;
        if !settings.are_inherited() {
            let arguments = std::env::args_os().skip(1);
            let error = settings
                .program()
                .map_or_else(|it| it, |mut it| it.args(arguments).exec());
            return Err(Problem::usage(format!("cannot start a process: {error}")));
        }
        crontab.report_errors(&path.to_string_lossy(), talk);
        let recorded = crontab.jobs.iter().filter(|it| !it.run.schedule.no_record);
        let now = time::now();
        let new = recorded.clone().filter(|job| {
            let first = job.cron.next_after(modified);
            !first.is_ok_and(|it| it.is_past_deadline(now))
        });
        Ok(Self {
            new: new.map(|it| it.run.name.clone()).collect(),
            names: recorded.map(|it| it.run.name.clone()).collect(),
            has_errors: !crontab.errors.is_empty(),
        })
    }
}
