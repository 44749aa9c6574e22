//! What can be typed. Help, man pages and completions are all made from this.

use std::{ffi::OsString, net::SocketAddr, path::PathBuf, time::Duration};

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};

pub(crate) use self::{
    crontab::{
        Crontab, CrontabAction, CrontabCall, CrontabChild, CrontabImport, CrontabProbe, CrontabRun,
        Internal,
    },
    fence::{Database, Fence, Fenced},
    jobs::{Jobs, Overdue, Preview, Schedule},
    run::{Elect, Hold, Holding, Run},
};
use crate::{check, duration, exit::Scheme, output::Format};

mod crontab;
mod fence;
mod jobs;
mod run;
mod short_help;

/// Run commands under distributed locks
#[derive(Debug, Parser)]
#[command(
    name = "leasehold",
    version,
    max_term_width = 100,
    subcommand_required = true,
    arg_required_else_help = true,
    after_help = AFTER_HELP
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

const AFTER_HELP: &str = "\
Exit status: 0 yes, 1 no, 2 error; those of `run` and `elect` are in `leasehold run --help`.

Durations: each needs a unit, as in 250ms, 1.5s, 1m30s, 2h.";

const WAITING: &str = "Waiting";

/// A deferred subcommand gets the global options first, so its help would list them above its own.
trait GlobalOptionsLast {
    fn global_options_last(self) -> Self;
}

impl GlobalOptionsLast for clap::Command {
    fn global_options_last(self) -> Self {
        let global = self.get_arguments().filter(|it| it.is_global_set());
        let ids = Vec::from_iter(global.map(|it| it.get_id().clone()));
        // `mut_arg` moves an argument to the end.
        ids.iter()
            .fold(self, |command, id| command.mut_arg(id, |it| it))
    }
}

/// What every command takes.
#[derive(Args, Debug)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Global {
    /// The store: file:PATH, file: (per-user default), redis://HOST:PORT,
    /// postgres://USER@HOST/DATABASE, mysql://USER@HOST/DATABASE, s3://BUCKET/FOLDER, gs://…,
    /// az://…, redlock://HOST,HOST,HOST, etcd://HOST:PORT, zookeeper://HOST:PORT,
    /// kubernetes://[NAMESPACE]
    /// [env: LEASEHOLD_URL] [default: file:, except for jobs and elections, and under cron or sudo]
    #[arg(long, global = true, value_name = "URL")]
    pub(crate) url: Option<String>,
    /// Read the store's password from the first line of PATH, for each connection
    #[arg(long, global = true, value_name = "PATH")]
    pub(crate) password_file: Option<PathBuf>,
    /// Run COMMAND with sh for each connection, and use its first line of output as the password
    #[arg(long, global = true, value_name = "COMMAND")]
    pub(crate) password_command: Option<OsString>,
    #[arg(skip)]
    pub(crate) password_runner: Option<crate::password::Runner>,
    /// Waiting for the store is no warning, because cron would mail it every minute.
    #[arg(skip)]
    pub(crate) waits_quietly: bool,
    /// Prefix for every lock name in the store [env: LEASEHOLD_PREFIX]
    #[arg(long, global = true, value_name = "TEXT")]
    pub(crate) prefix: Option<String>,
    /// Timeout for each connection attempt
    #[arg(long, global = true, value_name = "DUR", default_value = "5s")]
    #[arg(value_parser = duration::parse)]
    pub(crate) connect_timeout: Duration,
    /// Timeout for each request; a renewal may take until the lock would expire
    #[arg(long, global = true, value_name = "DUR", default_value = "5s")]
    #[arg(value_parser = duration::parse)]
    pub(crate) call_timeout: Duration,
    /// Print data on stdout as one JSON object
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Print errors only
    #[arg(short, long, global = true, conflicts_with = "verbose")]
    pub(crate) quiet: bool,
    /// More output, and full owner ids; -vv for debug logs
    #[arg(short, long, global = true, action = clap::ArgAction::Count)]
    pub(crate) verbose: u8,
    /// Colours on stderr [env: NO_COLOR]
    #[arg(long, global = true, value_name = "WHEN", default_value = "auto")]
    pub(crate) color: Color,
    /// Format of messages on stderr
    #[arg(long, global = true, value_name = "FORMAT", default_value = "text")]
    pub(crate) log_format: Format,
}

/// When to colour.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Color {
    /// On a terminal, unless NO_COLOR is set.
    Auto,
    /// Everywhere.
    Always,
    /// Nowhere.
    Never,
}

