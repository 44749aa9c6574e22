//! What a store must do to carry locks, and the stores that come with this crate.
//!
//! A [`Backend`] performs **one operation per call**, for which it may try another server or retry
//! a lost compare-and-swap. The driver waits for locks, retries failed calls and renews. It reads
//! the clock before each call, so a backend need not.
//!
//! What a backend must do is written at each method as a list under *Behaviour*, and
//! `leasehold-testkit` has the list as tests: a backend of your own passes the same suite.

use std::{fmt, future::ready, pin::Pin, time::Duration};

pub use leasehold_core::{
    Attempt, Busy, ClientId, FencingToken, Grant, Holder, HolderKind, Instant, Mode, Name,
    NodeView, Owner, Queued, Reclaim, Released, Renewal, Renewed, Request, Status, Ttl, Wait,
    Waiting,
};
#[doc(hidden)]
pub use tokio_util::sync::DropGuard;

pub use self::{
    attachment::Attachment,
    capabilities::Capabilities,
    common::settings::{address::without_password, duration::parse_duration},
    context::{CallContext, Priority},
    events::{EVENT_BUFFER, Event, Events},
    failure::{Failure, Sent},
    forward::forward,
    handle::{ClientHandle, Demand},
    health::Finding,
    listing::{Cursor, ScanStep},
    multi_attempt::MultiAttempt,
    replies::Replies,
};
pub(crate) use self::{
    attachment::Session,
    common::settings::address::with_password,
    handle::{FinalRelease, Owners},
    token_base::TokenBase,
};
#[doc(hidden)]
pub use self::{
    common::{
        login::files::read_secret,
        settings::{
            address::store_of,
            prefix::{PREFIX_IS_EMPTY, check_prefix_variable},
        },
    },
    failure::Cause,
};
pub use crate::connect::connect;

mod attachment;
#[cfg(feature = "bucket")]
pub mod bucket;
mod capabilities;
pub(crate) mod common;
mod context;
#[cfg(feature = "etcd")]
pub mod etcd;
mod events;
mod failure;
#[cfg(all(feature = "file", unix))]
pub mod file;
mod forward;
mod handle;
pub mod health;
pub(crate) mod hedge;
#[cfg(feature = "kubernetes")]
pub mod kubernetes;
pub(crate) mod latency;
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

