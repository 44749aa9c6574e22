//! What a store must do to carry locks, and the stores that come with this crate.
//!
//! A [`Backend`] performs **one operation per call**, for which it may try another server or retry
//! a lost compare-and-swap. The driver waits for locks, retries failed calls and renews. It reads
//! the clock before each call, so a backend need not.
//!
//! What a backend must do is written at each method as a list under *Behaviour*, and
//! `leasehold-testkit` has the list as tests: a backend of your own passes the same suite.

use std::{
    fmt,
    future::{Future, ready},
    time::Duration,
};

use leasehold_core::Instant;
pub use leasehold_core::{
    Attempt, Busy, ClientId, FencingToken, Grant, Holder, HolderKind, Mode, Name, NodeView, Owner,
    Queued, Released, Renewal, Renewed, Request, Status, Ttl, Wait, Waiting,
};
use tokio::{runtime::Handle, sync::mpsc};

pub use self::{
    capabilities::Capabilities,
    common::{address::without_password, duration::parse_duration},
    erased::AnyBackend,
    failure::{Failure, Sent},
    health::Finding,
    listing::{Cursor, ScanStep},
    multi_attempt::MultiAttempt,
    replies::Replies,
};
pub(crate) use self::{
    common::address::with_password,
    erased::{ErasedBackend, Reply},
    token_base::TokenBase,
};
#[doc(hidden)]
pub use self::{
    common::{
        activity::Activity,
        address::store_of,
        files::read_secret,
        prefix::{PREFIX_IS_EMPTY, check_prefix_variable},
    },
    failure::Cause,
    hand_off::HandOff,
};
use crate::clock::Clock;

#[cfg(feature = "bucket")]
pub mod bucket;
mod capabilities;
pub(crate) mod common;
mod erased;
#[cfg(feature = "etcd")]
pub mod etcd;
mod failure;
#[cfg(all(feature = "file", unix))]
pub mod file;
mod hand_off;
pub mod health;
pub(crate) mod hedge;
#[cfg(feature = "kubernetes")]
pub mod kubernetes;
mod listing;
pub mod memory;
mod multi_attempt;
#[cfg(feature = "mysql-store")]
pub mod mysql;
pub mod node;
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
#[cfg_attr(
    not(all(feature = "etcd", feature = "zookeeper")),
    allow(dead_code, unused_imports) // neither store needs all of it
)]
#[doc(hidden)] // public only for the simulated stores of this project's tests
#[allow(clippy::exhaustive_enums, clippy::exhaustive_structs)]
pub mod ordered_queue;
#[cfg(feature = "postgres-store")]
pub mod postgres;
#[cfg(feature = "redis")]
pub mod redis;
#[cfg(feature = "redlock")]
pub mod redlock;
pub mod register;
pub(crate) mod replies;
mod token_base;
#[cfg(feature = "zookeeper")]
pub mod zookeeper;

