//! Reports why a lock was not acquired: to the log while waiting, and to the caller at the end.

use std::time::Duration;

use leasehold_core::{Attempt, Holder, Instant, acquisition::Stop};

use super::{Acquiring, LONG, Withdrawal};
use crate::{
    backend::{Failure, common::duration::rounded},
    driver::{
        deferred, release,
        telemetry::{Blocker, LEFT_BY_SHUTDOWN},
    },
    error::{Error, ErrorKind},
};

impl Acquiring<'_> {
    /// Tells why the lock is not had yet.
    pub(super) fn tell(&mut self, now: Instant, answer: &Attempt) {
        let ahead = match answer {
            Attempt::Queued(queued) => Some(queued.place),
            Attempt::Busy(_) | Attempt::Undecided(_) => None,
            _ => return,
        };
        self.telemetry.waits(ahead, self.holder.as_ref(), now);
        if self.holder.as_ref().is_some_and(deferred::is_first_refusal) {
            self.telemetry.blocked_by_shutdown(&self.spec.name);
        }
        let warnings = &self.driver.shared.queue_warnings;
        if self.is_warning_due(now) && warnings.admit(&self.spec.name, now) {
            let blocker = self.blocker(now);
            self.telemetry
                .waits_long(self.holder.as_ref(), blocker, now);
        }
    }

    fn blocker(&self, now: Instant) -> Blocker {
        let owner = self.holder.as_ref().and_then(Holder::owner);
        if owner.is_some_and(|it| deferred::contains(&it)) {
            Blocker::Shutdown
        } else if self.is_stuck_behind_own_guard(now) {
            Blocker::OwnGuard
        } else {
            Blocker::Other
        }
    }

    /// Whether one guard of this client has held the lock for the whole wait, or for [`LONG`]. That
    /// rules out a moving queue. It does not prove a self-deadlock: any task may own the guard.
    fn is_stuck_behind_own_guard(&self, now: Instant) -> bool {
        let owner = self.holder.as_ref().and_then(Holder::owner);
        let state = owner.and_then(|owner| self.driver.shared.registry.get(&owner));
        let since = state.and_then(|state| state.lock().held_since);
        since.is_some_and(|since| since <= self.began || now >= since.after(LONG))
    }

    pub(super) fn is_warning_due(&mut self, now: Instant) -> bool {
        let next = || now.after((now - self.began) * 9);
        let next = (now >= self.says_so_at).then(next);
        next.map(|it| self.says_so_at = it).is_some()
    }

    /// A holder that the store has shown to a waiter that had no time to join the queue.
    fn known_blocker(&self) -> Option<Holder> {
        let request = || self.spec.request(&self.caller.owner);
        let request = self.is_join_unfinished.then(request)?;
        (self.driver.shared.backend).known_blocker(&request, self.began)
    }

    pub(super) async fn stop(&mut self, mut stop: Stop) -> Error {
        let elapsed = self.driver.shared.clock.now() - self.began;
        let waited = rounded(elapsed);
        let shared = &self.driver.shared;
        let store = shared.settings.store.as_ref();
        let busy = |holder| Error::busy(elapsed, holder).with_store(store);
        let blocker = self.known_blocker();
        let withdrawal = self.withdraw().await;
        // A read may have ended during the withdrawal.
        if let Some(holder) = blocker.or_else(|| self.known_blocker())
            && withdrawal != Withdrawal::Failed
        {
            (stop, self.was_refused, self.holder) = (Stop::TimedOut, true, Some(holder));
        }
        let is_silent = match withdrawal {
            Withdrawal::Needless | Withdrawal::Confirmed => false,
            Withdrawal::Failed => true,
            // If a slow store has said that the lock is held, that answer still stands.
            Withdrawal::Pending => stop != Stop::TimedOut || !self.was_refused,
        };
        if self.is_cut_off && is_silent {
            // Neither the last request nor this was answered: who knows whether another holds it.
            return shared.error(unanswered(waited, self.failure.take()));
        }
        if let Some(first) = self.withdrawn.as_ref().filter(|_| stop == Stop::Busy) {
            release::withdraw_again(first);
            // Its own late grant is no rival, and no other host's run.
            if self.holder.as_ref().and_then(Holder::owner).as_ref() == Some(&first.owner) {
                return shared.error(unanswered(waited, self.failure.take()));
            }
        }
        match stop {
            Stop::TimedOut | Stop::Busy => match self.blocker(shared.clock.now()) {
                Blocker::Shutdown => busy(self.holder.take()).with_hint(LEFT_BY_SHUTDOWN),
                Blocker::OwnGuard => busy(self.holder.take()).with_hint(
                    "this client holds the lock: if this call is nested in the holder, pass the \
                     guard down, because locks are not reentrant; otherwise increase the wait",
                ),
                Blocker::Other => busy(self.holder.take()),
            },
            Stop::Conflict(0) => Error::new(
                ErrorKind::Conflict,
                "in use as a read lock, which cannot be shared with a semaphore",
            ),
            Stop::Conflict(limit) if self.spec.mode.limit() == 0 => Error::new(
                ErrorKind::Conflict,
                format!("in use as a semaphore of {limit} permits, which admits no readers"),
            ),
            Stop::Conflict(limit) => Error::new(
                ErrorKind::Conflict,
                format!("in use as a semaphore of {limit} permits; the limits must match"),
            ),
            Stop::TooSlow => Error::new(
                ErrorKind::Unavailable,
                format!(
                    "granted too late: {waited:?} of a TTL of {:?} had passed",
                    self.spec.ttl
                ),
            )
            .with_hint("the lock was released; increase the TTL or check network latency"),
            Stop::Failed => {
                let none = || unanswered(waited, None);
                shared.error(self.failure.take().unwrap_or_else(none))
            }
        }
    }
}

/// The wait ended during a request. An `earlier` failure, such as throttling, may be the reason.
fn unanswered(waited: Duration, earlier: Option<Failure>) -> Failure {
    let Some(earlier) = earlier else {
        return Failure::no_answer(format!("no response within {waited:?}"));
    };
    let failure = Failure::no_answer(format!("gave up after {waited:?}: {earlier}"));
    earlier.hint().into_iter().fold(failure, Failure::with_hint)
}
