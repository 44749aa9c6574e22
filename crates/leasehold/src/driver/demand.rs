//! Tells the store what this client needs from it, so that it can rest and back off.

use std::{sync::Arc, time::Duration};

use leasehold_core::{FencingToken, Name, Owner, Reclaim, lifecycle::Phase};

use super::{shared::Shared, state::LockState};
use crate::backend::{Demand, FinalRelease, Owners};

impl Shared {
    /// Notes a call by the application. It gets a login attempt even if logins are backing off.
    pub(crate) fn count_call(&self) {
        self.client.count_call();
    }

    /// Gets a waiter that is about to give up one more login. Those that were denied in the same
    /// incident get there within a heartbeat and a retry of each other, and share it.
    pub(super) fn insist_on_login(&self) {
        const SHARED_FOR: Duration = Duration::from_secs(10);
        let mut last = self.insisted.lock();
        let now = self.clock.now();
        if last.is_none_or(|it| now - it > SHARED_FOR) {
            *last = Some(now);
            self.count_call();
        }
    }
}

impl Owners for Shared {
    fn demand(&self) -> Demand {
        let records = (!self.observers.is_idle()).then_some(Demand::Pending);
        let owners = self
            .registry
            .unsorted()
            .into_iter()
            .map(|it| demand_of(&it));
        owners.chain(records).max().unwrap_or(Demand::Nothing)
    }

    fn stake(&self) -> Demand {
        let now = self.clock.now();
        let is_valid = |state: &Arc<LockState>| state.lock().lifecycle.reclaim(now, true).is_some();
        match self.registry.unsorted().iter().any(is_valid) {
            true => Demand::Holding,
            false => Demand::Nothing,
        }
    }

    fn reclaim(&self, owner: &Owner, is_release: bool) -> Option<(Name, Reclaim)> {
        let state = self.registry.get(owner)?;
        let lease = (state.lock().lifecycle).reclaim(self.clock.now(), is_release)?;
        Some((state.name.clone(), lease))
    }

    fn final_release(&self, owner: &Owner) -> Option<FinalRelease> {
        let state = self.registry.get(owner)?;
        let inner = state.lock();
        let lifecycle = &inner.lifecycle;
        let is_final = matches!(lifecycle.phase(), Phase::Releasing(_)) && !inner.was_handed_over;
        is_final.then(|| FinalRelease {
            mode: lifecycle.terms().mode,
            lifetime: lifecycle.lease().longest().get(),
        })
    }
}

fn demand_of(state: &LockState) -> Demand {
    let lifecycle = &state.lock().lifecycle;
    let was_granted = lifecycle.token() != FencingToken::MAX;
    match lifecycle.phase() {
        Phase::Lost | Phase::Done => Demand::Nothing,
        Phase::New | Phase::Acquiring(_) => Demand::Pending,
        Phase::Releasing(_) if !was_granted => Demand::Pending,
        _ => Demand::Holding,
    }
}
