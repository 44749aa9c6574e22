//! The options of `leasehold crontab`.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use super::{Global, Run};

#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Crontab {
    #[command(subcommand)]
    pub(crate) action: CrontabAction,
}

const AFTER_HELP: &str = "\
Example, a crontab with a store, a time zone, a directory and one job:
  LEASEHOLD_URL=redis://locks.internal
  CRON_TZ=Europe/Berlin
  HOME=/home/app
  # leasehold: backup --max-hold 2h
  30 2 * * *  pg_dump --format=custom --file=/shared/app.dump app

Usual options after a job's name:
  --max-hold DUR   terminate a run that takes longer
  --deadline DUR   how late an occurrence may still start
  --also NAME      exclude the other lines that have the same --also
  --retry-failed   repeat a failed or crashed run until the deadline

If the last run is still going:
  by default       the next run waits for it, and fails at its deadline
  --skip-if-busy   the next run is skipped, as under flock -n
  --allow-overlap  the next run starts beside it, as under cron

Failures:
  A line LEASEHOLD_ON_FAILURE=COMMAND names a command to run when a job exits with a status
  other than 0, or cannot start. Unlike MAILTO, it does not react to output.";

#[derive(Debug, Subcommand)]
pub(crate) enum CrontabAction {
    /// Print a crontab with a name for each job, a time zone and HOME
    ///
    /// A line that ends in a pipe to a compressor, tee or logger gets pipefail. All else stays as it
    /// is. Notes on stderr say what needs a decision.
    ///
    /// Exit status: 0, 1 if a line must be corrected, 2 error.
    Import(CrontabImport),
    /// Report invalid and doubtful lines, and print each job's next run; needs no store
    ///
    /// Exit status: 0, 1 if a line must be corrected, 2 error.
    Check {
        /// The crontab, or - for stdin
        file: PathBuf,
    },
    /// Run each line of a crontab on one of the hosts that have the same file
    ///
    /// It stays in the foreground, logs each job's start, output and end, and rereads the file when
    /// that changes. TERM lets running jobs finish, and a second signal terminates them. Give your
    /// supervisor a stop timeout above the longest job: that of Docker and supervisord is 10s.
    ///
    /// Exit status: 0, with --once 1 if a job failed or an invalid line was reported; 2 error; with
    /// --now, that of `leasehold run --now`.
    Run(CrontabRun),
}

#[derive(Args, Debug)]
pub(crate) struct CrontabRun {
    /// The crontab
    pub(crate) file: PathBuf,
    /// Run what is due in this minute, print only the jobs' output and failures, and exit; for cron
    /// to call every minute
    #[arg(long)]
    pub(crate) once: bool,
    /// Run this job by hand, with its line's options and variables, and exit
    #[arg(long, value_name = "NAME", conflicts_with = "once")]
    pub(crate) now: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct CrontabImport {
    /// The crontab, or - for stdin
    #[arg(default_value = "-")]
    pub(crate) file: PathBuf,
    /// Required to add names: begin each with APP and a dot, so that several crontabs can share a
    /// store; '' adds nothing
    #[arg(long, value_name = "APP", value_parser = namespace)]
    pub(crate) namespace: Option<String>,
    /// The time zone of its schedules, such as Europe/Berlin or UTC [default: this host's]
    #[arg(long, value_name = "ZONE")]
    pub(crate) timezone: Option<String>,
    /// For a system crontab: keep this user's lines, and drop the column of users
    #[arg(long, value_name = "USER")]
    pub(crate) user: Option<String>,
}

/// It needs no quotes in a crontab, and leads to no name that Leasehold uses itself.
fn namespace(text: &str) -> Result<String, String> {
    let is_plain = |it: char| it.is_alphanumeric() || "._-".contains(it);
    if text.starts_with(|it: char| !it.is_alphanumeric())
        || !text.chars().all(is_plain)
        || text.len() > 100
    {
        Err("invalid namespace\nhint: give the application's name, in at most 100 letters, digits, dots, \
             hyphens and underscores"
            .into())
    } else if text.starts_with("leasehold-") {
        Err(
            "names that begin with leasehold- are reserved\nhint: give the application's name"
                .into(),
        )
    } else {
        Ok(text.into())
    }
}

/// The command line of the runner's child processes, which help and completions do not show.
#[derive(Debug, Parser)]
pub(crate) struct Internal {
    #[command(flatten)]
    pub(super) global: Global,
    #[command(subcommand)]
    pub(super) child: CrontabChild,
}

impl Internal {
    /// The first argument that selects it.
    pub(crate) const ARGUMENT: &str = "__crontab";
}

#[derive(Debug, Subcommand)]
pub(crate) enum CrontabChild {
    Call(Box<CrontabCall>),
    Late {
        /// The runner keeps a log.
        #[arg(long)]
        foreground: bool,
        /// Each job's arguments, as JSON.
        jobs: Vec<String>,
    },
    Probe(CrontabProbe),
}

#[derive(Args, Debug)]
pub(crate) struct CrontabProbe {
    /// When the file was changed, in milliseconds since 1970.
    #[arg(long)]
    pub(crate) modified: u64,
    /// A job's name, which the store must let this user read.
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// The runner stays, and reads what to remember from stdout.
    #[arg(long)]
    pub(crate) foreground: bool,
    /// What the last probe of this store has printed.
    #[arg(long)]
    pub(crate) memory: Option<String>,
    /// That probe was for the same file.
    #[arg(long)]
    pub(crate) announced: bool,
    /// The file was not just loaded, so the calls report an outage.
    #[arg(long)]
    pub(crate) again: bool,
    /// The arguments of each job that keeps a record, as JSON.
    #[arg(last = true)]
    pub(crate) jobs: Vec<String>,
}

#[derive(Args, Debug)]
pub(crate) struct CrontabCall {
    /// The occurrence's own minute is over.
    #[arg(long)]
    pub(crate) late: bool,
    /// A late call that waits until the deadline and reports a loss, because no other call will.
    #[arg(long, requires = "late")]
    pub(crate) last: bool,
    /// A manual run, which the line's options for waiting and skipping do not apply to.
    #[arg(long)]
    pub(crate) by_hand: bool,
    /// Cron mails what it prints.
    #[arg(long)]
    pub(crate) once: bool,
    #[command(flatten)]
    pub(crate) run: Run,
}
