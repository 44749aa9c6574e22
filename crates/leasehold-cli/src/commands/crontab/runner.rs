//! `leasehold crontab run`: starts the calls of each minute, and waits for them.

use std::{
    collections::BTreeMap,
    io::{self, Read},
    path::Path,
    process::{ChildStdout, Stdio},
    time::{Duration, SystemTime},
};

use leasehold::Occurrence;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use rustix::process::{WaitOptions, wait};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::mpsc::{self, Sender},
    time::{sleep, timeout},
};

use super::{
    call,
    file::{self, Crontab, Job},
    late,
    relay::Relay,
    settings::Settings,
};
use crate::{
    child::pid_of,
    cli::Global,
    exit::{Exit, Problem},
    output::{Format, Level, Talk, escape, word},
    signals::{CANCEL, Signals},
    store::Store,
    time,
};

const MINUTE: Duration = Duration::from_secs(60);
/// How often the foreground runner reads the file and the wall clock, which can jump.
const POLL: Duration = Duration::from_secs(2);
/// How long a stopping runner waits for the reader of its log.
const LOG_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn run(
    path: &Path,
    once: bool,
    global: &Global,
    talk: &Talk,
) -> Result<Exit, Problem> {
    let mut signals = Signals::install()?;
    let mut deaths = signal(SignalKind::child())
        .map_err(|error| Problem::usage(format!("cannot handle signals: {error}")))?;
    let (pending, mut logged) = mpsc::channel(1);
    let mut runner = Runner::new(path, (!once).then_some(pending), global, talk)?;
    let mut minute = runner.tick();
    while !runner.children.is_empty() || !(once || runner.is_stopping) {
        let pause = POLL.min(minute_of(time::now()).1);
        tokio::select! {
            biased;
            _ = signals.next_for_command() => runner.stop(),
            _ = deaths.recv() => runner.reap(),
            () = sleep(pause), if !once && !runner.is_stopping => runner.reload(),
        }
        if !once && !runner.is_stopping && minute_of(time::now()).0 != minute {
            runner.reload();
            minute = runner.tick();
        }
    }
    let has_failed = once && runner.has_failed;
    drop(runner);
    let _ = timeout(LOG_TIMEOUT, logged.recv()).await;
    Ok(if has_failed { Exit::NO } else { Exit::YES })
}

/// The minute since 1970, and the time to its end.
fn minute_of(time: SystemTime) -> (u64, Duration) {
    let since = time
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    let minute = since.as_secs() / 60;
    (minute, Duration::from_secs((minute + 1) * 60) - since)
}

struct Runner<'a> {
    path: &'a Path,
    global: &'a Global,
    talk: &'a Talk,
    /// What the last read of the file gave, which may not be the crontab in use.
    seen: Result<Vec<u8>, String>,
    crontab: Crontab,
    settings: Settings,
    children: BTreeMap<Pid, Child>,
    /// Only in the foreground. Each relay has a clone until it has logged its call's end.
    log: Option<Sender<()>>,
    is_stopping: bool,
    has_failed: bool,
}

enum Child {
    Call {
        name: String,
        occurrence: SystemTime,
        relay: Option<Relay>,
    },
    /// The question about these jobs, by their index. A reload clears them.
    Late(Vec<usize>, Option<ChildStdout>),
}

impl<'a> Runner<'a> {
    fn new(
        path: &'a Path,
        log: Option<Sender<()>>,
        global: &'a Global,
        talk: &'a Talk,
    ) -> Result<Self, Problem> {
        if log.is_some() {
            file::require_regular(path)?;
        }
        let (text, modified) = file::read(path)?;
        let (crontab, settings) = load(&text, global)?;
        // Each call reads it.
        global
            .password_file
            .iter()
            .try_for_each(|it| file::require_regular(it))?;
        // For its errors and warnings about the options.
        Store::find(global, talk)?;
        let mut runner = Self {
            path,
            global,
            talk,
            seen: Ok(text),
            crontab,
            settings,
            children: BTreeMap::new(),
            log,
            is_stopping: false,
            has_failed: false,
        };
        if runner.log.is_some() {
            runner.report_load();
        } else if talk.is_watched() || should_report_errors(modified, time::now()) {
            runner.crontab.report_errors(&path.to_string_lossy(), talk);
            runner.has_failed = !runner.crontab.errors.is_empty();
        }
        Ok(runner)
    }

    /// A file that cannot be used at all leaves the previous jobs in place.
    fn reload(&mut self) {
        let read = file::read(self.path).map(|it| it.0);
        let seen = read.clone().map_err(|it| it.message);
        if seen == self.seen {
            return;
        }
        self.seen = seen;
        match read.and_then(|it| load(&it, self.global)) {
            Ok(loaded) => {
                (self.crontab, self.settings) = loaded;
                for child in self.children.values_mut() {
                    if let Child::Late(jobs, _) = child {
                        jobs.clear();
                    }
                }
                self.report_load();
            }
            Err(mut problem) => {
                problem.message += "; the previous jobs stay in use";
                self.talk.problem(&problem);
            }
        }
    }

    fn report_load(&self) {
        let (source, count) = (self.path.to_string_lossy(), self.crontab.jobs.len());
        self.crontab.report_errors(&source, self.talk);
        let jobs = if count == 1 { "job" } else { "jobs" };
        (self.talk).say(
            Level::Note,
            format!("{}: loaded {count} {jobs}", escape(&source)),
        );
    }

