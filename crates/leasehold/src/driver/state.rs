//! One owner's [`Lifecycle`], shared by its caller and the client's background tasks.

use std::{
    fmt, mem,
    sync::{
        Arc, MutexGuard,
        atomic::{AtomicU64, Ordering},
    },
};

use leasehold_core::{
    Instant, Name, Owner, Released, Renewal, Ttl,
    lease::{Loss, Renew, State},
    lifecycle::{Event, Lifecycle, Phase, Refusal, Terms},
    release::Copies,
};
use tokio::sync::Notify;

use super::{
    caller::Caller,
    progress::InFlightGuard,
    release::{pending::Expedited, reaper::Job},
    shared::Shared,
    shutdown::{drain::is_in_use, orphan::Origin},
    signals::Signals,
    telemetry::Telemetry,
};
use crate::{backend::Failure, sync::Mutex};

/// The state of one owner, and the means to wake those who wait on it.
pub(crate) struct LockState {
    pub(crate) name: Name,
    pub(crate) owner: Owner,
    pub(super) renew: Renew,
    pub(super) telemetry: Telemetry,
    /// Orders leases that are due at the same instant.
    pub(super) serial: u64,
    /// Its key in the schedule, or zero. Only touched under the schedule's lock.
    scheduled: AtomicU64,
    inner: Mutex<Inner>,
    pub(super) changed: Notify,
}

#[allow(clippy::struct_excessive_bools)] // they are independent
pub(crate) struct Inner {
    pub(crate) lifecycle: Lifecycle,
    pub(super) signals: Signals,
    /// A leader's value, which is published again with each renewal.
    pub(super) note: Option<String>,
    /// The owner comes from the text of a lease, which other processes may have too. It may also have
    /// a leader's value that this client does not know.
    pub(super) was_handed_over: bool,
    /// Keeps others from adopting the lease, until this owner is forgotten.
    pub(super) adoption_marker: Option<Arc<Caller>>,
    /// This owner is such a marker, so it ends after its lease, and not by a shutdown.
    pub(super) is_adoption_marker: bool,
    pub(super) origin: Option<Origin>,
    /// A runtime has shut down under this guard, so it is not renewed any more.
    pub(super) is_orphaned: bool,
    /// The result of the last attempt to release.
    pub(super) release: Option<Result<Released, Failure>>,
    pub(super) release_attempts: u64,
    pub(super) copies: Copies,
    pub(super) copies_sent: u64,
    /// Its release goes on in the background, where a try can find and expedite it.
    pub(super) is_release_pending: bool,
    pub(super) expedited: Option<Expedited>,
    /// When a lease that was granted was given up.
    pub(super) given_up_at: Option<Instant>,
    /// Until when the lease that is being released was valid at most.
    pub(super) valid_until: Instant,
    /// How many tasks still write the record or the marker of the job that ran under this guard.
    pub(super) observers: usize,
    /// Makes a shutdown wait while the phase is pending.
    pending: Option<InFlightGuard>,
    /// When it was granted, until the end of the hold has been reported.
    pub(super) held_since: Option<Instant>,
}

impl Inner {
    /// A caller wants to know whether the lock had been lost, which would expire at `valid_until`.
    pub(super) const fn await_verdict(&mut self, valid_until: Instant) {
        self.copies.await_verdict();
        self.valid_until = valid_until;
    }

    /// The reason for this lease's `loss`, in an error or a log.
    pub(super) fn describe(&self, loss: Loss) -> String {
        match self.lifecycle.lease() {
            lease if lease.has_reached_cap() => "its maximum hold is over".into(),
            lease if lease.is_short() => {
                format!("{loss}; it still had the short lease of a hand-off, and not its full TTL")
            }
            _ => loss.to_string(),
        }
    }
}

