//! The clients that share one open store.

use std::sync::Arc;

use leasehold_core::{Name, Owner, Reclaim};

use crate::{
    backend::{ClientHandle, Demand, FinalRelease},
    sync::Mutex,
};

/// Answers the questions of a [`ClientHandle`] for all of them together.
#[derive(Debug, Default)]
pub(crate) struct Clients(Mutex<Attached>);

#[derive(Debug, Default)]
struct Attached {
    handles: Arc<Vec<ClientHandle>>,
    /// The calls of the clients that were removed, so that the sum never falls.
    earlier_calls: u64,
}

impl Clients {
    pub(crate) fn attach(&self, client: ClientHandle) {
        let mut attached = self.0.lock();
        let handles = Arc::make_mut(&mut attached.handles);
        let closed = handles.extract_if(.., |it| it.is_closed());
        let calls: u64 = closed.map(|it| it.calls()).sum();
        handles.push(client);
        attached.earlier_calls += calls;
    }

    /// A store that has no client yet is connecting or is called directly, and must not rest.
    pub(crate) fn demand(&self) -> Demand {
        let greatest = self.handles().iter().map(ClientHandle::demand).max();
        greatest.unwrap_or(Demand::Holding)
    }

    pub(crate) fn stake(&self) -> Demand {
        let greatest = self.handles().iter().map(ClientHandle::stake).max();
        greatest.unwrap_or(Demand::Nothing)
    }

    pub(crate) fn reclaim(&self, owner: &Owner, is_release: bool) -> Option<(Name, Reclaim)> {
        let handles = self.handles();
        handles.iter().find_map(|it| it.reclaim(owner, is_release))
    }

    pub(crate) fn final_release(&self, owner: &Owner) -> Option<FinalRelease> {
        self.handles().iter().find_map(|it| it.final_release(owner))
    }

    pub(crate) fn calls(&self) -> u64 {
        let attached = self.0.lock();
        let calls: u64 = attached.handles.iter().map(ClientHandle::calls).sum();
        attached.earlier_calls + calls
    }

    /// A snapshot, because a client takes its own locks to answer.
    fn handles(&self) -> Arc<Vec<ClientHandle>> {
        Arc::clone(&self.0.lock().handles)
    }
}
