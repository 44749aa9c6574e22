//! Running a command, once, under whatever is to be held.

use std::{ffi::OsString, time::Duration};

use leasehold::{Client, ErrorKind, Holder, HolderKind, LockRequest, MultiGuard, Ttl};
use nix::sys::signal::Signal;

use crate::{
    check,
    child::{self, Options, Outcome, Ready, plan},
    cli::{Global, Holding},
    duration, env,
    exit::{Exit, Problem, Scheme},
    output::{Level, Talk, lock},
    signals::Signals,
    store::Store,
    time::{CLOCK, Instant},
    wait::{self, Ended},
};

/// What a command is run under.
pub(super) struct Under<'a> {
    /// The lock that is named first, and all others.
    pub(super) names: &'a [String],
    pub(super) holding: &'a Holding,
    pub(super) global: &'a Global,
    pub(super) talk: &'a Talk,
    /// From when on it waits, for the store and then for the lock.
    pub(super) begun: Instant,
    /// Whether the name stays taken for a while, however short the command is.
    pub(super) keeps: bool,
    /// How often the command is to run, of all hosts together.
    pub(super) once_per: Option<Duration>,
}

impl Under<'_> {
    /// Refuses what cannot be before anyone waits.
    ///
    /// # Errors
    ///
    /// It cannot be.
    pub(super) fn check(&self) -> Result<(), Problem> {
        self.names.iter().try_for_each(|name| check::name(name))?;
        self.holding.ttl.map_or(Ok(()), check::ttl)?;
        check::label(self.holding.label.as_deref())?;
        check::program(&self.holding.command)?;
        // Without --ttl it is the store's own, which is not known yet.
        let longest = self.holding.ttl.unwrap_or(Ttl::MAX.get());
        self.grace(longest).map(drop)
    }

    /// Connects to the store, and refuses what would wait for itself.
    ///
    /// # Errors
    ///
    /// The store cannot be reached, a signal came, or a run around this one holds the lock.
    pub(super) async fn connect(&self, signals: &mut Signals) -> Result<Client, Problem> {
        let store = Store::find(self.global, self.talk)?.with_ttl(self.holding.ttl);
        store.note(self.talk);
        // On the heap: what connects, over TLS too, is large.
        let ready = Box::pin(async {
            let client = store.wait_for(self.holding.waiting, self.talk).await?;
            let ttl = self.holding.ttl.unwrap_or(client.capabilities().ttl.get());
            self.grace(ttl)?;
            refuse_nested(&client, self.names).await?;
            Ok(client)
        });
        match wait::unless_signalled(signals, ready).await {
            Ended::Done(client) => client,
            Ended::Signal(signal) => Err(wait::stopped(signal)),
        }
    }

    /// What people are told about the holder.
    fn label(&self) -> String {
        let program = || {
            let program = self.holding.command.first();
            let program = program.map(|program| program.to_string_lossy());
            program.unwrap_or_default().chars().take(50).collect()
        };
        self.holding.label.clone().unwrap_or_else(program)
    }

    /// Takes what is wanted, runs the command, gives back what was taken.
    ///
    /// # Errors
    ///
    /// The command was not run.
    pub(super) async fn run(
        &self,
        client: &Client,
        request: &LockRequest,
        ready: Ready,
        signals: &mut Signals,
    ) -> Result<Outcome, Problem> {
        let (waiting, talk) = (self.holding.waiting, self.talk);
        let mut request = request.clone();
        request.label = Some(self.label());
        request.wait = Some(waiting.less(CLOCK.now() - self.begun));
        let taking = client.acquire(&request);
        let held = match wait::acquire(client, self.names, taking, waiting, signals, talk).await {
            Ok(held) => held,
            Err(problem) if problem.is_busy() => {
                let overrun = self.overrun(client).await;
                return overrun.map_or_else(|| self.busy(problem), Err);
            }
            Err(problem) => return Err(problem),
        };
        let options = self.options(&held)?;
        let environment = env::for_command(&held, self.names);
        let command: &[OsString] = &self.holding.command;
        match child::run(
            (client, &held),
            (ready, command),
            environment,
            options,
            signals,
            talk,
        )
        .await
        {
            Ok(outcome) => Ok(give_back(held, outcome, signals, talk).await),
            Err(problem) => {
                let kept = held.guards().iter().filter(|_| self.keeps);
                let kept: Vec<_> = kept
                    .map(|guard| (guard.name().to_string(), guard.owner().to_string()))
                    .collect();
                let outcome = Outcome::of(problem.exit(Scheme::Run));
                give_back(held, outcome, signals, talk).await;
                // Nothing ran, so a minimum hold keeps nobody out.
                for (name, owner) in kept {
                    let _ = client.force_release(&name, &owner).await;
                }
                if outcome.exit != Exit::LOST {
                    return Err(problem);
                }
                // As if it had been lost a moment later: who stands again does so.
                self.talk.problem(&problem);
                Ok(Outcome {
                    lost: true,
                    ..outcome
                })
            }
        }
    }

    fn options(&self, held: &MultiGuard) -> Result<Options, Problem> {
        Ok(Options {
            // A store may have rounded the TTL up.
            grace: self.grace(held.ttl().get())?,
            on_lost: self.holding.on_lost,
            max_hold: self.holding.max_hold,
            format: self.global.log_format,
            quiet: self.global.quiet,
            daemons_stay: self.holding.leave_daemons,
        })
    }

    fn grace(&self, ttl: Duration) -> Result<Duration, Problem> {
        plan::grace(self.holding.grace, ttl).map_err(|message| {
            Problem::usage(message).hint("without --grace it is a quarter of the TTL, at most 5s")
        })
    }

    /// Why a period is left out: who began in an earlier one is still at work. That is no reason to
    /// be quiet, for it may hang.
    async fn overrun(&self, client: &Client) -> Option<Problem> {
        let half = self.once_per? / 2;
        let status = client.inspect(self.names.first()?).await.ok()?;
        let is_older = |it: &&Holder| {
            it.kind == HolderKind::Held && it.held_for.is_some_and(|held_for| held_for > half)
        };
        let holder = status.holders.iter().find(is_older)?;
        let since = duration::show(holder.held_for?);
        let message = format!(
            "{}: left out this time, for {holder} has been at it for {since}",
            lock(&status.name)
        );
        Some(Problem::busy(message).hint("--max-hold ends a command that hangs"))
    }

    /// It was not to be had in time. With `-E 0` that is as it should be, and no word is said.
    fn busy(&self, problem: Problem) -> Result<Outcome, Problem> {
        match self.holding.conflict_exit_code {
            None => Err(problem),
            Some(code) => {
                if code == 0 {
                    self.talk.say(Level::Info, &problem.message);
                } else {
                    self.talk.problem(&problem);
                }
                Ok(Outcome::of(Exit::Code(code)))
            }
        }
    }
}

