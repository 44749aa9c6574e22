//! Locks within one process, for tests.
//!
//! Each connection to `memory:` opens a new, empty store. Create a [`Memory`] to share one between
//! clients, or to inject faults.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> leasehold::Result<()> {
//! use leasehold::{Client, Loss, backend::memory::Memory};
//!
//! let memory = Memory::new();
//! let client = Client::new(memory.clone())?;
//! let guard = client.lock("invoices/42").acquire().await?;
//! memory.revoke("invoices/42");
//! assert_eq!(guard.lost().await, Loss::Revoked);
//! # Ok(())
//! # }
//! ```
//!
//! # Guarantees
//!
//! Only clones of one [`Memory`] share locks. Every operation is atomic, waiters are served in
//! FIFO order, and fencing tokens rise with every grant.
//!
//! `docs/stores/memory.md` in Leasehold's repository has the setup, the options and all limits.

use std::{
    sync::{Arc, MutexGuard},
    time::Duration,
};

use super::{
    Attachment, Attempt, Backend, BoxFuture, CallContext, Capabilities, ClientHandle, Cursor,
    Failure, MultiAttempt, Name, Owner, Released, Renewal, Renewed, Replies, Request, ScanStep,
    Status,
};
use crate::{clock::Clock, runtime::Placement, sync::Mutex};

mod store;

#[cfg(test)]
mod tests;

use store::Store;

/// A store in this process, with the means to make it fail. Clones are the same store.
#[derive(Clone, Debug)]
pub struct Memory {
    clock: Clock,
    store: Arc<Mutex<Store>>,
}

impl Memory {
    /// An empty store on a clock of its own, which follows tokio's and can be made to leap. Its
    /// fencing tokens start from the system's clock and rise across all such stores in the process,
    /// so one resource accepts them in any order.
    #[must_use]
    pub fn new() -> Self {
        Self::on(Clock::virtual_time().dated_today(), true)
    }

    /// An empty store on `clock`, for several stores that are to agree on the time. On a virtual
    /// clock it has a token counter of its own, so that a seed replays.
    #[must_use]
    pub fn with_clock(clock: Clock) -> Self {
        let shares_counter = clock.is_system();
        Self::on(clock, shares_counter)
    }

    fn on(clock: Clock, shares_counter: bool) -> Self {
        let store = Arc::new(Mutex::new(Store::new(clock.clone(), shares_counter)));
        Self { clock, store }
    }

    /// Lets `span` pass at once, as for a machine that was suspended. A clock that is the system's
    /// stays as it is.
    pub fn advance(&self, span: Duration) {
        self.clock.leap(span);
    }

    /// Forgets who holds `name` and who waits for it without telling anybody, as a failover can.
    pub fn lose(&self, name: &str) {
        self.lock().lose(name);
    }

    /// Force-releases everybody who holds `name`, as an operator does, and tells them.
    pub fn revoke(&self, name: &str) {
        self.lock().revoke(name);
    }

    /// Whether the store is unavailable: every call fails, and nothing it asks for happens.
    pub fn unavailable(&self, away: bool) {
        self.lock().set_away(away);
    }

    #[cfg(test)]
    pub(crate) fn clock(&self) -> Clock {
        self.clock.clone()
    }

    // A panic elsewhere leaves the store whole: each operation runs to its end or not at all.
    fn lock(&self) -> MutexGuard<'_, Store> {
        self.store.lock()
    }
}

impl Default for Memory {
    fn default() -> Self {
        Self::new()
    }
}

impl Backend for Memory {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            shared: true,
            permits: true,
            fair: true,
            tickets: true,
            hand_off: true,
            detach: true,
            min_hold: true,
            multi_lock: true,
            downgrade: true,
            notes: true,
            release_requests: true,
            ..Capabilities::new("memory")
        }
    }

    fn attach(&self, client: ClientHandle) -> Attachment {
        Attachment::new(self.lock().attach(client.id()))
            .with_clock(self.clock.clone())
            .with_placement(Placement::Background)
    }

    fn acquire<'a>(
        &'a self,
        _: &'a CallContext,
        request: &'a Request,
    ) -> BoxFuture<'a, Result<Attempt, Failure>> {
        Box::pin(async move {
            self.lock().run(&request.name, |entry, turn| {
                entry.acquire(request, None, turn)
            })
        })
    }

    fn renew<'a: 'b, 'b>(
        &'a self,
        _: &'b CallContext,
        renewals: &'b [Renewal],
    ) -> BoxFuture<'b, Replies<'a>> {
        Box::pin(async move {
            let mut store = self.lock();
            let renew =
                |it: &Renewal| store.run(&it.name, |entry, turn| entry.renew(it, None, turn));
            Vec::from_iter(renewals.iter().map(renew)).into()
        })
    }

    fn release<'a>(
        &'a self,
        _: &'a CallContext,
        name: &'a Name,
        owner: &'a Owner,
        min_hold: Option<Duration>,
    ) -> BoxFuture<'a, Result<Released, Failure>> {
        Box::pin(async move {
            self.lock()
                .run(name, |entry, turn| entry.release(owner, min_hold, turn))
        })
    }

    fn detach<'a>(
        &'a self,
        _: &'a CallContext,
        renewal: &'a Renewal,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        Box::pin(async move {
            self.lock()
                .run(&renewal.name, |entry, turn| entry.detach(renewal, turn))
        })
    }

    fn acquire_all<'a>(
        &'a self,
        _: &'a CallContext,
        requests: &'a [Request],
    ) -> BoxFuture<'a, Result<MultiAttempt, Failure>> {
        Box::pin(async move { self.lock().take_all(requests) })
    }

    fn downgrade<'a>(
        &'a self,
        _: &'a CallContext,
        renewal: &'a Renewal,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        Box::pin(async move {
            self.lock()
                .run(&renewal.name, |entry, turn| entry.downgrade(renewal, turn))
        })
    }

    fn annotate<'a>(
        &'a self,
        _: &'a CallContext,
        renewal: &'a Renewal,
        note: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        Box::pin(async move {
            self.lock().run(&renewal.name, |entry, turn| {
                entry.annotate(renewal, note, turn)
            })
        })
    }

    fn inspect<'a>(
        &'a self,
        _: &'a CallContext,
        name: &'a Name,
    ) -> BoxFuture<'a, Result<Status, Failure>> {
        Box::pin(async move { self.lock().inspect(name) })
    }

    fn scan<'a>(
        &'a self,
        _: &'a CallContext,
        prefix: &'a str,
        cursor: Option<&'a Cursor>,
    ) -> BoxFuture<'a, Result<ScanStep, Failure>> {
        Box::pin(async move { self.lock().scan(prefix, Cursor::text(cursor)?) })
    }

    fn ask_to_release<'a>(
        &'a self,
        _: &'a CallContext,
        name: &'a Name,
        observed: &'a str,
    ) -> BoxFuture<'a, Result<bool, Failure>> {
        Box::pin(async move {
            self.lock().run(name, |entry, turn| {
                entry.ask_to_release(observed, turn).is_some()
            })
        })
    }

    fn force_release<'a>(
        &'a self,
        _: &'a CallContext,
        name: &'a Name,
        observed: &'a str,
    ) -> BoxFuture<'a, Result<bool, Failure>> {
        Box::pin(async move {
            self.lock()
                .run(name, |entry, turn| entry.force_release(observed, turn))
        })
    }

    fn ping<'a>(&'a self, _: &'a CallContext) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move { self.lock().reach() })
    }
}
