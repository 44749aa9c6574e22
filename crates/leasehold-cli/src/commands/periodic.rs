//! What `run --cron` and `run --once-per` add to a plain run.

use std::{ffi::OsString, time::Duration};

use leasehold::{
    Client, Cron, Error, ErrorKind, HolderKind, JobCall, JobEnding, JobSkip, Lock, OncePer,
    SkipReason, StoreAccess,
};

use super::{
    crontab::{Notifier, hides_failure},
    show,
};
use crate::{
    child::Outcome,
    cli::{Global, Run, Schedule, Waiting},
    duration,
    exit::{Exit, Problem, Scheme},
    output::{Level, Reporter, escape, lock, with_name},
    records::{self, State},
    store::Store,
    time::{self, CLOCK, Instant},
};

const SKIP_HINT: &str = "; to skip such a call, as flock -n does, add --skip-if-busy";
const OVERLAP_HINT: &str = "; if its runs may overlap, as under cron, add --allow-overlap";

/// A manual run that has not started after this long says what it waits for.
const NOTE_AFTER: Duration = Duration::from_secs(1);
const EXPIRY_HINT: &str = "that holder may have crashed; the job starts when its lease has expired";

/// Translates the arguments into the library's job, a command's outcome into its ending, and a skip
/// into text.
pub(super) struct Job<'a> {
    name: &'a str,
    options: &'a Schedule,
    cron: Option<Cron>,
    also: &'a [String],
    /// When `--wait` ends.
    give_up: Instant,
    /// Whether `--allow-overlap` could be added to the options.
    could_overlap: bool,
    reporter: &'a Reporter,
}

impl<'a> Job<'a> {
    /// `None` for a plain run.
    pub(super) fn of(args: &'a Run, reporter: &'a Reporter) -> Result<Option<Self>, Problem> {
        let (options, cron) = (&args.schedule, args.schedule.cron()?);
        if cron.is_none() && options.once_per.is_none() {
            return Ok(None);
        }
        let wait = args.holding.waiting.wait.unwrap_or_default();
        let could_overlap = cron.is_some()
            && args.also.is_empty()
            && !args.holding.command().is_empty()
            && !(options.allow_overlap || options.retry_failed || options.skip_if_busy);
        Ok(Some(Self {
            name: &args.name,
            options,
            cron,
            also: &args.also,
            give_up: CLOCK.now().after(wait),
            could_overlap,
            reporter,
        }))
    }

    pub(super) fn store_access(&self) -> StoreAccess {
        match self.cron.as_ref().filter(|_| !self.options.now) {
            Some(cron) => cron.store_access(time::now(), self.give_up - CLOCK.now()),
            None => StoreAccess::Required(Duration::ZERO),
        }
    }

    /// How long this call may still wait.
    pub(super) fn waiting(&self) -> Waiting {
        match self.store_access() {
            StoreAccess::Required(limit) if !limit.is_zero() => Waiting {
                wait: Some(limit),
                no_wait: false,
            },
            _ => Waiting::NOT,
        }
    }

    /// Why a scheduled call is skipped, if it is too late for its occurrence.
    pub(super) fn past_deadline(&self) -> Option<Problem> {
        let cron = self.cron.as_ref().filter(|_| !self.options.now)?;
        Some(self.describe(&cron.skip_at(time::now())?))
    }

    /// Records that a scheduled call's command cannot start. The caller reports `problem` itself.
    pub(super) async fn record_failure(&self, problem: &Problem, global: &Global) {
        if self.options.now || self.options.no_record {
            return;
        }
        let record = async {
            let client = Store::find(global)?.connect().await?;
            let job = self.configure(&client.lock(self.name));
            let status = problem.exit(Scheme::Run).get();
            Ok::<_, Problem>(job.fail_to_start(status.into()).await?)
        };
        if let Err(problem) = record.await {
            let message = format!("job record not written: {problem}");
            self.reporter.say(Level::Info, message);
        }
    }

    /// Whether its command runs without the lock.
    pub(super) const fn is_detached(&self) -> bool {
        self.options.allow_overlap
    }

