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
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use super::{
    Attempt, Backend, Capabilities, ClientId, Cursor, Events, Failure, MultiAttempt, Name, Owner,
    Released, Renewal, Renewed, Replies, Request, ScanStep, Status,
};
use crate::clock::Clock;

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

    // A panic elsewhere leaves the store whole: each operation runs to its end or not at all.
    fn lock(&self) -> MutexGuard<'_, Store> {
        self.store.lock().unwrap_or_else(PoisonError::into_inner)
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

    fn attach(&self, client: &ClientId) -> Events {
        self.lock().attach(client)
    }

    async fn acquire(&self, request: &Request) -> Result<Attempt, Failure> {
        self.lock().run(&request.name, |entry, turn| {
            entry.acquire(request, None, turn)
        })
    }

    async fn renew(&self, renewals: &[Renewal]) -> Replies<'_> {
        let mut store = self.lock();
        let renew = |it: &Renewal| store.run(&it.name, |entry, turn| entry.renew(it, None, turn));
        Vec::from_iter(renewals.iter().map(renew)).into()
    }

    async fn release(
        &self,
        name: &Name,
        owner: &Owner,
        min_hold: Option<Duration>,
    ) -> Result<Released, Failure> {
        self.lock()
            .run(name, |entry, turn| entry.release(owner, min_hold, turn))
    }

    async fn detach(&self, renewal: &Renewal) -> Result<Renewed, Failure> {
        self.lock()
            .run(&renewal.name, |entry, turn| entry.detach(renewal, turn))
    }

    async fn acquire_all(&self, requests: &[Request]) -> Result<MultiAttempt, Failure> {
        self.lock().take_all(requests)
    }

    async fn downgrade(&self, renewal: &Renewal) -> Result<Renewed, Failure> {
        self.lock()
            .run(&renewal.name, |entry, turn| entry.downgrade(renewal, turn))
    }

    async fn annotate(&self, renewal: &Renewal, note: Option<&str>) -> Result<Renewed, Failure> {
        self.lock().run(&renewal.name, |entry, turn| {
            entry.annotate(renewal, note, turn)
        })
    }

    async fn inspect(&self, name: &Name) -> Result<Status, Failure> {
        self.lock().inspect(name)
    }

    async fn scan(&self, prefix: &str, cursor: Option<&Cursor>) -> Result<ScanStep, Failure> {
        self.lock().scan(prefix, Cursor::text(cursor)?)
    }

    async fn ask_to_release(&self, name: &Name, observed: &str) -> Result<bool, Failure> {
        self.lock().run(name, |entry, turn| {
            entry.ask_to_release(observed, turn).is_some()
        })
    }

    async fn force_release(&self, name: &Name, observed: &str) -> Result<bool, Failure> {
        self.lock()
            .run(name, |entry, turn| entry.force_release(observed, turn))
    }

    async fn ping(&self) -> Result<(), Failure> {
        self.lock().reach()
    }

    fn runtime(&self) -> Option<tokio::runtime::Handle> {
        crate::runtime::Placement::Background.runtime(&self.clock)
    }

    fn clock(&self) -> Option<Clock> {
        Some(self.clock.clone())
    }

    #[cfg(unix)]
    fn session(&self) -> Option<std::os::fd::OwnedFd> {
        None
    }
}
