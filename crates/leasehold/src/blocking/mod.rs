//! The same API without `.await`, for programs without an async runtime.
//!
//! One background thread renews the locks of all blocking clients while the caller computes;
//! [`ClientBuilder::own_thread`] gives a client a dedicated one. Calls are allowed inside an async
//! runtime: they block its thread but never depend on it, so they cannot deadlock with it.
//!
//! For anything without a blocking method, use `as_async()` with [`block_on`].
//!
//! ```
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use leasehold::blocking::Client;
//!
//! let client = Client::connect("memory:")?; // or file:, redis://…
//! let guard = client.lock("invoices/42").acquire()?;
//! guard.check()?;
//! guard.release()?;
//! # Ok(())
//! # }
//! ```

use std::time::Duration;

use leasehold_core::Status;

use self::wrap::{forward, wrapper};
use crate::{
    backend::{Backend, Capabilities, Finding},
    builder::ClientBuilder,
    error::Result,
    lease::Lease,
    request::LockRequest,
    runtime::{self, no_thread},
};

mod guard;
mod locks;
mod wrap;

#[cfg(test)]
mod tests;

pub use self::{
    guard::{Guard, Leadership, MultiGuard},
    locks::{AnyLock, Election, Lock, MultiLock, OncePer, RwLock, Semaphore},
    wrap::block_on,
};
// For the Python and Node.js packages, which check for a fork on every call.
#[doc(hidden)]
pub use crate::process::id as process_id;

wrapper! { #[derive(Clone)] Client }

impl Client {
    /// Connects to the store that `url` names, with the default settings.
    ///
    /// # Errors
    ///
    /// As [`ClientBuilder::connect`].
    #[inline]
    pub fn connect(url: &str) -> Result<Self> {
        Self::connect_with(crate::Client::builder(), url)
    }

    /// Connects to the store that `url` names, with these settings.
    ///
    /// # Errors
    ///
    /// As [`ClientBuilder::connect`].
    #[inline]
    pub fn connect_with(builder: ClientBuilder, url: &str) -> Result<Self> {
        runtime::background().map_err(no_thread)?;
        block_on(builder.connect(url)).map(Self)
    }

    /// A client on a store that is already open, with the default settings.
    ///
    /// # Errors
    ///
    /// As [`ClientBuilder::build`].
    pub fn new(backend: impl Backend) -> Result<Self> {
        let _context = runtime::background().map_err(no_thread)?.enter();
        crate::Client::new(backend).map(Self)
    }

    /// All of these locks or none, under one guard.
    pub fn lock_all<I: IntoIterator<Item = S>, S: Into<String>>(&self, names: I) -> MultiLock {
        MultiLock(self.0.lock_all(names))
    }

    /// Any one of these locks.
    pub fn lock_any(&self, names: impl IntoIterator<Item = impl Into<String>>) -> AnyLock {
        AnyLock(self.0.lock_any(names))
    }

    /// Checks the store for unsafe settings, and tests a lock.
    ///
    /// # Errors
    ///
    /// None at present: failures are reported as findings.
    #[inline]
    pub fn diagnose(&self) -> Result<Vec<Finding>> {
        Ok(block_on(self.0.diagnose()))
    }

    forward! { Client:
        fn lock(&self, name: impl Into<String>) -> Lock => Lock;
        fn rw_lock(&self, name: impl Into<String>) -> RwLock => RwLock;
        fn semaphore(&self, name: impl Into<String>, permits: u32) -> Semaphore => Semaphore;
        fn election(&self, name: impl Into<String>) -> Election => Election;
        #[must_use] fn capabilities(&self) -> Capabilities;
    }
    forward! { Client:
        async fn acquire(&self, request: &LockRequest) -> MultiGuard => MultiGuard;
        async fn inspect(&self, name: &str) -> Status;
        async fn list(&self, prefix: &str) -> Vec<Status>;
        async fn job(&self, name: &str) -> Option<crate::JobRecord>;
        async fn job_history(&self, name: &str) -> Vec<crate::JobHistoryEntry>;
        async fn jobs(&self, prefix: &str) -> Vec<crate::JobRecord>;
        async fn forget_job(&self, name: &str) -> bool;
        async fn adopt(&self, lease: Lease) -> Guard => Guard;
        async fn ask_to_release(&self, name: &str, owner: &str) -> bool;
        async fn renew(&self, lease: &Lease, ttl: Duration) -> Lease;
        async fn release(&self, lease: Lease) -> ();
        async fn force_release(&self, name: &str, owner: &str) -> bool;
        async fn ping(&self) -> ();
        async fn drain(&self, limit: Duration) -> Vec<crate::Name>;
        async fn shutdown(&self, limit: Duration) -> ();
    }
}