/// What the methods of a [`Backend`] return. Make one with `Box::pin(async move { … })`.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A store that carries locks.
///
/// This trait is all that a client knows of its store. The two meet in [`attach`](Self::attach), and
/// each call brings its [`CallContext`]. To wrap a store, as for metrics, use [`forward!`].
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

    /// Introduces a client, and returns what it needs from the store. It is called once for each client,
    /// within a tokio runtime, before any other method is called for that client.
    ///
    /// Behaviour: it never blocks.
    fn attach(&self, client: ClientHandle) -> Attachment;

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
    /// - a store that may have lost locks answers [`Attempt::InGrace`] while their holders
    ///   [reclaim](ClientHandle::reclaim) them, and then dates the loss in [`Grant::lost_before`]
    fn acquire<'a>(
        &'a self,
        cx: &'a CallContext,
        request: &'a Request,
    ) -> BoxFuture<'a, Result<Attempt, Failure>>;

    /// Lengthens leases; one answer for each, in their order.
    ///
    /// Behaviour:
    /// - owner and fencing token are compared in the store, in the same step
    /// - never creates an entry, never shortens one; only a reclaim in a grace period creates one
    /// - a lease that another client detached is bound to this process again, where the store binds
    ///   leases to processes, and its events reach the clients of this process
    /// - a batch costs far fewer requests than it has items
    /// - a slow name may be answered late, so that it does not hold back the others
    fn renew<'a: 'b, 'b>(
        &'a self,
        cx: &'b CallContext,
        renewals: &'b [Renewal],
    ) -> BoxFuture<'b, Replies<'a>>;

    /// Gives up whatever `owner` has of `name`: the lock, a place in the queue, or both.
    ///
    /// Behaviour:
    /// - the owner is compared in the store, in the same step
    /// - the first waiters that fit are granted in the same step, and told by an event
    /// - with `min_hold`, the name stays taken until that long after the grant; a permit stays taken
    ///   for that long from now, because the client sends what is left of its hold
    /// - may be repeated any number of times
    fn release<'a>(
        &'a self,
        cx: &'a CallContext,
        name: &'a Name,
        owner: &'a Owner,
        min_hold: Option<Duration>,
    ) -> BoxFuture<'a, Result<Released, Failure>>;

    /// Binds a lease to nothing but its TTL, which is set anew, so that it survives this process.
    ///
    /// Behaviour: as a renewal of one; afterwards the end of this process or session changes
    /// nothing. An exclusive lease that has been downgraded since is not ours.
    fn detach<'a>(
        &'a self,
        cx: &'a CallContext,
        renewal: &'a Renewal,
    ) -> BoxFuture<'a, Result<Renewed, Failure>>;

    /// Takes all of these locks or none, without waiting.
    ///
    /// Requires [`Capabilities::multi_lock`]. Behaviour:
    /// - one atomic step in the store; `Unsupported` for more than that can take
    /// - each as by [`acquire`](Self::acquire) without waiting: it never goes past a live waiter
    fn acquire_all<'a>(
        &'a self,
        cx: &'a CallContext,
        requests: &'a [Request],
    ) -> BoxFuture<'a, Result<MultiAttempt, Failure>> {
        let _ = (cx, requests);
        let message = "this store cannot take several locks in one step";
        Box::pin(ready(Err(Failure::unsupported(message))))
    }

    /// Turns an exclusive lease into a reader's under the same fencing token, and sets its TTL
    /// anew.
    ///
    /// Requires [`Capabilities::downgrade`]. Behaviour: as a renewal of one; the readers that wait
    /// in front are let in.
    fn downgrade<'a>(
        &'a self,
        cx: &'a CallContext,
        renewal: &'a Renewal,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        let _ = (cx, renewal);
        let message = "this store cannot downgrade a write lock to a read lock";
        Box::pin(ready(Err(Failure::lacks_capability(message))))
    }

    /// Publishes `note` about a holder for those who inspect the name, or takes it back.
    ///
    /// Requires [`Capabilities::notes`]. Behaviour: as a renewal of one; the note ends with the
    /// lease, at the latest one TTL after it was last published.
    fn annotate<'a>(
        &'a self,
        cx: &'a CallContext,
        renewal: &'a Renewal,
        note: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        let _ = (cx, renewal, note);
        let message = "this store keeps no notes about holders";
        Box::pin(ready(Err(Failure::lacks_capability(message))))
    }

    /// Who holds `name` and who waits for it.
    ///
    /// Behaviour:
    /// - changes nothing in the store
    /// - a store that may have lost writes dates the loss in [`Status::lost_before`], as does a scan
    fn inspect<'a>(
        &'a self,
        cx: &'a CallContext,
        name: &'a Name,
    ) -> BoxFuture<'a, Result<Status, Failure>>;

    /// One step of a pass over the names that begin with `prefix` and are held or waited for.
    ///
    /// Behaviour:
    /// - `prefix` is taken literally
    /// - a name that is held from the first step to the last is found, in any order and perhaps
    ///   more than once
    /// - a step does a bounded amount of work, and may be repeated with the same `cursor`
    /// - changes nothing in the store
    fn scan<'a>(
        &'a self,
        cx: &'a CallContext,
        prefix: &'a str,
        cursor: Option<&'a Cursor>,
    ) -> BoxFuture<'a, Result<ScanStep, Failure>>;

    /// Tells the holder whose owner value is `observed` that it is to release, by the event of a
    /// forced release, and leaves its lease as it is. `false` if nobody was told: it does not hold,
    /// does not listen, or the store cannot tell.
    fn ask_to_release<'a>(
        &'a self,
        cx: &'a CallContext,
        name: &'a Name,
        observed: &'a str,
    ) -> BoxFuture<'a, Result<bool, Failure>> {
        let _ = (cx, name, observed);
        Box::pin(ready(Ok(false)))
    }

    /// Ends the lease whose owner value is `observed`, an operator's last resort. `true` if it was
    /// there.
    ///
    /// Behaviour:
    /// - only if the observed value still holds, compared in the store in the same step
    /// - never removes what is not a lock
    /// - the victim is told by an event, the first waiters that fit are granted
    fn force_release<'a>(
        &'a self,
        cx: &'a CallContext,
        name: &'a Name,
        observed: &'a str,
    ) -> BoxFuture<'a, Result<bool, Failure>>;

    /// Checks that the store responds.
    fn ping<'a>(&'a self, cx: &'a CallContext) -> BoxFuture<'a, Result<(), Failure>>;

    /// What can cost a lock, by what the store says of itself and of its servers.
    ///
    /// Behaviour: changes nothing in the store; what it does not tell is found to be
    /// [`Unknown`](health::Verdict::Unknown).
    fn diagnose<'a>(&'a self, cx: &'a CallContext) -> BoxFuture<'a, Result<Vec<Finding>, Failure>> {
        let _ = cx;
        Box::pin(ready(Ok(Vec::new())))
    }

    /// Why an acquire of `name`, or the renewal that confirms its grant, has no result yet, if the
    /// store is responding. The driver reports this instead of a timeout.
    fn explain_timeout(&self, name: &Name) -> Option<Failure> {
        let _ = name;
        None
    }

    /// A holder that keeps `request` out, by a read that was sent at or after `since`. The driver
    /// asks this when a waiter's first attempt has no result by the end of its wait.
    fn known_blocker(&self, request: &Request, since: Instant) -> Option<Holder> {
        let _ = (request, since);
        None
    }

    /// Says that `owner` was queued, and that its call goes on waiting until the result is dropped.
    /// A store with [fresh owners](Capabilities::fresh_owners) keeps the call's place for that long,
    /// because none of its releases says that the wait has ended.
    #[doc(hidden)]
    fn keep_place(&self, owner: &Owner) -> Option<DropGuard> {
        let _ = owner;
        None
    }
}
