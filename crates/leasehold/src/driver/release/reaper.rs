//! Sends the releases that no caller sends: of dropped guards, cancelled acquisitions and lost
//! leases, and those that a caller's attempts left unconfirmed.

use std::{sync::Arc, time::Duration};

use leasehold_core::{Instant, lifecycle::Event};
use tokio::sync::{Semaphore, mpsc};

use super::{Attempts, retry_budget::RetryBudget};
use crate::{
    driver::{millis, release, shared::Shared, shutdown::exit::ExitDelay, state::LockState},
    task::JoinSet,
};

/// How many releases are in flight at once.
const AT_ONCE: usize = 256;

/// How long a place in a queue, or a hand-off to it, can outlast the lease.
const LONGEST_PATIENCE: Duration = Duration::from_secs(9);

/// One release. Dropping it gives up, also when its runtime shuts down.
#[derive(Debug)]
pub(in crate::driver) struct Job {
    shared: Arc<Shared>,
    state: Arc<LockState>,
    exit: Option<ExitDelay>,
}

/// Keeps the reaper running until it has the job.
pub(in crate::driver) struct QueueOnDrop {
    job: Option<Job>,
    reaper: Option<mpsc::UnboundedSender<Job>>,
}

impl Drop for QueueOnDrop {
    fn drop(&mut self) {
        let unsent = match (self.job.take(), &self.reaper) {
            (Some(job), Some(reaper)) => reaper.send(job).err().map(|it| it.0),
            (job, _) => job,
        };
        if let Some(Job { state, .. }) = &unsent {
            tracing::warn!(
                target: "leasehold", name = %state.name,
                "not released: the runtime has shut down; the lock expires with its TTL"
            );
        }
    }
}

impl Job {
    pub(in crate::driver) fn queue_on_drop(
        shared: &Arc<Shared>,
        state: &Arc<LockState>,
    ) -> QueueOnDrop {
        let job = Self {
            shared: Arc::clone(shared),
            state: Arc::clone(state),
            exit: shared.settings.delays_exit.then(ExitDelay::new).flatten(),
        };
        QueueOnDrop {
            job: Some(job),
            reaper: shared.reaper.upgrade(),
        }
    }

    /// Releases the lock, and then keeps delaying an exit until a job's result is stored.
    async fn run(mut self, permits: Arc<Semaphore>) {
        let (exit, state) = (self.exit.take(), Arc::clone(&self.state));
        self.finish(permits).await;
        if exit.is_some() {
            state.observers_finished().await;
        }
    }

    /// Retries until the store answers or nothing can be left to release.
    async fn finish(self, permits: Arc<Semaphore>) {
        let Self { shared, state, .. } = &self;
        let mut attempts = Attempts::new(shared, state);
        let lifetime = attempts.lifetime + LONGEST_PATIENCE;
        let begun = shared.clock.now();
        let until = begun.after(lifetime);
        while attempts.wait_for_turn(until).await {
            // One permit per attempt, so that a release that backs off delays no other.
            let permit = permits.acquire().await;
            let limit = shared.clock.now().after(shared.settings.call_timeout);
            let Err(failure) = attempts.next(limit).await else {
                return;
            };
            drop(permit);
            // A denial may be the gap in a rotation of credentials.
            let may_pass = failure.is_transient() || failure.kind() == crate::ErrorKind::Denied;
            if !may_pass || shared.clock.now() >= until {
                break;
            }
            attempts.pause(Instant::MAX).await;
        }
        let failure = state.lock().release.clone().and_then(Result::err);
        let failure = failure.unwrap_or_else(|| shared.no_answer("the release"));
        tracing::warn!(
            target: "leasehold", name = %state.name, error = %failure,
            tried_ms = millis(shared.clock.now() - begun),
            "release unconfirmed; the lock may stay held until it expires"
        );
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        let Self { shared, state, .. } = self;
        if state.lock().lifecycle.phase().is_pending() {
            let cause = release::last_failure(state);
            let mut unconfirmed = shared.unconfirmed();
            *unconfirmed = (unconfirmed.0 + 1, cause);
            drop(unconfirmed);
            shared.report(state, Event::Released);
            state.changed.notify_waiters();
        }
    }
}

/// Runs until the client is gone and every release is finished.
pub(in crate::driver) async fn run(jobs: mpsc::UnboundedReceiver<Job>, budget: Arc<RetryBudget>) {
    tokio::select! { biased;
        never = budget.run() => match never {},
        () = finish_all(jobs) => {}
    }
}

async fn finish_all(mut jobs: mpsc::UnboundedReceiver<Job>) {
    let permits = Arc::new(Semaphore::new(AT_ONCE));
    let mut in_flight = JoinSet::new();
    loop {
        tokio::select! { biased;
            Some(_) = in_flight.join_next() => {}
            job = jobs.recv() => match job {
                Some(job) => drop(in_flight.spawn(job.run(Arc::clone(&permits)))),
                None => break,
            },
        }
    }
    while in_flight.join_next().await.is_some() {}
}
