//! One call of one job: `leasehold run --cron` in a process of its own.

use std::{
    ffi::OsStr,
    io,
    os::unix::ffi::OsStrExt,
    path::Path,
    process::Command,
    time::{Duration, SystemTime},
};

use leasehold::{Cron, ErrorKind};
use nix::unistd::setsid;
use rustix::fs::{Access, access};

use super::{
    exec::{self, EXEC},
    file::{Crontab, Job, has_option},
    home, late,
    notice::{Listener, Notifier},
};
use crate::{
    cli::{CrontabCall, Global, Run},
    commands::{self, periodic},
    exit::{Exit, Problem, Scheme},
    os,
    output::{self, Level, Reporter},
    signals::{CANCEL, Signals},
    time,
    wait::{self, Ended},
};

/// How a call ends that was cancelled before its command started, and no other call.
pub(super) const CANCELLED: Exit = Exit::Signal(CANCEL as i32);

pub(super) const MINUTE: Duration = Duration::from_secs(60);

/// Under cron, a job that is due every minute reports an outage once in this many seconds.
const REPORT_INTERVAL: u64 = 300;

/// Completes `command` to a call of `job`. With `announces`, the first byte on its stdout tells that
/// the job has started.
pub(super) fn prepare(
    command: &mut Command,
    crontab: &Crontab,
    job: &Job,
    announces: bool,
) -> io::Result<Listener> {
    let shell = crontab.shell_of(job);
    exec::pass_variables(command, crontab, job);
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
    Listener::attach(command, &job.input)
}

pub(super) async fn run(
    args: CrontabCall,
    global: &Global,
    reporter: &Reporter,
) -> Result<Exit, Problem> {
    let CrontabCall {
        late,
        last,
        by_hand,
        once,
        mut run,
    } = args;
    if by_hand {
        // As under cron, there is no terminal. A prompt would stop the call, with its locks.
        let _ = setsid();
    }
    let notifier = Notifier::from_stdin()
        .map_err(|error| Problem::usage(format!("cannot pass on the job's input: {error}")))?;
    run.schedule.notifier = Some(notifier.into());
    run.schedule.is_late_start = late;
    // The last late call replaces that of the occurrence's own minute, and ends only at the deadline.
    let late = late && !last;
    if last {
        run.holding.waiting.wait = None;
    }
    let mut signals = Signals::cancellable()?;
    run.holding.is_crontab_line = true;
    run.schedule.now = by_hand;
    run.schedule.logs_busy_skips = !once;
    // Before the lock, so that the occurrence is left to a host that has the directory.
    require_home(&run, global, reporter, &mut signals).await?;
    if !once {
        output::events::note_blocked_jobs();
    }
    let command = run.holding.command().pop().unwrap_or_default();
    let wait = &mut run.holding.waiting.wait;
    run.schedule.line = Some((command.to_string_lossy().into(), wait.is_none()));
    // The deadline ends the wait.
    *wait = wait.or(Some(Duration::MAX)).filter(|_| !late && !by_hand);
    let (cron, began) = (run.schedule.cron()?.filter(|_| !by_hand), time::now());
    let is_repetitive = once && cron.as_ref().is_some_and(|it| is_throttled(it, began));
    let ran = commands::run::run_work(&run, None, global, reporter, &mut signals);
    let mut problem = match Box::pin(ran).await {
        // The command's own alarm.
        Ok(outcome) if outcome.exit == CANCELLED => return Ok(Exit::Code(CANCELLED.get())),
        Ok(outcome) => return Ok(outcome.exit),
        Err(problem) => problem,
    };
    let exit = problem.exit(Scheme::Run);
    let is_outage = matches!(
        problem.kind(),
        ErrorKind::Unavailable | ErrorKind::Ambiguous
    );
    let has_given_up = is_outage || problem.is_busy();
    // The call in the occurrence's own minute reports its loss.
    let is_late_loss = late && has_given_up;
    if is_late_loss || exit == CANCELLED || is_outage && is_repetitive {
        reporter.say(Level::Info, &problem.message);
        return Ok(if is_late_loss { Exit::YES } else { exit });
    }
    if is_outage {
        explain_outage(&mut problem, &run.name);
    }
    if let Some(cron) = cron.filter(|_| has_given_up && !last && !run.schedule.no_record)
        && let Ok(occurrence) = cron.occurrence_of_call(began)
        && next_minute(time::now()) < occurrence.deadline
    {
        let deadline = cron.local_time(occurrence.deadline);
        let announcement = format!("; a late start may follow until {deadline}");
        let question = Box::pin(late::may_follow(&run, cron, occurrence.at, global));
        if is_outage {
            problem.message += &format!("{announcement}, unless the store has lost data");
        } else if let Ended::Done(Ok(true)) = wait::unless_signalled(&mut signals, question).await {
            problem.message += &announcement;
        }
    }
    Err(problem)
}

fn explain_outage(problem: &mut Problem, job: &str) {
    problem.message = format!(
        "the job {} was not run on this host, and may have run on another: {problem}",
        output::word(job)
    );
    let hint = || "see leasehold jobs when the store is back".into();
    problem.hint.get_or_insert_with(hint);
}

/// The minute since 1970, and the time to its end.
pub(super) fn minute_of(time: SystemTime) -> (u64, Duration) {
    let since = time
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    let minute = since.as_secs() / 60;
    (minute, Duration::from_secs((minute + 1) * 60) - since)
}

fn next_minute(time: SystemTime) -> SystemTime {
    time + minute_of(time).1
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
    current.next <= current.at + MINUTE
        && cron
            .next_after(before_interval)
            .is_ok_and(|first| first.at < current.at)
}

/// Fails the job, also in its record, if its `HOME` is no directory.
async fn require_home(
    run: &Run,
    global: &Global,
    reporter: &Reporter,
    signals: &mut Signals,
) -> Result<(), Problem> {
    let Err(problem) = home::require_directory() else {
        return Ok(());
    };
    if let Some(job) = periodic::Job::of(run, reporter)? {
        let record = Box::pin(job.record_failure(&problem, global));
        wait::unless_signalled(signals, record).await;
    }
    Err(problem)
}