// Only the chosen subcommand's arguments are built. A doc comment on one of their structs would
// replace the help text here.
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Run a command while holding a lock
    ///
    /// The lock is renewed until the command and all its descendants have exited. If renewal fails,
    /// they get TERM when only the stop timeout is left, and KILL shortly before the lease expires.
    /// A guard process does this even if leasehold itself is killed or stopped.
    Run(Run),
    /// Run one crontab on several hosts, each line on only one of them
    Crontab(Crontab),
    #[command(skip)]
    CrontabChild(CrontabChild),
    /// Show the last runs of periodic jobs, close their alerts or pause them
    ///
    /// Exit status: 0, or 1 if --check finds a problem, --forget no record or --resume no pause;
    /// 2 error.
    Jobs(Jobs),
    /// Show a lock's holders and waiters, and a periodic job's last run
    ///
    /// Exit status: 0 held, 1 free, 2 error.
    Status(Status),
    /// Check the store for unsafe settings
    ///
    /// Each finding comes with its consequence and a fix. A test lock, leasehold-doctor, is
    /// acquired, renewed, handed over and released, and a job record and a run marker are written
    /// and removed.
    ///
    /// Exit status: 0 healthy, 1 problems found, 2 error.
    Doctor(Doctor),
    /// List locks that have holders or waiters
    List(List),
    /// Show a live table of locks, or stream their events
    ///
    /// On a terminal: arrow keys select a lock, Enter shows its waiters, x force-releases it.
    ///
    /// In a pipe: one JSON line per event (held, acquired, released, expired, waits, gave-up,
    /// finished, crashed). The store is polled at most once a second, so shorter holds can be missed.
    Watch(Watch),
    /// Serve the web dashboard, a JSON API and Prometheus metrics
    ///
    /// Read-only and local by default, at http://127.0.0.1:7420. Routes: /api/locks,
    /// /api/lock?name=NAME, /api/jobs, /api/events (server-sent events), /metrics, /healthz.
    Serve(Serve),
    /// Run a command while elected leader
    ///
    /// The command starts when this candidate wins, and is terminated if the lock is lost, as
    /// with `run`. The election is the exclusive lock NAME; the term is its fencing token.
    Elect(Elect),
    /// Hold a lock for the program that starts this, in any language
    ///
    /// It prints JSON lines: "held" when the work may begin, "stop" when it must end, and at last
    /// "released" or "lost". The caller releases the lock by writing its exit status as a line.
    /// The options and exit statuses are those of `run`.
    Hold(Hold),
    /// Acquire a lock and print its lease, for scripts that cannot use `run`
    ///
    /// Nothing renews the lock: call `leasehold renew` within the TTL, and `leasehold release` at
    /// the end. Anyone who has the lease can do both, so treat it as a secret.
    ///
    /// Acquiring a job's name blocks that job; to pause it, use `leasehold jobs --pause`. This
    /// command reads no crontab, so give it the store and the prefix that the crontab names.
    Acquire(Acquire),
    /// Renew a lease and print it
    ///
    /// On failure the old lease is printed: `lease=$(leasehold renew "$lease")` never loses it.
    ///
    /// Exit status: 0 renewed, 1 the lock was lost, 2 error.
    Renew(Renew),
    /// Release a lease, or force-release a lock
    ///
    /// Exit status: 0 released, 1 no longer held, 2 error.
    Release(Release),
    /// Check a cron schedule, and print its next occurrences
    Schedule(Preview),
    /// Print SQL or scripts that check fencing tokens
    ///
    /// `leasehold run` passes the token in LEASEHOLD_FENCING_TOKEN. The resource stores the highest
    /// token it has seen and rejects lower ones, atomically with the write.
    Fence(Fence),
    /// Initialise the new nodes of a redlock:// URL
    ///
    /// Run it once after setup. Otherwise the nodes are excluded from the quorum for max_ttl,
    /// because an empty node may have lost locks that are still held. Fails if a node has granted
    /// locks before or is unreachable.
    FirstStart(FirstStart),
    /// Print shell completions
    Completions(Completions),
    /// Write man pages into a directory
    Man(Man),
    /// Copy this program into a directory, as from an init container
    Install(Install),
}

#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Waiting {
    /// Timeout for connecting and acquiring; a plain number means seconds [default: 10 minutes for
    /// the first connection, a year for the lock; a --cron job waits only with this
    /// option, and at most until its deadline]
    #[arg(short, long, value_name = "DUR", value_parser = check::wait, help_heading = WAITING)]
    pub(crate) wait: Option<Duration>,
    /// Fail at once if the lock has a holder or waiters
    #[arg(short, long, conflicts_with = "wait", help_heading = WAITING)]
    pub(crate) no_wait: bool,
}

impl Waiting {
    /// Not at all.
    pub(crate) const NOT: Self = Self {
        wait: None,
        no_wait: true,
    };

    /// How long to wait for the lock after `spent` went to reach the store.
    pub(crate) fn less(self, spent: Duration) -> Duration {
        match self.wait {
            _ if self.no_wait => Duration::ZERO,
            Some(limit) => limit.saturating_sub(spent),
            None => Duration::MAX,
        }
    }
}

