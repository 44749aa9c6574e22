//! A client, as its store sees it.

use std::{
    fmt,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use leasehold_core::{ClientId, FencingToken, Mode, Name, Owner, Reclaim};

/// Tells a store what a client has in it. It does not keep the client alive.
#[derive(Clone)]
pub struct ClientHandle {
    id: ClientId,
    state: Arc<State>,
    /// How far the client's fencing tokens are above the store's.
    pub(super) token_base: u64,
}

#[derive(Default)]
struct State {
    calls: AtomicU64,
    owners: OnceLock<Weak<dyn Owners>>,
}

/// What a client has in the store, the most urgent last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(clippy::exhaustive_enums)] // stores compare them
pub enum Demand {
    /// Nothing, so the store may rest.
    Nothing,
    /// A place in a queue, or something to withdraw or record.
    Pending,
    /// A lease, which can be lost.
    Holding,
}

/// What a [final release](ClientHandle::final_release) ends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FinalRelease {
    pub(crate) mode: Mode,
    /// How long the store would keep it at most.
    pub(crate) lifetime: Duration,
}

/// The driver's side of a [`ClientHandle`], which documents the methods.
pub(crate) trait Owners: Send + Sync {
    fn demand(&self) -> Demand;
    fn stake(&self) -> Demand;
    fn reclaim(&self, owner: &Owner, is_release: bool) -> Option<(Name, Reclaim)>;
    fn final_release(&self, owner: &Owner) -> Option<FinalRelease>;
}

impl ClientHandle {
    /// A handle for code that calls a store without a [`Client`](crate::Client), such as a test. It
    /// always counts as holding, and has no lease to reclaim.
    #[must_use]
    pub fn new(id: ClientId) -> Self {
        Self {
            id,
            state: Arc::default(),
            token_base: 0,
        }
    }

    /// The id that the client's owners contain.
    #[must_use]
    pub const fn id(&self) -> &ClientId {
        &self.id
    }

    /// What the client needs from the store now, including calls that have no answer yet.
    #[must_use]
    pub fn demand(&self) -> Demand {
        match self.state.owners.get() {
            Some(owners) => owners.upgrade().map_or(Demand::Nothing, |it| it.demand()),
            None => Demand::Holding,
        }
    }

    /// [`Demand::Holding`] if the client has a valid guard, whose lock a crash could lose, and otherwise
    /// [`Demand::Nothing`].
    pub(crate) fn stake(&self) -> Demand {
        self.owners().map_or(Demand::Nothing, |it| it.stake())
    }

    /// The lease that a store in its grace period writes again, in front of a request about `owner`.
    /// There is none unless the guard is valid, or this request `is_release` of a valid guard.
    ///
    /// Ask at the moment of sending. A request that has waited for a connection may be about a guard
    /// that has been released since, and its reclaim would bring the lock back.
    #[must_use]
    pub fn reclaim(&self, owner: &Owner, is_release: bool) -> Option<(Name, Reclaim)> {
        let (name, mut lease) = self.owners()?.reclaim(owner, is_release)?;
        let stored = lease.token.get().checked_sub(self.token_base)?;
        lease.token = FencingToken::new(stored).ok()?;
        Some((name, lease))
    }

    /// What the release of `owner` ends, if a store may repeat it at any later time.
    ///
    /// It must not repeat that of a lease that was handed over. A failover can make that lease valid
    /// again, and any process that has its text can then adopt or renew it.
    pub(crate) fn final_release(&self, owner: &Owner) -> Option<FinalRelease> {
        self.owners()?.final_release(owner)
    }

    /// How many calls the application has made, not counting the client's retries and polls. A store
    /// that backs off after a refused login tries again when this rises.
    pub(crate) fn calls(&self) -> u64 {
        self.state.calls.load(SeqCst)
    }

    /// Whether the client has been dropped, and has nothing left to release.
    pub(crate) fn is_closed(&self) -> bool {
        let owners = self.state.owners.get();
        owners.is_some_and(|it| it.strong_count() == 0)
    }

    pub(crate) fn report_from(&self, owners: Weak<dyn Owners>) {
        let _ = self.state.owners.set(owners);
    }

    pub(crate) fn count_call(&self) {
        self.state.calls.fetch_add(1, SeqCst);
    }

    fn owners(&self) -> Option<Arc<dyn Owners>> {
        self.state.owners.get()?.upgrade()
    }
}

impl fmt::Debug for ClientHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClientHandle").field(&self.id).finish()
    }
}
