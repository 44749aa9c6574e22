//! When and how the wrapper ends the command.

use std::{io, time::Duration};

use leasehold::Loss;
use nix::{sys::signal::Signal, unistd::Pid};

use super::{
    Daemons,
    plan::{self, Plan},
    supervise::{OnLost, Supervisor},
};
use crate::{
    duration::show,
    os::processes,
    output::{Level, escape},
    signals::TERMINATING,
    time::{CLOCK, Instant},
};

impl Supervisor<'_> {
    /// What is to happen, as things are now.
    pub(super) fn plan(&self) -> Plan {
        let plan = self.options.plan(self.lease.deadline());
        match self.ending {
            Some(asked) => plan.ending(asked, self.options.grace),
            None => plan,
        }
    }

    /// Does what is due, and tells the guard process what will be.
    pub(super) fn act(&mut self) {
        let (now, plan) = (CLOCK.now(), self.plan());
        if self.ending.is_none() {
            if now >= plan.term {
                let left = show(self.lease.deadline() - now);
                let why = format!(
                    "the lease expires in {left} and is not renewed: terminating the command"
                );
                self.end(&why, None);
            } else if self.max_hold().is_some_and(|limit| now >= limit) {
                self.own_exit = self.command.exit();
                let why = match self.own_exit {
                    Some(exit) => format!(
                        "--max-hold expired: terminating what the command left running when it \
                         exited with {}{}",
                        exit.get(),
                        self.hint_for_descendants()
                    ),
                    None => "--max-hold expired: terminating the command".into(),
                };
                self.end(&why, None);
            }
        }
        let plan = self.plan();
        if now >= plan.kill {
            self.kill("the command did not exit in time: killing it");
        }
        self.command.set_plan(plan);
        self.command.poll();
        // A guard process that is stopped signals nobody. When it is to kill, half of the margin is
        // left to do without it.
        self.command.end_silent_guard(match self.killed {
            Some(_) => plan::margin(self.options.grace) / 2,
            None => Duration::from_secs(5),
        });
    }

    /// When `--max-hold` is over.
    pub(super) fn max_hold(&self) -> Option<Instant> {
        self.options.max_hold.map(|span| self.began.after(span))
    }

    /// Asks the command to end, on account of the lock.
    fn end(&mut self, why: &str, hint: Option<&str>) {
        self.ending = Some(CLOCK.now());
        self.reporter.say_hinted(Level::Warning, why, hint);
        self.signal(Signal::SIGTERM);
    }

    fn kill(&mut self, why: &str) {
        if self.killed.is_none() {
            self.killed = Some(CLOCK.now());
            self.reporter.say(Level::Warning, why);
            self.signal(Signal::SIGKILL);
        }
    }

    pub(super) fn signal(&mut self, signal: Signal) {
        if let Err(error) = self.command.signal(signal) {
            self.say_unreachable(&error);
        }
    }

    /// Says, once, that the command could not be signalled.
    pub(super) fn say_unreachable(&mut self, error: &io::Error) {
        if !std::mem::replace(&mut self.said_unreachable, true) {
            let text = format!("cannot signal the command: {error}");
            self.reporter.say(Level::Warning, text);
        }
    }

    /// The lock was lost.
    pub(super) fn on_loss(&mut self, loss: Loss) {
        self.lost = Some(loss);
        let error = self.lease.check().err();
        let hint = error.as_ref().and_then(leasehold::Error::hint);
        match self.options.on_lost {
            OnLost::Warn => {
                let message = "the command continues without the lock (--on-lost warn)";
                self.reporter.say_hinted(Level::Warning, message, hint);
            }
            OnLost::Term if self.ending.is_none() => self.end("terminating the command", hint),
            OnLost::Term => {}
        }
    }

    /// The guard process was killed. Nobody would end the command if this process were killed too.
    pub(super) fn on_guard_killed(&mut self) {
        if self.killed.is_some() {
            self.signal(Signal::SIGKILL);
        } else if self.ending.is_some() {
            self.signal(Signal::SIGTERM);
        } else if self.options.on_lost == OnLost::Term {
            self.end(
                "the guard process was killed: terminating the command",
                None,
            );
        } else {
            let text = "the guard process was killed: the command would now outlive this process";
            self.reporter.say(Level::Warning, text);
        }
    }

    /// Passes `signal` on to the command; the second INT kills it.
    pub(super) fn pass_on(&mut self, signal: Signal) {
        self.told_to_end |= TERMINATING.contains(&signal);
        if signal == Signal::SIGINT && std::mem::replace(&mut self.interrupted, true) {
            self.kill("interrupted a second time: killing the command");
            return;
        }
        self.reporter
            .say(Level::Info, format!("{signal} forwarded to the command"));
        self.signal(signal);
    }

    /// Says who keeps the lock held though the command has ended.
    pub(super) fn name(&self, descendants: &[Pid]) {
        const MOST: usize = 5;
        let mut names: Vec<String> = descendants.iter().take(MOST).copied().map(named).collect();
        if descendants.len() > MOST {
            names.push(format!("{} more", descendants.len() - MOST));
        }
        let names = names.join(", ");
        if let Some(exit) = self.command.exit() {
            (self.on_exit)(exit, &names);
        }
        self.reporter.say(
            Level::Note,
            format!(
                "the command ended and left {names} running: holding the lock until that ends{}",
                self.hint_for_descendants()
            ),
        );
    }

    fn hint_for_descendants(&self) -> &'static str {
        let daemons = self.options.daemons;
        if daemons == Daemons::Wait {
            " (--leave-daemons does not wait for daemons)"
        } else if self.ending.is_some() || self.told_to_end {
            ""
        } else if self
            .command
            .exit()
            .is_some_and(|it| !daemons.stay_after(it))
        {
            " (after a timeout or a signal, daemons count as work, unless the line has --leave-daemons)"
        } else {
            " (start a daemon with setsid --fork; a cron job can also use --allow-overlap)"
        }
    }

    /// Whether there is nothing more to be done: the lock is lost, and killing does not help
    /// because a process hangs in the kernel or is another user's. A lock that is held is kept as
    /// long as anything of the command is there.
    pub(super) fn is_beyond_reach(&self) -> bool {
        const PATIENCE: Duration = Duration::from_secs(10);
        let killed_long_ago = self.killed.is_some_and(|at| CLOCK.now() - at > PATIENCE);
        let hopeless = killed_long_ago && self.lost.is_some();
        if hopeless {
            let text = "the command cannot be killed and may still be running";
            self.reporter.say(Level::Warning, text);
        }
        hopeless
    }
}

/// A process as people know it.
fn named(pid: Pid) -> String {
    match processes::name(pid) {
        Some(name) => format!("{} ({pid})", escape(&name)),
        None => format!("process {pid}"),
    }
}
