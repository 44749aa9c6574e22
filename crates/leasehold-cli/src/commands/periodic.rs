//! What `run --once-per` adds to a plain run.

use leasehold::{Client, HolderKind, Lock, MultiGuard, OncePer};

use crate::{
    child::Outcome,
    cli::Schedule,
    duration,
    exit::{Exit, Problem},
    output::{Talk, lock, word},
    records::{self, State},
};

pub(super) struct Job {
    once_per: OncePer,
    name: String,
    is_manual: bool,
}

impl Job {
    /// `None` without `--once-per`.
    pub(super) fn new(lock: &Lock, schedule: Schedule) -> Option<Self> {
        let once_per = lock
            .once_per(schedule.once_per?)
            .with_retry_failed(schedule.retry_failed)
            .with_record(!schedule.no_record)
            .unaligned(schedule.unaligned);
        Some(Self {
            once_per,
            name: lock.name().into(),
            is_manual: schedule.now,
        })
    }

    /// The inner error says why this call is skipped.
    pub(super) async fn acquire(
        &self,
        client: &Client,
        talk: &Talk,
    ) -> Result<Result<MultiGuard, Problem>, Problem> {
        let taken = if self.is_manual {
            Box::pin(self.once_per.acquire_now()).await.map(Some)
        } else {
            self.once_per.acquire().await
        };
        match taken.map_err(Problem::from) {
            Ok(Some(guard)) => Ok(Ok(guard.into())),
            Ok(None) => Ok(Err(self.skipped(client, talk).await)),
            Err(mut problem) if problem.is_busy() => {
                problem.hint = problem.hint.map(|it| it.replace("NAME", &word(&self.name)));
                Err(problem)
            }
            Err(problem) => Err(problem),
        }
    }

    /// Reports how the command ended, before the release.
    pub(super) fn report(&self, held: &MultiGuard, outcome: Outcome) {
        for guard in held.guards() {
            // The first result is recorded. Status 0 uses up the period in any case.
            if outcome.terminated || outcome.told_to_end {
                self.once_per.abort(guard);
            }
            if outcome.exit == Exit::YES {
                self.once_per.complete(guard);
            } else {
                self.once_per.fail(guard, outcome.exit.get().into());
            }
        }
    }

    /// The details cost requests, so they are read only for a person at a terminal.
    async fn skipped(&self, client: &Client, talk: &Talk) -> Problem {
        let message = format!(
            "{}: the job already started in this period",
            lock(&self.name)
        );
        if !talk.is_watched() {
            return Problem::busy(message);
        }
        let rerun = "to run it again, add --now";
        let (status, job) = tokio::join!(client.inspect(&self.name), client.job(&self.name));
        let Some(holder) = status.ok().and_then(|mut it| it.holders.pop()) else {
            return Problem::busy(message).hint(rerun);
        };
        let job = job.ok().flatten();
        let job = job.as_ref();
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
