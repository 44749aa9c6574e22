//! The guard process: starts the command, and ends it when the wrapper cannot.
//!
//! It stands between the two, so that it can follow whatever the command leaves behind. It
//! obeys the wrapper; when that is killed or stopped, it acts by the last plan it was told. It ends
//! when nothing of the command is left, and keeps the store's session open until then.

use std::{
    ffi::OsString,
    io::{self, Read, Write},
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::{net::UnixStream, process::CommandExt},
    },
    process::Command,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use nix::{
    errno::Errno,
    sys::signal::{SigSet, Signal, kill},
    unistd::{Pid, chdir, getpgrp, getpid, getppid, setpgid, setsid},
};

use super::{
    executable, handover,
    messages::{FORKED, GuardConfig, Order, Report},
    plan::Plan,
    process_tree::ProcessTree,
};
use crate::{
    exit::Exit,
    os::{self, Wakeups},
    output::{Level, Reporter},
    signals::stays_ignored,
    time::{CLOCK, Instant},
};

/// The first argument by which the binary knows that it is to be this.
pub(crate) const ARGUMENT: &str = "__guard";

/// How long after the command's end its descendants are named.
const PATIENCE: Duration = Duration::from_secs(1);

/// Starts `command` when the wrapper says so, and watches over it to its end.
pub(crate) fn run(command: &[OsString]) -> Exit {
    if command.is_empty() {
        return Exit::USAGE;
    }
    match stand(command) {
        Ok(()) => Exit::YES,
        // The wrapper sees that this process ended, and acts.
        Err(_) => Exit::ERROR,
    }
}

fn stand(command: &[OsString]) -> io::Result<()> {
    disregard_signals()?;
    let mut tree = ProcessTree::found(getppid())?;
    let mut wrapper = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    // The wrapper may wait for its lock for long before it says more, or give up.
    let Some(handover::Received { stdin, session }) = handover::receive(&wrapper)? else {
        return Ok(());
    };
    let mut orders = Orders::default();
    let (mut config, mut plan, mut environment) = (None, Plan::NEVER, Vec::new());
    loop {
        match orders.next() {
            Some(Order::GuardConfig(order)) => config = Some(order),
            Some(Order::Plan(order)) => plan = order,
            Some(Order::Set(name, value)) => environment.push((name, value)),
            Some(Order::Begin) => break,
            Some(Order::Signal(_)) => {}
            None if orders.read(&mut wrapper)? == 0 => return Ok(()),
            None => {}
        }
    }
    let config = config.ok_or(io::ErrorKind::InvalidData)?;
    if CLOCK.now() >= plan.term {
        // The wrapper was suspended after it had checked the lock, and before it sent `Begin`. The lease
        // may have ended since, so the command must not start.
        return tell(&mut wrapper, &Report::Gone);
    }
    // A wrapper that is stopped must not stop this process too.
    wrapper.set_nonblocking(true)?;
    // The wrapper leaves this process in the caller's group if the command is to run there.
    let job = Some(getpgrp()).filter(|&group| group != getpid());
    let leader = match start(command, &environment, stdin, job, wrapper.as_fd()) {
        Ok(leader) => leader,
        Err(error) => return tell(&mut wrapper, &Report::failure(Report::Refused, &error)),
    };
    // Whatever fails from here on, the command does not outlive this process.
    tree.follow(leader, config.daemons);
    tree.expect_kill(plan.kill);
    let mut guard = Guard {
        tree,
        leader,
        wrapper: Some(wrapper),
        orders,
        config,
        plan: plan.late(config.grace),
        ended: None,
        shares_job: job.is_some(),
        is_stopped: false,
        named: false,
        reporter: None,
        unsent: Vec::new(),
    };
    guard.report(&Report::Began(leader));
    let outcome = guard.watch();
    if outcome.is_err() {
        guard.tree.end();
    }
    drop(session);
    outcome
}

/// Keeps away what is sent to all processes of a service or a terminal at once: this one has to
/// outlive the command. Signals with a handler are in their default state in the command.
pub(super) fn disregard_signals() -> io::Result<()> {
    const NOTED: [Signal; 10] = [
        Signal::SIGINT,
        Signal::SIGTERM,
        Signal::SIGHUP,
        Signal::SIGQUIT,
        Signal::SIGUSR1,
        Signal::SIGUSR2,
        Signal::SIGALRM,
        Signal::SIGTSTP,
        Signal::SIGTTIN,
        Signal::SIGTTOU,
    ];
    for signal in NOTED {
        if !stays_ignored(signal) {
            signal_hook::flag::register(signal as i32, Arc::new(AtomicBool::new(false)))?;
        }
    }
    // What is blocked here would be blocked in the command.
    Ok(SigSet::empty().thread_set_mask()?)
}

