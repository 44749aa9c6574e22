//! Receives signals, and tells whether the terminal sent them.

use std::{io, sync::OnceLock};

use nix::{
    sys::signal::{SigSet, Signal, kill},
    unistd::getpid,
};
use rustix::process::{WaitOptions, wait};
use tokio::signal::unix::{self, SignalKind};

use crate::{
    exit::{Exit, Problem},
    os::{self, Receiver, Stops},
};

pub(crate) const TERMINATING: [Signal; 4] = [
    Signal::SIGINT,
    Signal::SIGTERM,
    Signal::SIGHUP,
    Signal::SIGQUIT,
];
const USER: [Signal; 2] = [Signal::SIGUSR1, Signal::SIGUSR2];
/// Ends the wait of a crontab's call, and does nothing once its command has started. It kills a
/// process that is not ready for it, so it cannot be lost.
pub(crate) const CANCEL: Signal = Signal::SIGALRM;
const STOPPING: [Signal; 3] = [Signal::SIGTSTP, Signal::SIGTTIN, Signal::SIGTTOU];

/// The signals of this process. Create it before any thread starts, so that all threads inherit the
/// signal mask. The first message on stderr starts one.
#[derive(Debug)]
pub(crate) struct Signals {
    received: Receiver,
    /// Stop signals stay pending until [`Signals::suspend`] lets the kernel act on them. A CONT in
    /// between discards them, so this process never stops after its job was continued.
    stops: Stops,
    stopping: SigSet,
    deaths: unix::Signal,
    /// Once a command has run, USR1 and USR2 are meant for it and never end this process.
    had_command: bool,
}

/// A signal that arrived while a command runs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Received {
    /// From another process, or a hang-up.
    Sent(Signal),
    /// Ctrl-C or Ctrl-\: the whole foreground process group has it.
    Typed(Signal),
    /// A stop signal is pending.
    Stop,
}

impl Signals {
    /// Receives INT, TERM, HUP and QUIT.
    ///
    /// # Errors
    ///
    /// The process is out of file descriptors.
    pub(crate) fn install() -> Result<Self, Problem> {
        Self::receive(&[], &[])
    }

    /// Also receives the signals that concern a command: USR1, USR2 and job control.
    ///
    /// # Errors
    ///
    /// As [`Signals::install`].
    pub(crate) fn for_command() -> Result<Self, Problem> {
        Self::receive(&USER, &STOPPING)
    }

    /// As [`Signals::for_command`], and also receives [`CANCEL`].
    ///
    /// # Errors
    ///
    /// As [`Signals::install`].
    pub(crate) fn cancellable() -> Result<Self, Problem> {
        Self::receive(&[USER[0], USER[1], CANCEL], &STOPPING)
    }

    fn receive(user: &[Signal], stopping: &[Signal]) -> Result<Self, Problem> {
        let heeded = |signals: &[Signal]| -> SigSet {
            let signals = signals.iter().copied();
            signals.filter(|&it| !stays_ignored(it)).collect()
        };
        let stopping = heeded(stopping);
        let all = || {
            io::Result::Ok(Self {
                received: Receiver::open(&(heeded(&TERMINATING) | heeded(user)))?,
                stops: Stops::open(&stopping)?,
                stopping,
                deaths: unix::signal(SignalKind::child())?,
                had_command: false,
            })
        };
        all().map_err(|error| Problem::usage(format!("cannot handle signals: {error}")))
    }

    /// The next signal that ends this process. Meanwhile it obeys stop signals and reaps children.
    ///
    /// # Cancel safety
    ///
    /// Safe: no signal is lost.
    pub(crate) async fn next(&mut self) -> Signal {
        loop {
            tokio::select! {
                biased;
                received = next(&mut self.received, &self.stops) => match received {
                    Received::Stop => self.suspend(),
                    Received::Sent(signal) if self.had_command && (USER.contains(&signal) || signal == CANCEL) => {}
                    Received::Sent(signal) | Received::Typed(signal) => return signal,
                },
                _ = self.deaths.recv() => while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {},
            }
        }
    }

    /// The next signal of any kind.
    ///
    /// # Cancel safety
    ///
    /// Safe: no signal is lost.
    pub(crate) async fn next_for_command(&mut self) -> Received {
        self.had_command = true;
        loop {
            match next(&mut self.received, &self.stops).await {
                Received::Sent(CANCEL) => {}
                received => return received,
            }
        }
    }

    /// Delivers a pending stop signal, and returns when this process is continued. The kernel
    /// discards the signal if no shell could continue it.
    pub(crate) fn suspend(&self) {
        let _ = self.stopping.thread_unblock();
        let _ = self.stopping.thread_block();
    }

    /// Makes a stop signal pending if `is_stopped`, without a race against a CONT.
    pub(crate) fn stop_if(&self, is_stopped: impl Fn() -> bool) {
        if is_stopped() && !self.stops.is_pending() {
            let _ = kill(getpid(), Signal::SIGTSTP);
            if !is_stopped() {
                self.stops.discard();
            }
        }
    }
}

async fn next(received: &mut Receiver, stops: &Stops) -> Received {
    tokio::select! {
        biased;
        Ok((signal, is_typed)) = received.next() => match signal {
            // The kernel sends a hang-up to the session leader alone.
            signal if is_typed && signal != Signal::SIGHUP => Received::Typed(signal),
            signal => Received::Sent(signal),
        },
        Ok(()) = stops.pending() => Received::Stop,
        else => std::future::pending().await,
    }
}

/// Runs `work` until it ends or a signal terminates it.
///
/// # Errors
///
/// Those of `work` and of [`Signals::install`].
pub(crate) async fn until_terminated(
    work: impl Future<Output = Result<Exit, Problem>>,
) -> Result<Exit, Problem> {
    let mut signals = Signals::install()?;
    tokio::select! {
        biased;
        signal = signals.next() => Ok(Exit::Signal(signal as i32)),
        exit = work => exit,
    }
}

/// Unblocks the signals that the parent process had blocked.
pub(crate) fn settle() {
    let _ = SigSet::all().thread_unblock();
}

/// Whether `signal` is HUP or TSTP and was ignored at start-up, as under `nohup`. Then neither this
/// process nor its command acts on it.
pub(crate) fn stays_ignored(signal: Signal) -> bool {
    static IGNORED: OnceLock<SigSet> = OnceLock::new();
    const MAY_STAY: [Signal; 2] = [Signal::SIGHUP, Signal::SIGTSTP];
    let ignored = || MAY_STAY.into_iter().filter(|&it| os::ignores(it)).collect();
    IGNORED.get_or_init(ignored).contains(signal)
}
