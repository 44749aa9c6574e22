//! Changes many jobs, for `jobs --pause`, `--resume` and `--ack`. One that is refused does not stop
//! the others.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use leasehold::ErrorKind;

use super::crontab::{CrontabJob, CrontabJobs};
use crate::{
    cli::Jobs,
    concurrent::AT_ONCE,
    exit::{Exit, Problem},
    output::{Reporter, word},
};

/// What came of all changes, in the order of the jobs.
pub(super) struct Changes<R> {
    pub(super) reports: Vec<R>,
    pub(super) unchanged: Vec<String>,
    /// Whether an error was reported.
    has_errors: bool,
    /// Why the remaining jobs were left out.
    pub(super) outage: Option<Problem>,
}

/// Applies `change` to each of `names`, and calls `explain` for one that has nothing to change. It fails
/// if the store was unavailable from the start.
pub(super) async fn change_all<
    'a,
    R: Send,
    F: Future<Output = Result<Option<R>, Problem>> + Send,
>(
    names: &'a [String],
    change: impl Fn(&'a str) -> F + Send,
    explain: impl Fn(&str) + Send,
    reporter: &Reporter,
) -> Result<Changes<R>, Problem> {
    let mut reports = Vec::new();
    let mut unchanged = Vec::new();
    let (mut outage, mut has_errors, mut was_silent) = (None, false, false);
    // A change is not cancel safe, so each batch runs to its end.
    for batch in names.chunks(AT_ONCE) {
        if outage.is_some() {
            unchanged.extend_from_slice(batch);
            continue;
        }
        let changes = Vec::from_iter(batch.iter().map(|it| change(it)));
        let results = join_all(changes).await;
        // One lost reply is no outage, but a store that hangs would cost a timeout for each batch.
        let is_silent = (results.iter()).all(|it| {
            it.as_ref()
                .is_err_and(|it| it.kind() == ErrorKind::Ambiguous)
        });
        let is_repeat = std::mem::replace(&mut was_silent, is_silent) && is_silent;
        for (name, result) in batch.iter().zip(results) {
            let kind = result.as_ref().err().map(Problem::kind);
            match result {
                Ok(Some(report)) => {
                    reports.push(report);
                    continue;
                }
                Ok(None) => explain(name),
                Err(problem) if kind == Some(ErrorKind::Unavailable) || is_repeat => {
                    outage.get_or_insert(problem);
                }
                Err(problem) => {
                    reporter.problem(&problem);
                    has_errors = true;
                }
            }
            unchanged.push(name.clone());
        }
    }
    match outage {
        Some(problem) if problem.kind() == ErrorKind::Unavailable && reports.is_empty() => {
            Err(problem)
        }
        outage => Ok(Changes {
            reports,
            unchanged,
            has_errors,
            outage,
        }),
    }
}

impl<R> Changes<R> {
    /// Reports an outage, and otherwise gives the exit status.
    pub(super) fn exit(
        self,
        args: &Jobs,
        has_failed: bool,
        reporter: &Reporter,
    ) -> Result<Exit, Problem> {
        if let Some(problem) = self.outage {
            reporter.problem(&problem);
            let message = format!("these jobs may be unchanged: {}", list(&self.unchanged));
            return Err(Problem::usage(message).hint("repeat the command when the store is back"));
        }
        // Only a job that is named must have changed. A deploy may have added a line to the crontab.
        let is_done =
            !self.reports.is_empty() && (self.unchanged.is_empty() || args.names.is_empty());
        Ok(if has_failed || self.has_errors {
            Exit::ERROR
        } else if is_done {
            Exit::YES
        } else {
            Exit::NO
        })
    }
}

/// The jobs that the arguments or the crontab name; `None` for a prefix.
pub(super) fn named(args: &Jobs, crontab: Option<&CrontabJobs>) -> Option<Vec<String>> {
    if let Some(crontab) = crontab.filter(|_| args.names.is_empty()) {
        return Some(crontab.jobs.iter().map(|it| it.name.clone()).collect());
    }
    // Two changes of one job must not run at once.
    let (mut names, mut seen) = (args.names.clone(), BTreeSet::new());
    names.retain(|it| seen.insert(it.clone()));
    args.name_prefix.is_none().then_some(names)
}

/// The line of the job `name`, if there is a `crontab`.
pub(super) fn line_of<'a>(
    crontab: Option<&'a CrontabJobs>,
    name: &str,
) -> Result<Option<&'a CrontabJob>, Problem> {
    let not_in_file = || {
        Problem::usage(format!("the crontab has no valid job {}", word(name)))
            .hint("leasehold crontab check FILE lists its jobs")
    };
    crontab
        .map(|it| it.job(name).ok_or_else(not_in_file))
        .transpose()
}

pub(super) fn list(names: &[String]) -> String {
    Vec::from_iter(names.iter().map(|it| word(it))).join(", ")
}