/// Starts the command in the process group `job`, or else in a new one.
fn start(
    command: &[OsString],
    environment: &[(String, String)],
    stdin: OwnedFd,
    job: Option<Pid>,
    wrapper: BorrowedFd<'_>,
) -> io::Result<Pid> {
    const OWN: Pid = Pid::from_raw(0);
    let (program, arguments) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    // A group of an outer PID namespace has no id here, and can only be inherited.
    let inherits = job == Some(OWN);
    if job.is_some() && !inherits {
        // A KILL or STOP for the job must not reach this process.
        setpgid(OWN, OWN)?;
    }
    let spawn = |command: &mut Command| {
        if !inherits {
            command.process_group(job.unwrap_or(OWN).as_raw());
        }
        os::announce(command, FORKED, wrapper)?;
        command.args(arguments).envs(environment.iter().cloned());
        command.stdin(stdin.try_clone()?).spawn()
    };
    let child = spawn(&mut Command::new(program)).or_else(|error| {
        let is_unknown_format = error.raw_os_error() == Some(Errno::ENOEXEC as i32);
        let script = executable::script(program).filter(|_| is_unknown_format);
        spawn(Command::new("/bin/sh").arg("--").arg(script.ok_or(error)?))
    })?;
    // The kernel takes a parent in another group of the same session for a shell that can continue
    // the job. Leaving the session avoids that, and is not allowed to a group leader.
    if job.is_some_and(|job| inherits || setpgid(OWN, job).is_ok()) && setsid().is_err() {
        let _ = setpgid(OWN, OWN);
    }
    // The command has its own; this one keeps nobody from unmounting it.
    let _ = chdir("/");
    Ok(super::pid_of(&child))
}

fn tell(wrapper: &mut UnixStream, report: &Report) -> io::Result<()> {
    wrapper.write_all(report.to_line().as_bytes())
}

struct Guard {
    tree: ProcessTree,
    leader: Pid,
    /// `None` once it is dead.
    wrapper: Option<UnixStream>,
    orders: Orders,
    config: GuardConfig,
    plan: Plan,
    /// The command was started in the wrapper's process group, and the wrapper stops with it.
    shares_job: bool,
    is_stopped: bool,
    /// When the command itself ended.
    ended: Option<Instant>,
    /// The descendants that outlived it were named.
    named: bool,
    reporter: Option<Reporter>,
    /// What the wrapper has not taken yet, because it is stopped.
    unsent: Vec<u8>,
}

/// What the wrapper says, as it comes.
#[derive(Default)]
pub(super) struct Orders(Vec<u8>);

impl Orders {
    /// Reads what is there; 0 when there will be nothing any more.
    pub(super) fn read(&mut self, wrapper: &mut UnixStream) -> io::Result<usize> {
        let mut buffer = [0; 4096];
        let read = wrapper.read(&mut buffer)?;
        self.0.extend_from_slice(&buffer[..read]);
        Ok(read)
    }

    pub(super) fn next(&mut self) -> Option<Order> {
        while let Some(end) = self.0.iter().position(|&byte| byte == b'\n') {
            let line: Vec<u8> = self.0.drain(..=end).collect();
            let order = Order::parse(&String::from_utf8_lossy(&line));
            if order.is_some() {
                return order;
            }
        }
        None
    }
}

