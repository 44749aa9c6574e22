//! The command as the wrapper has it: by way of the guard process, and as its own child once that
//! is gone.

use std::{
    collections::VecDeque,
    ffi::OsString,
    fs::File,
    io,
    net::Shutdown,
    os::{
        fd::OwnedFd,
        unix::{net::UnixStream as StdUnixStream, process::CommandExt},
    },
    process,
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines},
    net::{
        UnixStream,
        unix::{OwnedReadHalf, OwnedWriteHalf},
    },
    signal::unix,
    time::timeout,
};

use super::{
    executable::{self, not_run},
    guard, handover,
    messages::{GuardConfig, Order, Report},
    plan::Plan,
    process_tree::ProcessTree,
    reaper, terminal,
};
use crate::{
    exit::{Exit, Problem},
    os,
    time::{CLOCK, Instant},
};

/// How long the guard process may take to confirm the start. Until then, only it watches the lease.
const LIMIT: Duration = Duration::from_secs(10);

/// A command under way.
#[derive(Debug)]
pub(crate) struct Command {
    /// `None` until the guard process has reported it.
    leader: Option<Pid>,
    config: GuardConfig,
    /// `None` once it is gone: then this process watches the command and its descendants.
    guard: Option<Guard>,
    tree: ProcessTree,
    deaths: unix::Signal,
    exit: Option<Exit>,
    is_gone: bool,
}

/// The guard process.
#[derive(Debug)]
struct Guard {
    pid: Pid,
    orders: OwnedWriteHalf,
    reports: Lines<BufReader<OwnedReadHalf>>,
    /// The plan it knows.
    told: Option<Plan>,
    /// The signals that it was to send and has not confirmed, with the time they were told.
    unconfirmed: VecDeque<(Instant, Signal)>,
    /// It was reaped.
    is_dead: bool,
}

/// What happened to a command.
#[derive(Debug)]
pub(crate) enum CommandEvent {
    /// It was stopped by a signal.
    Stopped(Signal),
    /// It ended a while ago, and these of its descendants are still there.
    Left(Vec<Pid>),
    /// Some of it cannot be signalled.
    OutOfReach(io::Error),
    /// The guard process terminates it, because this process did not renew in time.
    Terminating,
    /// The guard process was killed.
    Unguarded,
    /// Something that can be asked for.
    Other,
}

/// A guard process that waits for its command. It starts while the store is connected to and the
/// lock waited for, which costs nobody time then.
#[derive(Debug)]
pub(crate) struct Ready {
    pid: Pid,
    way: StdUnixStream,
    tree: Box<ProcessTree>,
    pub(super) terminal: Option<File>,
}

impl Ready {
    /// Starts the guard process of `command`.
    ///
    /// # Errors
    ///
    /// It cannot be started, or the program of `command` does not exist.
    pub(crate) fn start(command: &[OsString]) -> Result<Self, Problem> {
        executable::check(command)?;
        let spawn = || {
            let tree = Box::new(ProcessTree::found(Pid::this())?);
            let (way, theirs) = StdUnixStream::pair()?;
            let terminal = terminal::open();
            let mut guard = process::Command::new(os::program()?);
            if terminal.is_none() {
                // A KILL for the caller's group must not end both.
                guard.process_group(0);
            }
            guard.arg0("leasehold").arg(guard::ARGUMENT).args(command);
            let pid = reaper::spawn(guard.stdin(OwnedFd::from(theirs)))?;
            Ok(Self {
                pid,
                way,
                tree,
                terminal,
            })
        };
        spawn().map_err(|error: io::Error| match error.kind() {
            io::ErrorKind::ArgumentListTooLong => not_run(command, &error),
            _ => cannot_start(&error),
        })
    }

