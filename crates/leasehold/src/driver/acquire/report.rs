//! Reports why a lock was not acquired: to the log while waiting, and to the caller at the end.

use std::mem;

use leasehold_core::{Attempt, Holder, HolderKind, Instant, Owner, acquisition::Stop};

use super::{
    Acquiring, LONG,
    responses::{ErrorContext, SAME_LIMIT, conflict},
};
use crate::{
    backend::Cause,
    driver::{
        release,
        shutdown::deferred,
        telemetry::{Blocker, LEFT_BY_SHUTDOWN},
    },
    error::Error,
};

impl Acquiring<'_> {
    /// Tells why the lock is not acquired yet.
    pub(super) fn tell(&mut self, now: Instant, answer: &Attempt) {
        let ahead = match answer {
            Attempt::Queued(queued) => Some(queued.place),
            Attempt::Busy(_) | Attempt::Undecided(_) => None,
            _ => return,
        };
        let holder = self.responses.holder();
        self.telemetry.waits(ahead, holder, now);
        if holder.is_some_and(deferred::is_first_refusal) {
            self.telemetry.blocked_by_shutdown(&self.spec.name);
        }
        let warnings = &self.driver.shared.queue_warnings;
        if let Some(conflict) = self.conflict_with(holder)
            && warnings.admit(&self.spec.name, now)
        {
            self.telemetry.waits_for_all(&conflict);
        }
        if self.is_warning_due(now) && warnings.admit(&self.spec.name, now) {
            let holder = self.responses.holder();
            self.telemetry
                .waits_long(holder, self.blocker(holder, now), now);
        }
    }

    /// Why this call cannot share the name with `holder`, although both are readers or permits.
    fn conflict_with(&self, holder: Option<&Holder>) -> Option<String> {
        let (own, other) = (self.spec.mode, holder?.mode);
        let differs = own.is_shared() && other.is_shared() && !own.joins(other);
        differs.then(|| conflict(own, other.limit()))
    }

    fn blocker(&self, holder: Option<&Holder>, now: Instant) -> Blocker {
        match holder.and_then(Holder::owner) {
            Some(owner) if deferred::contains(&owner) => Blocker::Shutdown,
            Some(owner) if self.is_stuck_behind_own_guard(&owner, now) => Blocker::OwnGuard,
            _ => Blocker::Other,
        }
    }

    /// Whether one guard of this client has held the lock for the whole wait, or for [`LONG`]. That
    /// rules out a moving queue. It does not prove a self-deadlock: any task may own the guard.
    fn is_stuck_behind_own_guard(&self, holder: &Owner, now: Instant) -> bool {
        let state = self.driver.shared.registry.get(holder);
        let since = state.and_then(|state| state.lock().held_since);
        since.is_some_and(|since| since <= self.deadlines.began() || now >= since.after(LONG))
    }

    pub(super) fn is_warning_due(&mut self, now: Instant) -> bool {
        let next = || now.after((now - self.deadlines.began()) * 9);
        let next = (now >= self.next_warning).then(next);
        next.map(|it| self.next_warning = it).is_some()
    }

    /// A holder that the store has shown to a waiter that had no time to join the queue.
    fn known_blocker(&self) -> Option<Holder> {
        let request = || self.spec.request(&self.caller.owner);
        let request = self.responses.is_join_unfinished.then(request)?;
        (self.driver.shared.backend).known_blocker(&request, self.deadlines.began())
    }

    /// Withdraws from the store, and returns the caller's error.
    pub(super) async fn stop(&mut self, stop: Stop) -> Error {
        let shared = &self.driver.shared;
        let elapsed = shared.clock.now() - self.deadlines.began();
        let blocker = self.known_blocker();
        let withdrawal = self.withdraw().await;
        // A read may have ended during the withdrawal.
        let read_holder = blocker.or_else(|| self.known_blocker());
        if let Some(first) = self.withdrawn.as_ref().filter(|_| stop == Stop::Busy) {
            release::withdraw_again(first);
        }
        let context = ErrorContext {
            mode: self.spec.mode,
            ttl: self.spec.ttl,
            store: shared.settings.store.as_ref(),
            elapsed,
            first_owner: self.withdrawn.as_ref().map(|it| &it.owner),
            read_holder,
        };
        let error = mem::take(&mut self.responses).into_error(stop, withdrawal, context);
        // Only `Busy` has a holder.
        if let Some(conflict) = self.conflict_with(error.holder()) {
            let error = error.with_remark(&format!("; it is {conflict}"));
            return error.with_cause(Cause::OtherLimit).with_hint(SAME_LIMIT);
        }
        match self.blocker(error.holder(), shared.clock.now()) {
            Blocker::Shutdown => error.with_hint(LEFT_BY_SHUTDOWN),
            Blocker::OwnGuard => error.with_hint(
                "this client holds the lock: if this call is nested in the holder, pass the \
                 guard down, because locks are not reentrant; otherwise increase the wait",
            ),
            Blocker::Other if error.holder().is_some_and(|it| self.is_own_process(it)) => error
                .with_hint(
                    "wait longer, unless this call is nested in the holder: this process holds \
                     the lock, and locks are not reentrant",
                ),
            Blocker::Other => error,
        }
    }

    /// Whether `holder` names this process, through any of its clients.
    fn is_own_process(&self, holder: &Holder) -> bool {
        let own = &self.caller.owner;
        let is_own = |it: Owner| it.pid() == own.pid() && it.host() == own.host();
        holder.kind == HolderKind::Held && holder.owner().is_some_and(is_own)
    }
}
