//! An exclusive waiter's claim of its turn, on etcd.
//!
//! A waiter's key is on a short lease, so that a dead waiter soon stops blocking. When its blocker
//! has gone, one transaction checks that the key is first and moves it to a lease with the full TTL.
//! A put does not refresh a lease, so a keepalive goes beside it, and the grant needs both replies.

use std::{future::pending, mem, sync::Arc, time::Duration};

use leasehold_core::{Instant, Mode};
use tokio::join;

use super::{
    QueueStore, Session,
    task::{Stage, Task, Waiter},
    turn::Position,
    waiters::LONG_QUEUE,
};
use crate::{
    backend::{CallContext, Failure, Sent},
    task::spawn_on,
};

/// How many waiters at the head of a queue keep a spare lease alive.
pub(super) const NEAR_HEAD: u32 = 4;

/// From this place on, a wake-up is probably not the turn, and a failed claim would read a long
/// queue inside a Raft entry.
const FAR_BACK: u32 = LONG_QUEUE;

/// What a spare lease must have left for a claim: two heartbeats, like a waiter's own lease. So a
/// lost keepalive does not cost the place.
const MIN_REMAINING: Duration = Duration::from_secs(6);

impl<L: Session> Waiter<L> {
    /// Whether a wake-up is left to the caller's next attempt, which both checks the turn and earns
    /// the full TTL. Otherwise the task checks it, without a request if it `knows_queue`.
    pub(super) fn checks_turn_itself(&self, knows_queue: bool) -> bool {
        let is_far_back = matches!(&self.blocked, Some((_, it, _)) if it.place >= FAR_BACK);
        let task_is_cheaper = match knows_queue {
            true => self.serves(self.ttl),
            false => is_far_back && self.needs_claim(),
        };
        self.entry.mode == Mode::Exclusive && !task_is_cheaper
    }

    /// Whether it is exclusive, and known to be on a session that is too short for its TTL.
    fn needs_claim(&self) -> bool {
        self.entry.mode == Mode::Exclusive && !self.in_doubt && !self.session.serves(self.ttl)
    }
}

impl<S: QueueStore> Task<S> {
    /// Finds the position of a woken waiter, whose session then lasts from `sent` on. `None` if it
    /// has to read the queue instead.
    pub(super) async fn claim(&mut self, sent: Instant) -> Result<Option<Position>, Failure> {
        let (store, Stage::Waiting(waiter)) = (&self.ordered.store, &mut self.stage) else {
            return Ok(None);
        };
        let is_due = waiter.blocked.is_none() && waiter.needs_claim();
        let Some(mut value) = waiter.entry.value().filter(|_| is_due).cloned() else {
            return Ok(None);
        };
        value.ttl = value.ttl.max(waiter.ttl);
        let Some(long) = store.spare_session(value.ttl, MIN_REMAINING) else {
            return Ok(None);
        };
        waiter.in_doubt = true;
        let sessions = [waiter.session.clone(), long.clone()];
        // A slow reply still serves the next attempt.
        let cx = &CallContext::NORMAL.urgent(value.ttl.get());
        let (kept, moved) = join!(
            store.keep(cx, &sessions, sent),
            store.move_if_first(cx, &self.name, &waiter.entry, &value, &long)
        );
        let (queue, may_still_land) = match moved {
            Ok(answer) => answer,
            // The waiter can go on without this write.
            Err(failure) if failure.sent() == Sent::No => {
                waiter.in_doubt = false;
                return Ok(None);
            }
            Err(failure) => return Err(failure),
        };
        let current = queue.place(&waiter.entry).map(|at| &queue.entries[at]);
        let moved = current.filter(|it| it.session == long.id());
        waiter.in_doubt = may_still_land && moved.is_none();
        let unused = match moved {
            Some(entry) => {
                waiter.entry = entry.clone();
                mem::replace(&mut waiter.session, long)
            }
            None => long,
        };
        // A lease that is not retired, here or above, expires by itself.
        if !waiter.in_doubt {
            let _ = store.retire(CallContext::NORMAL, unused).await;
        }
        self.publish();
        if !kept.map_err(Failure::maybe_sent)?[usize::from(moved.is_some())] {
            return Ok(Some(Position::Gone));
        }
        self.locate(queue).await.map(Some)
    }

    /// Keeps a spare lease ready for this waiter's claim. That happens in the background, because
    /// its failure must cost nothing but a round trip of the hand-off.
    pub(super) fn keep_spare_alive(&self) {
        let ttl = match &self.stage {
            Stage::Waiting(waiter) if S::MOVES && waiter.needs_claim() => waiter.ttl,
            _ => return,
        };
        let ordered = Arc::clone(&self.ordered);
        let keepalive = async move {
            let spare = ordered
                .store
                .session_for_acquire(CallContext::NORMAL, ttl, None, pending())
                .await?;
            let may_age = ttl.get().saturating_sub(MIN_REMAINING * 2);
            ordered
                .keeps(
                    CallContext::NORMAL,
                    &spare,
                    ordered.clock.now().before(may_age),
                )
                .await?;
            ordered.store.retire(CallContext::NORMAL, spare).await
        };
        let stop = self.ordered.stop.clone();
        spawn_on(
            &self.ordered.runtime,
            stop.run_until_cancelled_owned(keepalive),
        );
    }
}
