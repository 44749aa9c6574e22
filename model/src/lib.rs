//! Exhaustive checks of the state machines that decide who holds a lock: in a client, on several
//! nodes, or in a store that only keeps values.
//!
//! The machines in the models are those of `leasehold_core` themselves, not copies. Around them the
//! models have what the machines cannot see: nodes, the network, and a demon that reorders, delays,
//! loses and forgets.
//!
//! - [`lifecycle`] has one client's calls, replies and notifications about one owner, in any order.
//!   There is one guard or one release at a time, and no grant is left behind.
//! - [`tokens`] has no clock at all. Keys vanish at any time, and still fencing tokens are unique
//!   and in order.
//! - [`losses`] has clocks that are set. Nodes lose their counters, and still fencing tokens rise.
//! - [`timed`] has clocks that run apart within bounds, restarts and renewals. Two holders never
//!   both believe.
//! - [`crash`] has a store that returns with older data. Holders that reconnect in its grace period
//!   keep their locks, and nobody else gets them.
//! - [`register`] has a store that only replaces values, and clients that do the rest, each by a
//!   clock of its own. Two holders never both believe, and what a dead one held comes free. A holder
//!   reclaims its lease from a standby that lagged.
//! - [`edits`] has three such clients and no clock. They append, cut and swap prefixes beside
//!   compare-and-swaps, and still every waiter is served once.
//! - [`hand_off`] has a waiter that starts its work on a short lease, which it has heard of or found.
//!   Its guard ends before that lease does.
//! - [`sequence`] restates PostgreSQL's statements step by step, with a failover that loses
//!   commits. Fencing tokens rise.
//! - [`claim`] does the same for its acquire in one round trip, with requests that arrive late.
//! - [`epoch`] has both SQL stores, shared locks, skewed clocks, failovers and restores. Fencing
//!   tokens rise.
//!
//! Each model can be broken on purpose, one rule or assumption at a time. [`checks`] lists what
//! must hold and what must be found: a model that finds nothing when it should proves nothing.

// A model's own: nobody depends on it.
#![allow(clippy::exhaustive_enums, clippy::exhaustive_structs)]

pub mod checks;

pub mod claim;
pub mod crash;
pub mod edits;
pub mod epoch;
pub mod hand_off;
pub mod lifecycle;
pub mod losses;
pub mod register;
pub mod sequence;
pub mod timed;
pub mod tokens;