impl Guard {
    fn watch(&mut self) -> io::Result<()> {
        // The terminal must not stop this process for writing to it. Not before the command has
        // started, which would inherit the mask.
        SigSet::from(Signal::SIGTTOU).thread_block()?;
        let wakeups = Wakeups::open()?;
        loop {
            self.look();
            let may_stay = self.config.is_detached && !self.tree.is_terminating();
            if self.ended.is_some() && (may_stay || self.tree.is_gone()) {
                return self.leave();
            }
            self.act();
            match wakeups.wait(self.next_look(), self.wrapper.as_ref().map(AsFd::as_fd)) {
                Ok(true) => self.listen(),
                // Stopped and continued, or a signal that is not heeded.
                Ok(false) | Err(Errno::EINTR) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
    }

    /// Says that nothing is left, to a wrapper that may be stopped.
    fn leave(&mut self) -> io::Result<()> {
        self.report(&Report::Gone);
        if let Some(wrapper) = &mut self.wrapper {
            wrapper.set_nonblocking(false)?;
            // If it died, there is nobody to be told.
            let _ = wrapper.write_all(&self.unsent);
        }
        if let Some(reporter) = &self.reporter {
            reporter.flush();
        }
        Ok(())
    }

    /// Takes note of what happened to the command and its descendants.
    fn look(&mut self) {
        for (pid, status) in self.tree.changes() {
            // After the command's end, an orphan may have its process ID.
            if pid != self.leader || self.ended.is_some() {
                continue;
            }
            let was_stopped = std::mem::replace(&mut self.is_stopped, status.stopped());
            if was_stopped && !self.is_stopped && self.shares_job && self.wrapper.is_some() {
                // Somebody may have continued or killed the command alone.
                let _ = kill(getppid(), Signal::SIGCONT);
            }
            if let Some(signal) = status.stopping_signal() {
                self.report(&Report::Stopped(signal));
            } else if let Some(exit) = Exit::of(status) {
                self.ended = Some(CLOCK.now());
                self.tree.note_exit(exit);
                self.report(&Report::Ended(exit));
            }
        }
    }

    /// Does what is due.
    fn act(&mut self) {
        let now = CLOCK.now();
        if now >= self.plan.term.min(self.plan.kill) {
            self.report(&Report::Terminating);
        }
        if now >= self.plan.kill {
            self.plan = Plan::NEVER;
            self.say("the command did not exit in time, killing it");
            self.signal(Signal::SIGKILL);
        } else if now >= self.plan.term {
            self.plan.term = Instant::MAX;
            self.say("the wrapper is unresponsive, terminating the command");
            self.signal(Signal::SIGTERM);
        } else {
            let _ = self.tree.repeat_signal();
        }
        if !self.named && self.ended.is_some_and(|ended| now - ended >= PATIENCE) {
            self.named = true;
            let left = self.tree.living();
            if !left.is_empty() {
                self.report(&Report::Left(left));
            }
        }
    }

    /// When to look again, though nobody tells of anything.
    fn next_look(&self) -> Instant {
        let now = CLOCK.now();
        let naming = self.ended.filter(|_| !self.named);
        let naming = naming.map_or(Instant::MAX, |ended| ended.after(PATIENCE));
        let planned = self.plan.term.min(self.plan.kill).min(naming);
        match self.tree.poll_interval() {
            Some(pause) => planned.min(now.after(pause)),
            None => planned,
        }
    }

    fn signal(&mut self, signal: Signal) {
        if let Err(error) = self.tree.signal(signal) {
            self.report(&Report::failure(Report::OutOfReach, &error));
        }
    }

    /// Obeys the wrapper, or finds that it is dead.
    fn listen(&mut self) {
        let Some(wrapper) = &mut self.wrapper else {
            return;
        };
        match self.orders.read(wrapper) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            // An error: it died with something unread.
            Ok(0) | Err(_) => return self.be_alone(),
            Ok(_) => {}
        }
        while let Some(order) = self.orders.next() {
            match order {
                Order::Plan(plan) => {
                    self.tree.expect_kill(plan.kill);
                    self.plan = plan.late(self.config.grace);
                }
                Order::Signal(number) => {
                    if let Ok(signal) = Signal::try_from(number) {
                        self.signal(signal);
                    }
                    self.report(&Report::Signalled);
                }
                Order::GuardConfig(_) | Order::Set(..) | Order::Begin => {}
            }
        }
    }

    /// The wrapper is dead: the command has the grace, if the lease lasts that long.
    fn be_alone(&mut self) {
        self.wrapper = None;
        let Some(grace) = self.config.grace else {
            self.plan = Plan::NEVER;
            self.tree.expect_kill(Instant::MAX);
            return;
        };
        if !self.tree.is_gone() {
            self.say("the wrapper is gone, terminating the command");
            self.signal(Signal::SIGTERM);
        }
        self.plan = self.plan.ending(CLOCK.now(), grace);
        self.tree.expect_kill(self.plan.kill);
    }

    /// Tells the wrapper, in order, as soon as it takes it.
    fn report(&mut self, report: &Report) {
        let Some(wrapper) = &mut self.wrapper else {
            return;
        };
        self.unsent.extend_from_slice(report.to_line().as_bytes());
        // What does not fit waits for the next report. If the wrapper died, that is noticed where
        // it is listened to.
        if let Ok(sent) = wrapper.write(&self.unsent) {
            self.unsent.drain(..sent);
        }
    }

    fn say(&mut self, what: &str) {
        let Some(format) = self.config.format else {
            return;
        };
        self.reporter
            .get_or_insert_with(|| Reporter::new(Level::Warning, format, None))
            .say(Level::Warning, format!("guard process: {what}"));
    }
}
