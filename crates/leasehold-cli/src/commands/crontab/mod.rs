//! `leasehold crontab`: the same crontab on every host, with each line run once.
//!
//! The [`runner`] is a clock without stored state or a connection. For each job that is due it
//! starts a [`call`], which is `leasehold run --cron`, so the library alone decides who runs. To find
//! the occurrences that may still start [`late`], it starts one process that asks the store, and
//! another is the [`probe`].

pub(crate) use self::{
    exec::{EXEC, exec},
    monitor::{CrontabJob, CrontabJobs},
    notice::{Notice, Notifier},
    pipelines::hides_failure,
};
use crate::{
    cli::{Crontab, CrontabAction, CrontabChild, Global},
    exit::{Exit, Problem},
    output::{self, Reporter},
};

mod advice;
mod call;
mod check;
mod children;
mod exec;
mod file;
mod home;
mod hook;
mod import;
mod invisible;
mod late;
mod mistakes;
mod monitor;
mod names;
mod notice;
mod peak;
mod pipelines;
mod probe;
mod queue;
mod relay;
mod runner;
mod settings;
mod shell;
mod syntax;
#[cfg(test)]
mod tests;
mod ttl;

pub(super) async fn run(
    args: &Crontab,
    global: &Global,
    reporter: &Reporter,
) -> Result<Exit, Problem> {
    match &args.action {
        CrontabAction::Import(args) => import::run(args, reporter),
        CrontabAction::Check { file } => check::run(file, global, reporter),
        CrontabAction::Run(args) => runner::run(args, global, reporter).await,
    }
}

pub(super) async fn run_child(
    args: CrontabChild,
    global: &Global,
    reporter: &Reporter,
) -> Result<Exit, Problem> {
    match args {
        CrontabChild::Call(args) => call::run(*args, global, reporter).await,
        CrontabChild::Late { foreground, jobs } => {
            foreground.then(output::keep_log);
            late::run(&jobs, global, reporter).await
        }
        CrontabChild::Probe(args) => probe::run(&args, global, reporter).await,
    }
}
