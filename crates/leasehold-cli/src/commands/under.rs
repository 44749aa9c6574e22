//! Running a command, once, under whatever is to be held.

use std::time::Duration;

use leasehold::{Client, ErrorKind, LockRequest, MultiGuard, Renew, Ttl};
use nix::sys::signal::Signal;

use super::periodic::{Job, Timetable};
use crate::{
    child::{self, OnLost, Options, Outcome, Ready, Remote, plan},
    cli::{Global, Holding, Waiting},
    duration, env,
    exit::{Exit, Problem, Scheme},
    nested,
    output::{Level, Talk},
    signals::Signals,
    store::Store,
    time::{CLOCK, Instant},
    wait::{self, Ended},
};

/// After this long a wait is checked for a self-deadlock.
const CONTENDED: Duration = Duration::from_millis(200);

/// What is done under the lock.
pub(super) enum Work<'a> {
    Command(Ready),
    Remote(&'a mut Remote),
}

/// What a command is run under.
pub(super) struct Under<'a> {
    /// The lock that is named first, and all others.
    pub(super) names: &'a [String],
    pub(super) holding: &'a Holding,
    pub(super) global: &'a Global,
    pub(super) talk: &'a Talk,
    /// From when on it waits, for the store and then for the lock.
    pub(super) begun: Instant,
    /// Only for a scheduled job.
    pub(super) timetable: Option<Timetable<'a>>,
}

