//! The owners that this client is acquiring, holding or releasing.

use std::{
    collections::{HashMap, hash_map::Entry},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use leasehold_core::Owner;

use super::state::LockState;
use crate::sync::Mutex;

#[derive(Debug, Default)]
pub(super) struct Registry {
    states: Mutex<HashMap<Owner, Arc<LockState>>>,
    serial: AtomicU64,
}

impl Registry {
    pub(super) fn next_serial(&self) -> u64 {
        self.serial.fetch_add(1, Ordering::Relaxed)
    }

    /// The registered state of the owner of `new`, which is `new` if there was none.
    pub(super) fn get_or_insert(&self, new: &Arc<LockState>) -> Arc<LockState> {
        let mut states = self.states.lock();
        Arc::clone(
            states
                .entry(new.owner.clone())
                .or_insert_with(|| Arc::clone(new)),
        )
    }

    pub(super) fn get(&self, owner: &Owner) -> Option<Arc<LockState>> {
        self.states.lock().get(owner).cloned()
    }

    /// Removes `state`, but not a later state of the same owner.
    pub(super) fn remove(&self, state: &Arc<LockState>) {
        if let Entry::Occupied(entry) = self.states.lock().entry(state.owner.clone())
            && Arc::ptr_eq(entry.get(), state)
        {
            entry.remove();
        }
    }

    pub(super) fn unsorted(&self) -> Vec<Arc<LockState>> {
        self.states.lock().values().cloned().collect()
    }

    /// Sorted, so that a simulation is deterministic.
    pub(super) fn all(&self) -> Vec<Arc<LockState>> {
        let mut all = self.unsorted();
        all.sort_unstable_by(|a, b| a.owner.cmp(&b.owner));
        all
    }
}
