//! Receives signals through `signalfd`, which also tells whether the terminal sent them.

use std::{io, os::fd::AsFd, sync::OnceLock};

use nix::{
    libc::SI_KERNEL,
    poll::{PollFd, PollFlags, poll},
    sys::{
        signal::{SigSet, Signal, kill},
        signalfd::{SfdFlags, SignalFd},
    },
    unistd::getpid,
};
use rustix::process::{WaitOptions, wait};
use tokio::{
    io::{Interest, unix::AsyncFd},
    signal::unix::{self, SignalKind},
};

use crate::{
    exit::{Exit, Problem},
    procfs,
};

const TERMINATING: [Signal; 4] = [
    Signal::SIGINT,
    Signal::SIGTERM,
    Signal::SIGHUP,
    Signal::SIGQUIT,
];
const USER: [Signal; 2] = [Signal::SIGUSR1, Signal::SIGUSR2];
const STOPPING: [Signal; 3] = [Signal::SIGTSTP, Signal::SIGTTIN, Signal::SIGTTOU];

/// The signals of this process. Create it before any thread starts, so that all threads inherit the
/// signal mask. The first message on stderr starts one.
#[derive(Debug)]
pub(crate) struct Signals {
    received: AsyncFd<SignalFd>,
    /// Stop signals stay pending until [`Signals::suspend`] lets the kernel act on them. A CONT in
    /// between discards them, so this process never stops after its job was continued.
    stops: AsyncFd<SignalFd>,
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

    fn receive(user: &[Signal], stopping: &[Signal]) -> Result<Self, Problem> {
        let heeded = |signals: &[Signal]| -> SigSet {
            let signals = signals.iter().copied();
            signals.filter(|&it| !stays_ignored(it)).collect()
        };
        // Its successor is unsafe. A `SignalFd` owns its descriptor, so this use is sound.
        #[allow(deprecated)]
        let open = |set: &SigSet| {
            set.thread_block()?;
            let flags = SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC;
            AsyncFd::with_interest(SignalFd::with_flags(set, flags)?, Interest::READABLE)
        };
        let stopping = heeded(stopping);
        let all = || {
            io::Result::Ok(Self {
                received: open(&(heeded(&TERMINATING) | heeded(user)))?,
                stops: open(&stopping)?,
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
                received = next(&self.received, &self.stops) => match received {
                    Received::Stop => self.suspend(),
                    Received::Sent(signal) if self.had_command && USER.contains(&signal) => {}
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
        next(&self.received, &self.stops).await
    }

    /// Delivers a pending stop signal, and returns when this process is continued. The kernel
    /// discards the signal if no shell could continue it.
    pub(crate) fn suspend(&self) {
        let _ = self.stopping.thread_unblock();
        let _ = self.stopping.thread_block();
    }

    /// Makes a stop signal pending if `is_stopped`, without a race against a CONT.
    pub(crate) fn stop_if(&self, is_stopped: impl Fn() -> bool) {
        if is_stopped() && !is_pending(self.stops.get_ref()) {
            let _ = kill(getpid(), Signal::SIGTSTP);
            if !is_stopped() {
                let _ = self.stops.get_ref().read_signal();
            }
        }
    }
}

async fn next(received: &AsyncFd<SignalFd>, stops: &AsyncFd<SignalFd>) -> Received {
    let read = |descriptor: &SignalFd| {
        let info = descriptor.read_signal()?.ok_or(io::ErrorKind::WouldBlock)?;
        Ok(match Signal::try_from(info.ssi_signo.cast_signed())? {
            // The kernel sends a hang-up to the session leader alone.
            Signal::SIGHUP => Received::Sent(Signal::SIGHUP),
            signal if info.ssi_code == SI_KERNEL => Received::Typed(signal),
            signal => Received::Sent(signal),
        })
    };
    let peek = |descriptor: &SignalFd| {
        let stop = is_pending(descriptor).then_some(Received::Stop);
        stop.ok_or_else(|| io::ErrorKind::WouldBlock.into())
    };
    tokio::select! {
        biased;
        Ok(signal) = received.async_io(Interest::READABLE, read) => signal,
        Ok(stop) = stops.async_io(Interest::READABLE, peek) => stop,
        else => std::future::pending().await,
    }
}

fn is_pending(descriptor: &SignalFd) -> bool {
    let mut polled = [PollFd::new(descriptor.as_fd(), PollFlags::POLLIN)];
    poll(&mut polled, 0u8) == Ok(1)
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
    let ignored = || IGNORED.get_or_init(|| procfs::ignored("self"));
    matches!(signal, Signal::SIGHUP | Signal::SIGTSTP) && ignored().contains(signal)
}
