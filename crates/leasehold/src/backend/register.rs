//! Locks on any store with compare-and-swap.
//!
//! Implement [`Register`] for a store that has conditional writes. The logic of holders and waiters
//! is the same on all such stores.
//!
//! # From an acquire to its write
//!
//! 1. [`RegisterStore`] queues the call as a command for its name (`queue.rs`).
//! 2. The name's task takes all pending commands as one *round* (`work.rs`). That is a state machine
//!    in `leasehold_core::round`, and `execute.rs` performs its steps.
//! 3. The round reads the value with [`Register::open`]. If the name seems free, it tries a
//!    [`Register::claim`] instead, which either grants the lock or returns the value.
//! 4. It applies the commands to the value. The resulting *draft* has the caller as a holder or waiter.
//! 5. [`Register::write`] stores the draft if the version is unchanged, and only then does the caller
//!    get its answer. Otherwise the round applies the commands again, to the newer value.
//!
//! On SQL, a join, a withdrawal and a holder's write on a contended name are *edits* instead (`edit.rs`).

mod draft;
mod edit;
mod editing;
mod execute;
mod hand_off;
#[cfg(any(feature = "bucket", feature = "kubernetes"))]
pub(crate) mod http;
mod interface;
mod listener;
mod listing;
mod loss;
mod operations;
mod overflow;
pub(super) mod permit;
mod properties;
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

#[doc(hidden)]
pub use edit::{Edit, Edited, with_token};
#[cfg(any(feature = "mysql-store", feature = "postgres-store"))]
pub(crate) use interface::SWEEP_STEP;
pub use interface::{
    Change, Claim, Claimed, Found, Register, ScannedKeys, SweepRange, TOKENS_A_WRITE, Written,
};
#[doc(hidden)]
pub use interface::{Swap, Swapped};
pub use listener::Listener;
#[doc(hidden)]
pub use loss::Failover;
pub use properties::{Pace, Properties};
pub use store::{RegisterStore, Settings};
#[cfg(any(
    feature = "etcd",
    feature = "kubernetes",
    feature = "mysql-store",
    feature = "postgres-store",
    feature = "zookeeper"
))]
pub(crate) use unwind::catch_panic;
