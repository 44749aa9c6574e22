//! The options of the subcommands that run a command.

use std::{
    ffi::{OsStr, OsString},
    time::Duration,
};

use clap::{
    Args,
    builder::{OsStringValueParser, Resettable, TypedValueParser},
};

use super::{GlobalOptionsLast, Schedule, WAITING, Waiting};
use crate::{
    caller::Caller,
    check,
    child::{Daemons, OnLost},
    duration, env,
    exit::Problem,
};

const LIMITS: &str = "Time limits and termination";
const LOCK_TYPES: &str = "Lock types";

// The help's headings come in the order of their first fields.
#[derive(Args, Clone, Debug)]
#[command(after_help = RUN_AFTER_HELP, global_options_last())]
pub(crate) struct Run {
    /// The lock's name: 1 to 512 bytes without control characters
    #[arg(value_parser = check::name)]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) holding: Holding,
    /// Take a shared (read) lock instead of an exclusive one
    #[arg(short, long, conflicts_with_all = ["permits", "also", "or", "at_least"])]
    #[arg(help_heading = LOCK_TYPES)]
    pub(crate) shared: bool,
    /// Semaphore: allow N concurrent runs; all must give the same N
    #[arg(long, value_name = "N", conflicts_with_all = ["also", "or"])]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    #[arg(help_heading = LOCK_TYPES)]
    pub(crate) permits: Option<u32>,
    /// Take N of the permits instead of one
    #[arg(long, value_name = "N", requires = "permits", conflicts_with_all = ["shared", "also", "or", "job"])]
    #[arg(value_parser = clap::value_parser!(u32).range(1..), help_heading = LOCK_TYPES)]
    pub(crate) weight: Option<u32>,
    /// Also acquire this lock, all or none; repeatable up to 255 times; with --cron, it must not be
    /// a job's name
    #[arg(long, value_name = "NAME", conflicts_with = "at_least")]
    #[arg(value_parser = check::name, help_heading = LOCK_TYPES)]
    pub(crate) also: Vec<String>,
    /// Take any one of the named locks, which LEASEHOLD_NAME tells; repeatable up to 255 times
    #[arg(long, value_name = "NAME", conflicts_with = "also")]
    #[arg(value_parser = check::name, help_heading = LOCK_TYPES)]
    pub(crate) or: Vec<String>,
    /// Minimum hold: block others this long, even after a release; at most 24h; with --permits, a
    /// rate limit
    #[arg(long, value_name = "DUR", value_parser = check::at_least)]
    #[arg(help_heading = LOCK_TYPES)]
    pub(crate) at_least: Option<Duration>,
    #[command(flatten)]
    pub(crate) schedule: Schedule,
}

#[derive(Args, Clone, Debug)]
pub(crate) struct Holding {
    #[command(flatten)]
    pub(crate) waiting: Waiting,
    /// How long the lock lasts without renewal: 100ms to 24h [default: 30s on most stores]
    #[arg(long, value_name = "DUR", value_parser = check::ttl)]
    #[arg(help_heading = LIMITS)]
    pub(crate) ttl: Option<Duration>,
    /// Terminate the command after this long, with exit status 123
    #[arg(long, value_name = "DUR", value_parser = duration::parse)]
    #[arg(help_heading = LIMITS)]
    pub(crate) max_hold: Option<Duration>,
    /// The stop timeout: send TERM this long before the lease expires; at most a third of the TTL
    /// [default: a quarter of the TTL, at most 5s]
    #[arg(long, value_name = "DUR", value_parser = duration::parse)]
    #[arg(help_heading = LIMITS)]
    pub(crate) grace: Option<Duration>,
    /// What to do when the lock is lost or about to be
    #[arg(long, value_name = "WHAT", default_value = "term")]
    #[arg(help_heading = LIMITS)]
    pub(crate) on_lost: OnLost,
    /// Neither wait for nor terminate the command's daemons (processes in their own session), such
    /// as a server that a deploy starts
    #[arg(long, help_heading = LIMITS)]
    leave_daemons: bool,
    /// The command is a crontab's line, which may start daemons, as under cron.
    #[arg(skip)]
    pub(crate) is_crontab_line: bool,
    /// The exit status when the lock was not acquired in time [default: 124]; for a job, that of a
    /// skipped call instead [default: 0]
    #[arg(short = 'E', long, value_name = "CODE", help_heading = WAITING)]
    pub(crate) conflict_exit_code: Option<u8>,
    /// Label shown by `status` and `list` [default: the command's name]
    #[arg(long, value_name = "TEXT", value_parser = check::label)]
    label: Option<String>,
    /// The process that is shown as the holder, if it is not this one.
    #[arg(skip)]
    pub(crate) process: Option<u32>,
    /// Run this command line with $SHELL -c instead of CMD, so that its pipes and redirections
    /// happen under the lock
    #[arg(
        short = 'c',
        long = "command",
        value_name = "LINE",
        conflicts_with = "command"
    )]
    #[arg(value_hint = clap::ValueHint::CommandString)]
    #[arg(value_parser = OsStringValueParser::new().try_map(check::command_line))]
    command_line: Option<OsString>,
    /// The command and its arguments
    #[arg(last = true, required_unless_present = "command_line", value_name = "CMD", num_args = 1..)]
    #[arg(value_hint = clap::ValueHint::CommandWithArguments)]
    command: Vec<OsString>,
}

