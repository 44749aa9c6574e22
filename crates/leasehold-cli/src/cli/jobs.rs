//! The options that concern periodic jobs.

use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime},
};

use clap::{ArgGroup, Args};
use leasehold::{Cron, JobRecord};

use crate::{check, commands::crontab::Notifier, duration, exit::Problem};

#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Scheduled jobs")]
#[command(group = ArgGroup::new("job")
    .conflicts_with_all(["at_least", "shared", "permits", "or", "no_wait"]))]
pub(crate) struct Schedule {
    /// Run each occurrence of this schedule, such as '0 6 * * 1-5' or @daily, on only one host; the
    /// others exit with status 0, silently unless on a terminal
    #[arg(long, value_name = "EXPR", group = "job")]
    cron: Option<String>,
    /// Required with --cron: the schedule's time zone, such as Europe/Berlin or UTC
    #[arg(
        long,
        value_name = "ZONE",
        requires = "cron",
        conflicts_with = "once_per"
    )]
    timezone: Option<String>,
    /// With --cron: how long after an occurrence a late call still runs it [default: 1h, or half the
    /// time to the next occurrence if that is less]
    #[arg(long, value_name = "DUR", value_parser = duration::parse)]
    #[arg(requires = "cron", conflicts_with = "once_per")]
    deadline: Option<Duration>,
    /// With --cron: exit with 0 if an earlier run or the holder of an --also lock is still at work;
    /// this does not count as a missed run
    #[arg(long, requires = "cron", conflicts_with = "once_per")]
    pub(crate) skip_if_busy: bool,
    /// With --cron: release the lock before the command starts, so that runs can overlap; each
    /// occurrence still starts at most once
    #[arg(long, requires = "cron")]
    #[arg(conflicts_with_all = ["once_per", "also", "retry_failed", "skip_if_busy", "on_lost"])]
    pub(crate) allow_overlap: bool,
    /// Like --cron, for a fixed period such as 1h or 7d
    #[arg(long, value_name = "PERIOD", value_parser = check::period, group = "job")]
    #[arg(conflicts_with_all = ["also", "wait"])]
    pub(crate) once_per: Option<Duration>,
    /// With --once-per: for interval timers that start at different times on each host; runs start
    /// at least one full period apart
    #[arg(long, requires = "once_per", conflicts_with = "cron")]
    pub(crate) unaligned: bool,
    /// For a job: a failed or crashed run does not use up its occurrence or period, so a retry runs
    #[arg(long, requires = "job")]
    pub(crate) retry_failed: bool,
    /// For a job: run it by hand, even if it has run, and without using up the next scheduled run;
    /// status 124 if its lock is still held, even with --wait or --skip-if-busy
    #[arg(long, requires = "job")]
    pub(crate) now: bool,
    /// For a job: leave no record for `leasehold jobs`
    #[arg(long, requires = "job")]
    pub(crate) no_record: bool,
    /// For a job: how late a run may be before `leasehold jobs` reports it [default: the deadline
    /// plus the tolerated clock skew, or a tenth of the period]
    #[arg(long, value_name = "DUR", value_parser = duration::parse)]
    #[arg(requires = "job", conflicts_with = "no_record")]
    pub(crate) overdue_after: Option<Duration>,
    /// For a crontab's line: its command, and whether it skips without waiting.
    #[arg(skip)]
    pub(crate) line: Option<(String, bool)>,
    /// For a line of the foreground runner, whose output is a log and not mail.
    #[arg(skip)]
    pub(crate) logs_busy_skips: bool,
    /// For a line that is called after its occurrence's own minute.
    #[arg(skip)]
    pub(crate) is_late_start: bool,
    /// For a crontab's line: the connection to its runner.
    #[arg(skip)]
    pub(crate) notifier: Option<Arc<Notifier>>,
}

impl Schedule {
    pub(crate) fn cron(&self) -> Result<Option<Cron>, Problem> {
        let parse = |it| parse_cron(it, self.timezone.as_deref(), self.deadline);
        self.cron.as_deref().map(parse).transpose()
    }
}

