//! Whom an event of the store is about: waiters and holders of this client, by owner.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

use leasehold_core::{FencingToken, Owner};
use tokio::sync::Notify;

use super::held::Held;

/// The acquisitions that wait and the leases that are held.
#[derive(Debug, Default)]
pub(super) struct Registry(Mutex<Routes>);

#[derive(Debug, Default)]
struct Routes {
    /// In order, so that a simulation is the same at every run.
    by_owner: BTreeMap<Owner, Route>,
}

#[derive(Debug)]
enum Route {
    Waits(Arc<Mailbox>),
    Holds(Weak<Held>),
    /// Its lease has ended here, and the store may not know yet.
    Releases,
}

/// Marks a release as in progress until it is dropped, so that its lease is not adopted meanwhile.
#[derive(Debug)]
pub(super) struct Releasing(Arc<Registry>, Owner);

impl Drop for Releasing {
    fn drop(&mut self) {
        self.0.remove(&self.1);
    }
}

/// Who was found for an owner.
pub(super) enum Found {
    Waiter(Arc<Mailbox>),
    Holder(Arc<Held>),
    Nobody,
}

/// Why an owner's place cannot be reserved.
#[derive(Clone, Copy, Debug)]
pub(super) enum Occupied {
    InUse,
    Releasing,
}

impl Registry {
    /// Opens a mailbox for an acquisition; before its first attempt is sent, for the push can
    /// overtake the answer.
    pub(super) fn wait(&self, owner: &Owner) -> Arc<Mailbox> {
        let mailbox = Arc::new(Mailbox::default());
        self.routes()
            .by_owner
            .insert(owner.clone(), Route::Waits(Arc::clone(&mailbox)));
        mailbox
    }

    pub(super) fn hold(&self, held: &Arc<Held>) {
        let mut routes = self.routes();
        let route = Route::Holds(Arc::downgrade(held));
        routes.by_owner.insert(held.owner.clone(), route);
    }

    /// Keeps `owner`'s place for a lease that is about to be held; an error says what has it.
    pub(super) fn reserve(&self, owner: &Owner) -> Result<(), Occupied> {
        let mut routes = self.routes();
        match routes.by_owner.get(owner) {
            Some(Route::Releases) => return Err(Occupied::Releasing),
            Some(_) => return Err(Occupied::InUse),
            None => {}
        }
        let route = Route::Holds(Weak::new());
        routes.by_owner.insert(owner.clone(), route);
        Ok(())
    }

    pub(super) fn remove(&self, owner: &Owner) {
        self.routes().by_owner.remove(owner);
    }

    /// Begins to remove `held`, and no other lease of the same owner that goes on from it.
    pub(super) fn release(self: &Arc<Self>, held: &Held) -> Option<Releasing> {
        let mut routes = self.routes();
        let route = routes.by_owner.get_mut(&held.owner)?;
        if !matches!(route, Route::Holds(it) if std::ptr::eq(it.as_ptr(), held)) {
            return None;
        }
        *route = Route::Releases;
        Some(Releasing(Arc::clone(self), held.owner.clone()))
    }

    pub(super) fn find(&self, owner: &Owner) -> Found {
        let routes = self.routes();
        match routes.by_owner.get(owner) {
            Some(Route::Waits(mailbox)) => Found::Waiter(Arc::clone(mailbox)),
            Some(Route::Holds(held)) => held.upgrade().map_or(Found::Nobody, Found::Holder),
            Some(Route::Releases) | None => Found::Nobody,
        }
    }

    pub(super) fn held(&self) -> Vec<Arc<Held>> {
        let held = |route: &Route| match route {
            Route::Holds(held) => held.upgrade(),
            Route::Waits(_) | Route::Releases => None,
        };
        self.routes().by_owner.values().filter_map(held).collect()
    }

    /// Makes every waiter ask again.
    pub(super) fn wake_all(&self) {
        let waits = |route: &Route| match route {
            Route::Waits(mailbox) => Some(Arc::clone(mailbox)),
            Route::Holds(_) | Route::Releases => None,
        };
        let waiting: Vec<_> = self.routes().by_owner.values().filter_map(waits).collect();
        // Not under the lock: waking runs code of the waiter's executor.
        for mailbox in waiting {
            mailbox.put(Push::Again);
        }
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.routes().by_owner.len()
    }

    fn routes(&self) -> MutexGuard<'_, Routes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What the store pushed to one acquisition and it has not read yet.
///
/// Only the newest grant counts, so one place is enough: nothing a store sends makes it grow.
#[derive(Debug, Default)]
pub(super) struct Mailbox {
    newest: Mutex<Option<Push>>,
    arrived: Notify,
}

/// Something the store pushed to a waiter.
#[derive(Clone, Copy, Debug)]
pub(super) enum Push {
    /// It holds the lock since the store processed attempt number `seq`.
    Granted { token: FencingToken, seq: u32 },
    /// It should ask again.
    Again,
}

impl Mailbox {
    pub(super) fn put(&self, push: Push) {
        let mut newest = self.newest.lock().unwrap_or_else(PoisonError::into_inner);
        let stale = match (*newest, push) {
            (Some(Push::Granted { token: had, .. }), Push::Granted { token, .. }) => token < had,
            (Some(Push::Granted { .. }), Push::Again) => true,
            _ => false,
        };
        if !stale {
            *newest = Some(push);
        }
        drop(newest);
        self.arrived.notify_one();
    }

    /// The push that is there.
    pub(super) fn take(&self) -> Option<Push> {
        let mut newest = self.newest.lock().unwrap_or_else(PoisonError::into_inner);
        newest.take()
    }

    /// Waits for the next push. Dropping the future loses none.
    pub(super) async fn next(&self) -> Push {
        loop {
            if let Some(push) = self.take() {
                return push;
            }
            self.arrived.notified().await;
        }
    }
}