impl Under<'_> {
    /// Refuses what cannot be before anyone waits.
    ///
    /// # Errors
    ///
    /// It cannot be.
    pub(super) fn check(&self) -> Result<(), Problem> {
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
        let mut store = Store::find(self.global, self.talk)?.with_ttl(self.holding.ttl);
        if let Some(process) = self.holding.process {
            store = store.held_by(process);
        }
        store.note(self.talk);
        // On the heap: what connects, over TLS too, is large.
        let ready = Box::pin(async {
            let client = store.wait_for(self.waiting(), self.talk).await?;
            let ttl = self.holding.ttl.unwrap_or(client.capabilities().ttl.get());
            self.grace(ttl)?;
            nested::check_environment(&client, self.names).await?;
            Ok(client)
        });
        match wait::unless_signalled(signals, ready).await {
            Ended::Done(client) => client,
            Ended::Signal(signal) => Err(wait::stopped(signal)),
        }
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
        work: Work<'_>,
        signals: &mut Signals,
    ) -> Result<Outcome, Problem> {
        let talk = self.talk;
        let lock = client.lock(&self.names[0]).with_label(self.holding.label());
        let mut request = request.clone();
        request.renew = self.renewal_limit(client, &work);
        let (lock, request) = (lock.with_renew(request.renew.unwrap_or_default()), &request);
        let job = self.timetable.as_ref().map(|it| it.job(&lock, talk));
        let held = match Box::pin(self.acquire(client, request, job.as_ref(), signals)).await? {
            Ok(held) => held,
            Err(busy) => {
                let nested = nested::find_ancestor(client, self.names).await;
                return nested.map_or_else(|| self.busy(busy), Err);
            }
        };
        if let Some(job) = &job {
            job.warn_of_local_store(self.global);
        }
        if let Some(job) = job.as_ref().filter(|it| it.is_detached()) {
            return Box::pin(self.run_detached((client, &held), work, job, signals)).await;
        }
        match (self.supervise((client, &held), work, job.as_ref(), signals)).await {
            Ok(outcome) => {
                let job = job.inspect(|job| job.report(&held, outcome));
                let released = give_back(held, outcome, signals, talk).await;
                // A job's result is reported by now, so a signal no longer changes it.
                Ok(if job.is_some() && !released.lost {
                    outcome
                } else {
                    released
                })
            }
            Err(problem) => {
                // The hold of a manual run is that of the run before it.
                let keeps =
                    request.min_hold.is_some() || job.as_ref().is_some_and(Job::is_scheduled);
                let kept = held.guards().iter().filter(|_| keeps);
                let kept: Vec<_> = kept
                    .map(|guard| (guard.name().to_string(), guard.owner().to_string()))
                    .collect();
                let outcome = Outcome::of(problem.exit(Scheme::Run));
                job.inspect(|job| job.report_unstarted(&held, outcome));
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

    /// Releases `held`, and then has `work` done.
    async fn run_detached(
        &self,
        (client, held): (&Client, &MultiGuard),
        work: Work<'_>,
        job: &Job<'_>,
        signals: &mut Signals,
    ) -> Result<Outcome, Problem> {
        // The occurrence is used up, so a signal waits for the command.
        job.detach(held).await;
        let ran = self.supervise((client, held), work, Some(job), signals);
        let ran = ran.await;
        let unstarted = |it: &Problem| Outcome::of(it.exit(Scheme::Run));
        let outcome = ran.as_ref().map_or_else(unstarted, |it| *it);
        wait::unless_signalled(signals, job.report_detached(held, outcome)).await;
        ran
    }

    /// Has `work` done under `held`. An error means that it has not begun.
    async fn supervise(
        &self,
        (client, held): (&Client, &MultiGuard),
        work: Work<'_>,
        job: Option<&Job<'_>>,
        signals: &mut Signals,
    ) -> Result<Outcome, Problem> {
        // The granted TTL may rule the grace period out.
        let options = self.options(held, job.is_some_and(Job::is_detached))?;
        let ready = match work {
            Work::Command(ready) => ready,
            Work::Remote(remote) => {
                let lock = (client, held, &*self.names[0]);
                return remote.run(lock, options, signals).await;
            }
        };
        let (mut environment, command) =
            (env::for_command(held, self.names), self.holding.command());
        environment.retain(|it| !(options.is_detached && it.0 == env::HELD));
        let (lock, command, talk) = ((client, held), (ready, &*command), self.talk);
        let on_exit = |exit, descendants: &str| {
            if let Some(job) = job {
                job.report_descendants(held, exit, descendants);
            }
        };
        child::run(lock, command, environment, options, signals, talk, &on_exit).await
    }

    /// Remote work cannot be killed, so its lease ends one TTL after `--max-hold`.
    fn renewal_limit(&self, client: &Client, work: &Work<'_>) -> Option<Renew> {
        let ttl = self.holding.ttl.unwrap_or(client.capabilities().ttl.get());
        let max_hold = (self.holding.max_hold).filter(|_| matches!(work, Work::Remote(_)));
        max_hold.map(|it| Renew::AtMost(it.saturating_add(ttl)))
    }

    /// The inner error is a conflict, whose exit status `-E` sets.
    async fn acquire(
        &self,
        client: &Client,
        request: &LockRequest,
        job: Option<&Job<'_>>,
        signals: &mut Signals,
    ) -> Result<Result<MultiGuard, Problem>, Problem> {
        // Cron would mail the notes of a job that waits.
        let is_silent = job.is_some() && !self.talk.is_watched();
        let waiting = if is_silent {
            Waiting::NOT
        } else {
            self.waiting()
        };
        let names = self.names;
        let mut request = request.clone();
        request.label = Some(self.holding.label());
        request.wait = Some(waiting.less(CLOCK.now() - self.begun));
        // The outer error gets a description of the holders; the inner one is final.
        let taking = async {
            if let Some(job) = job {
                return Ok(job.acquire(client).await);
            }
            let nested = async {
                CLOCK.sleep_until(CLOCK.now().after(CONTENDED)).await;
                nested::find_ancestor(client, names).await
            };
            tokio::select! {
                biased;
                held = client.acquire(&request) => held.map(|held| Ok(Ok(held))),
                Some(problem) = nested => Ok(Err(problem)),
            }
        };
        match Box::pin(wait::acquire(
            client, names, taking, waiting, signals, self.talk,
        ))
        .await
        {
            Ok(Ok(held)) => Ok(held),
            Ok(Err(problem)) => {
                wait::leave(client, signals, self.talk).await;
                Err(problem)
            }
            Err(problem) if problem.is_busy() => Ok(Err(problem)),
            Err(problem) => Err(problem),
        }
    }

    fn waiting(&self) -> Waiting {
        self.timetable
            .as_ref()
            .map_or(self.holding.waiting, Timetable::waiting)
    }

    fn options(&self, held: &MultiGuard, is_detached: bool) -> Result<Options, Problem> {
        Ok(Options {
            // A store may have rounded the TTL up.
            grace: self.grace(held.ttl().get())?,
            on_lost: match is_detached {
                true => OnLost::Warn,
                false => self.holding.on_lost,
            },
            is_detached,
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

    /// It was not to be had in time. With `-E 0` that is as it should be, and no word is said.
    pub(super) fn busy(&self, problem: Problem) -> Result<Outcome, Problem> {
        match self
            .holding
            .conflict_exit_code
            .or(self.timetable.as_ref().map(|_| 0))
        {
            None => Err(problem),
            Some(code) => {
                if code == 0 && self.timetable.is_some() && self.talk.is_watched() {
                    self.talk
                        .say_hinted(Level::Note, &problem.message, problem.hint.as_deref());
                } else if code == 0 {
                    self.talk.say(Level::Info, &problem.message);
                } else {
                    self.talk.problem(&problem);
                }
                Ok(Outcome::of(Exit::Code(code)))
            }
        }
    }
}

/// Releases what is held, which a signal does not keep from being done.
async fn give_back(
    held: MultiGuard,
    outcome: Outcome,
    signals: &mut Signals,
    talk: &Talk,
) -> Outcome {
    let left = held.remainder();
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
    format!("the release is not confirmed, and the lock may stay taken for about {left}")
}
