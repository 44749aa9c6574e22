//! Runs a command once: acquires its locks, supervises it, and releases them.

use std::time::Duration;

use leasehold::{
    CancellationToken, Client, ErrorKind, JobCall, JobGuard, LockRequest, MultiGuard, Renew, Ttl,
};
use nix::sys::signal::Signal;

use super::{crontab::Notice, periodic::Job};
use crate::{
    child::{self, OnLost, Options, Outcome, Ready, Remote, plan},
    cli::{Global, Holding, Waiting},
    duration, env,
    exit::{Exit, Problem, Scheme},
    nested,
    output::{Level, Reporter},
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

/// A command, with its locks and options.
pub(super) struct LockedCommand<'a> {
    /// The main lock, followed by those of `--also` or `--or`.
    pub(super) names: &'a [String],
    /// One of the names is enough.
    pub(super) is_any: bool,
    pub(super) holding: &'a Holding,
    pub(super) global: &'a Global,
    pub(super) reporter: &'a Reporter,
    /// When `--wait` began, which covers both connecting and acquiring.
    pub(super) begun: Instant,
    /// Only for a scheduled job.
    pub(super) job: Option<Job<'a>>,
}

/// The result of an acquisition.
enum Acquired<'a> {
    Locks(MultiGuard),
    Run(&'a Job<'a>, JobGuard),
    /// The lock is busy or the job is skipped. `-E` sets the exit status.
    Conflict(Problem),
}

