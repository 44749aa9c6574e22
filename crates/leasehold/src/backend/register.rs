//! Locks on any store with compare-and-swap.
//!
//! Implement [`Register`] for a store that has conditional writes, and nothing else: reading,
//! writing, listing. What a lock is, who waits and who is next is the same everywhere.

mod capacity;
mod claim;
mod draft;
mod hand_off;
#[cfg(any(feature = "bucket", feature = "kubernetes"))]
pub(crate) mod http;
mod interface;
mod listener;
mod listing;
mod overflow;
mod pacer;
mod patience;
mod queue;
mod renew;
mod repeat;
pub(crate) mod rollback;
mod store;
mod sweep;
#[cfg(test)]
mod tests;
mod unwind;
pub(crate) mod wire;
mod work;

#[cfg(feature = "mysql-store")]
pub(crate) use hand_off::NEXT_UP;
#[cfg(any(feature = "mysql-store", feature = "postgres-store"))]
pub(crate) use interface::SWEEP_STEP;
#[cfg(any(feature = "bucket", feature = "kubernetes"))]
pub(crate) use interface::ScannedKeys;
pub use interface::{Change, Claim, Claimed, Found, Pace, Register, TOKENS_A_WRITE, Written};
#[doc(hidden)]
pub use interface::{Swap, Swapped, SweepRange};
pub use listener::Listener;
pub use store::{RegisterStore, Settings};
#[cfg(any(
    feature = "etcd",
    feature = "kubernetes",
    feature = "mysql-store",
    feature = "postgres-store",
    feature = "zookeeper"
))]
pub(crate) use unwind::catch_panic;
