//! What `run --cron` and `run --once-per` add to a plain run.

use std::{fs, io::Write, time::Duration};

use leasehold::{Client, Cron, HolderKind, Lock, MultiGuard, OncePer, StoreAccess, backend::file};

use super::show;
use crate::{
    child::Outcome,
    cli::{Global, Run, Schedule, Waiting},
    duration,
    exit::{Exit, Problem, Scheme},
    output::{Level, Talk, lock, word},
    records::{self, State},
    store::{self, Store},
    time::{self, CLOCK, Instant},
};

const OVERLAP_HINT: &str = "; if its runs may overlap, as under cron, add --allow-overlap";

/// A manual run that has not started after this long says what it waits for.
const NOTE_AFTER: Duration = Duration::from_secs(1);
const EXPIRY_HINT: &str = "that holder may have crashed; the job starts when its lease has expired";

/// A job's validated options.
pub(super) struct Timetable<'a> {
    options: &'a Schedule,
    cron: Option<Cron>,
    also: &'a [String],
    /// When `--wait` ends.
    give_up: Instant,
    /// Whether `--allow-overlap` could be added to the options.
    could_overlap: bool,
}

pub(super) struct Job<'a> {
    timetable: &'a Timetable<'a>,
    once_per: OncePer,
    name: String,
    talk: &'a Talk,
}

impl<'a> Timetable<'a> {
    /// `None` for a plain run.
    pub(super) fn of(args: &'a Run) -> Result<Option<Self>, Problem> {
        let (options, cron) = (&args.schedule, args.schedule.cron()?);
        let wait = args.holding.waiting.wait.unwrap_or_default();
        let could_overlap = cron.is_some()
            && args.also.is_empty()
            && !args.holding.command().is_empty()
            && !(options.allow_overlap || options.retry_failed || options.skip_if_busy);
        Ok(
            (cron.is_some() || options.once_per.is_some()).then_some(Self {
                options,
                cron,
                also: &args.also,
                give_up: CLOCK.now().after(wait),
                could_overlap,
            }),
        )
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

    pub(super) fn job(&'a self, lock: &Lock, talk: &'a Talk) -> Job<'a> {
        let options = self.options;
        let once_per = match &self.cron {
            Some(cron) => lock.cron(cron.clone()),
            None => lock.once_per(options.once_per.unwrap_or_default()),
        };
        let once_per = once_per
            .with_retry_failed(options.retry_failed)
            .with_record(!options.no_record)
            .with_wait(self.give_up - CLOCK.now())
            .with_skip_if_busy(options.skip_if_busy)
            .unaligned(options.unaligned);
        let once_per = match &options.line {
            Some((command, skips_at_once)) => once_per.for_crontab(command, *skips_at_once),
            None => once_per,
        };
        Job {
            timetable: self,
            once_per: options
                .overdue_after
                .into_iter()
                .fold(once_per, OncePer::with_overdue_after),
            name: lock.name().into(),
            talk,
        }
    }

    /// Why a scheduled call is skipped, if it is too late for its occurrence.
    pub(super) fn past_deadline(&self, name: &str) -> Option<Problem> {
        let (cron, now) = (
            self.cron.as_ref().filter(|_| !self.options.now)?,
            time::now(),
        );
        let latest = cron
            .occurrence_of_call(now)
            .ok()
            .filter(|it| it.is_past_deadline(now))?;
        let [at, next] = [latest.at, latest.next].map(|it| cron.local_time(it));
        let deadline = duration::show(latest.deadline.duration_since(latest.at).ok()?);
        let message = format!(
            "{}: the job is not due: its occurrence of {at} is past the deadline of {deadline}, and \
             the next is on {next}",
            lock(name)
        );
        Some(Problem::busy(message).hint("to run it anyway, add --now"))
    }

