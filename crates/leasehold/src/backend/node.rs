//! The interface between [Redlock](https://redis.io/docs/latest/develop/clients/patterns/distributed-locks/)
//! and one of its independent servers.
//!
//! A [`Node`] reconnects by itself, and each connection is a [`Session`]. A restart of the server
//! ends the session, so whatever a session has learned about the server stays true while it lasts.

use std::{fmt, sync::Arc, time::Duration};

use leasehold_core::{
    Busy, FencingToken, Name, Owner, Released, Renewal, Renewed, Request, Status,
};
use tokio::sync::mpsc;

use super::{BoxFuture, Cursor, Failure, Finding, common::clients::activity::Activity};

/// One server of a quorum.
pub trait Node: fmt::Debug + Send + Sync + 'static {
    /// Its address, without credentials.
    fn address(&self) -> String;

    /// How long a call other than a renewal may take.
    fn call_timeout(&self) -> Duration {
        super::common::settings::setters::TIMEOUT
    }

    /// Where its connection runs. A wrapper returns that of its node, and any other node the default.
    fn runtime(&self) -> NodeRuntime;

    /// Its notifications. This is called once.
    fn events(&self) -> mpsc::Receiver<NodeEvent>;

    /// The current session. If there is none, this waits for the next attempt to connect, and returns
    /// its result.
    fn session(&self) -> BoxFuture<'_, Result<Arc<dyn Session>, Failure>>;
}

/// The runtime and the idle timer of a built-in node. The default stands for the caller's runtime.
#[derive(Clone, Debug, Default)]
#[cfg_attr(not(feature = "redlock"), allow(dead_code))]
pub struct NodeRuntime(pub(super) Option<Activity>);

/// One connection to a server. Its requests are executed in the order in which they were sent, and
/// never after the next session has begun.
///
/// Beside its locks, the server stores a restart [`Mark`]: the id of its process, and the time since
/// which it has lost no data. [`handshake`](Self::handshake) reads the mark, and each request that
/// counts towards a majority checks it atomically. A different mark means that the server may have
/// lost data, so the request fails and the session ends.
pub trait Session: fmt::Debug + Send + Sync + 'static {
    /// The id of the server's process.
    fn run(&self) -> &str;

    /// Whether the server has replicas, which could be promoted.
    fn has_replicas(&self) -> bool;

    /// Completes when the session ends.
    fn ended(&self) -> BoxFuture<'_, ()>;

    /// Reads the restart mark. `how` says whether to write one if there is none.
    fn handshake<'a>(&'a self, how: HandshakeRequest<'a>) -> BoxFuture<'a, Result<Mark, Failure>>;

    /// Subscribes to the releases of the request's lock, and to the turns of its client. `false` if
    /// no turns will be reported, so that the waiter has to race for each release.
    fn listen<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<bool, Failure>>;

    /// Grants the lock to an owner that has not asked here before, or returns its holder.
    /// A request that waits also takes part in the advisory queue, as `how` says.
    fn vote<'a>(
        &'a self,
        request: &'a Request,
        how: Queueing,
    ) -> BoxFuture<'a, Result<(Vote, QueueState), Failure>>;

    /// Raises the server's token counter to the renewal's fencing token; `false` if its owner does not hold.
    fn raise<'a>(&'a self, renewal: &'a Renewal) -> BoxFuture<'a, Result<bool, Failure>>;

    /// Renews leases, with one result for each. `restore` recreates missing leases, which is safe only
    /// while a majority has them.
    fn extend<'a>(
        &'a self,
        renewals: &'a [Renewal],
        restore: bool,
    ) -> BoxFuture<'a, Vec<Result<Renewed, Failure>>>;

    /// Releases the lock, whatever the mark is.
    fn release<'a>(
        &'a self,
        name: &'a Name,
        owner: &'a Owner,
        notify: Notify,
    ) -> BoxFuture<'a, Result<Released, Failure>>;

    /// Removes the waiter with `ticket` from the queue, and passes its turn on. It releases no lock.
    fn withdraw<'a>(&'a self, name: &'a Name, owner: &'a Owner, ticket: u64) -> BoxFuture<'a, ()>;

    /// Who holds `name` here.
    fn inspect<'a>(&'a self, name: &'a Name) -> BoxFuture<'a, Result<Status, Failure>>;

    /// The next names that begin with `prefix`, in any order. They may repeat.
    fn scan<'a>(
        &'a self,
        prefix: &'a str,
        cursor: Option<&'a Cursor>,
    ) -> BoxFuture<'a, Result<Names, Failure>>;

    /// Those of `names` that are held here.
    fn statuses<'a>(&'a self, names: &'a [Name]) -> BoxFuture<'a, Result<Vec<Status>, Failure>>;

    /// The server's settings that can cause a lock to be lost.
    fn diagnose(&self) -> BoxFuture<'_, Result<Vec<Finding>, Failure>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Ends the lease whose owner value is `observed`, and notifies the subscribers.
    fn force_release<'a>(
        &'a self,
        name: &'a Name,
        observed: &'a str,
    ) -> BoxFuture<'a, Result<bool, Failure>>;
}

