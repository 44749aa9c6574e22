//! The wrapper at work: renewed or not, the command ends before its lease can pass on.

use std::{ffi::OsString, time::Duration};

use leasehold::{Client, Error, Loss, MultiGuard};

use super::{
    Daemons,
    command::{Command, CommandEvent, Ready},
    messages::GuardConfig,
    plan::Plan,
    terminal::Saved,
};
use crate::{
    exit::{Exit, Problem},
    output::{Format, Level, Reporter},
    signals::{Received, Signals},
    time::{CLOCK, Instant},
};

/// What to do when the lock is lost or about to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum OnLost {
    /// End the command.
    Term,
    /// Only say so.
    Warn,
}

/// How a command is run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Options {
    /// How long before the deadline the command is asked to end.
    pub(crate) grace: Duration,
    /// What a loss leads to.
    pub(crate) on_lost: OnLost,
    /// How long the lock may be held.
    pub(crate) max_hold: Option<Duration>,
    /// Whether descendants with a session of their own may outlive the lock.
    pub(crate) daemons: Daemons,
    /// The lock is released already, and what the command leaves behind is not waited for.
    pub(crate) is_detached: bool,
    /// How lines on stderr look.
    pub(crate) format: Format,
    /// Whether the guard process keeps silent.
    pub(crate) quiet: bool,
}

/// How it went.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outcome {
    /// The exit status of the wrapper.
    pub(crate) exit: Exit,
    /// Whether it was lost, or a part of it.
    pub(crate) lost: bool,
    /// Whether the exit status is due to the lock or `--max-hold`, and not the command's own.
    pub(crate) terminated: bool,
    /// Whether a signal asked for the end of it all.
    pub(crate) told_to_end: bool,
    /// The command's own status, if `--max-hold` has ended only its descendants.
    pub(crate) own_exit: Option<Exit>,
}

/// Gets the status of a command that has exited, and the names of its remaining descendants.
pub(crate) type OnExit<'a> = &'a (dyn Fn(Exit, &str) + Sync);

impl Outcome {
    /// Whether the command was told to end, whatever its status is.
    pub(crate) const fn is_stopped(self) -> bool {
        self.terminated || self.told_to_end
    }

    /// The wrapper ends with `exit`, of its own accord.
    pub(crate) const fn of(exit: Exit) -> Self {
        Self {
            exit,
            lost: false,
            terminated: false,
            told_to_end: false,
            own_exit: None,
        }
    }
}

/// Runs `command` under `lease` until nothing of it is left.
///
/// # Errors
///
/// It was not started.
pub(crate) async fn run(
    (client, lease): (&Client, &MultiGuard),
    (mut ready, command): (Ready, &[OsString]),
    environment: Vec<(&str, String)>,
    options: Options,
    signals: &mut Signals,
    reporter: &Reporter,
    on_exit: OnExit<'_>,
) -> Result<Outcome, Problem> {
    let has_terminal = ready.terminal.is_some();
    let saved = ready.terminal.take().and_then(Saved::take);
    if !options.is_detached {
        lease.check()?;
    }
    let plan = options.plan(lease.deadline());
    let session = client.session().filter(|_| !options.is_detached);
    let command = ready
        .begin(command, environment, options.config(), plan, session)
        .await?;
    if let Some(leader) = command.leader() {
        reporter.say(Level::Info, format!("the command runs as process {leader}"));
    }
    let mut supervisor = Supervisor {
        client,
        lease,
        options,
        command,
        has_terminal,
        signals,
        reporter,
        on_exit,
        own_exit: None,
        began: CLOCK.now(),
        ending: None,
        killed: None,
        lost: None,
        interrupted: false,
        told_to_end: false,
        said_unreachable: false,
    };
    supervisor.supervise().await;
    let was_ended = supervisor.killed.or(supervisor.ending).is_some();
    if let Some(saved) = saved.filter(|_| was_ended) {
        saved.restore();
    }
    Ok(supervisor.finish())
}

impl Options {
    /// When a command has to end whose lock may be trusted until `deadline`.
    pub(super) fn plan(self, deadline: Instant) -> Plan {
        match self.on_lost {
            OnLost::Term => Plan::before(deadline, self.grace),
            OnLost::Warn => Plan::NEVER,
        }
    }

    fn config(self) -> GuardConfig {
        GuardConfig {
            grace: (self.on_lost == OnLost::Term).then_some(self.grace),
            daemons: self.daemons,
            is_detached: self.is_detached,
            format: (!self.quiet).then_some(self.format),
        }
    }
}