    /// Records that a scheduled call's command cannot start. The caller reports `problem` itself.
    pub(super) async fn record_failure(
        &self,
        name: &str,
        problem: &Problem,
        global: &Global,
        talk: &Talk,
    ) {
        if self.options.now || self.options.no_record {
            return;
        }
        let record = async {
            let client = Store::find(global, talk)?.connect().await?;
            let job = self.job(&client.lock(name), talk).once_per;
            let status = problem.exit(Scheme::Run).get();
            Ok::<_, Problem>(job.fail_to_start(status.into()).await?)
        };
        if let Err(problem) = record.await {
            talk.say(Level::Info, format!("job record not written: {problem}"));
        }
    }

    const fn unit(&self) -> &'static str {
        if self.cron.is_some() {
            "occurrence"
        } else {
            "period"
        }
    }
}

impl Job<'_> {
    pub(super) const fn is_scheduled(&self) -> bool {
        !self.timetable.options.now
    }

    /// Whether its command runs without the lock.
    pub(super) const fn is_detached(&self) -> bool {
        self.timetable.options.allow_overlap
    }

    /// The inner error says why this call is skipped.
    pub(super) async fn acquire(
        &self,
        client: &Client,
    ) -> Result<Result<MultiGuard, Problem>, Problem> {
        let note = self.waiting_note(client).await?;
        let explain = async {
            if let Some(note) = &note {
                CLOCK.sleep_until(CLOCK.now().after(NOTE_AFTER)).await;
                self.talk.say_hinted(Level::Note, note, Some(EXPIRY_HINT));
            }
            std::future::pending().await
        };
        let taken = self
            .once_per
            .acquire_with(self.timetable.also, !self.is_scheduled());
        let taken = tokio::select! { biased; taken = taken => taken, never = explain => never };
        match taken {
            Ok(Some(held)) => Ok(Ok(held)),
            Ok(None) => Ok(Err(self.skipped(client).await)),
            Err(error) => {
                let name = word(error.lock_name().unwrap_or(&self.name));
                let mut problem = Problem::from(error);
                if problem.is_busy() {
                    let suggests = self.timetable.could_overlap && self.is_scheduled();
                    let overlap = if suggests { OVERLAP_HINT } else { "" };
                    problem.hint = problem.hint.map(|it| it.replace("NAME", &name) + overlap);
                }
                Err(problem)
            }
        }
    }

    /// Names a lease in the way of a manual run, which waits for it only to confirm its expiry. It is
    /// read before the run takes any lock, so it is never the run's own.
    async fn waiting_note(&self, client: &Client) -> Result<Option<String>, Problem> {
        if self.is_scheduled() {
            return Ok(None);
        }
        for name in [&self.name].into_iter().chain(self.timetable.also) {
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

    /// Cron reads no shell profile, so a job easily lacks its URL. A file beside the default store
    /// lists the jobs that were told, because a reboot empties the store itself.
    pub(super) fn warn_of_local_store(&self, global: &Global) {
        // A terminal has had the store's own note.
        let is_heard = self.talk.says(Level::Warning) && !self.talk.is_watched();
        if !is_heard || !matches!(store::named(global), Ok(None)) {
            return;
        }
        let Ok(store) = file::Config::from_url(store::DEFAULT) else {
            return;
        };
        let list = store.path().with_added_extension("jobs");
        let told = fs::read_to_string(&list).unwrap_or_default();
        if told.lines().any(|it| it == self.name) {
            return;
        }
        let file = fs::File::options().create(true).append(true).open(list);
        let _ = file.and_then(|mut it| it.write_all(format!("{}\n", self.name).as_bytes()));
        let message = format!(
            "the job {} uses this host's own store, so every other host will run it too",
            word(&self.name)
        );
        let hint = "set LEASEHOLD_URL in the crontab or the unit, which reads no shell profile; \
                    file: confirms the local store";
        self.talk.say_hinted(Level::Warning, &message, Some(hint));
    }

    /// Records the start, and releases the lock.
    pub(super) async fn detach(&self, held: &MultiGuard) {
        if let Some(guard) = held.guard(&self.name) {
            self.once_per.detach(guard).await;
        }
    }

    /// Records how a [detached](Self::detach) command ended, unless it has succeeded.
    pub(super) async fn report_detached(&self, held: &MultiGuard, outcome: Outcome) {
        let is_stopped = outcome.is_stopped();
        if let Some(guard) = held.guard(&self.name)
            && (is_stopped || outcome.exit != Exit::YES)
        {
            let status = (!is_stopped).then(|| outcome.exit.get().into());
            self.once_per.fail_detached(guard, status).await;
        }
    }

    /// Reports that the command has exited, and that `descendants` keep its run alive.
    pub(super) fn report_descendants(&self, held: &MultiGuard, exit: Exit, descendants: &str) {
        if let Some(guard) = held.guard(&self.name) {
            self.once_per
                .await_descendants(guard, exit.get().into(), descendants);
        }
    }

    /// Reports how the command ended, before the release.
    pub(super) fn report(&self, held: &MultiGuard, outcome: Outcome) {
        let is_stopped = outcome.is_stopped();
        if is_stopped && outcome.exit == Exit::YES && self.timetable.options.retry_failed {
            let message = format!(
                "{}: the command was told to stop but exited with 0, which uses up the {}, so it \
                 is not retried",
                lock(&self.name),
                self.timetable.unit()
            );
            let hint = "if its work is incomplete, run it again with --now; a command that exits \
                        with another status is retried";
            self.talk.say_hinted(Level::Warning, &message, Some(hint));
        }
        if let Some(guard) = held.guard(&self.name) {
            // The first result is recorded. Status 0 uses up the period in any case.
            if let Some(exit) = outcome.own_exit {
                self.once_per.abort_descendants(guard, exit.get().into());
            }
            if is_stopped {
                self.once_per.abort(guard);
            }
            if outcome.exit == Exit::YES {
                self.once_per.complete(guard);
            } else {
                self.once_per.fail(guard, outcome.exit.get().into());
            }
        }
    }

    /// Reports that the command could not be started under the lock.
    pub(super) fn report_unstarted(&self, held: &MultiGuard, outcome: Outcome) {
        self.report(held, outcome);
        held.guards()
            .iter()
            .for_each(|it| self.once_per.withdraw(it));
    }

    /// The details cost requests, so they are read only for a person at a terminal.
    async fn skipped(&self, client: &Client) -> Problem {
        if let Some(late) = self.timetable.past_deadline(&self.name) {
            return late;
        }
        let cron = self.timetable.cron.as_ref();
        let at =
            cron.and_then(|it| Some(it.local_time(it.occurrence_of_call(time::now()).ok()?.at)));
        let when = at.map_or_else(|| "in this period".into(), |at| format!("for {at}"));
        let or = if self.timetable.options.skip_if_busy {
            ", or is still busy"
        } else {
            ""
        };
        let message = format!("{}: the job already started {when}{or}", lock(&self.name));
        if !self.talk.is_watched() {
            return Problem::busy(message);
        }
        let rerun = "to run it again, add --now";
        let (status, job) = tokio::join!(client.inspect(&self.name), client.job(&self.name));
        let job = job.ok().flatten();
        let job = job.as_ref();
        let Some(holder) = status.ok().and_then(|mut it| it.holders.pop()) else {
            let last = job.map(|it| format!("; last run: {}", records::describe(it, &it.last_run)));
            return Problem::busy(message + &last.unwrap_or_default()).hint(rerun);
        };
        let details = match (job.zip(records::run_of(&holder, job)), holder.held_for) {
            (Some((job, run)), _) => records::describe(job, run),
            (None, Some(age)) => format!("{holder}, {} ago", duration::show(age)),
            (None, None) => holder.to_string(),
        };
        let hint = match (holder.kind, State::of(&holder, job)) {
            (HolderKind::Kept, _) => rerun.into(),
            (_, State::Running) => "to run it again, wait for its end and add --now".into(),
            _ => format!(
                "if that run is dead, free the lock with leasehold release --force {} --yes; {rerun}",
                word(&self.name)
            ),
        };
        Problem::busy(format!("{message}: {details}")).hint(hint)
    }
}
