//! What every backend must do, as ordinary functions over a [`Store`].
//!
//! Two groups of cases: those named after a method of [`Backend`] hold a store to the *Behaviour*
//! written there; those that begin with `client_` hold the whole library to its promises on that
//! store. [`conformance!`](crate::conformance!) makes a test of each.
//!
//! ```
//! use leasehold::backend::memory::Memory; // in place of your own backend
//!
//! struct MyTopology(Memory);
//!
//! impl leasehold_testkit::conformance::Topology for MyTopology {
//!     type Backend = Memory;
//!
//!     async fn start() -> Self {
//!         Self(Memory::new())
//!     }
//!
//!     async fn connect(&self) -> Memory {
//!         self.0.clone()
//!     }
//! }
//!
//! mod my_store {
//!     leasehold_testkit::conformance!(crate::MyTopology);
//! }
//! # fn main() {}
//! ```
//!
//! What a store cannot do is data ([`Backend::capabilities`]); such a case then demands the answer
//! `Unsupported` instead.

use std::{fmt, future::Future, pin::Pin, sync::Arc, time::Duration};

use leasehold::backend::{Backend, Capabilities, FencingToken};

pub use self::peer::{BRIEF, LONG, Lease, Peer, SHORT, SOON};

pub mod acquire;
pub mod client;
pub mod client_acquire;
pub mod client_any;
pub mod client_election;
pub mod client_ending;
pub mod client_kinds;
pub mod client_lease;
pub mod client_modes;
pub mod client_rate;
pub mod client_several;
pub mod detach;
pub mod force;
pub mod inspect;
pub mod min_hold;
pub mod names;
pub mod queue;
pub mod release;
pub mod renew;
pub mod several;
pub mod shared;

pub mod peer;
mod registry;

pub use self::registry::CASES;

/// How a store is started for a test, and how clients reach it.
pub trait Topology: Sized + Send + Sync + 'static {
    /// The backend under test.
    type Backend: Backend;

    /// Whether the store follows tokio's clock, so that a case may run in paused time.
    const VIRTUAL: bool = false;

    /// A new, empty store.
    fn start() -> impl Future<Output = Self> + Send;

    /// A new handle on the store, sharing nothing with others: as another process would have it.
    fn connect(&self) -> impl Future<Output = Self::Backend> + Send;
}

/// A store under test, empty at first. Without its type, so that each case is compiled once and not
/// once per store.
pub struct Store {
    pub(crate) is_virtual: bool,
    connect: Box<dyn Fn() -> Connecting + Send + Sync>,
}

type Connecting = Pin<Box<dyn Future<Output = Arc<dyn Backend>> + Send>>;

impl Store {
    pub(crate) async fn start<T: Topology>() -> Self {
        let store = Arc::new(T::start().await);
        let connect = move || -> Connecting {
            let store = Arc::clone(&store);
            Box::pin(async move { Arc::new(store.connect().await) as Arc<dyn Backend> })
        };
        Self {
            is_virtual: T::VIRTUAL,
            connect: Box::new(connect),
        }
    }

    /// As [`Topology::connect`].
    pub async fn connect(&self) -> Arc<dyn Backend> {
        (self.connect)().await
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").finish_non_exhaustive()
    }
}

/// Runs one case on a runtime and a store of its own.
pub fn run<T: Topology>(case: impl AsyncFnOnce(&Store)) {
    block_on::<T>(Box::pin(on_store(start::<T>(), case)));
}

/// Boxed, so that a case is compiled once for all stores, and the runtime once for all cases.
type Local<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

fn start<'a, T: Topology + 'a>() -> Local<'a, Store> {
    Box::pin(Store::start::<T>())
}

#[allow(clippy::future_not_send)] // it stays on the thread of `block_on`
async fn on_store(store: Local<'_, Store>, case: impl AsyncFnOnce(&Store)) {
    let store = store.await;
    let case: Local<'_, ()> = Box::pin(case(&store));
    let limit = Duration::from_secs(300);
    assert!(
        tokio::time::timeout(limit, case).await.is_ok(),
        "the case hangs"
    );
}

fn block_on<T: Topology>(case: Local<'_, ()>) {
    let mut builder = if T::VIRTUAL {
        tokio::runtime::Builder::new_current_thread()
    } else {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        builder.worker_threads(2);
        builder
    };
    let runtime = builder
        .enable_all()
        .start_paused(T::VIRTUAL)
        .build()
        .unwrap();
    runtime.block_on(case);
}

/// Whether these are the fencing tokens of holders that share a phase, in the order of their
/// grants. They have the same, unless several nodes gave them, which may have differed.
fn share(able: Capabilities, first: FencingToken, second: FencingToken) -> bool {
    first == second || able.fresh_owners
}

/// Whether the store lacks what a case is about and cannot even be asked for.
///
/// Rust's test harness cannot skip a test that has started, so by default the case prints the reason
/// and passes. `cargo xtask test` sets `LEASEHOLD_COUNT_SKIPS`, and counts the panic as a skip.
#[allow(clippy::print_stderr)]
fn lacks(able: bool, capability: &str) -> bool {
    let needed = format!("a store with: {capability}");
    if std::env::var_os("LEASEHOLD_COUNT_SKIPS").is_some() {
        crate::platform::require_that(able, &needed);
    }
    if !able {
        eprintln!("left out: it needs {needed}");
    }
    !able
}