/// A command, its lease, and what happened to them so far.
pub(super) struct Supervisor<'a> {
    pub(super) client: &'a Client,
    pub(super) lease: &'a MultiGuard,
    pub(super) options: Options,
    pub(super) command: Command,
    pub(super) has_terminal: bool,
    pub(super) signals: &'a mut Signals,
    pub(super) reporter: &'a Reporter,
    pub(super) on_exit: OnExit<'a>,
    /// The command's status when `--max-hold` expired, if it had one by then.
    pub(super) own_exit: Option<Exit>,
    /// When the command began.
    pub(super) began: Instant,
    /// When it was asked to end on account of the lock.
    pub(super) ending: Option<Instant>,
    /// When it was killed first.
    pub(super) killed: Option<Instant>,
    /// Why the lock was lost.
    pub(super) lost: Option<Loss>,
    /// One INT was passed on already.
    pub(super) interrupted: bool,
    /// A signal that was passed on asked for the end.
    pub(super) told_to_end: bool,
    /// It was said that the command cannot be signalled.
    pub(super) said_unreachable: bool,
}

enum Event {
    Signal(Received),
    Lost(Loss),
    Command(CommandEvent),
    Look,
}

impl Supervisor<'_> {
    async fn supervise(&mut self) {
        loop {
            self.act();
            if self.command.is_gone() || self.is_beyond_reach() {
                return;
            }
            let wake = self.wake();
            match self.next(wake).await {
                Event::Signal(Received::Stop) => self.suspend(),
                Event::Signal(Received::Typed(signal)) => self.on_key(signal),
                Event::Signal(Received::Sent(signal)) => self.pass_on(signal),
                Event::Lost(loss) => {
                    self.on_loss(loss);
                    if loss == Loss::Revoked && self.options.on_lost == OnLost::Warn {
                        let _ = give_up(self.client, self.lease).await;
                    }
                }
                Event::Command(CommandEvent::Stopped(signal)) => self.on_stop(signal),
                Event::Command(CommandEvent::Terminating) => {
                    self.ending = self.ending.or(Some(CLOCK.now()))
                }
                Event::Command(CommandEvent::Left(descendants)) => self.name(&descendants),
                Event::Command(CommandEvent::OutOfReach(error)) => self.say_unreachable(&error),
                Event::Command(CommandEvent::Unguarded) => self.on_guard_killed(),
                Event::Command(CommandEvent::Other) | Event::Look => {}
            }
        }
    }

    async fn next(&mut self, wake: Instant) -> Event {
        let clock = CLOCK;
        let Self {
            lease,
            command,
            signals,
            lost,
            options,
            ..
        } = self;
        tokio::select! {
            biased;
            signal = signals.next_for_command() => Event::Signal(signal),
            (_, loss) = lease.lost(), if lost.is_none() && !options.is_detached => Event::Lost(loss),
            event = command.next_event() => Event::Command(event),
            () = clock.sleep_until(wake) => Event::Look,
        }
    }

    /// When to look again though nothing was heard.
    fn wake(&self) -> Instant {
        let now = CLOCK.now();
        let plan = self.plan();
        let due = match self.killed {
            // There is nothing more to do but to see that it works.
            Some(_) => now.after(Duration::from_secs(1)),
            None => plan.term.min(plan.kill),
        };
        // A renewal has moved the deadline on by then, or the end is near and the steps get small.
        let halfway = now.after(((due - now) / 2).max(Duration::from_millis(5)));
        let max_hold = self.max_hold().filter(|_| self.ending.is_none());
        let pause = self.command.poll_interval().map(|pause| now.after(pause));
        let soonest = [max_hold, pause].into_iter().flatten().min();
        halfway.min(soonest.unwrap_or(Instant::MAX))
    }

    fn finish(self) -> Outcome {
        let on_account_of_lock = self.ending.is_some() || self.lost.is_some();
        let exit = self.command.exit().filter(|_| !on_account_of_lock);
        Outcome {
            exit: exit.unwrap_or(Exit::LOST),
            lost: self.lost.is_some(),
            terminated: exit.is_none(),
            told_to_end: self.told_to_end,
            own_exit: self.own_exit,
        }
    }
}

/// Lets the others have what the command no longer heeds.
async fn give_up(client: &Client, lease: &MultiGuard) -> Result<(), Error> {
    for guard in lease.guards() {
        let (name, owner) = (guard.name().as_str(), guard.owner().as_str());
        // It may be gone already: this process was told to release, or lost it.
        client.force_release(name, owner).await?;
    }
    Ok(())
}
