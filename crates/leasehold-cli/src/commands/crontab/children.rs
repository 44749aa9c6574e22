//! The runner's child processes: calls, the question about late starts, the probe and failure hooks.

use std::{
    collections::BTreeMap,
    io::{self, PipeWriter, Read},
    os::unix::process::CommandExt,
    path::Path,
    process::{ChildStdout, Command, Stdio},
    sync::Arc,
    time::SystemTime,
};

use nix::{
    sys::signal::{Signal, kill, killpg},
    unistd::{Pid, getpgrp},
};
use rustix::process::{WaitOptions, wait};
use serde_json::Map;
use tokio::sync::mpsc::Sender;

use super::{
    call::{self, CANCELLED},
    exec,
    file::{Crontab, Job},
    hook::{self, Hook},
    late,
    notice::{Listener, Notice},
    probe,
    queue::Call,
    relay::{self, End, Relay, Style},
    settings::Settings,
    ttl,
};
use crate::{
    child::pid_of,
    cli::Global,
    env,
    exit::Exit,
    output::{Format, Level, Reporter, word},
    signals::CANCEL,
    time,
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// The runner is the clock, and keeps a log.
    Foreground,
    /// Cron calls it every minute, and mails its output.
    Once,
    /// It runs one job.
    ByHand,
}

/// One version of the file.
pub(super) struct Loaded {
    pub(super) crontab: Crontab,
    pub(super) settings: Settings,
    pub(super) modified: SystemTime,
}

pub(super) struct Children<'a> {
    /// Each with the version of the file that it was started from.
    running: BTreeMap<Pid, (Child, Arc<Loaded>)>,
    /// The calls that have reported their result, until their deadlines.
    ended: Vec<Call>,
    mode: Mode,
    /// Each relay has a clone until it has logged its child's end.
    pending: Sender<()>,
    /// The limit that commands get, if the runner has raised its own for the relays.
    open_files: Option<u64>,
    last_failure: Option<Exit>,
    /// What the last successful probe has printed, and the file that it was for.
    memory: Option<(String, Arc<Loaded>)>,
    global: &'a Global,
    reporter: &'a Reporter,
}

enum Child {
    Call(Call, Link),
    /// The question whether these calls may start.
    Late(Vec<Call>, Option<ChildStdout>),
    Probe(Option<ChildStdout>),
    Hook(Hook),
}

/// What the runner receives from a call.
struct Link {
    relay: Option<Relay>,
    listener: Listener,
    /// A failure in it has been reported.
    notice: Option<Notice>,
}

impl Loaded {
    /// Whether a call of the job `name` would do the same under `other`.
    fn agrees_on(&self, other: &Self, name: &str) -> bool {
        self.settings.has_store_of(&other.settings) && self.crontab.agrees_on(&other.crontab, name)
    }
}

