//! The owners in this process whose release a runtime's shutdown has deferred.
//!
//! It only explains a wait, and decides nothing. All clients share it, because the waiter is often
//! the next test, which has a client of its own.

use std::{collections::BTreeMap, mem, sync::MutexGuard};

use leasehold_core::{Holder, Owner};

use super::exit;
use crate::sync::Mutex;

/// Each with whether a call has warned of it.
static OWNERS: Mutex<BTreeMap<Owner, bool>> = Mutex::new(BTreeMap::new());

/// Lists an owner until it is dropped.
pub(super) struct Deferred(Owner);

impl Deferred {
    pub(in crate::driver) fn new(owner: &Owner) -> Self {
        if let Some(mut owners) = owners() {
            owners.insert(owner.clone(), false);
        }
        Self(owner.clone())
    }
}

impl Drop for Deferred {
    fn drop(&mut self) {
        if let Some(mut owners) = owners() {
            owners.remove(&self.0);
        }
    }
}

pub(in crate::driver) fn contains(owner: &Owner) -> bool {
    owners().is_some_and(|it| it.contains_key(owner))
}

/// Whether `holder` is listed, and this is the first call for it.
pub(in crate::driver) fn is_first_refusal(holder: &Holder) -> bool {
    // Every refusal comes here, and the list is nearly always empty.
    let mut owners = owners().filter(|it| !it.is_empty());
    let has_warned = owners.as_mut().and_then(|it| it.get_mut(&holder.owner()?));
    has_warned.is_some_and(|it| !mem::replace(it, true))
}

/// `None` in a forked child, because a thread of the parent may have held the mutex.
fn owners() -> Option<MutexGuard<'static, BTreeMap<Owner, bool>>> {
    exit::has_hook().then(|| OWNERS.lock())
}
