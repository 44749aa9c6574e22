//! The guard process of `hold`. It cannot kill the caller, so it tells it to stop when the wrapper
//! is killed or stopped, and keeps the store's session open while the caller winds down.

use std::{
    io::{self, ErrorKind, Read, Write},
    os::{
        fd::{AsFd, OwnedFd},
        unix::{net::UnixStream, process::CommandExt},
    },
    process::Command,
    time::Duration,
};

use nix::errno::Errno;
use tokio::signal::unix::{self, SignalKind};

use super::{
    events::{self, Cause},
    guard::{Orders, disregard_signals},
    handover,
    messages::Order,
    plan::Plan,
    reaper,
};
use crate::{
    exit::{Exit, Problem},
    os::{self, Wakeups},
    time::{CLOCK, Instant},
};

/// The first argument by which the binary knows that it is to be this.
pub(crate) const ARGUMENT: &str = "__sentinel";

/// How long the wrapper has to say `stop` itself, and then `lost`.
const LAG: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));

/// Keeps a sentinel that fails at its start from being replaced in a busy loop.
const RESTART_DELAY: Duration = Duration::from_millis(100);

/// The sentinel as the wrapper has it.
#[derive(Debug)]
pub(super) struct Sentinel {
    orders: UnixStream,
    /// The plan that it knows; `None` before it has the descriptors.
    told: Option<Plan>,
    deaths: unix::Signal,
}

impl Sentinel {
    pub(super) fn start() -> io::Result<Self> {
        let (orders, theirs) = UnixStream::pair()?;
        // A sentinel that is stopped must not stop the renewals.
        orders.set_nonblocking(true)?;
        let mut command = Command::new(os::program()?);
        // A KILL or STOP for the caller's group must not reach both.
        command.process_group(0).arg0("leasehold").arg(ARGUMENT);
        let deaths = unix::signal(SignalKind::child())?;
        reaper::spawn(command.stdin(OwnedFd::from(theirs)))?;
        Ok(Self {
            orders,
            told: None,
            deaths,
        })
    }

    /// One whose orders go to the returned socket instead of a process.
    #[cfg(test)]
    pub(super) fn without_process() -> io::Result<(Self, UnixStream)> {
        let (orders, theirs) = UnixStream::pair()?;
        orders.set_nonblocking(true)?;
        let sentinel = Self {
            orders,
            told: None,
            deaths: unix::signal(SignalKind::child())?,
        };
        Ok((sentinel, theirs))
    }

    /// Returns when it may have exited, so that [`Sentinel::plan`] replaces it.
    pub(super) async fn exited(&mut self) {
        self.deaths.recv().await;
        CLOCK.sleep_until(CLOCK.now().after(RESTART_DELAY)).await;
    }

    /// Says when the caller must stop if this process does not act. Replaces a killed sentinel.
    pub(super) fn plan(&mut self, plan: Plan, session: Option<&OwnedFd>) -> io::Result<()> {
        match self.tell(plan, session) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
            Err(_) => {
                *self = Self::start()?;
                self.tell(plan, session)
            }
            told => told,
        }
    }

    fn tell(&mut self, plan: Plan, session: Option<&OwnedFd>) -> io::Result<()> {
        // It writes nothing, so only its exit ends a read.
        if self.orders.read(&mut [0]).err().map(|it| it.kind()) != Some(ErrorKind::WouldBlock) {
            return Err(ErrorKind::BrokenPipe.into());
        }
        if self.told.is_none() {
            handover::send(&self.orders, session)?;
        }
        if self.told != Some(plan) {
            (self.orders).write_all(Order::Plan(plan).to_line().as_bytes())?;
            self.told = Some(plan);
        }
        Ok(())
    }
}

/// Watches over the wrapper until that withdraws its plan.
pub(crate) fn run() -> Exit {
    watch().map_or(Exit::ERROR, |()| Exit::YES)
}

fn watch() -> io::Result<()> {
    disregard_signals()?;
    let mut wrapper = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let Some(handover::Received { stdin, session }) = handover::receive(&wrapper)? else {
        return Ok(());
    };
    let (wakeups, mut orders, mut plan) = (Wakeups::open()?, Orders::default(), Plan::NEVER);
    let is_readable = |until, descriptor| loop {
        match wakeups.wait(until, Some(descriptor)) {
            Ok(false) | Err(Errno::EINTR) if CLOCK.now() < until => {}
            Err(Errno::EINTR) => return Ok(false),
            ready => return ready,
        }
    };
    let watched = wrapper.try_clone()?;
    loop {
        if is_readable(
            plan.term.after(LAG.0).min(plan.kill.after(LAG.1)),
            watched.as_fd(),
        )? {
            if orders.read(&mut wrapper).unwrap_or(0) == 0 {
                break;
            }
            while let Some(Order::Plan(next)) = orders.next() {
                plan = next;
            }
        } else if plan.term != Instant::MAX {
            events::stop(Cause::Unresponsive, plan.kill - CLOCK.now());
            plan.term = Instant::MAX;
        } else {
            report_loss(Cause::Unresponsive);
            return Ok(());
        }
    }
    if plan != Plan::NEVER {
        events::stop(Cause::Killed, plan.kill - CLOCK.now());
        is_readable(plan.kill, stdin.as_fd())?;
        report_loss(Cause::Killed);
    }
    drop(session);
    Ok(())
}

fn report_loss(cause: Cause) {
    let problem = Problem::with_exit(Exit::LOST, cause.texts().1);
    events::last("lost", Exit::LOST, Some(cause), Some(&problem));
}