/// Some names, and where their scan continues unless it has ended.
pub type Names = (Vec<Name>, Option<Cursor>);

/// Which waiters a release wakes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)] // a node that ignored one would be wrong
pub enum Notify {
    /// None.
    Nobody,
    /// All subscribers.
    All,
    /// The first in the advisory queue, for which the lock is briefly reserved. A node without a
    /// queue wakes all.
    Next {
        /// The releaser's own place, which is removed.
        ticket: Option<u64>,
        /// After how long that waiter votes.
        delay: Duration,
    },
}

/// How a vote takes part in the queue.
#[derive(Clone, Copy, Debug, Default)]
#[cfg_attr(not(feature = "redlock"), allow(dead_code))]
pub struct Queueing {
    /// It is refused while the lock is reserved.
    pub(crate) yields: bool,
    /// The lock is reserved for this waiter.
    pub(crate) has_turn: bool,
    pub(crate) place: Option<Place>,
    /// How much longer the waiter could use a turn. Its place expires by then.
    pub(crate) usable_for: Duration,
}

/// A waiter's place, which is the same on all nodes.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(not(feature = "redlock"), allow(dead_code))]
pub(crate) struct Place {
    /// One more than the highest that the waiter saw on arrival.
    pub(crate) number: u64,
    /// Identifies the waiter within its client, and breaks ties.
    pub(crate) ticket: u64,
}

/// What a refusal says about the queue.
#[derive(Clone, Copy, Debug, Default)]
#[cfg_attr(not(feature = "redlock"), allow(dead_code))]
pub struct QueueState {
    pub(crate) last_number: u64,
    /// What is left of the last reservation, even if its waiter has taken the lock.
    pub(crate) turn_left: Duration,
}

/// The arguments of [`Session::handshake`].
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs)] // a node that ignored a part would be wrong
pub struct HandshakeRequest<'a> {
    /// What to do when there is no mark of this process.
    pub unmarked: Unmarked,
    /// The client's list of nodes and its `max_ttl`. The server stores them, so that clients can
    /// detect that their configurations differ.
    pub config: &'a str,
}

/// What to do where a server has no mark of its process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)] // a node that ignored one would be wrong
pub enum Unmarked {
    /// Write none.
    Look,
    /// Write one that counts its data as complete from now on.
    FromNow,
    /// Write one that counts its data as always complete, because the server is new. This replaces a
    /// mark that another client has written meanwhile.
    Always,
}

/// A server's restart mark, and what else a handshake returns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs)] // whoever asks a node fills in every field
pub struct Mark {
    /// The server's clock, in microseconds since 1970.
    pub now: u64,
    /// For how long its data have been complete, by its clock; `None` without a mark.
    pub complete_for: Option<Duration>,
    /// Whether it has ever granted a lock.
    pub is_used: bool,
    /// The [`HandshakeRequest::config`] of the previous client, if it differs.
    pub other_config: Option<String>,
}

/// A node's vote.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)] // an attempt that ignored one would be wrong
pub enum Vote {
    /// The lock is granted, with a fencing token from this node's counter.
    Granted(FencingToken),
    /// Another owner holds it.
    Busy(Busy),
}

/// A notification from a node. It is only a hint, and may be late, repeated or lost.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodeEvent {
    /// This owner has released the lock on this node.
    Free(Name, Owner),
    /// The owner was force-released here.
    Revoked(Owner),
    /// The release that is reported next has reserved the lock for a waiter.
    #[doc(hidden)]
    Reserved(Name),
    /// The lock is reserved for the waiter with this ticket, which is to vote after this delay.
    #[doc(hidden)]
    Turn(Name, u64, Duration),
}
