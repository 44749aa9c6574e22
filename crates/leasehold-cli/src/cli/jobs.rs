//! The options that concern periodic jobs.

use std::time::Duration;

use clap::Args;
use leasehold::JobRecord;

use crate::{check, duration};

#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct Schedule {
    /// Run on only one host per period, such as 1h or 7d; the others exit with status 0, silently
    /// unless on a terminal
    #[arg(long, value_name = "PERIOD", value_parser = check::period)]
    #[arg(conflicts_with_all = ["at_least", "shared", "permits", "also", "wait", "no_wait"])]
    pub(crate) once_per: Option<Duration>,
    /// With --once-per: a failed or crashed run does not use up its period, so a retry runs
    #[arg(long, requires = "once_per")]
    pub(crate) retry_failed: bool,
    /// With --once-per: for interval timers that start at different times on each host; runs start
    /// at least one full period apart
    #[arg(long, requires = "once_per")]
    pub(crate) unaligned: bool,
    /// With --once-per: run the job by hand, even if it has run in this period, and without using
    /// up the next; status 124 if its lock is still held
    #[arg(long, requires = "once_per")]
    pub(crate) now: bool,
    /// With --once-per: leave no record for `leasehold jobs`
    #[arg(long, requires = "once_per")]
    pub(crate) no_record: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Jobs {
    /// Only these jobs [default: all that have a record]
    #[arg(value_name = "NAME", value_parser = check::name)]
    pub(crate) names: Vec<String>,
    /// Exit with 1 if a job failed, was terminated, crashed or is overdue, or if a named job has no
    /// record
    #[arg(long)]
    pub(crate) check: bool,
    #[command(flatten)]
    pub(crate) overdue: Overdue,
    /// Delete the records of the named jobs, after retiring them
    #[arg(long, requires = "names", conflicts_with_all = ["check", "overdue_after"])]
    pub(crate) forget: bool,
}

#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Overdue {
    /// How late a run may be before its job is overdue [default: a tenth of the period; for short
    /// periods a minute, or half the period if that is less]
    #[arg(long, value_name = "DUR", value_parser = duration::parse)]
    overdue_after: Option<Duration>,
}

impl Overdue {
    pub(crate) fn apply(self, job: &mut JobRecord) {
        job.grace = self.overdue_after.unwrap_or(job.grace);
    }
}
