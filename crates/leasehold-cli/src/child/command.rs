//! The wrapper's handle on the user's command.
//!
//! The invariant is that some process always supervises the command, from its start until its last
//! descendant has ended. Otherwise the command could outlive its lock.
//!
//! Normally that is the guard process, the command's parent. The wrapper sends it orders over a
//! socket, and reads its reports. If the guard process dies, the wrapper inherits the command and
//! supervises it directly. So the wrapper tracks the process tree all along, and remembers each
//! signal until the guard process has confirmed it.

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
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// A command that has been started.
#[derive(Debug)]
pub(crate) struct Command {
    /// The command's own process, or `None` until the guard process has reported it.
    leader: Option<Pid>,
    config: GuardConfig,
    /// `None` once the guard process is dead, and this process supervises the command.
    guard: Option<Guard>,
    tree: ProcessTree,
    sigchld: unix::Signal,
    exit: Option<Exit>,
    is_gone: bool,
}

/// The connection to the guard process.
#[derive(Debug)]
struct Guard {
    pid: Pid,
    orders: OwnedWriteHalf,
    reports: Lines<BufReader<OwnedReadHalf>>,
    /// The last plan that was sent to it.
    sent_plan: Option<Plan>,
    /// The signals that it has not confirmed sending, each with the time of its order.
    unconfirmed: VecDeque<(Instant, Signal)>,
    /// Its process ID may then belong to another process.
    is_reaped: bool,
}

/// What happened to a command.
#[derive(Debug)]
pub(crate) enum CommandEvent {
    /// It was stopped by a signal.
    Stopped(Signal),
    /// It ended a while ago, and these of its descendants are still there.
    Left(Vec<Pid>),
    /// One of its processes cannot be signalled.
    OutOfReach(io::Error),
    /// The guard process terminates it, because this process did not renew in time.
    Terminating,
    /// The guard process was killed.
    Unguarded,
    /// Anything else. [`Command::exit`] or [`Command::is_gone`] may have changed.
    Other,
}