#[derive(Args, Debug)]
#[command(global_options_last())]
pub(crate) struct Acquire {
    /// The lock's name: 1 to 512 bytes without control characters
    #[arg(value_parser = check::name)]
    pub(crate) name: String,
    /// How long the lock lasts unless it is renewed: 100ms to 24h
    #[arg(long, value_name = "DUR", value_parser = check::ttl)]
    pub(crate) ttl: Duration,
    #[command(flatten)]
    pub(crate) waiting: Waiting,
    /// Minimum hold: block others this long, even after a release; at most 24h
    #[arg(long, value_name = "DUR", value_parser = check::at_least)]
    pub(crate) at_least: Option<Duration>,
    /// Label shown by `status` and `list` [default: the calling program's name]
    #[arg(long, value_name = "TEXT", value_parser = check::label)]
    pub(crate) label: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct Renew {
    /// The lease that `leasehold acquire` printed, or - to read it from stdin
    pub(crate) lease: String,
    /// Extend the lock to this long from now, if longer than the lease's TTL
    // Its range is checked later, so that the lease is printed even then.
    #[arg(long, value_name = "DUR", value_parser = duration::parse)]
    pub(crate) ttl: Option<Duration>,
}

#[derive(Args, Debug)]
pub(crate) struct Release {
    /// The lease that `leasehold acquire` printed, or - to read it from stdin
    #[arg(required_unless_present = "force", conflicts_with = "force")]
    pub(crate) lease: Option<String>,
    /// Force-release NAME, even if its holder is still running
    #[arg(long, value_name = "NAME", requires = "yes")]
    #[arg(value_parser = check::name)]
    pub(crate) force: Option<String>,
    /// Only this holder: the owner that `leasehold status -v` shows
    #[arg(long, value_name = "OWNER", requires = "force", conflicts_with = "all")]
    pub(crate) owner: Option<String>,
    /// All holders of a shared lock or semaphore
    #[arg(long, requires = "force")]
    pub(crate) all: bool,
    /// Confirm
    #[arg(long, requires = "force")]
    pub(crate) yes: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Status {
    /// The lock's name
    #[arg(value_parser = check::name)]
    pub(crate) name: String,
}

#[derive(Args, Debug)]
pub(crate) struct List {
    /// Only names with this prefix
    #[arg(default_value = "", hide_default_value = true, value_name = "PREFIX")]
    pub(crate) prefix_of_names: String,
}

#[derive(Args, Debug)]
pub(crate) struct Watch {
    /// Only names with this prefix
    #[arg(default_value = "", hide_default_value = true, value_name = "PREFIX")]
    pub(crate) prefix_of_names: String,
}

#[derive(Args, Debug)]
pub(crate) struct Serve {
    /// Only names with this prefix
    #[arg(default_value = "", hide_default_value = true, value_name = "PREFIX")]
    pub(crate) prefix_of_names: String,
    /// Listen address; a non-loopback address requires --secret-file
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:7420")]
    pub(crate) listen: SocketAddr,
    /// File whose first line is a secret that every request but /healthz needs; it also allows
    /// force-releases
    #[arg(long, value_name = "PATH")]
    pub(crate) secret_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) overdue: Overdue,
}

#[derive(Args, Debug)]
pub(crate) struct Doctor {}

#[derive(Args, Debug)]
pub(crate) struct FirstStart {}

#[derive(Args, Debug)]
pub(crate) struct Completions {
    /// Target shell
    pub(crate) shell: clap_complete::Shell,
}

#[derive(Args, Debug)]
pub(crate) struct Man {
    /// Output directory
    pub(crate) dir: PathBuf,
}

#[derive(Args, Debug)]
pub(crate) struct Install {
    /// Target directory
    pub(crate) dir: PathBuf,
}

impl Command {
    /// Whether it has data to print that could be JSON.
    pub(crate) const fn has_data(&self) -> bool {
        if let Self::Crontab(Crontab { action }) = self {
            return matches!(action, CrontabAction::Check { .. });
        }
        !matches!(
            self,
            Self::Run(_)
                | Self::Hold(_)
                | Self::Elect(_)
                | Self::Serve(_)
                | Self::FirstStart(_)
                | Self::Fence(_)
                | Self::Completions(_)
                | Self::Man(_)
                | Self::Install(_)
        )
    }

    /// Whether what the library logs is said too: these say themselves what matters.
    pub(crate) const fn has_log(&self) -> bool {
        !matches!(self, Self::Doctor(_) | Self::Watch(_))
    }

    /// Whose exit statuses apply.
    pub(crate) const fn scheme(&self) -> Scheme {
        match self {
            Self::Run(_) | Self::Hold(_) | Self::Elect(_) | Self::CrontabChild(_) => Scheme::Run,
            _ => Scheme::Ask,
        }
    }
}

/// Reads what was typed.
///
/// # Errors
///
/// It is wrong, or asks for help.
pub(crate) fn parse(arguments: &[OsString]) -> Result<Cli, clap::Error> {
    if arguments.get(1).is_some_and(|it| it == Internal::ARGUMENT) {
        let Internal { global, child } = Internal::try_parse_from(&arguments[1..])?;
        let command = Command::CrontabChild(child);
        return Ok(Cli { global, command });
    }
    let matches = definition().try_get_matches_from(arguments);
    Cli::from_arg_matches(&matches.map_err(|it| short_help::shorten(it, arguments))?)
}

/// The definition that help, man pages and completions are made from.
pub(crate) fn definition() -> clap::Command {
    Cli::command()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_definition_is_sound() {
        definition().debug_assert();
    }
}