impl<'a> Children<'a> {
    pub(super) fn new(
        mode: Mode,
        pending: Sender<()>,
        global: &'a Global,
        reporter: &'a Reporter,
    ) -> Self {
        Self {
            running: BTreeMap::new(),
            ended: Vec::new(),
            mode,
            pending,
            open_files: exec::raise_open_files(),
            last_failure: None,
            memory: None,
            global,
            reporter,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    pub(super) const fn last_failure(&self) -> Option<Exit> {
        self.last_failure
    }

    pub(super) fn calls(&self) -> impl Iterator<Item = &Call> {
        self.running.values().filter_map(|it| match &it.0 {
            Child::Call(call, _) => Some(call),
            _ => None,
        })
    }

    pub(super) fn start_call(&mut self, call: Call, loaded: &Arc<Loaded>) {
        let Some(job) = loaded.crontab.job(&call.name) else {
            return;
        };
        match self.spawn_call(&call, job, loaded) {
            Ok((pid, link)) => self.add(pid, Child::Call(call, link), loaded),
            Err(error) => {
                let message = format!("{}: cannot start a process: {error}", word(&call.name));
                self.reporter.say(Level::Error, message);
                self.report_result(&call, None, Exit::USAGE, loaded);
            }
        }
    }

    fn spawn_call(
        &self,
        call: &Call,
        job: &Job,
        Loaded {
            crontab, settings, ..
        }: &Loaded,
    ) -> io::Result<(Pid, Link)> {
        let (format, style) = match self.mode {
            // The relay puts each line into the log's format.
            Mode::Foreground => (Format::Text, Some(Style::Job)),
            _ => (
                self.global.log_format,
                settings.on_failure.as_ref().map(|_| Style::Raw),
            ),
        };
        let mut command = settings.child("call", self.global, format)?;
        command.args(call.is_late.then_some("--late"));
        command.args(self.must_report_loss(call).then_some("--last"));
        command.args((self.mode == Mode::Once).then_some("--once"));
        if self.mode == Mode::ByHand {
            // It starts a session, which the leader of a process group cannot.
            command.arg("--by-hand").process_group(getpgrp().as_raw());
        }
        if job.run.holding.ttl.is_none() {
            let ttl = ttl::of(job, crontab, settings.default_ttl(), time::now());
            command.arg(format!("--ttl={}ms", ttl.as_millis()));
        }
        let listener = call::prepare(&mut command, crontab, job, style == Some(Style::Job))?;
        let (pid, relay) = self.spawn(command, call, style)?;
        let link = Link {
            relay,
            listener,
            notice: None,
        };
        Ok((pid, link))
    }

    /// Whether `call` is late, and this runner has no result for its occurrence, as after a restart.
    /// Under cron, the runner of the occurrence's own minute may still be waiting, and reports it.
    fn must_report_loss(&self, call: &Call) -> bool {
        let is_same = |it: &Call| it.name == call.name && it.occurrence.at == call.occurrence.at;
        self.mode == Mode::Foreground && call.is_late && !self.ended.iter().any(is_same)
    }

    /// Tries the store beside the calls: for a file that was just loaded, or else `again`.
    pub(super) fn probe(&mut self, loaded: &Arc<Loaded>, again: bool) {
        let is_probing = |it: &(Child, _)| matches!(it.0, Child::Probe(_));
        if again && self.running.values().any(is_probing) {
            return;
        }
        let spawn = || {
            let mut command =
                (loaded.settings).child("probe", self.global, self.global.log_format)?;
            // Cron would mail its warnings every hour, although no job is due.
            if self.mode == Mode::Once && !self.reporter.says(Level::Info) {
                command.stderr(Stdio::null());
            }
            command.args((self.mode == Mode::Foreground).then_some("--foreground"));
            command.args(again.then_some("--again"));
            if let Some((memory, probed)) = &self.memory
                && probed.settings.has_store_of(&loaded.settings)
            {
                command.arg(format!("--memory={memory}"));
                command.args(Arc::ptr_eq(probed, loaded).then_some("--announced"));
            }
            probe::prepare(&mut command, &loaded.crontab, loaded.modified);
            command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()
        };
        match spawn() {
            Ok(mut child) => self.add(pid_of(&child), Child::Probe(child.stdout.take()), loaded),
            Err(error) => self
                .reporter
                .say(Level::Warning, format!("cannot try the store: {error}")),
        }
    }

    /// Logs a call that has not started its job. That is no failure, because a later call can.
    pub(super) fn report_cancelled(&self, call: &Call, is_stopping: bool) {
        let message = match self.mode {
            _ if is_stopping => "cancelled before its start, because the runner is stopping",
            Mode::Foreground => "cancelled, because its line has changed",
            _ => return,
        };
        let level = match self.mode {
            Mode::Once => Level::Info,
            _ => Level::Note,
        };
        relay::report(self.reporter, call, level, "cancelled", message, Map::new());
    }

    /// Asks the store which of `calls` may start, unless the last question is still open.
    pub(super) fn ask(&mut self, calls: Vec<Call>, loaded: &Arc<Loaded>) {
        let is_asking = |it: &(Child, _)| matches!(it.0, Child::Late(..));
        if calls.is_empty() || self.running.values().any(is_asking) {
            return;
        }
        let spawn = || {
            let mut command =
                (loaded.settings).child("late", self.global, self.global.log_format)?;
            command.args((self.mode == Mode::Foreground).then_some("--foreground"));
            let jobs = calls.iter().filter_map(|it| loaded.crontab.job(&it.name));
            late::prepare(&mut command, jobs);
            command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()
        };
        match spawn() {
            Ok(mut child) => {
                let question = Child::Late(calls, child.stdout.take());
                self.add(pid_of(&child), question, loaded);
            }
            Err(error) => {
                let message = format!("cannot look for late occurrences: {error}");
                self.reporter.say(Level::Warning, message);
            }
        }
    }

    /// Cancels the waiting calls whose lines are removed or changed in `current`.
    pub(super) fn cancel_outdated(&self, current: &Loaded) {
        for (&pid, (child, loaded)) in &self.running {
            if matches!(child, Child::Call(call, _) if !loaded.agrees_on(current, &call.name)) {
                let _ = kill(pid, CANCEL);
            }
        }
    }

    /// A child that is not reaped still owns its process ID.
    pub(super) fn signal(&self, signal: Signal) {
        for (&pid, (child, _)) in &self.running {
            let _ = match child {
                Child::Hook(_) if signal == CANCEL => Ok(()),
                Child::Hook(_) => killpg(pid, signal),
                _ => kill(pid, signal),
            };
        }
    }

    pub(super) fn enforce_limits(&mut self) {
        for (&pid, (child, _)) in &mut self.running {
            if let Child::Hook(hook) = child {
                hook.enforce_limit(pid);
            }
        }
    }

    /// Returns the calls that follow: late starts, and replacements of cancelled calls. As process 1,
    /// it also reaps the orphans of others.
    pub(super) fn reap(&mut self, current: &Loaded, is_stopping: bool) -> Vec<Call> {
        self.receive_notices();
        let mut next = Vec::new();
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            let pid = Pid::from_raw(pid.as_raw_nonzero().get());
            let (Some((child, loaded)), Some(exit)) = (self.running.remove(&pid), Exit::of(status))
            else {
                continue;
            };
            match child {
                Child::Call(call, _) if exit == CANCELLED => {
                    self.report_cancelled(&call, is_stopping);
                    // Another store does not know whether the occurrence has run.
                    let has_store = loaded.settings.has_store_of(&current.settings);
                    next.extend(has_store.then_some(call));
                }
                Child::Call(call, link) => {
                    if link.notice.is_none_or(|it| it.exit == Exit::YES) {
                        self.report_result(&call, Some(&link), exit, &loaded);
                    }
                    self.ended
                        .retain(|it| !it.occurrence.is_past_deadline(time::now()));
                    self.ended.push(call);
                }
                Child::Probe(stdout) => {
                    let memory = stdout.and_then(|it| io::read_to_string(it).ok());
                    if let Some(memory) = memory.filter(|it| !it.is_empty()) {
                        self.memory = Some((memory, loaded));
                    }
                }
                Child::Late(calls, stdout) => {
                    let mut answers = Vec::new();
                    let _ = stdout.map(|mut it| it.read_to_end(&mut answers));
                    let due = calls
                        .into_iter()
                        .zip(answers)
                        .filter(|it| it.1 == late::DUE);
                    next.extend(
                        due.map(|it| it.0)
                            .filter(|it| loaded.agrees_on(current, &it.name)),
                    );
                }
                Child::Hook(hook) => hook.report_end(exit, self.reporter),
            }
        }
        next
    }

    /// Reports the failures of calls that are retrying through an outage. A success waits for the
    /// call's exit, because its release can still find the lock lost.
    fn receive_notices(&mut self) {
        let received = self.running.iter().filter_map(|(&pid, it)| match &it.0 {
            Child::Call(_, link) => Some((pid, link.listener.receive()?)),
            _ => None,
        });
        for (pid, notice) in Vec::from_iter(received) {
            if let Some((Child::Call(call, mut link), loaded)) = self.running.remove(&pid) {
                link.notice = Some(notice);
                if notice.exit != Exit::YES {
                    self.report_result(&call, Some(&link), notice.exit, &loaded);
                }
                self.add(pid, Child::Call(call, link), &loaded);
            }
        }
    }

    fn report_result(
        &mut self,
        call: &Call,
        link: Option<&Link>,
        exit: Exit,
        loaded: &Arc<Loaded>,
    ) {
        let Some(job) = loaded.crontab.job(&call.name) else {
            return;
        };
        let mut end = End {
            exit,
            took: link.and_then(|it| it.notice).map(|it| it.took),
            is_throttled: (self.mode, exit) == (Mode::Once, Exit::UNREACHABLE)
                && call::is_throttled(&job.cron, call.occurrence.at),
            tail: None,
        };
        if exit != Exit::YES {
            self.last_failure = Some(exit);
            end.tail = self
                .start_hook(call, job, exit, loaded)
                .unwrap_or_else(|error| {
                    let (name, hook) = (word(&call.name), env::ON_FAILURE);
                    (self.reporter).say(
                        Level::Warning,
                        format!("{name}: cannot start {hook}: {error}"),
                    );
                    None
                });
        }
        match link.and_then(|it| it.relay.as_ref()) {
            Some(relay) => relay.report(end),
            None => end.report_failure(call, self.reporter),
        }
    }

    /// Returns the pipe for the hook's input, if the file has a hook.
    fn start_hook(
        &mut self,
        call: &Call,
        job: &Job,
        exit: Exit,
        loaded: &Arc<Loaded>,
    ) -> io::Result<Option<PipeWriter>> {
        let Some(script) = &loaded.settings.on_failure else {
            return Ok(None);
        };
        let mut command = loaded.settings.program()?;
        exec::pass_variables(&mut command, &loaded.crontab, job);
        // The hook must also report a job that has failed for lack of its `HOME`.
        let home = loaded.crontab.value_of(job, env::HOME);
        if home.is_some_and(|it| !Path::new(it).is_dir()) {
            command.env_remove(env::wrapped(env::HOME.as_ref()));
        }
        let input = hook::prepare(&mut command, script, call, exit)?;
        let style = (self.mode == Mode::Foreground).then_some(Style::Lines);
        let (pid, relay) = self.spawn(command, call, style)?;
        self.add(pid, Child::Hook(Hook::new(&call.name, relay)), loaded);
        Ok(Some(input))
    }

    /// Without a `style`, the child inherits the runner's output.
    fn spawn(
        &self,
        mut command: Command,
        call: &Call,
        style: Option<Style>,
    ) -> io::Result<(Pid, Option<Relay>)> {
        command.envs(self.open_files.map(|it| (env::OPEN_FILES, it.to_string())));
        let relay = style
            .map(|it| Relay::start(&mut command, call, it, self.reporter, self.pending.clone()));
        let relay = relay.transpose()?;
        Ok((pid_of(&command.spawn()?), relay))
    }

    fn add(&mut self, pid: Pid, child: Child, loaded: &Arc<Loaded>) {
        self.running.insert(pid, (child, Arc::clone(loaded)));
    }
}
