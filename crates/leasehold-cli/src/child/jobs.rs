//! Job control. On a terminal the command shares the wrapper's process group, so the kernel sends
//! Ctrl-C, Ctrl-Z and `fg` to both. The wrapper only relays them to a command outside that group.

use nix::{
    sys::signal::{Signal, kill, killpg},
    unistd::{getpgid, getpgrp},
};

use super::supervise::{OnLost, Supervisor};
use crate::{duration::show, os::processes, output::Level, time::CLOCK};

impl Supervisor<'_> {
    /// Ctrl-C or Ctrl-\ was typed.
    pub(super) fn on_key(&mut self, signal: Signal) {
        let Some(leader) = self.command.leader() else {
            return self.pass_on(signal);
        };
        // A REPL or `psql` takes any number of Ctrl-C: only one that cannot have an effect counts
        // towards a kill.
        let is_handled = self.command.exit().is_none()
            && getpgid(Some(leader)).unwrap_or_else(|_| getpgrp()) == getpgrp()
            && !processes::tree_ignores(leader, signal);
        if is_handled {
            self.told_to_end = true;
        } else {
            self.pass_on(signal);
        }
    }

    /// The command was stopped. The shell only sees the wrapper, which therefore stops too.
    pub(super) fn on_stop(&self, signal: Signal) {
        let text = format!("the command was stopped by {signal}");
        self.reporter.say(Level::Info, text);
        // TTIN and TTOU go to a whole process group anyway.
        if self.has_terminal && matches!(signal, Signal::SIGSTOP | Signal::SIGTSTP) {
            let leader = self.command.leader();
            self.signals
                .stop_if(|| leader.is_some_and(processes::is_stopped));
        }
    }

    /// Stops together with the command, until the job is continued.
    pub(super) fn suspend(&self) {
        self.signal_group(Signal::SIGTSTP);
        let plan = self.plan();
        let (what, at) = match self.options.on_lost {
            OnLost::Term => ("the command is terminated", plan.term.min(plan.kill)),
            OnLost::Warn => ("the lock is lost", self.lease.deadline()),
        };
        let left = show(at - CLOCK.now());
        let text = format!("suspended and not renewing: {what} unless resumed within {left}");
        self.reporter.say(Level::Warning, text);
        self.reporter.flush();
        self.signals.suspend();
        self.signal_group(Signal::SIGCONT);
    }

    /// Signals the command's own process group. It has none while it shares that of the wrapper.
    fn signal_group(&self, signal: Signal) {
        let is_reused = |pid| self.command.exit().is_some() && kill(pid, None).is_ok();
        if let Some(leader) = self.command.leader().filter(|&pid| !is_reused(pid)) {
            let _ = killpg(leader, signal);
        }
    }
}
