//! Finishes the releases nobody waits for: dropped guards, cancelled acquisitions, unanswered
//! releases.

use std::{sync::Arc, time::Duration};

use leasehold_core::{Instant, Name, Owner, Released, backoff::Backoff};
use tokio::{
    sync::{Semaphore, mpsc},
    task::JoinSet,
};

use super::{progress::Job, shared::Shared};
use crate::backend::{Failure, Sent};

/// How many releases are under way at once; more wait their turn.
const AT_ONCE: usize = 256;

/// Runs until the client is gone and every release is finished.
pub(super) async fn run(shared: Arc<Shared>, mut jobs: mpsc::UnboundedReceiver<Job>) {
    let turns = Arc::new(Semaphore::new(AT_ONCE));
    let mut under_way = JoinSet::new();
    loop {
        tokio::select! { biased;
            Some(_) = under_way.join_next() => {}
            job = jobs.recv() => match job {
                Some(job) => {
                    let (shared, turns) = (Arc::clone(&shared), Arc::clone(&turns));
                    under_way.spawn(async move {
                        finish(&shared, job, &turns).await;
                    });
                }
                None => break,
            },
        }
    }
    while under_way.join_next().await.is_some() {}
}

/// Releases until the store answers or nothing can be left to release.
async fn finish(shared: &Shared, mut job: Job, turns: &Semaphore) {
    let mut attempts = Attempts::new(shared, &job.name, &job.owner, job.min_hold);
    loop {
        // A turn for each attempt: those that wait to try again are in nobody's way.
        let turn = turns.acquire().await;
        let limit = shared.clock.now().after(shared.settings.call_limit);
        let answer = attempts.next(limit).await;
        drop(turn);
        let Err(failure) = answer else {
            job.unfinished.confirmed = true;
            return;
        };
        // A denial may be the gap in a rotation of credentials.
        let may_pass = failure.is_passing() || failure.kind() == crate::ErrorKind::Denied;
        if !may_pass || shared.clock.now() >= job.until {
            tracing::warn!(
                target: "leasehold", name = %job.name, error = %failure,
                "release unconfirmed; the lock may stay held until its TTL expires"
            );
            return;
        }
        attempts.pause(Instant::MAX).await;
    }
}

/// The attempts to tell the store of one release.
#[derive(Debug)]
pub(super) struct Attempts<'a> {
    shared: &'a Shared,
    name: &'a Name,
    owner: &'a Owner,
    min_hold: Option<Duration>,
    backoff: Backoff,
    /// One was not answered and may have been executed.
    may_be_done: bool,
    /// Why the last one failed that had time to.
    reason: Option<Failure>,
}

impl<'a> Attempts<'a> {
    pub(super) const fn new(
        shared: &'a Shared,
        name: &'a Name,
        owner: &'a Owner,
        min_hold: Option<Duration>,
    ) -> Self {
        const BASE: Duration = Duration::from_millis(50);
        const CAP: Duration = Duration::from_secs(1);
        Self {
            shared,
            name,
            owner,
            min_hold,
            backoff: Backoff::new(BASE, CAP),
            may_be_done: false,
            reason: None,
        }
    }

    /// Makes one, which may take until `limit`.
    pub(super) async fn next(&mut self, limit: Instant) -> Result<Released, Failure> {
        let shared = self.shared;
        // A renewal that was decided on before the lease ended goes first.
        shared.renewing.idle().await;
        let answer = tokio::select! { biased;
            answer = shared.backend.release(self.name, self.owner, self.min_hold) => answer,
            () = shared.clock.sleep_until(limit) => {
                let reason = self.reason.clone();
                let no_answer = || shared.no_answer("the release");
                Err(reason.unwrap_or_else(no_answer).maybe_sent())
            }
        };
        match answer {
            // It is gone because an attempt before this one released it.
            Ok(Released::NotOurs) if self.may_be_done => Ok(Released::Released),
            Err(failure) => {
                self.may_be_done |= failure.sent() == Sent::Maybe;
                self.reason = Some(failure.clone());
                Err(failure)
            }
            answer => answer,
        }
    }

    /// Waits before the next one, until `limit` or until the connection is back at the latest.
    pub(super) async fn pause(&mut self, limit: Instant) {
        let shared = self.shared;
        let retry = shared.reaping.retry.notified();
        let pause = self.backoff.next(shared.random.dice());
        let until = shared.clock.now().after(pause).min(limit);
        tokio::select! { biased; () = retry => {} () = shared.clock.sleep_until(until) => {} }
    }
}