/// A guard process that waits for the order to start its command. It is spawned before the lock is
/// acquired, so that its start-up adds nothing to the time for which the lock is held.
#[derive(Debug)]
pub(crate) struct Ready {
    pid: Pid,
    socket: StdUnixStream,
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
            let (socket, theirs) = StdUnixStream::pair()?;
            let terminal = terminal::open();
            let mut guard = process::Command::new(os::program()?);
            if terminal.is_none() {
                // If a KILL for the caller's process group ended both the wrapper and the guard
                // process, nobody would be left to end the command.
                guard.process_group(0);
            }
            guard.arg0("leasehold").arg(guard::ARGUMENT).args(command);
            let pid = reaper::spawn(guard.stdin(OwnedFd::from(theirs)))?;
            Ok(Self {
                pid,
                socket,
                tree,
                terminal,
            })
        };
        spawn().map_err(|error: io::Error| match error.kind() {
            io::ErrorKind::ArgumentListTooLong => not_run(command, &error),
            _ => cannot_start(&error),
        })
    }

    /// Starts `command`, with these variables in its `environment`, unless `plan` is already due when
    /// its process has been forked. The guard process keeps `session` open while the command or a
    /// descendant is alive, so that the file store keeps the lock even if the wrapper is killed.
    ///
    /// # Errors
    ///
    /// An error means that the command has certainly not started, so another host may run it. If that
    /// is in doubt, this succeeds, because an error could make a job run twice.
    pub(crate) async fn begin(
        mut self,
        command: &[OsString],
        environment: Vec<(&str, String)>,
        config: GuardConfig,
        plan: Plan,
        session: Option<OwnedFd>,
    ) -> Result<Command, Problem> {
        if handover::send(&self.socket, session.as_ref()).is_err() {
            // The guard process was killed while we waited for the lock.
            self = Self::start(command)?;
            handover::send(&self.socket, session.as_ref()).map_err(|error| cannot_start(&error))?;
        }
        let set = |(name, value): (&str, String)| Order::Set(name.into(), value);
        let orders = [Order::GuardConfig(config), Order::Plan(plan)].into_iter();
        let orders = orders.chain(environment.into_iter().map(set));
        let orders: String = orders
            .chain([Order::Begin])
            .map(|order| order.to_line())
            .collect();
        let socket = self
            .socket
            .try_clone()
            .map_err(|error| cannot_start(&error))?;
        let send_orders = async {
            let sigchld = unix::signal(unix::SignalKind::child())?;
            self.socket.set_nonblocking(true)?;
            let (reports, mut sender) = UnixStream::from_std(self.socket)?.into_split();
            // No error may follow, because the command can start from here on.
            sender.write_all(orders.as_bytes()).await?;
            let guard = Guard {
                pid: self.pid,
                orders: sender,
                reports: BufReader::new(reports).lines(),
                sent_plan: Some(plan),
                unconfirmed: VecDeque::new(),
                is_reaped: false,
            };
            io::Result::Ok(Command {
                leader: None,
                config,
                guard: Some(guard),
                tree: *self.tree,
                sigchld,
                exit: None,
                is_gone: false,
            })
        };
        let mut started = send_orders.await.map_err(|error| cannot_start(&error))?;
        match timeout(START_TIMEOUT, started.first_report()).await {
            Ok(Some(Report::Began(leader))) => {
                started.follow(leader);
                Ok(started)
            }
            Ok(Some(Report::Refused(errno))) => {
                let error = io::Error::from_raw_os_error(errno);
                Err(not_run(command, &error))
            }
            // The guard process has found the plan due, and has not started the command.
            Ok(Some(_)) => Err(Problem::with_exit(
                Exit::LOST,
                "the lock was lost before the command was started",
            )),
            Ok(None) | Err(_) => {
                // The guard process is dead or stalled, and the command may be running. We kill the
                // guard process, so that `next_event` takes over.
                let _ = kill(self.pid, Signal::SIGKILL);
                // A child that hangs before `exec` would keep the socket open, and so hide that death.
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
            match self.guard.as_mut()?.next_report().await? {
                Report::Forked(leader) => self.follow(leader),
                report => return Some(report),
            }
        }
    }

    fn follow(&mut self, leader: Pid) {
        self.leader = Some(leader);
        self.tree.follow(leader, self.config.daemons);
    }

    fn set_exit(&mut self, exit: Exit) {
        self.exit = Some(exit);
        self.tree.note_exit(exit);
    }

    /// The command's process ID, unless the guard process was killed before it could report that.
    pub(crate) const fn leader(&self) -> Option<Pid> {
        self.leader
    }

    /// How the command has ended, if it has. Its descendants may still be alive.
    pub(crate) const fn exit(&self) -> Option<Exit> {
        self.exit
    }

    /// Whether no process is left that must end before the lock is released.
    pub(crate) const fn is_gone(&self) -> bool {
        self.is_gone
    }

    /// Waits for the next report of the guard process, or for a change in a child process.
    ///
    /// # Cancel safety
    ///
    /// It is cancel safe.
    pub(crate) async fn next_event(&mut self) -> CommandEvent {
        let Some(guard) = &mut self.guard else {
            self.sigchld.recv().await;
            return self.reap();
        };
        let report = tokio::select! {
            biased;
            report = guard.next_report() => report,
            _ = self.sigchld.recv() => return self.reap(),
        };
        match report {
            Some(Report::Stopped(signal)) => stopped(signal),
            Some(Report::Ended(exit)) => {
                self.set_exit(exit);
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

    /// Sends `signal` to the command, as [`ProcessTree::signal`] does.
    ///
    /// # Errors
    ///
    /// One of its processes cannot be signalled. A guard process reports that later, as an event.
    pub(crate) fn signal(&mut self, signal: Signal) -> io::Result<()> {
        match &mut self.guard {
            Some(guard) => {
                // If the guard process dies before it confirms, `take_over` sends the signal.
                // That also covers an order that could not be sent: see `end_silent_guard`.
                self.tree.expect_signal(signal);
                guard.send(&Order::Signal(signal as i32));
                guard.unconfirmed.push_back((CLOCK.now(), signal));
                Ok(())
            }
            None => self.tree.signal(signal),
        }
    }

    /// Tells the guard process when to end the command, in case this process is stopped or killed.
    ///
    /// An order that cannot be sent is repeated by the next call. Until then the guard process
    /// follows the previous plan.
    pub(crate) fn set_plan(&mut self, plan: Plan) {
        self.tree.expect_kill(plan.kill);
        if let Some(guard) = &mut self.guard
            && guard.sent_plan != Some(plan)
            && guard.send(&Order::Plan(plan))
        {
            guard.sent_plan = Some(plan);
        }
    }

    /// Checks the process tree, because no signal announces a new descendant. Call it at least every
    /// [`poll_interval`](Self::poll_interval).
    pub(crate) fn poll(&mut self) {
        if self.guard.is_none() && !self.is_gone {
            // A process that was forked after the last TERM or KILL would otherwise escape it.
            let _ = self.tree.repeat_signal();
            // A detached run has released its lock, so its descendants need not end with it.
            let may_stay = self.config.is_detached && !self.tree.is_terminating();
            self.is_gone = may_stay && self.exit.is_some() || self.tree.is_gone();
            if self.is_gone {
                // Both calls reap children, so the command's status may still be unread.
                self.reap();
            }
        } else if self.exit.is_some() {
            // The system can reuse the IDs of a command that has ended. The tree must forget them
            // first, or a takeover would signal an unrelated process.
            self.reap();
        }
    }

    /// Kills a guard process that has not confirmed a signal within `limit`, so that this process
    /// takes over. A stopped guard process would let the command run beyond its lock.
    pub(crate) fn end_silent_guard(&self, limit: Duration) {
        // Until it is reaped, no other process can have its ID.
        if let Some(guard) = self.guard.as_ref().filter(|guard| !guard.is_reaped)
            && let Some((since, _)) = guard.unconfirmed.front()
            && CLOCK.now() - *since >= limit
        {
            let _ = kill(guard.pid, Signal::SIGKILL);
        }
    }

    /// The longest wait before the next [`poll`](Self::poll), or `None` if events suffice.
    pub(crate) fn poll_interval(&self) -> Option<Duration> {
        match &self.guard {
            // No event reports that the guard process stays silent.
            Some(guard) if !guard.unconfirmed.is_empty() => Some(Duration::from_millis(5)),
            Some(_) if self.exit.is_none() => None,
            _ => self.tree.poll_interval(),
        }
    }

    /// Supervises the command in place of a guard process that has closed its socket too early.
    async fn take_over(&mut self) -> CommandEvent {
        self.reap();
        // The socket closes before the guard's children pass to this process. Until the guard is
        // reaped, the tree could look empty although the command is running.
        if self.guard.as_ref().is_some_and(|guard| !guard.is_reaped) {
            self.sigchld.recv().await;
            return CommandEvent::Other;
        }
        // The guard process may have died before it sent these.
        let unconfirmed = self.guard.take().map(|guard| guard.unconfirmed);
        for (_, signal) in unconfirmed.into_iter().flatten() {
            let _ = self.tree.signal(signal);
        }
        CommandEvent::Unguarded
    }

    /// Collects the statuses of this process's children. Only two matter: the guard process, and the
    /// command after a takeover. The others are orphans, which would otherwise stay as zombies.
    fn reap(&mut self) -> CommandEvent {
        let mut event = CommandEvent::Other;
        for (pid, status) in self.tree.changes() {
            if let Some(guard) = self.guard.as_mut().filter(|guard| guard.pid == pid) {
                guard.is_reaped |= Exit::of(status).is_some();
            } else if Some(pid) == self.leader && self.exit.is_none() {
                // Only the first exit counts, because a later one is that of a reused ID.
                if let Some(signal) = status.stopping_signal() {
                    event = stopped(signal);
                } else if let Some(exit) = Exit::of(status) {
                    self.set_exit(exit);
                }
            }
        }
        event
    }
}

impl Guard {
    /// Returns `None` once the guard process has closed its socket.
    async fn next_report(&mut self) -> Option<Report> {
        loop {
            let line = self.reports.next_line().await.ok()??;
            if let Some(report) = Report::parse(&line) {
                return Some(report);
            }
        }
    }

    /// Returns whether `order` was sent.
    ///
    /// It never blocks, because a stopped guard process would then stop the wrapper too, once the
    /// socket's buffer is full. A line this short is sent whole or not at all.
    fn send(&self, order: &Order) -> bool {
        self.orders.try_write(order.to_line().as_bytes()).is_ok()
    }
}

fn stopped(signal: i32) -> CommandEvent {
    Signal::try_from(signal).map_or(CommandEvent::Other, CommandEvent::Stopped)
}
