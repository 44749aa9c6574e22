//! Keeps a client's own background releases from failing its tries.
//!
//! A try can overtake the release of a guard that was just dropped. After an outage, a release may
//! also still wait for its backoff or for the retry budget. So a refused try *expedites* its client's
//! pending releases of that name, waits briefly for them, and is made once more. Expediting before
//! the try would spend each release's one chance while the store is still down.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use leasehold_core::{Holder, Instant, Name};

use crate::{
    driver::{
        acquire::spec::LockSpec,
        shared::Shared,
        state::{Inner, LockState},
    },
    sync::Mutex,
};

/// For how long a release that is expedited can delay tries.
const MAX_DELAY: Duration = Duration::from_secs(1);

/// The releases and withdrawals that go on in the background, by name and age.
#[derive(Debug, Default)]
pub(in crate::driver) struct PendingReleases(Mutex<BTreeMap<(Name, u64), Arc<LockState>>>);

impl PendingReleases {
    pub(in crate::driver) fn insert(&self, state: &Arc<LockState>) {
        let key = (state.name.clone(), state.serial);
        self.0.lock().insert(key, Arc::clone(state));
    }

    pub(in crate::driver) fn remove(&self, state: &LockState) {
        self.0.lock().remove(&(state.name.clone(), state.serial));
    }

    #[cfg(test)]
    pub(in crate::driver) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }
}

/// Where a release stood when a try expedited it.
#[derive(Clone, Copy)]
pub(in crate::driver) struct Expedited {
    /// The copy with this number waits for neither the backoff nor the retry budget.
    copies_sent: u64,
    /// Tries wait until one more attempt has ended, but not beyond `until`.
    attempts: u64,
    until: Instant,
}

impl Shared {
    /// Whether a release of one of these names is pending. Ask before the try, because that release
    /// may be confirmed while the refusal is on its way.
    pub(crate) fn is_releasing(&self, specs: &[LockSpec]) -> bool {
        // In a forked child, a thread of the parent may have held the mutex.
        !self.is_forked() && {
            let pending = self.releases.0.lock();
            (specs.iter()).any(|it| pending.range(keys(it)).next().is_some())
        }
    }

    /// Whether a refusal's `holder` is this client's, and being released. It can be the grant of the
    /// same call's first attempt, whose reply was lost.
    pub(in crate::driver) fn is_releasing_holder(&self, holder: Option<&Holder>) -> bool {
        let state = (holder.and_then(Holder::owner)).and_then(|it| self.registry.get(&it));
        state.is_some_and(|it| it.lock().is_release_pending)
    }

    /// Expedites the pending releases of these names, and waits briefly for them.
    pub(crate) async fn expedite(&self, specs: &[LockSpec]) {
        let states = {
            let pending = self.releases.0.lock();
            let entries = specs.iter().flat_map(|it| pending.range(keys(it)));
            Vec::from_iter(entries.map(|it| Arc::clone(it.1)))
        };
        let until = (self.clock.now()).after(MAX_DELAY.min(self.settings.call_timeout));
        let expedited = Vec::from_iter(states.iter().map(|it| it.expedite(until)));
        for (state, from) in states.iter().zip(expedited) {
            let has_ended = |it: &mut Inner| {
                (it.release_attempts > from.attempts || !it.is_release_pending).then_some(())
            };
            let left = from.until - self.clock.now();
            self.clock.within(left, state.wait_for(has_ended)).await;
        }
    }
}

fn keys(spec: &LockSpec) -> Range<(Name, u64)> {
    (spec.name.clone(), 0)..(spec.name.clone(), u64::MAX)
}

impl LockState {
    /// It works only once, so that refusals cannot bypass the retry budget again and again.
    fn expedite(&self, until: Instant) -> Expedited {
        let mut inner = self.lock();
        // The first attempt is sent at once anyway, and can fail on a connection that was idle.
        let now = Expedited {
            copies_sent: inner.copies_sent.max(1),
            attempts: inner.release_attempts.max(1),
            until,
        };
        let first = *inner.expedited.get_or_insert(now);
        drop(inner);
        self.changed.notify_waiters();
        first
    }

    /// Waits until the next copy of the release is expedited.
    pub(super) async fn expedited(&self) {
        self.wait_for(|it| {
            it.expedited
                .filter(|from| from.copies_sent == it.copies_sent)
        })
        .await;
    }
}