impl LockedCommand<'_> {
    /// Validates the options before any wait.
    ///
    /// # Errors
    ///
    /// The stop timeout does not fit into the TTL.
    pub(super) fn check(&self) -> Result<(), Problem> {
        // Without --ttl it is the store's own, which is not known yet.
        let longest = self.holding.ttl.unwrap_or(Ttl::MAX.get());
        self.grace(longest).map(drop)
    }

    /// Connects to the store, and checks for a self-deadlock.
    ///
    /// # Errors
    ///
    /// The store cannot be reached, a signal came, or a run around this one holds the lock.
    pub(super) async fn connect(&self, signals: &mut Signals) -> Result<Client, Problem> {
        let mut store = Store::find(self.global)?.with_ttl(self.holding.ttl);
        if let Some(process) = self.holding.process {
            store = store.held_by(process);
        }
        store.note(self.reporter);
        // Boxed, because the future is large.
        let ready = Box::pin(async {
            let client = store.wait_for(self.waiting(), self.reporter).await?;
            let ttl = self.holding.ttl.unwrap_or(client.capabilities().ttl.get());
            self.grace(ttl)?;
            nested::check_environment(&client, self.names, self.is_any).await?;
            Ok(client)
        });
        match wait::unless_signalled(signals, ready).await {
            Ended::Done(client) => client,
            Ended::Signal(signal) => Err(wait::stopped(signal)),
        }
    }

    /// Acquires the locks, runs the command, and releases them.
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
        let mut request = request.clone();
        request.renew = self.renewal_limit(client, &work);
        let result = match Box::pin(self.acquire(client, &request, signals)).await? {
            Acquired::Locks(held) => {
                Box::pin(self.run_locked((client, held), &request, work, signals)).await
            }
            Acquired::Run(job, run) => {
                Box::pin(self.run_job((client, run), job, work, signals)).await
            }
            Acquired::Conflict(problem) => {
                let nested = nested::find_ancestor(client, self.names, self.is_any).await;
                return nested.map_or_else(|| self.conflict(problem), Err);
            }
        };
        match result {
            // Treated like a loss just after the start, so that `elect --again` campaigns again.
            Err(problem) if problem.exit(Scheme::Run) == Exit::LOST => {
                self.reporter.problem(&problem);
                Ok(Outcome {
                    lost: true,
                    ..Outcome::of(Exit::LOST)
                })
            }
            result => result,
        }
    }

    async fn run_locked(
        &self,
        (client, held): (&Client, MultiGuard),
        request: &LockRequest,
        work: Work<'_>,
        signals: &mut Signals,
    ) -> Result<Outcome, Problem> {
        let result = self.supervise((client, &held), work, None, signals).await;
        // A command that never started earns no minimum hold.
        let mut unearned = Vec::new();
        if result.is_err() && request.min_hold.is_some() {
            let guards = held.guards().iter();
            unearned.extend(guards.map(|it| (it.name().clone(), it.owner().clone())));
        }
        let left = held.remainder();
        let outcome =
            await_release(held.release(), None, left, &result, signals, self.reporter).await;
        for (name, owner) in unearned {
            let _ = client.force_release(name.as_str(), owner.as_str()).await;
        }
        result.map(|_| outcome)
    }

    async fn run_job(
        &self,
        (client, run): (&Client, JobGuard),
        job: &Job<'_>,
        work: Work<'_>,
        signals: &mut Signals,
    ) -> Result<Outcome, Problem> {
        if job.is_detached() {
            // The occurrence is used up, so a signal waits for the command.
            run.detach().await;
        }
        let began = CLOCK.now();
        let supervised = self.supervise((client, run.locks()), work, Some(&run), signals);
        let result = supervised.await;
        let ending = job.ending(&result);
        if job.is_detached() {
            wait::unless_signalled(signals, run.finish(ending)).await;
            return result;
        }
        // First, because the ending can add a minimum hold.
        run.set_ending(ending);
        let left = run.locks().remainder();
        let stop = CancellationToken::new();
        let is_terminated = result.as_ref().is_ok_and(|it| it.told_to_end);
        let finish = async {
            let Some(notifier) = job.notifier().filter(|_| !is_terminated) else {
                return run.finish(ending).await;
            };
            let notice = Notice {
                exit: result
                    .as_ref()
                    .map_or_else(|it| it.exit(Scheme::Run), |it| it.exit),
                took: CLOCK.now() - began,
            };
            tokio::select! {
                biased;
                finished = run.finish_with_retries(ending, stop.clone()) => finished,
                never = notifier.send_if_overdue(notice, self.global.call_timeout) => match never {},
            }
        };
        let released =
            await_release(finish, Some(&stop), left, &result, signals, self.reporter).await;
        // The ending is reported by now, so a signal no longer changes the exit status.
        result.map(|outcome| if released.lost { released } else { outcome })
    }

    /// Runs `work` under `held`. An error proves that it has not started.
    async fn supervise(
        &self,
        (client, held): (&Client, &MultiGuard),
        work: Work<'_>,
        run: Option<&JobGuard>,
        signals: &mut Signals,
    ) -> Result<Outcome, Problem> {
        // The granted TTL may rule the stop timeout out.
        let options = self.options(held, self.job.as_ref().is_some_and(Job::is_detached))?;
        let ready = match work {
            Work::Command(ready) => ready,
            Work::Remote(remote) => {
                let first = self.names.iter().find(|it| held.guard(it).is_some());
                let lock = (client, held, first.map_or("", String::as_str));
                return remote.run(lock, options, signals).await;
            }
        };
        let (mut environment, command) =
            (env::for_command(held, self.names), self.holding.command());
        environment.retain(|it| !(options.is_detached && it.0 == env::HELD));
        let (lock, command, reporter) = ((client, held), (ready, &*command), self.reporter);
        let on_exit = |exit: Exit, descendants: &str| {
            if let Some(run) = run {
                run.command_exited(exit.get().into(), descendants);
            }
        };
        child::run(
            lock,
            command,
            environment,
            options,
            signals,
            reporter,
            &on_exit,
        )
        .await
    }

    /// Remote work cannot be killed, so its lease ends one TTL after `--max-hold`.
    fn renewal_limit(&self, client: &Client, work: &Work<'_>) -> Option<Renew> {
        let ttl = self.holding.ttl.unwrap_or(client.capabilities().ttl.get());
        let max_hold = (self.holding.max_hold).filter(|_| matches!(work, Work::Remote(_)));
        max_hold.map(|it| Renew::AtMost(it.saturating_add(ttl)))
    }

    async fn acquire(
        &self,
        client: &Client,
        request: &LockRequest,
        signals: &mut Signals,
    ) -> Result<Acquired<'_>, Problem> {
        // Cron would mail the notes of a job that waits.
        let is_silent = self.job.is_some() && !self.reporter.is_watched();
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
            if let Some(job) = &self.job {
                return Ok(self.call_job(client, job, request.renew).await);
            }
            let nested = async {
                CLOCK.sleep_until(CLOCK.now().after(CONTENDED)).await;
                nested::find_ancestor(client, names, self.is_any).await
            };
            tokio::select! {
                biased;
                held = client.acquire(&request) => held.map(|held| Ok(Acquired::Locks(held))),
                Some(problem) = nested => Ok(Err(problem)),
            }
        };
        match Box::pin(wait::acquire(
            client,
            names,
            taking,
            waiting,
            signals,
            self.reporter,
        ))
        .await
        {
            Ok(Ok(acquired)) => Ok(acquired),
            Ok(Err(problem)) => {
                wait::leave(client, signals, self.reporter).await;
                Err(problem)
            }
            Err(problem) if problem.is_busy() => Ok(Acquired::Conflict(problem)),
            Err(problem) => Err(problem),
        }
    }

    async fn call_job<'a>(
        &self,
        client: &Client,
        job: &'a Job<'a>,
        renew: Option<Renew>,
    ) -> Result<Acquired<'a>, Problem> {
        let lock = client.lock(&self.names[0]).with_label(self.holding.label());
        let lock = lock.with_renew(renew.unwrap_or_default());
        Ok(match job.call(client, &lock).await? {
            JobCall::Run(run) => Acquired::Run(job, run),
            JobCall::Skipped(skip) => Acquired::Conflict(job.explain(client, &skip).await),
        })
    }

    fn waiting(&self) -> Waiting {
        self.job.as_ref().map_or(self.holding.waiting, Job::waiting)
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
            daemons: self.holding.daemons(),
        })
    }

    fn grace(&self, ttl: Duration) -> Result<Duration, Problem> {
        plan::grace(self.holding.grace, ttl).map_err(|message| {
            Problem::usage(message).hint("without --grace it is a quarter of the TTL, at most 5s")
        })
    }

    /// Reports a busy lock or a skipped job. With status 0, cron gets no output to mail.
    pub(super) fn conflict(&self, problem: Problem) -> Result<Outcome, Problem> {
        match self
            .holding
            .conflict_exit_code
            .or(self.job.as_ref().map(|_| 0))
        {
            None => Err(problem),
            Some(code) => {
                if code == 0 && self.job.is_some() && self.reporter.is_watched() {
                    self.reporter.say_hinted(
                        Level::Note,
                        &problem.message,
                        problem.hint.as_deref(),
                    );
                } else if code == 0 {
                    self.reporter.say(Level::Info, &problem.message);
                } else {
                    self.reporter.problem(&problem);
                }
                Ok(Outcome::of(Exit::Code(code)))
            }
        }
    }
}