    /// Lets `command` begin, with these variables in its `environment`, unless `plan` is due by the
    /// time its process is there. The guard process keeps `session` open as long as anything of
    /// the command is alive.
    ///
    /// # Errors
    ///
    /// It certainly was not started, so another host may run it.
    pub(crate) async fn begin(
        mut self,
        command: &[OsString],
        environment: Vec<(&str, String)>,
        config: GuardConfig,
        plan: Plan,
        session: Option<OwnedFd>,
    ) -> Result<Command, Problem> {
        if handover::send(&self.way, session.as_ref()).is_err() {
            // It was killed while the lock was waited for.
            self = Self::start(command)?;
            handover::send(&self.way, session.as_ref()).map_err(|error| cannot_start(&error))?;
        }
        let set = |(name, value): (&str, String)| Order::Set(name.into(), value);
        let orders = [Order::GuardConfig(config), Order::Plan(plan)].into_iter();
        let orders = orders.chain(environment.into_iter().map(set));
        let orders: String = orders
            .chain([Order::Begin])
            .map(|it| it.to_line())
            .collect();
        let socket = self.way.try_clone().map_err(|error| cannot_start(&error))?;
        let listen = async {
            let deaths = unix::signal(unix::SignalKind::child())?;
            self.way.set_nonblocking(true)?;
            let (reports, mut sender) = UnixStream::from_std(self.way)?.into_split();
            // No error may follow, because the command can start from here on.
            sender.write_all(orders.as_bytes()).await?;
            let guard = Guard {
                pid: self.pid,
                orders: sender,
                reports: BufReader::new(reports).lines(),
                told: Some(plan),
                unconfirmed: VecDeque::new(),
                is_dead: false,
            };
            io::Result::Ok(Command {
                leader: None,
                config,
                guard: Some(guard),
                tree: *self.tree,
                deaths,
                exit: None,
                is_gone: false,
            })
        };
        let mut started = listen.await.map_err(|error| cannot_start(&error))?;
        match timeout(LIMIT, started.first_report()).await {
            Ok(Some(Report::Began(leader))) => {
                started.follow(leader);
                Ok(started)
            }
            Ok(Some(Report::Refused(errno))) => {
                let error = io::Error::from_raw_os_error(errno);
                Err(not_run(command, &error))
            }
            Ok(Some(_)) => Err(Problem::with_exit(
                Exit::LOST,
                "the lock was lost before the command was started",
            )),
            Ok(None) | Err(_) => {
                // The command may have begun, so it is supervised like any whose guard was killed.
                let _ = kill(self.pid, Signal::SIGKILL);
                // A child that hangs before `exec` would keep the socket open.
                let _ = socket.shutdown(Shutdown::Read);
                Ok(started)
            }
        }
    }
}

fn cannot_start(error: &io::Error) -> Problem {
    Problem::usage(format!("cannot start a process for the command: {error}"))
        .hint("the system may be out of processes or memory; the command was not run")
}

impl Command {
    async fn first_report(&mut self) -> Option<Report> {
        loop {
            match self.guard.as_mut()?.next().await? {
                Report::Forked(leader) => self.follow(leader),
                report => return Some(report),
            }
        }
    }

    fn follow(&mut self, leader: Pid) {
        self.leader = Some(leader);
        self.tree.follow(leader, self.config.daemons_stay);
    }

    /// Its process id, unless the guard process was killed before it could report that.
    pub(crate) const fn leader(&self) -> Option<Pid> {
        self.leader
    }

    /// How it ended, once it has. What it started may be alive.
    pub(crate) const fn exit(&self) -> Option<Exit> {
        self.exit
    }

    /// Whether nothing of it is left.
    pub(crate) const fn is_gone(&self) -> bool {
        self.is_gone
    }

    /// Waits until something happens to it.
    ///
    /// # Cancel safety
    ///
    /// Safe: nothing is lost.
    pub(crate) async fn next_event(&mut self) -> CommandEvent {
        let Some(guard) = &mut self.guard else {
            self.deaths.recv().await;
            return self.look();
        };
        let report = tokio::select! {
            biased;
            report = guard.next() => report,
            _ = self.deaths.recv() => return self.look(),
        };
        match report {
            Some(Report::Stopped(signal)) => stopped(signal),
            Some(Report::Ended(exit)) => {
                self.exit = Some(exit);
                CommandEvent::Other
            }
            Some(Report::Terminating) => {
                self.tree.expect_signal(Signal::SIGTERM);
                CommandEvent::Terminating
            }
            Some(Report::Left(descendants)) => CommandEvent::Left(descendants),
            Some(Report::OutOfReach(errno)) => {
                CommandEvent::OutOfReach(io::Error::from_raw_os_error(errno))
            }
            Some(Report::Signalled) => {
                guard.unconfirmed.pop_front();
                CommandEvent::Other
            }
            Some(Report::Gone) => {
                self.is_gone = true;
                CommandEvent::Other
            }
            Some(Report::Forked(leader) | Report::Began(leader)) => {
                self.follow(leader);
                CommandEvent::Other
            }
            Some(Report::Refused(_)) => CommandEvent::Other,
            None => self.take_over().await,
        }
    }

