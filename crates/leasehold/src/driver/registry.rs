//! The owners that this client is acquiring, holding or releasing.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use leasehold_core::Owner;

use super::state::LockState;

#[derive(Debug, Default)]
pub(super) struct Registry(Mutex<Owners>);

#[derive(Debug, Default)]
struct Owners {
    /// Ordered, so that a simulation is deterministic.
    states: BTreeMap<Owner, Arc<LockState>>,
    last_serial: u64,
}

impl Registry {
    /// The state of `owner`. A missing one is made by `create` from a unique serial number.
    pub(super) fn get_or_insert(
        &self,
        owner: &Owner,
        create: impl FnOnce(u64) -> LockState,
    ) -> Arc<LockState> {
        let mut owners = self.lock();
        owners.last_serial += 1;
        let serial = owners.last_serial;
        let entry = owners.states.entry(owner.clone());
        Arc::clone(entry.or_insert_with(|| Arc::new(create(serial))))
    }

    pub(super) fn get(&self, owner: &Owner) -> Option<Arc<LockState>> {
        self.lock().states.get(owner).cloned()
    }

    /// Removes `state`, but not a later state of the same owner.
    pub(super) fn remove(&self, state: &Arc<LockState>) {
        if let Entry::Occupied(entry) = self.lock().states.entry(state.owner.clone())
            && Arc::ptr_eq(entry.get(), state)
        {
            entry.remove();
        }
    }

    pub(super) fn all(&self) -> Vec<Arc<LockState>> {
        self.lock().states.values().cloned().collect()
    }

    fn lock(&self) -> MutexGuard<'_, Owners> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
