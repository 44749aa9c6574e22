//! Keeps a client's own unconfirmed releases from making its non-blocking attempts fail.
//!
//! After an outage, such a release may still wait for its backoff or for the retry budget. A refusal
//! shows that the store is available again, so the release is *expedited*: it is sent at once, and
//! the attempt is repeated.

use std::{
    collections::BTreeMap,
    sync::{Arc, MutexGuard},
};

use leasehold_core::{Holder, Name, lifecycle::Phase};

use super::queued::MAX_DELAY;
use crate::{
    driver::{
        acquire::spec::LockSpec,
        shared::Shared,
        state::{Inner, LockState},
    },
    sync::Mutex,
};

/// How many releases of one name a call expedites. Only a shared lock can have several.
const MAX_PER_NAME: usize = 16;

/// The leases whose release has failed at least once, and is being retried in the background.
#[derive(Debug, Default)]
pub(in crate::driver) struct OverdueReleases(Mutex<BTreeMap<(Name, u64), Arc<LockState>>>);

impl OverdueReleases {
    /// Adds `state` if it is such a lease. Withdrawals are left out, because they seldom find a lock.
    pub(super) fn track(&self, state: &Arc<LockState>) {
        let inner = state.lock();
        let is_overdue = inner.is_overdue() && inner.given_up_at.is_some();
        drop(inner);
        if is_overdue {
            let key = (state.name.clone(), state.serial);
            self.lock().insert(key, Arc::clone(state));
        }
    }

    pub(in crate::driver) fn remove(&self, state: &LockState) {
        self.lock().remove(&(state.name.clone(), state.serial));
    }

    #[cfg(test)]
    pub(in crate::driver) fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<(Name, u64), Arc<LockState>>> {
        self.0.lock()
    }
}

/// The releases that may be in the way of one attempt.
pub(crate) struct Obstacles(Vec<Arc<LockState>>);

impl Shared {
    /// Call this before the attempt, because a release may be confirmed while the refusal is on
    /// its way.
    pub(crate) fn overdue_releases(&self, specs: &[LockSpec]) -> Obstacles {
        if self.is_forked() {
            // A thread of the parent may have held the mutex.
            return Obstacles(Vec::new());
        }
        let overdue = self.overdue.lock();
        let of_name = |spec: &LockSpec| {
            let range = (spec.name.clone(), 0)..(spec.name.clone(), u64::MAX);
            let states = overdue.range(range).map(|(_, state)| Arc::clone(state));
            states.take(MAX_PER_NAME)
        };
        Obstacles(specs.iter().flat_map(of_name).collect())
    }

    /// After a refusal, expedites `obstacles` and the release of the `holder` that the store has
    /// named. Returns whether one of them is confirmed now, so that another attempt may succeed.
    pub(crate) async fn expedite(&self, obstacles: Obstacles, holder: Option<&Holder>) -> bool {
        let Obstacles(mut states) = obstacles;
        let owner = holder.and_then(Holder::owner);
        let named = owner.and_then(|it| self.registry.get(&it));
        states.extend(named.filter(|it| it.lock().is_overdue()));
        let expedited = Vec::from_iter(states.iter().filter_map(|it| Some((it, it.expedite()?))));
        let attempted = async {
            for &(state, attempts) in &expedited {
                let has_ended = |it: &mut Inner| it.release_attempts > attempts || !it.is_overdue();
                state.wait_for(|it| has_ended(it).then_some(())).await;
            }
        };
        if !expedited.is_empty() {
            let limit = MAX_DELAY.min(self.settings.call_timeout);
            Box::pin(self.clock.within(limit, attempted)).await;
        }
        (states.iter()).any(|it| matches!(it.lock().release, Some(Ok(_))))
    }
}

impl LockState {
    /// Lets the next copy of the release go at once, and returns how many attempts have ended. It
    /// works only once, so that refusals cannot bypass the retry budget again and again.
    fn expedite(&self) -> Option<u64> {
        let mut inner = self.lock();
        if inner.expedited_copy.is_some() {
            return None;
        }
        inner.expedited_copy = Some(inner.copies_sent);
        let attempts = inner.release_attempts;
        drop(inner);
        self.changed.notify_waiters();
        Some(attempts)
    }

    /// Waits until the next copy of the release is expedited.
    pub(super) async fn expedited(&self) {
        self.wait_for(|it| (it.expedited_copy == Some(it.copies_sent)).then_some(()))
            .await;
    }
}

impl Inner {
    /// Whether an attempt to release has failed. A guard that is only orphaned has made none.
    const fn is_overdue(&self) -> bool {
        self.release_attempts > 0 && matches!(self.lifecycle.phase(), Phase::Releasing(_))
    }
}