#[derive(Args, Debug)]
pub(crate) struct Preview {
    /// Five fields or an alias, in quotes: '0 6 * * 1-5' or @daily
    #[arg(value_name = "EXPR")]
    cron: String,
    /// Required: the schedule's time zone, such as Europe/Berlin or UTC
    #[arg(long, value_name = "ZONE")]
    timezone: Option<String>,
    /// As for `leasehold run`
    #[arg(long, value_name = "DUR", value_parser = duration::parse)]
    deadline: Option<Duration>,
    /// How many occurrences to print
    #[arg(short = 'n', long, value_name = "N", default_value = "5")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) count: u32,
    /// Begin after this date or time in UTC: 2027-03-28 or 2027-03-28T00:30:00Z [default: now]
    #[arg(long, value_name = "TIME", value_parser = check::time)]
    pub(crate) after: Option<SystemTime>,
}

impl Preview {
    pub(crate) fn cron(&self) -> Result<Cron, Problem> {
        parse_cron(&self.cron, self.timezone.as_deref(), self.deadline)
    }
}

fn parse_cron(
    expression: &str,
    timezone: Option<&str>,
    deadline: Option<Duration>,
) -> Result<Cron, Problem> {
    let timezone = timezone.ok_or_else(|| {
        Problem::usage("a cron schedule needs a time zone, so that all hosts agree on it").hint(
            "add the zone of your hosts' cron, such as --timezone Europe/Berlin or --timezone UTC",
        )
    })?;
    let cron = Cron::new(expression, timezone)?;
    Ok(deadline.into_iter().try_fold(cron, Cron::with_deadline)?)
}

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("selection").args(["names", "name_prefix", "crontab"]).multiple(true))]
#[command(group = ArgGroup::new("change")
    .requires("selection")
    .conflicts_with_all(["check", "forget"]))]
pub(crate) struct Jobs {
    /// Only these jobs [default: all that have a record]
    #[arg(value_name = "NAME", value_parser = check::name)]
    pub(crate) names: Vec<String>,
    /// Only jobs that have a record or are paused, and whose names begin with this; --pause needs
    /// the record
    #[arg(long, value_name = "PREFIX", conflicts_with = "names")]
    pub(crate) name_prefix: Option<String>,
    /// Only the jobs of this crontab, in its store; --pause also covers lines that have never run
    #[arg(long, value_name = "FILE", conflicts_with_all = ["name_prefix", "forget"])]
    pub(crate) crontab: Option<PathBuf>,
    /// Exit with 1 if a job failed, was terminated, crashed, is overdue, is unconfirmed or has just
    /// missed an occurrence, if a named job has no record and is not paused, or if there is no job
    /// to check
    #[arg(long)]
    pub(crate) check: bool,
    /// Also show each job's last twenty runs, and the misses between them
    #[arg(long, conflicts_with_all = ["forget", "change", "length"])]
    pub(crate) history: bool,
    #[command(flatten)]
    pub(crate) overdue: Overdue,
    /// Delete the records of the named jobs, after retiring them
    #[arg(long, requires = "names", conflicts_with_all = ["check", "overdue_after"])]
    pub(crate) forget: bool,
    /// Skip these cron jobs, unless they are run with --now
    #[arg(
        long,
        group = "change",
        requires = "length",
        conflicts_with = "overdue_after"
    )]
    pub(crate) pause: bool,
    /// With --pause: for how long, such as 2h or 14d
    #[arg(long = "for", value_name = "DUR", value_parser = duration::parse, requires = "pause")]
    #[arg(conflicts_with_all = ["check", "forget", "overdue_after", "resume", "ack"])]
    pub(crate) length: Option<Duration>,
    /// End the pause of these jobs
    #[arg(long, group = "change", conflicts_with = "overdue_after")]
    pub(crate) resume: bool,
    /// Acknowledge the failed, missed and unconfirmed runs of these jobs, so that --check passes
    /// until something new happens; it runs nothing
    #[arg(long, group = "change")]
    pub(crate) ack: bool,
}

#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Overdue {
    /// How late a run may be before its job is overdue, for all jobs [default: each job's own; see
    /// `leasehold run --help`]
    #[arg(long, value_name = "DUR", value_parser = duration::parse)]
    pub(crate) overdue_after: Option<Duration>,
}

impl Overdue {
    pub(crate) fn apply(self, job: &mut JobRecord) {
        if let Some(allowance) = self.overdue_after {
            job.set_overdue_after(allowance);
        }
    }
}
