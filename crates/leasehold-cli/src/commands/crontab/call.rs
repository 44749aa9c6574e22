//! One call of one job: `leasehold run --cron` in a process of its own.
//!
//! The file's variables must reach only the command, and must not show in `ps`. So they pass through
//! the call under other names, and its command is this program once more: [`exec`] restores them
//! and becomes the shell.

use std::{
    ffi::{OsStr, OsString},
    io::{self, Write},
    os::unix::{ffi::OsStrExt, process::CommandExt},
    path::Path,
    process::Command,
    time::{Duration, SystemTime},
};

use leasehold::{Cron, ErrorKind};
use rustix::fs::{Access, access};

use super::file::{Crontab, Job, has_option};
use crate::{
    cli::{CrontabCall, Global},
    commands, env,
    exit::{Exit, Problem, Scheme},
    os,
    output::{self, Format, Level, Talk, escape},
    signals::{CANCEL, Signals},
    time,
};

/// The first argument that makes this program become a job's shell.
pub(crate) const EXEC: &str = "__exec";

/// Under cron, a job that is due every minute reports an outage once in this many seconds.
const REPORT_INTERVAL: u64 = 300;

/// Completes `command` to a call of `job`. With `announces`, the first byte on its stdout tells that
/// the job has started.
pub(super) fn prepare(
    command: &mut Command,
    crontab: &Crontab,
    job: &Job,
    announces: bool,
) -> io::Result<()> {
    let mut shell = OsStr::new("/bin/sh");
    command.env(env::wrapped(env::SHELL.as_ref()), shell);
    for variable in crontab.variables_of(job) {
        command.env(env::wrapped(&variable.name), &variable.value);
        if variable.name == env::SHELL {
            shell = &variable.value;
        }
    }
    command.args(&job.arguments);
    if !has_option(&job.arguments, "--label") {
        command.arg("--label=crontab");
    }
    command.arg("--");
    // `run` reports a missing shell, and leaves the occurrence to a host that has it.
    if !Path::new(shell).is_absolute() || access(shell, Access::EXEC_OK).is_ok() {
        let announcement = if announces { "\n" } else { "" };
        command.arg(os::program()?).args([EXEC, announcement]);
    }
    command
        .arg(shell)
        .arg("-c")
        .arg(OsStr::from_bytes(&job.command));
    let (reader, mut writer) = io::pipe()?;
    writer.write_all(&job.input)?;
    command.stdin(reader);
    Ok(())
}

pub(super) async fn run(args: CrontabCall, global: &Global, talk: &Talk) -> Result<Exit, Problem> {
    let CrontabCall {
        late,
        once,
        mut run,
    } = args;
    let mut signals = Signals::cancellable()?;
    run.holding.leave_daemons = true;
    let command = run.holding.command().pop().unwrap_or_default();
    let wait = &mut run.holding.waiting.wait;
    run.schedule.line = Some((command.to_string_lossy().into(), wait.is_none()));
    // The deadline ends the wait.
    *wait = wait.or(Some(Duration::MAX)).filter(|_| !late);
    let is_repetitive = once
        && run
            .schedule
            .cron()?
            .is_some_and(|it| is_throttled(&it, time::now()));
    let ran = commands::run::run_work(&run, None, global, talk, &mut signals);
    let problem = match Box::pin(ran).await {
        Ok(outcome) => return Ok(outcome.exit),
        Err(problem) => problem,
    };
    let exit = problem.exit(Scheme::Run);
    let is_outage = matches!(
        problem.kind(),
        ErrorKind::Unavailable | ErrorKind::Ambiguous
    );
    // The call in the occurrence's own minute reports its loss.
    let exit = if exit == Exit::Signal(CANCEL as i32) || late && (is_outage || problem.is_busy()) {
        Exit::YES
    } else if is_outage && is_repetitive {
        exit
    } else if is_outage {
        let message = format!("the job {} was not run: {problem}", output::word(&run.name));
        return Err(Problem::with_exit(exit, message).hint(
            problem
                .hint
                .unwrap_or_else(|| "another host may have run it; see leasehold jobs".into()),
        ));
    } else {
        return Err(problem);
    };
    talk.say(Level::Info, &problem.message);
    Ok(exit)
}

/// Whether the job is due again in a minute, and was already due in this reporting interval.
pub(super) fn is_throttled(cron: &Cron, now: SystemTime) -> bool {
    let Ok(current) = cron.occurrence_of_call(now) else {
        return false;
    };
    let seconds = current
        .at
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs();
    let before_interval = current.at - Duration::from_secs(seconds % REPORT_INTERVAL + 1);
    current.next <= current.at + Duration::from_secs(60)
        && cron
            .next_after(before_interval)
            .is_ok_and(|first| first.at < current.at)
}

/// Becomes `shell` with the file's variables. Like cron, it changes to the file's `HOME`.
pub(crate) fn exec(announcement: &OsStr, shell: &OsStr, arguments: &[OsString]) -> Exit {
    let mut command = Command::new(shell);
    for (wrapped, name, value) in env::unwrapped() {
        if name == "HOME" && Path::new(&value).is_dir() {
            command.current_dir(&value);
        }
        command.env_remove(wrapped).env(name, value);
    }
    let _ = output::bytes(announcement.as_bytes());
    let error = command.args(arguments).exec();
    let talk = Talk::new(Level::Error, Format::Text, None);
    talk.say(
        Level::Error,
        escape(&format!("cannot run {}: {error}", shell.display())),
    );
    talk.flush();
    Exit::NOT_FOUND
}