    /// Only a crontab's line has one, and waits through an outage to store its ending.
    pub(super) fn notifier(&self) -> Option<&Notifier> {
        self.options.notifier.as_deref()
    }

    /// Makes the scheduled or manual call, with the settings of `lock`.
    pub(super) async fn call(&self, client: &Client, lock: &Lock) -> Result<JobCall, Problem> {
        let job = self.configure(lock).with_also(self.also);
        if !self.options.now {
            return job.call().await.map_err(|it| self.problem(it));
        }
        let note = self.waiting_note(client).await?;
        let explain = async {
            if let Some(note) = &note {
                CLOCK.sleep_until(CLOCK.now().after(NOTE_AFTER)).await;
                self.reporter
                    .say_hinted(Level::Note, note, Some(EXPIRY_HINT));
            }
            std::future::pending().await
        };
        let run = tokio::select! { biased; run = job.call_now() => run, never = explain => never };
        run.map(JobCall::Run).map_err(|it| self.problem(it))
    }

    fn configure(&self, lock: &Lock) -> OncePer {
        let options = self.options;
        let job = match &self.cron {
            Some(cron) => lock.cron(cron.clone()),
            None => lock.once_per(options.once_per.unwrap_or_default()),
        };
        let mut job = job
            .with_retry_failed(options.retry_failed)
            .with_record(!options.no_record)
            .with_wait(self.give_up - CLOCK.now())
            .with_skip_if_busy(options.skip_if_busy)
            .with_late_start(options.is_late_start)
            .unaligned(options.unaligned);
        if let Some((command, skips_at_once)) = &options.line {
            job = job.with_command(command).with_skip_at_once(*skips_at_once);
        }
        if let Some(allowance) = options.overdue_after {
            job = job.with_overdue_after(allowance);
        }
        job
    }

    fn problem(&self, error: Error) -> Problem {
        let name = error.lock_name().unwrap_or(self.name).to_owned();
        // No option helps if the store has lost the job's record or its marker.
        let has_no_remedy = error.holder().is_none();
        let mut problem = Problem::from(error);
        if problem.kind() == ErrorKind::Busy {
            let options = self.options;
            let could_skip = self.cron.is_some()
                && !(options.now || options.skip_if_busy || options.allow_overlap || has_no_remedy);
            let skip = if could_skip { SKIP_HINT } else { "" };
            let suggests = self.could_overlap && !options.now && !has_no_remedy;
            let overlap = if suggests { OVERLAP_HINT } else { "" };
            problem.hint = problem
                .hint
                .map(|it| with_name(&it, &name) + skip + overlap);
        }
        problem
    }

    /// Names a lease in the way of a manual run, which waits for it only to confirm its expiry. It is
    /// read before the run takes any lock, so it is never the run's own.
    async fn waiting_note(&self, client: &Client) -> Result<Option<String>, Problem> {
        let mut names = vec![self.name];
        names.extend(self.also.iter().map(String::as_str));
        for name in names {
            match client.inspect(name).await {
                Ok(status) if status.holders.iter().any(|it| it.kind == HolderKind::Held) => {
                    let held = show::held(&status.holders);
                    return Ok(held.map(|it| format!("waiting for {}: {it}", lock(name))));
                }
                Err(error) if error.is_retryable() => return Err(error.into()),
                _ => {}
            }
        }
        Ok(None)
    }

    /// How the run has ended. An error proves that its command never started.
    pub(super) fn ending(&self, result: &Result<Outcome, Problem>) -> JobEnding {
        let status = |exit: Exit| Some(exit.get().into());
        if result.as_ref().is_ok_and(|it| it.exit != Exit::YES) {
            self.note_skipped_retries();
        }
        match result {
            Err(problem) => JobEnding::NotStarted(status(problem.exit(Scheme::Run))),
            Ok(outcome) if outcome.is_stopped() => {
                let is_complete = outcome.exit == Exit::YES;
                if is_complete && self.options.retry_failed {
                    self.warn_of_no_retry();
                }
                JobEnding::Terminated {
                    status: outcome.own_exit.and_then(status),
                    is_complete,
                }
            }
            Ok(outcome) if outcome.exit == Exit::YES => JobEnding::Succeeded,
            Ok(outcome) => JobEnding::Failed(status(outcome.exit)),
        }
    }

