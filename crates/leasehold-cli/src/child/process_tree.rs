//! Signals the descendants of this process, and waits for their end. [`Descendants`] finds them.

use std::{collections::HashSet, io, time::Duration};

use nix::{poll::poll, sys::signal::Signal, unistd::Pid};
use rustix::process::WaitStatus;

use crate::{
    exit::Exit,
    os::Descendants,
    signals::TERMINATING,
    time::{CLOCK, Instant},
};

/// How long to wait for killed processes: one may hang in the kernel, or be another user's.
const PATIENCE: Duration = Duration::from_secs(10);

/// What becomes of the descendants that have a session of their own and have lost their parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Daemons {
    /// They keep the lock, like all others.
    Wait,
    /// They outlive the lock.
    Leave,
    /// They outlive the lock, unless something else than Leasehold has interrupted the command.
    /// `timeout` kills `su` but not its work, which then looks like a daemon.
    LeaveUnlessInterrupted,
}

impl Daemons {
    pub(super) const fn word(self) -> &'static str {
        match self {
            Self::Wait => "wait",
            Self::Leave => "leave",
            Self::LeaveUnlessInterrupted => "leave-unless-interrupted",
        }
    }

    pub(super) fn named(word: &str) -> Option<Self> {
        let all = [Self::Wait, Self::Leave, Self::LeaveUnlessInterrupted];
        all.into_iter().find(|it| it.word() == word)
    }

    /// Whether they may outlive the lock of a command that has ended by itself with `exit`.
    pub(crate) fn stay_after(self, exit: Exit) -> bool {
        // That is the status of `timeout`, or how a shell reports a signal.
        let is_interrupted = matches!(exit.get(), 124 | 129..=192);
        self == Self::Leave || self == Self::LeaveUnlessInterrupted && !is_interrupted
    }
}

/// The descendants of this process, who are to end together.
#[derive(Debug)]
pub(crate) struct ProcessTree {
    descendants: Descendants,
    daemons: Daemons,
    phase: KillPhase,
}

/// What those who come up when their parents end are told.
#[derive(Debug)]
enum KillPhase {
    /// Nothing.
    No,
    /// To end, since this moment. Those in the set know.
    Ask(Instant, HashSet<Pid>),
    /// They are killed, since this moment.
    Kill(Instant),
}

impl ProcessTree {
    /// Prepares this process, which is `wrapper` or its child, to follow a command.
    ///
    /// # Errors
    ///
    /// The system refuses.
    pub(crate) fn found(wrapper: Pid) -> io::Result<Self> {
        Ok(Self {
            descendants: Descendants::new(wrapper)?,
            daemons: Daemons::Wait,
            phase: KillPhase::No,
        })
    }

    /// From now on it is about the command `leader` and its descendants.
    pub(crate) fn follow(&mut self, leader: Pid, daemons: Daemons) {
        self.descendants.follow(leader, daemons != Daemons::Wait);
        self.daemons = daemons;
        self.phase = KillPhase::No;
    }

    /// The command has ended with `exit`, which can show that its daemons are really its work.
    pub(crate) fn note_exit(&mut self, exit: Exit) {
        if self.daemons != Daemons::Wait && !self.daemons.stay_after(exit) {
            self.descendants.include_daemons();
        }
    }

    /// The guard process is about to send `signal`, and this process may have to take over. It would
    /// not know which sessions a TERM has orphaned by then, so it prepares as for a KILL.
    pub(crate) fn expect_signal(&mut self, signal: Signal) {
        self.classify_sessions(match signal {
            Signal::SIGTERM => Signal::SIGKILL,
            other => other,
        });
    }