/// Refuses what would wait for itself: a run under a lock that a run around it holds.
async fn refuse_nested(client: &Client, names: &[String]) -> Result<(), Problem> {
    let around = env::held();
    if around.is_empty() {
        return Ok(());
    }
    for name in names {
        let holders = client.inspect(name).await?.holders;
        if holders.iter().any(|holder| around.contains(&holder.value)) {
            let message = format!("{} is already held by a run around this one", lock(name));
            return Err(Problem::usage(message)
                .hint("run the inner command without leasehold, or under another name"));
        }
    }
    Ok(())
}

/// Releases what is held, which a signal does not keep from being done.
async fn give_back(
    held: MultiGuard,
    outcome: Outcome,
    signals: &mut Signals,
    talk: &Talk,
) -> Outcome {
    let left = held.remaining();
    let mut release = std::pin::pin!(held.release());
    let mut signal: Option<Signal> = None;
    loop {
        tokio::select! {
            biased;
            another = signals.next() => {
                if signal.replace(another).is_some() {
                    talk.say(Level::Warning, unreleased(left));
                    break;
                }
            }
            released = &mut release => {
                match released {
                    Ok(()) => {}
                    // Said already, and the others are given back.
                    Err(_) if outcome.lost => {}
                    Err(error) if error.kind() == ErrorKind::Lost => {
                        talk.say(Level::Warning, error.to_string());
                        return Outcome { exit: Exit::LOST, lost: true, ..outcome };
                    }
                    Err(error) => {
                        talk.say(Level::Warning, format!("{error}; {}", unreleased(left)));
                    }
                }
                break;
            }
        }
    }
    let Some(signal) = signal else { return outcome };
    // Interrupted is never success.
    let exit = match outcome.exit {
        Exit::YES => Exit::Signal(signal as i32),
        exit => exit,
    };
    Outcome {
        exit,
        told_to_end: true,
        ..outcome
    }
}

fn unreleased(left: Duration) -> String {
    let left = duration::show(left);
    format!("the release is not confirmed, and the lock may stay taken for up to {left}")
}