    /// A scheduler would take its skipped retry for a success. Nothing retries a crontab's line.
    fn note_skipped_retries(&self) {
        let options = self.options;
        if !(options.retry_failed || options.now || options.allow_overlap || options.line.is_some())
        {
            let message = format!(
                "{}: the run did not succeed, and retries of this {} are skipped without \
                 --retry-failed",
                lock(self.name),
                self.unit(),
            );
            self.reporter.say(Level::Note, message);
        }
    }

    /// The record would show a success although a command of the pipeline has failed.
    pub(super) fn warn_of_pipeline(&self, command: &[OsString]) {
        let words = Vec::from_iter(command.iter().map(|it| it.to_string_lossy()));
        let line = shlex::try_join(words.iter().map(|it| &**it)).unwrap_or_default();
        if self.reporter.is_watched() && self.options.line.is_none() && hides_failure(&line) {
            let message = "a pipeline succeeds even if a command before its last one fails";
            let hint = "to fail the job then, start it with: -- bash -o pipefail -c '...'";
            self.reporter
                .say_hinted(Level::Warning, message, Some(hint));
        }
    }

    fn unit(&self) -> &'static str {
        self.cron.as_ref().map_or("period", |_| "occurrence")
    }

    fn warn_of_no_retry(&self) {
        let unit = self.unit();
        let message = format!(
            "{}: the command was told to stop but exited with 0, which uses up the {unit}, so it is \
             not retried",
            lock(self.name),
        );
        let hint = "if its work is incomplete, run it again with --now; a command that exits with \
                    another status is retried";
        self.reporter
            .say_hinted(Level::Warning, &message, Some(hint));
    }

    fn describe(&self, skip: &JobSkip) -> Problem {
        let problem = Problem::busy(format!("{}: {skip}", lock(self.name)));
        match skip.reason() {
            SkipReason::PastDeadline | SkipReason::Paused => {
                problem.hint("to run it anyway, add --now")
            }
            _ => problem,
        }
    }

    /// Describes `skip`. How the other run went costs requests, so only a terminal gets that.
    pub(super) async fn explain(&self, client: &Client, skip: &JobSkip) -> Problem {
        let problem = self.describe(skip);
        // With `-v`, every skip is printed later.
        let is_silent = !self.reporter.says(Level::Info);
        let is_dropped = matches!(skip.reason(), SkipReason::Busy | SkipReason::Paused);
        if is_dropped && self.options.logs_busy_skips && is_silent {
            self.reporter.say(Level::Note, escape(&skip.to_string()));
        }
        let has_run = matches!(
            skip.reason(),
            SkipReason::AlreadyStarted | SkipReason::Taken
        );
        if !has_run || !self.reporter.is_watched() {
            return problem;
        }
        let message = problem.message;
        let rerun = "to run it again, add --now";
        let (status, job) = tokio::join!(client.inspect(self.name), client.job(self.name));
        let job = job.ok().flatten();
        let job = job.as_ref();
        let Some(holder) = status.ok().and_then(|mut it| it.holders.pop()) else {
            let last = job.map(|it| format!("; last run: {}", records::describe(it, &it.last_run)));
            return Problem::busy(message + &last.unwrap_or_default()).hint(rerun);
        };
        let details = match (job.zip(records::run_of(&holder, job)), holder.held_for) {
            (Some((job, run)), _) => records::describe(job, run),
            // The message names that holder already.
            (None, _) if skip.holder().is_some() => "it has left no record".into(),
            (None, Some(age)) => format!("{holder}, {} ago", duration::show(age)),
            (None, None) => holder.to_string(),
        };
        let hint = match (holder.kind, State::of(&holder, job)) {
            (HolderKind::Kept, _) => rerun.into(),
            (_, State::Running) => "to run it again, wait for its end and add --now".into(),
            _ => format!(
                "look for that process on its host; if it is gone, free the lock with {}; {rerun}",
                with_name("leasehold release --force NAME --yes", self.name)
            ),
        };
        Problem::busy(format!("{message}: {details}")).hint(hint)
    }
}