#[derive(Args, Debug)]
#[command(mut_args = without_command, after_help = HOLD_AFTER_HELP)]
pub(crate) struct Hold {
    /// Fail unless --url or LEASEHOLD_URL names the store, instead of using this user's local one
    #[arg(long)]
    pub(crate) require_url: bool,
    #[command(flatten)]
    pub(crate) run: Run,
}

const HOLD_AFTER_HELP: &str = "\
Exit status:
  the one that the caller wrote; 1 if its input ended without one
  122  the store was unavailable
  123  the lock was lost, or --max-hold expired
  124  timed out waiting for the lock (-E changes it), or a job's run is blocked
  125  invalid usage or configuration

The manual's page \"Other languages\" has the events, and helpers for Go, Ruby and PHP.";

/// Adapts an argument of `run` to `hold`.
fn without_command(arg: clap::Arg) -> clap::Arg {
    match arg.get_id().as_str() {
        "command" => arg
            .required_unless_present(Resettable::<clap::Id>::Reset)
            .hide(true),
        "command_line" | "on_lost" | "leave_daemons" | "allow_overlap" => arg.hide(true),
        "max_hold" => arg.help("Say stop after this long, and let the lease end one TTL later"),
        "grace" => arg.help(
            "Say stop this long before the lease expires: at most a third of the TTL [default: a \
             quarter of the TTL, at most 5s]",
        ),
        "label" => arg.help("Label shown by `status` and `list` [default: the caller's name]"),
        _ => arg,
    }
}

impl Holding {
    pub(crate) const fn daemons(&self) -> Daemons {
        if self.leave_daemons {
            Daemons::Leave
        } else if self.is_crontab_line {
            Daemons::LeaveUnlessInterrupted
        } else {
            Daemons::Wait
        }
    }

    /// Refuses the options that need a command, and makes `caller` the holder.
    ///
    /// # Errors
    ///
    /// One of them was given.
    pub(crate) fn for_caller(&mut self, caller: Caller) -> Result<(), Problem> {
        if !self.command().is_empty() || self.leave_daemons || self.on_lost != OnLost::Term {
            let message = "hold takes no command, --on-lost or --leave-daemons";
            return Err(Problem::usage(message).hint("to run a command, use leasehold run"));
        }
        self.label.get_or_insert(caller.program);
        self.process = Some(caller.pid);
        Ok(())
    }

    /// The program and its arguments.
    pub(crate) fn command(&self) -> Vec<OsString> {
        match &self.command_line {
            Some(line) => vec![env::shell(), "-c".into(), line.clone()],
            None => self.command.clone(),
        }
    }

    /// What people are told about the holder. Arguments and assignments may contain secrets.
    pub(crate) fn label(&self) -> String {
        let is_program = |word: &&str| {
            word.chars()
                .all(|it| it.is_alphanumeric() || "/._-".contains(it))
        };
        let line = self.command_line.as_deref().and_then(OsStr::to_str);
        let program = match line
            .and_then(|it| it.split_whitespace().next())
            .filter(is_program)
        {
            Some(word) => word.into(),
            None => self.command().into_iter().next().unwrap_or_default(),
        };
        let program = || program.to_string_lossy().chars().take(50).collect();
        self.label.clone().unwrap_or_else(program)
    }
}

const RUN_AFTER_HELP: &str = "\
If a cron job's last run is still going:
  by default       the next call exits with 124
  --wait DUR       the next run waits for it
  --skip-if-busy   the next run is skipped, with status 0
  --allow-overlap  the next run starts beside it

Exit status:
  the command's own; 128+n if signal n ended it
  122  the store was unavailable
  123  the lock was lost, --max-hold expired, or the guard process was killed
  124  timed out waiting for the lock (-E changes it), or a job's run is blocked
  125  invalid usage or configuration; the command was not run
  126  the command cannot be executed
  127  command not found

Environment of the command:
  LEASEHOLD_NAME, LEASEHOLD_OWNER, LEASEHOLD_FENCING_TOKEN, LEASEHOLD_TTL_MS
  LEASEHOLD_FENCING_TOKENS: with --also, those of all its locks in the order given
  LEASEHOLD_OCCURRENCE: with --cron, the scheduled time in UTC
  LEASEHOLD_HELD: owners of the enclosing runs, to detect a self-deadlock

Example, the same lines in the crontabs of several hosts in Berlin:
  LEASEHOLD_URL=redis://locks.internal
  0 3 * * *  leasehold run nightly --cron '0 3 * * *' --timezone Europe/Berlin -c 'backup'";

#[derive(Args, Debug)]
#[command(after_help = ELECT_AFTER_HELP, global_options_last())]
pub(crate) struct Elect {
    /// The election's name: 1 to 512 bytes without control characters
    #[arg(value_parser = check::name)]
    pub(crate) name: String,
    /// Value that the leader publishes, such as its address
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "",
        hide_default_value = true
    )]
    #[arg(value_parser = check::value)]
    pub(crate) value: String,
    /// Campaign again when the command exits or leadership is lost, until terminated
    #[arg(long, conflicts_with_all = ["wait", "no_wait", "conflict_exit_code"])]
    pub(crate) again: bool,
    #[command(flatten)]
    pub(crate) holding: Holding,
}

const ELECT_AFTER_HELP: &str = "\
Exit status:
  as that of `leasehold run`: the command's own, 123 when leadership was lost, 124 when it was not
  won in time; with --again, that of the last command, or 128+n when signal n ended the wait;
  126 and 127 end it too

Environment of the command:
  as with `leasehold run`; LEASEHOLD_FENCING_TOKEN is the term

Example, one active scheduler with automatic failover:
  leasehold elect scheduler --again --value $(hostname):8080 -- scheduler";
