//! The directory in which a line's command starts.
//!
//! Cron uses the user's home directory, so a relative path means another file anywhere else. A file
//! without `HOME` still runs in the runner's directory, because containers rely on that.

use std::{env::home_dir, fs, path::Path};

use nix::unistd::User;

use super::file::{Crontab, Finding, Job};
use crate::{
    env,
    exit::Problem,
    output::{escape, word},
};

/// The home directory of `user`, or else of whoever runs this program.
pub(super) fn of(user: Option<&str>) -> Option<String> {
    let home = match user {
        Some(name) => User::from_name(name).ok()??.dir,
        None => home_dir()?,
    };
    home.to_str().filter(|_| home.is_absolute()).map(Into::into)
}

/// The error for the first job that has no `HOME`.
pub(super) fn find_missing(crontab: &Crontab) -> Option<Finding> {
    let job = crontab.jobs.first()?;
    let (line, problem) = (job.line, missing(crontab, job)?);
    Some(Finding { line, problem })
}

/// Refuses a manual run that would start wherever the operator happens to be.
pub(super) fn require_for_manual_run(crontab: &Crontab, job: &Job) -> Result<(), Problem> {
    let home = of(None).and_then(|it| fs::canonicalize(it).ok());
    let is_at_home = home.is_some() && home == fs::canonicalize(".").ok();
    missing(crontab, job)
        .filter(|_| !is_at_home)
        .map_or(Ok(()), Err)
}

/// Refuses the `HOME` that the runner has passed to this call, if the command cannot start there.
pub(super) fn require_directory() -> Result<(), Problem> {
    match env::get(env::wrapped(env::HOME.as_ref())) {
        Some(home) if !Path::new(&home).is_dir() => {
            let home = word(&home.to_string_lossy());
            let message =
                format!("the job cannot start in its HOME, because {home} is no directory");
            Err(Problem::usage(message).hint("create it, or change HOME in the crontab"))
        }
        _ => Ok(()),
    }
}

fn missing(crontab: &Crontab, job: &Job) -> Option<Problem> {
    if crontab.value_of(job, env::HOME).is_some() {
        return None;
    }
    let user = crontab.settings.iter().find(|it| it.name == env::USER);
    let user = user.and_then(|it| it.value.to_str());
    let home = of(user).unwrap_or_else(|| format!("/home/{}", user.unwrap_or("USER")));
    let message = "the job has no HOME, so it starts in the runner's directory, unlike under cron";
    Some(Problem::usage(message).hint(format!(
        "add the line HOME={} above the first job, or name the directory that the jobs need",
        escape(&home)
    )))
}