/// A store that carries locks.
///
/// # Cancellation
///
/// A future of these methods may be dropped at any point. The request may then have been sent or
/// not; requests of one owner that are sent later must not be executed before it. Only a renewal or
/// a release may be passed, by a renewal or a release.
///
/// # Slow replies
///
/// A renewal is awaited until its lease ends, so a backend should not time it out. While a reply to
/// [`renew`](Self::renew), [`release`](Self::release) or a read is overdue, the call is repeated
/// beside the first. A backend should send the repeat over another connection, and must not let
/// repeats queue up. A renewal may not be answered with the reply to an earlier request.
pub trait Backend: fmt::Debug + Send + Sync + 'static {
    /// What this store can do, as data: tests, documents and errors read it.
    fn capabilities(&self) -> Capabilities;

    /// Where events for the owners of `client` will arrive. Called once per client, before any
    /// other method is called for it.
    ///
    /// Behaviour:
    /// - events are hints: they may be late, repeated or lost, and the driver re-checks anyway
    /// - it never blocks, and a receiver that is not read never blocks the store
    fn attach(&self, client: &ClientId) -> Events;

    /// Takes the lock for `request.owner`, or says who has it.
    ///
    /// Behaviour:
    /// - one atomic step in the store, sent at most once per call
    /// - granted only if no incompatible holder and no live waiter in front is there
    /// - the fencing token is greater than that of every earlier grant of the name, except that
    ///   shared holders of one phase have the same
    /// - an owner that already holds is granted again under the same token, after its lease was
    ///   lengthened to a full TTL, and is taken out of the queue
    /// - with `request.wait` the owner is in the queue afterwards unless granted; its ticket is
    ///   kept over repeated calls, its patience counted anew
    /// - without `request.wait` the queue is not changed for the caller
    fn acquire(&self, request: &Request) -> impl Future<Output = Result<Attempt, Failure>> + Send;

    /// Lengthens leases; one answer for each, in their order.
    ///
    /// Behaviour:
    /// - owner and fencing token are compared in the store, in the same step
    /// - never creates an entry, never shortens one; only a reclaim in a grace period creates one
    /// - a lease that another client detached is bound to this process again, where the store binds
    ///   leases to processes, and its events reach the clients of this process
    /// - a batch costs far fewer requests than it has items
    /// - a slow name may be answered late, so that it does not hold back the others
    fn renew(&self, renewals: &[Renewal]) -> impl Future<Output = Replies<'_>> + Send;

    /// Gives up whatever `owner` has of `name`: the lock, a place in the queue, or both.
    ///
    /// Behaviour:
    /// - the owner is compared in the store, in the same step
    /// - the first waiters that fit are granted in the same step, and told by an event
    /// - with `min_hold`, the name stays taken until that long after the grant
    /// - may be repeated any number of times
    fn release(
        &self,
        name: &Name,
        owner: &Owner,
        min_hold: Option<Duration>,
    ) -> impl Future<Output = Result<Released, Failure>> + Send;

    /// Binds a lease to nothing but its TTL, which is set anew, so that it survives this process.
    ///
    /// Behaviour: as a renewal of one; afterwards the end of this process or session changes
    /// nothing. An exclusive lease that has been downgraded since is not ours.
    fn detach(&self, renewal: &Renewal) -> impl Future<Output = Result<Renewed, Failure>> + Send;

    /// Takes all of these locks or none, without waiting.
    ///
    /// Requires [`Capabilities::multi_lock`]. Behaviour:
    /// - one atomic step in the store; `Unsupported` for more than that can take
    /// - each as by [`acquire`](Self::acquire) without waiting: it never goes past a live waiter
    fn acquire_all(
        &self,
        requests: &[Request],
    ) -> impl Future<Output = Result<MultiAttempt, Failure>> + Send {
        let _ = requests;
        ready(Err(Failure::unsupported(
            "this store cannot take several locks in one step",
        )))
    }

    /// Turns an exclusive lease into a reader's under the same fencing token, and sets its TTL
    /// anew.
    ///
    /// Requires [`Capabilities::downgrade`]. Behaviour: as a renewal of one; the readers that wait
    /// in front are let in.
    fn downgrade(
        &self,
        renewal: &Renewal,
    ) -> impl Future<Output = Result<Renewed, Failure>> + Send {
        let _ = renewal;
        ready(Err(Failure::lacks_capability(
            "this store cannot downgrade a write lock to a read lock",
        )))
    }

    /// Publishes `note` about a holder for those who inspect the name, or takes it back.
    ///
    /// Requires [`Capabilities::notes`]. Behaviour: as a renewal of one; the note ends with the
    /// lease, at the latest one TTL after it was last published.
    fn annotate(
        &self,
        renewal: &Renewal,
        note: Option<&str>,
    ) -> impl Future<Output = Result<Renewed, Failure>> + Send {
        let _ = (renewal, note);
        ready(Err(Failure::lacks_capability(
            "this store keeps no notes about holders",
        )))
    }

    /// Who holds `name` and who waits for it.
    ///
    /// Behaviour: changes nothing in the store.
    fn inspect(&self, name: &Name) -> impl Future<Output = Result<Status, Failure>> + Send;

    /// One step of a pass over the names that begin with `prefix` and are held or waited for.
    ///
    /// Behaviour:
    /// - `prefix` is taken literally
    /// - a name that is held from the first step to the last is found, in any order and perhaps
    ///   more than once
    /// - a step does a bounded amount of work, and may be repeated with the same `cursor`
    /// - changes nothing in the store
    fn scan(
        &self,
        prefix: &str,
        cursor: Option<&Cursor>,
    ) -> impl Future<Output = Result<ScanStep, Failure>> + Send;

    /// Tells the holder whose owner value is `observed` that it is to release, by the event of a
    /// forced release, and leaves its lease as it is. `false` if nobody was told: it does not hold,
    /// does not listen, or the store cannot tell.
    fn ask_to_release(
        &self,
        _name: &Name,
        _observed: &str,
    ) -> impl Future<Output = Result<bool, Failure>> + Send {
        async { Ok(false) }
    }

    /// Ends the lease whose owner value is `observed`, an operator's last resort. `true` if it was
    /// there.
    ///
    /// Behaviour:
    /// - only if the observed value still holds, compared in the store in the same step
    /// - never removes what is not a lock
    /// - the victim is told by an event, the first waiters that fit are granted
    fn force_release(
        &self,
        name: &Name,
        observed: &str,
    ) -> impl Future<Output = Result<bool, Failure>> + Send;

    /// Checks that the store responds.
    fn ping(&self) -> impl Future<Output = Result<(), Failure>> + Send;

    /// What can cost a lock, by what the store says of itself and of its servers.
    ///
    /// Behaviour: changes nothing in the store; what it does not tell is found to be
    /// [`Unknown`](health::Verdict::Unknown).
    fn diagnose(&self) -> impl Future<Output = Result<Vec<Finding>, Failure>> + Send {
        ready(Ok(Vec::new()))
    }

    /// The clock the driver is to use with this store; `None` for the system's. A store with a
    /// virtual clock gives it here, so that holder and store agree on what time it is.
    fn clock(&self) -> Option<Clock> {
        None
    }

    /// How long the store keeps this client's leases after it last heard from it, where their TTLs
    /// do not determine that.
    fn session_timeout(&self) -> Option<Duration> {
        None
    }

    /// Why an acquire of `name` has no result yet, if the store is responding. The driver reports
    /// this instead of a timeout.
    #[doc(hidden)]
    fn explain_timeout(&self, name: &Name) -> Option<Failure> {
        let _ = name;
        None
    }

    /// A holder that keeps `request` out, by a read that was sent at or after `since`. The driver
    /// asks this when a waiter's first attempt has no result by the end of its wait.
    #[doc(hidden)]
    fn known_blocker(&self, request: &Request, since: Instant) -> Option<Holder> {
        let _ = (request, since);
        None
    }

    /// Says that `owner` waits in this process. If a write of this process hands it the lock, the
    /// store may give it its full TTL at once, and says so through the result. Dropping the result
    /// tells the store that the wait has ended.
    #[doc(hidden)]
    fn expect_hand_off(&self, owner: &Owner) -> Option<HandOff> {
        let _ = owner;
        None
    }

    /// Where this crate's stores learn whether their clients are idle: one, or one for each node.
    #[doc(hidden)]
    fn activities(&self) -> &[Activity] {
        &[]
    }

    /// The runtime for the tasks of a new client of this crate's stores; `None` for the caller's.
    #[doc(hidden)]
    fn runtime(&self) -> Option<Handle> {
        self.activities().first()?.runtime().cloned()
    }

    /// A descriptor that keeps this client's leases alive while any process has it open, where the
    /// store binds leases to processes. For supervisors that outlive the holder.
    #[cfg(unix)]
    fn session(&self) -> Option<std::os::fd::OwnedFd> {
        None
    }
}

/// Where a backend's events for one client arrive.
pub type Events = mpsc::Receiver<Event>;

/// How many events are buffered for a client that does not read them; more are dropped.
pub const EVENT_BUFFER: usize = 4096;

/// Something that happened in the store without being asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// A waiter was granted the lock by another's release.
    Granted {
        /// The lock.
        name: Name,
        /// The waiter.
        owner: Owner,
        /// Its fencing token.
        token: FencingToken,
        /// The number of its last attempt that the store had processed: the lease counts from when
        /// that one was sent.
        seq: u32,
    },
    /// A waiter should ask again at once.
    Again {
        /// The waiter.
        owner: Owner,
    },
    /// A holder was force-released.
    Revoked {
        /// The former holder.
        owner: Owner,
    },
    /// The connection was lost and is back: everything held and waited for is to be checked.
    Reconnected,
    /// The same for one node of a quorum, which cannot have lost what a majority has confirmed.
    #[doc(hidden)]
    NodeReconnected,
    /// The session that this client's leases hung on is over.
    SessionLost,
    /// The store has emptied a database, perhaps another one. Held leases are to be checked.
    #[doc(hidden)]
    Flushed,
}