    /// Starts what is due now, and returns the minute.
    fn tick(&mut self) -> u64 {
        let (now, mut late) = (time::now(), Vec::new());
        for index in 0..self.crontab.jobs.len() {
            let job = &self.crontab.jobs[index];
            match self.open_occurrence(job, now) {
                Some(it) if now < it.at + MINUTE => self.call(index, it, false),
                Some(_) if !job.run.schedule.no_record => late.push(index),
                _ => {}
            }
        }
        let is_asking = self
            .children
            .values()
            .any(|it| matches!(it, Child::Late(..)));
        if !late.is_empty()
            && !is_asking
            && let Err(error) = self.ask(late)
        {
            (self.talk).say(
                Level::Warning,
                format!("cannot look for late occurrences: {error}"),
            );
        }
        minute_of(now).0
    }

    /// The occurrence that a call would belong to, unless it is too late or has a call already.
    fn open_occurrence(&self, job: &Job, now: SystemTime) -> Option<Occurrence> {
        let open = job.cron.occurrence_of_call(now).ok()?;
        let has_call = self.children.values().any(|child| {
            matches!(child, Child::Call { name, occurrence, .. } if *occurrence == open.at && *name == job.run.name)
        });
        (!has_call && !open.is_past_deadline(now)).then_some(open)
    }

    fn call(&mut self, index: usize, occurrence: Occurrence, is_late: bool) {
        let job = &self.crontab.jobs[index];
        let name = job.run.name.clone();
        let start = || {
            // A relay puts each line into the log's format.
            let format = self
                .log
                .as_ref()
                .map_or(self.global.log_format, |_| Format::Text);
            let mut command = self.settings.child("call", self.global, format)?;
            command.args(is_late.then_some("--late"));
            command.args(self.log.is_none().then_some("--once"));
            call::prepare(&mut command, &self.crontab, job, self.log.is_some())?;
            let relay =
                (self.log.clone()).map(|it| Relay::start(&mut command, &name, self.talk, it));
            let relay = relay.transpose()?;
            io::Result::Ok((pid_of(&command.spawn()?), relay))
        };
        match start() {
            Ok((pid, relay)) => {
                let occurrence = occurrence.at;
                self.children.insert(
                    pid,
                    Child::Call {
                        name,
                        occurrence,
                        relay,
                    },
                );
            }
            Err(error) => {
                self.has_failed = true;
                (self.talk).say(
                    Level::Error,
                    format!("{}: cannot start a process: {error}", word(&name)),
                );
            }
        }
    }

    fn ask(&mut self, jobs: Vec<usize>) -> io::Result<()> {
        let mut command = (self.settings).child("late", self.global, self.global.log_format)?;
        late::prepare(&mut command, jobs.iter().map(|&it| &self.crontab.jobs[it]));
        let mut child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()?;
        self.children
            .insert(pid_of(&child), Child::Late(jobs, child.stdout.take()));
        Ok(())
    }

    /// As process 1, it also reaps the orphans of others.
    fn reap(&mut self) {
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            let child = self
                .children
                .remove(&Pid::from_raw(pid.as_raw_nonzero().get()));
            match child {
                Some(Child::Call { relay, .. }) => {
                    // A call that was cancelled before it could handle the signal has done nothing.
                    let exit = Exit::of(status)
                        .filter(|&it| !self.is_stopping || it != Exit::Signal(CANCEL as i32));
                    let exit = exit.unwrap_or(Exit::YES);
                    self.has_failed |= exit != Exit::YES;
                    relay.into_iter().for_each(|it| it.end(exit));
                }
                Some(Child::Late(jobs, Some(mut stdout))) if !self.is_stopping => {
                    let mut answers = Vec::new();
                    let _ = stdout.read_to_end(&mut answers);
                    for (index, _) in jobs.into_iter().zip(answers).filter(|it| it.1 == late::DUE) {
                        if let Some(open) =
                            self.open_occurrence(&self.crontab.jobs[index], time::now())
                        {
                            self.call(index, open, true);
                        }
                    }
                }
                _ => {}
            }
        }
    }

    /// The first signal cancels the calls that wait, and another terminates the jobs.
    fn stop(&mut self) {
        let signal = if self.is_stopping {
            Signal::SIGTERM
        } else {
            CANCEL
        };
        if self.log.is_some() && !self.children.is_empty() {
            self.talk.say(
                Level::Note,
                match self.is_stopping {
                    true => "terminating the running jobs",
                    false => {
                        "stopping when the running jobs have ended; another signal terminates them"
                    }
                },
            );
        }
        self.is_stopping = true;
        // A child that is not reaped still owns its process ID.
        for &pid in self.children.keys() {
            let _ = kill(pid, signal);
        }
    }
}

fn load(text: &[u8], global: &Global) -> Result<(Crontab, Settings), Problem> {
    let crontab = Crontab::parse(text)?;
    let settings = Settings::of(&crontab, global)?;
    settings.require_store()?;
    settings.require_user()?;
    Ok((crontab, settings))
}

/// Cron mails what `--once` prints: in the first call after a change, and then every hour.
pub(super) fn should_report_errors(modified: SystemTime, now: SystemTime) -> bool {
    // A little more than a minute, because cron's calls are not exactly one apart.
    let is_new = now
        .duration_since(modified)
        .is_ok_and(|it| it < MINUTE + POLL);
    is_new || minute_of(now).0.is_multiple_of(60)
}