impl LockState {
    pub(super) fn new(
        name: Name,
        owner: Owner,
        terms: Terms,
        telemetry: Telemetry,
        serial: u64,
    ) -> Self {
        Self {
            name,
            owner,
            renew: terms.renew,
            telemetry,
            serial,
            scheduled: AtomicU64::new(0),
            inner: Mutex::new(Inner {
                lifecycle: Lifecycle::new(terms),
                signals: Signals::default(),
                note: None,
                was_handed_over: false,
                adoption_marker: None,
                is_adoption_marker: false,
                origin: None,
                is_orphaned: false,
                release: None,
                release_attempts: 0,
                copies: Copies::default(),
                copies_sent: 0,
                is_release_pending: false,
                expedited: None,
                given_up_at: None,
                valid_until: Instant::MAX,
                observers: 0,
                pending: None,
                held_since: None,
            }),
            changed: Notify::new(),
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    pub(crate) fn ttl(&self) -> Ttl {
        self.lock().lifecycle.lease().ttl()
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.lock().lifecycle.lease().deadline()
    }

    /// The request that renews the lease in its current mode.
    pub(super) fn renewal(&self, ttl: Ttl) -> Renewal {
        let inner = self.lock();
        let (mode, token) = (inner.lifecycle.terms().mode, inner.lifecycle.token());
        let mut renewal = Renewal::new(self.name.clone(), self.owner.clone(), mode, token, ttl);
        renewal.may_have_note = inner.note.is_some() || inner.was_handed_over;
        renewal
    }

    /// [`renewal`](Self::renewal) for no longer than the maximum hold allows at `now`.
    pub(super) fn capped_renewal(&self, ttl: Ttl, now: Instant) -> Renewal {
        let ttl = self.lock().lifecycle.lease().capped(ttl, now);
        self.renewal(ttl)
    }

    /// Waits until `read` finds something. Dropping the future loses nothing.
    pub(super) async fn wait_for<T>(&self, read: impl Fn(&mut Inner) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            if let Some(found) = read(&mut self.lock()) {
                return found;
            }
            changed.await;
        }
    }

    pub(super) fn scheduled_at(&self) -> Option<Instant> {
        match self.scheduled.load(Ordering::Relaxed) {
            0 => None,
            nanos => Some(Instant::from_nanos(nanos)),
        }
    }

    pub(super) fn set_scheduled_at(&self, at: Option<Instant>) {
        self.scheduled
            .store(at.map_or(0, Instant::as_nanos), Ordering::Relaxed);
    }
}

impl Shared {
    /// Reports `event` to the lifecycle of `state`, and performs the actions that it returns.
    pub(super) fn apply(
        self: &Arc<Self>,
        state: &Arc<LockState>,
        event: Event,
    ) -> Result<(), Refusal> {
        let mut inner = state.lock();
        let is_done = matches!(inner.lifecycle.phase(), Phase::Done) && inner.held_since.is_none();
        if is_done && matches!(event, Event::CallerGone) {
            // Every released guard comes here, and reading the clock would be most of its cost.
            return Ok(());
        }
        let now = self.clock.now();
        let before = inner.lifecycle.lease().state();
        let was_in_use = is_in_use(&inner);
        let was_held = inner.lifecycle.is_held();
        let actions = inner.lifecycle.apply(now, event);
        inner.was_handed_over |=
            matches!(event, Event::Reserve | Event::ReleaseLease) && actions.refusal.is_none();
        let after = inner.lifecycle.lease().state();
        let ends_use = was_in_use && !is_in_use(&inner);
        let loss = match after {
            State::Lost(loss) if before.is_held() => Some((loss, inner.describe(loss))),
            _ => None,
        };
        // Dropped last, so that a shutdown returns only after the owner is forgotten.
        let _finished = if inner.lifecycle.phase().is_pending() {
            let begin = || InFlightGuard::new(&self.pending);
            inner.pending.get_or_insert_with(begin);
            None
        } else {
            inner.pending.take()
        };
        // A release can overtake an adoption.
        let is_granted =
            matches!(event, Event::Granted { .. }) && actions.refusal != Some(Refusal::Released);
        if is_granted {
            inner.held_since = Some(now);
        }
        let gives_up = matches!(event, Event::Release | Event::CallerGone | Event::Shutdown);
        let is_over = |_: &mut _| after == State::Released || gives_up && !after.is_held();
        let held_since = inner.held_since.take_if(is_over);
        if held_since.is_some() || matches!(event, Event::ReleaseLease) {
            inner.given_up_at = Some(now);
        }
        // A release fires them again, because the thread that noticed a loss may not have yet.
        let has_ended = !inner.lifecycle.is_held() && (was_held || gives_up || actions.signal_loss);
        let release = actions.release.then(|| Job::queue_on_drop(self, state));
        if actions.release {
            inner.is_release_pending = true;
            self.releases.insert(state);
        } else if actions.forget && mem::take(&mut inner.is_release_pending) {
            self.releases.remove(state);
        }
        let signals = has_ended.then(|| inner.signals.due(state, actions.signal_loss));
        let marker = inner.adoption_marker.take_if(|_| actions.forget);
        drop(inner);
        if actions.reschedule {
            self.schedule.plan(state);
        }
        if actions.forget {
            self.registry.remove(state);
        }
        // Loggers come first, because a program may exit once it learns of a loss. Then come the
        // signals, and last the release, which lets the next holder in. Both are made by a drop, so
        // a logger's panic skips neither.
        let telemetry = &state.telemetry;
        if let (Event::Granted { grant, .. }, true) = (event, is_granted) {
            telemetry.acquired(grant.token, now);
        }
        if let Some((loss, reason)) = loss {
            telemetry.lost(loss, state.renew, &reason);
        } else if let (State::Suspect { .. }, State::Held) = (before, after) {
            telemetry.renewals_recovered();
        }
        if let Some(since) = held_since {
            telemetry.given_up(now - since, after != State::Released);
        }
        if actions.wake || ends_use {
            state.changed.notify_waiters();
        }
        drop((signals, release, marker));
        actions.refusal.map_or(Ok(()), Err)
    }

    /// [`apply`](Self::apply) for an event that no caller waits on.
    pub(super) fn report(self: &Arc<Self>, state: &Arc<LockState>, event: Event) {
        let _ = self.apply(state, event);
    }

    /// Reports `event` for every owner of this client.
    pub(super) fn broadcast(self: &Arc<Self>, event: Event) {
        for state in self.registry.all() {
            if !matches!(event, Event::Shutdown) || !state.lock().is_adoption_marker {
                self.report(&state, event);
            }
        }
    }
}

impl fmt::Debug for LockState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockState")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}