    /// Tells work from daemons, if `signal` asks the command to end. That must precede the signal:
    /// `su` and `sudo` run their work in a session of its own, which looks like a daemon once they
    /// have exited. After any signal but KILL, the command may still start daemons.
    fn classify_sessions(&mut self, signal: Signal) {
        if signal == Signal::SIGKILL {
            self.descendants.freeze_daemons();
        } else if TERMINATING.contains(&signal) {
            self.descendants.note_work();
        } else {
            return;
        }
        if self.daemons == Daemons::LeaveUnlessInterrupted {
            // The two are told apart now, so the command's status need not decide.
            self.daemons = Daemons::Leave;
        }
    }

    /// Keeps the search for descendants from delaying a kill that is due `at` this moment.
    pub(crate) const fn expect_kill(&mut self, at: Instant) {
        self.descendants.expect_kill(at);
    }

    /// What happened to children since the last call.
    pub(crate) fn changes(&mut self) -> Vec<(Pid, WaitStatus)> {
        self.descendants.changes()
    }

    /// Whether nobody is left who has to end before the lock may pass on.
    pub(crate) fn is_gone(&mut self) -> bool {
        self.descendants.is_gone()
    }

    /// Whether they were told to end.
    pub(crate) const fn is_terminating(&self) -> bool {
        !matches!(self.phase, KillPhase::No)
    }

    /// Some of those that are alive and have to end.
    pub(crate) fn living(&mut self) -> Vec<Pid> {
        self.descendants.living()
    }

    /// Passes `signal` on. As from a keyboard, it is for the command's process group while there is
    /// a command; but TERM and KILL are for all descendants, also for those that come up later.
    ///
    /// # Errors
    ///
    /// Somebody may not be signalled: it runs as another user.
    pub(crate) fn signal(&mut self, signal: Signal) -> io::Result<()> {
        self.classify_sessions(signal);
        match (signal, &self.phase) {
            (Signal::SIGKILL, KillPhase::Kill(_)) => {}
            (Signal::SIGKILL, _) => self.phase = KillPhase::Kill(CLOCK.now()),
            (Signal::SIGTERM, KillPhase::No | KillPhase::Ask(..)) => {
                self.phase = KillPhase::Ask(CLOCK.now(), HashSet::new());
            }
            _ => {
                let group = self.descendants.leader_group();
                return self.descendants.signal(signal, group, &mut HashSet::new());
            }
        }
        self.repeat_signal()
    }

    /// Sends the last TERM or KILL to the descendants that have appeared since.
    ///
    /// # Errors
    ///
    /// As [`ProcessTree::signal`].
    pub(crate) fn repeat_signal(&mut self) -> io::Result<()> {
        let Self {
            descendants, phase, ..
        } = self;
        match phase {
            KillPhase::No => {
                descendants.observe();
                Ok(())
            }
            KillPhase::Ask(_, told) => descendants.signal(Signal::SIGTERM, None, told),
            KillPhase::Kill(_) => descendants.signal(Signal::SIGKILL, None, &mut HashSet::new()),
        }
    }

    /// The longest wait before the next [`ProcessTree::repeat_signal`] and [`ProcessTree::is_gone`]. No
    /// event reports a new descendant, or one that has moved to a session of its own.
    pub(crate) fn poll_interval(&self) -> Option<Duration> {
        const LONGEST: Duration = Duration::from_millis(200);
        let (since, shortest) = match self.phase {
            KillPhase::No => return self.descendants.needs_polling().then_some(LONGEST),
            KillPhase::Ask(since, _) => (since, 20),
            KillPhase::Kill(since) => (since, 1),
        };
        // Often at first, then less so: what does not end soon takes its time.
        let pause = (CLOCK.now() - since) / 8;
        Some(pause.clamp(Duration::from_millis(shortest), LONGEST))
    }

    /// Kills all of it and waits until it is gone, for [`PATIENCE`] at most.
    pub(crate) fn end(&mut self) {
        let begun = CLOCK.now();
        while !self.is_gone() && CLOCK.now() - begun < PATIENCE {
            let _ = self.signal(Signal::SIGKILL);
            // Without descriptors it only passes time.
            let _ = poll(&mut [], 1u8);
        }
    }
}