/// Waits for `release`, unless two signals arrive, and adjusts the command's outcome. The first signal
/// cancels `stop`. Without the release, the locks stay taken for `left`.
async fn await_release(
    release: impl Future<Output = leasehold::Result<()>>,
    stop: Option<&CancellationToken>,
    left: Duration,
    result: &Result<Outcome, Problem>,
    signals: &mut Signals,
    reporter: &Reporter,
) -> Outcome {
    let unstarted = |it: &Problem| Outcome::of(it.exit(Scheme::Run));
    let outcome = result.as_ref().map_or_else(unstarted, |it| *it);
    let mut release = std::pin::pin!(release);
    let mut signal: Option<Signal> = None;
    loop {
        tokio::select! {
            biased;
            another = signals.next() => {
                stop.inspect(|it| it.cancel());
                if signal.replace(another).is_some() {
                    reporter.say(Level::Warning, unreleased(left));
                    break;
                }
            }
            released = &mut release => {
                match released {
                    Ok(()) => {}
                    // The loss is reported already.
                    Err(_) if outcome.lost => {}
                    Err(error) if error.kind() == ErrorKind::Lost => {
                        reporter.say_hinted(Level::Warning, &error.to_string(), error.hint());
                        return Outcome { exit: Exit::LOST, lost: true, ..outcome };
                    }
                    Err(error) => {
                        reporter.say(Level::Warning, format!("{error}; {}", unreleased(left)));
                    }
                }
                break;
            }
        }
    }
    let Some(signal) = signal else { return outcome };
    // An interrupted run never exits with 0.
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