    /// Sends `signal` to it: see [`ProcessTree::signal`].
    ///
    /// # Errors
    ///
    /// A part of it may not be signalled. The guard process reports that later.
    pub(crate) fn signal(&mut self, signal: Signal) -> io::Result<()> {
        match &mut self.guard {
            Some(guard) => {
                // In case this process has to take over.
                self.tree.expect_signal(signal);
                guard.say(&Order::Signal(signal as i32));
                guard.unconfirmed.push_back((CLOCK.now(), signal));
                Ok(())
            }
            None => self.tree.signal(signal),
        }
    }

    /// Says when it is to end if this process does not act.
    pub(crate) fn plan(&mut self, plan: Plan) {
        self.tree.expect_kill(plan.kill);
        if let Some(guard) = &mut self.guard
            && guard.told != Some(plan)
            && guard.say(&Order::Plan(plan))
        {
            guard.told = Some(plan);
        }
    }

    /// Without a guard process: repeats to whoever has come up since what was said last, and sees
    /// whether anybody is left.
    pub(crate) fn urge(&mut self) {
        if self.guard.is_none() && !self.is_gone {
            let _ = self.tree.urge();
            let may_stay = self.config.is_detached && !self.tree.is_terminating();
            self.is_gone = may_stay && self.exit.is_some() || self.tree.is_gone();
            if self.is_gone {
                // Both calls reap children, so the command's status may still be unread.
                self.look();
            }
        } else if self.exit.is_some() {
            // Forgets the command's ids before they are reused, in case the guard process is killed.
            self.look();
        }
    }

    /// Ends a guard process that was told to signal and has not done so for `limit`.
    pub(crate) fn end_silent_guard(&self, limit: Duration) {
        // While it is not reaped, the number is its own.
        if let Some(guard) = self.guard.as_ref().filter(|guard| !guard.is_dead)
            && let Some((since, _)) = guard.unconfirmed.front()
            && CLOCK.now() - *since >= limit
        {
            let _ = kill(guard.pid, Signal::SIGKILL);
        }
    }

    /// How long to wait at most before the next [`Command::urge`].
    pub(crate) fn pause(&self) -> Option<Duration> {
        match &self.guard {
            Some(guard) => {
                let is_silent = !guard.unconfirmed.is_empty();
                let after_exit = self.exit.and_then(|_| self.tree.pause());
                is_silent.then_some(Duration::from_millis(5)).or(after_exit)
            }
            None => self.tree.pause(),
        }
    }

    /// The guard process has hung up without having said that all is over. What it watched over
    /// belongs to this process as soon as `wait` tells of its death.
    async fn take_over(&mut self) -> CommandEvent {
        self.look();
        if self.guard.as_ref().is_some_and(|guard| !guard.is_dead) {
            self.deaths.recv().await;
            return CommandEvent::Other;
        }
        let unconfirmed = self.guard.take().map(|guard| guard.unconfirmed);
        for (_, signal) in unconfirmed.into_iter().flatten() {
            let _ = self.tree.signal(signal);
        }
        CommandEvent::Unguarded
    }

    /// Sees what happened to children: the guard process, the command once it belongs to this
    /// process, and orphans, of which process 1 gets those of others too.
    fn look(&mut self) -> CommandEvent {
        let mut event = CommandEvent::Other;
        for (pid, status) in self.tree.changes() {
            if let Some(guard) = self.guard.as_mut().filter(|guard| guard.pid == pid) {
                guard.is_dead |= Exit::of(status).is_some();
            } else if Some(pid) == self.leader && self.exit.is_none() {
                match status.stopping_signal() {
                    Some(signal) => event = stopped(signal),
                    None => self.exit = Exit::of(status),
                }
            }
        }
        event
    }
}

impl Guard {
    /// What it says next; `None` when it has hung up.
    async fn next(&mut self) -> Option<Report> {
        loop {
            let line = self.reports.next_line().await.ok()??;
            if let Some(report) = Report::parse(&line) {
                return Some(report);
            }
        }
    }

    /// Whether `order` was sent. So short a line is sent whole or not at all: not at all if the
    /// guard process is stopped and the way to it full.
    fn say(&self, order: &Order) -> bool {
        self.orders.try_write(order.to_line().as_bytes()).is_ok()
    }
}

fn stopped(signal: i32) -> CommandEvent {
    Signal::try_from(signal).map_or(CommandEvent::Other, CommandEvent::Stopped)
}
