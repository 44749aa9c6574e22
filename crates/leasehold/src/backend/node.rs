//! One of several independent servers that carry a lock together.
//!
//! A [`Node`] restores its connection by itself. Each connection is a [`Session`]: a server that
//! restarts ends it, so what was learned about the server holds for as long as the session does.

use std::{fmt, future::Future, pin::Pin, sync::Arc, time::Duration};

use leasehold_core::{
    Busy, FencingToken, Name, Owner, Released, Renewal, Renewed, Request, Status,
};
use tokio::sync::mpsc;

use super::{Cursor, Failure, Finding};

/// What a method of this interface gives.
pub type Reply<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A server that may have a vote.
pub trait Node: fmt::Debug + Send + Sync + 'static {
    /// Where it is, without credentials.
    fn address(&self) -> String;

    /// How long a call other than a renewal may take.
    fn call_timeout(&self) -> Duration {
        super::common::setters::TIMEOUT
    }

    /// Where it learns whether its clients are idle.
    #[doc(hidden)]
    fn activity(&self) -> Option<super::Activity> {
        None
    }

    /// What it tells without being asked. Called once.
    fn events(&self) -> mpsc::Receiver<NodeEvent>;

    /// The session there is; while there is none, this waits for one more attempt to have one and
    /// then says why it failed.
    fn session(&self) -> Reply<'_, Result<Arc<dyn Session>, Failure>>;
}

/// One connection to a server. Requests of one session are carried out in the order in which they
/// were sent, and none after the next session has begun.
///
/// The server carries a mark beside its locks, which names its process and says since when its data
/// are complete. [`greet`](Self::greet) reads it, and each request that counts compares it in the
/// same step. If another mark is there, the data are not what they were: the request fails, and the
/// session ends.
pub trait Session: fmt::Debug + Send + Sync + 'static {
    /// The id of the server's process.
    fn run(&self) -> &str;

    /// Whether other servers follow this one, and could take its place.
    fn has_replicas(&self) -> bool;

    /// Ends when the session does.
    fn ended(&self) -> Reply<'_, ()>;

    /// Reads the mark, and writes one as `how` says.
    fn greet<'a>(&'a self, how: Greeting<'a>) -> Reply<'a, Result<Mark, Failure>>;

    /// Subscribes to the releases of the request's lock, and to the turns of its client. `false` if
    /// no turns will be reported, so that the waiter has to race for each release.
    fn listen<'a>(&'a self, request: &'a Request) -> Reply<'a, Result<bool, Failure>>;

    /// Gives the lock to an owner that has not asked here before, or says who has it.
    /// A request that waits also takes part in the advisory queue, as `how` says.
    fn vote<'a>(
        &'a self,
        request: &'a Request,
        how: Queueing,
    ) -> Reply<'a, Result<(Vote, QueueState), Failure>>;

    /// Raises the counter to the renewal's fencing token; `false` if its owner does not hold.
    fn raise<'a>(&'a self, claim: &'a Renewal) -> Reply<'a, Result<bool, Failure>>;

    /// Lengthens leases; one answer for each. `replant` gives those again that are missing, which
    /// is right only while a majority has them.
    fn extend<'a>(
        &'a self,
        claims: &'a [Renewal],
        replant: bool,
    ) -> Reply<'a, Vec<Result<Renewed, Failure>>>;

    /// Takes the lock from its owner, whatever the mark is.
    fn release<'a>(
        &'a self,
        name: &'a Name,
        owner: &'a Owner,
        notify: Notify,
    ) -> Reply<'a, Result<Released, Failure>>;

    /// Removes a place of the owner's client, and passes its turn on. It releases no lock.
    fn withdraw<'a>(&'a self, name: &'a Name, owner: &'a Owner, ticket: u64) -> Reply<'a, ()>;

    /// Who holds `name` here.
    fn inspect<'a>(&'a self, name: &'a Name) -> Reply<'a, Result<Status, Failure>>;

    /// The next names that begin with `prefix`, in any order. They may repeat.
    fn scan<'a>(
        &'a self,
        prefix: &'a str,
        cursor: Option<&'a Cursor>,
    ) -> Reply<'a, Result<Names, Failure>>;

    /// Those of `names` that are held here.
    fn statuses<'a>(&'a self, names: &'a [Name]) -> Reply<'a, Result<Vec<Status>, Failure>>;

    /// What the server says of itself that can cost a lock.
    fn diagnose(&self) -> Reply<'_, Result<Vec<Finding>, Failure>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Ends the lease whose owner value is `observed`, and tells those that listen.
    fn force_release<'a>(
        &'a self,
        name: &'a Name,
        observed: &'a str,
    ) -> Reply<'a, Result<bool, Failure>>;
}

/// Some names, and where their scan continues unless it has ended.
pub type Names = (Vec<Name>, Option<Cursor>);

/// Which waiters a release wakes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)] // a node that ignored one would be wrong
pub enum Notify {
    /// None.
    Nobody,
    /// All that listen.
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

/// What a client says when it meets a server.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs)] // a node that ignored a part would be wrong
pub struct Greeting<'a> {
    /// What to do when there is no mark of this process.
    pub unmarked: Unmarked,
    /// Among which nodes this client votes, and with which `max_ttl`: for other clients to compare.
    pub terms: &'a str,
}

/// What to do where a server has no mark of its process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)] // a node that ignored one would be wrong
pub enum Unmarked {
    /// Only look.
    Look,
    /// Its data count as complete from now on.
    FromNow,
    /// It has just been started for the first time: its data have always been complete, whoever
    /// has looked since.
    Always,
}

/// What a server says of its data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs)] // whoever asks a node fills in every field
pub struct Mark {
    /// The server's clock, in microseconds since 1970.
    pub now: u64,
    /// For how long its data have been complete, by its clock; `None` without a mark.
    pub complete_for: Option<Duration>,
    /// Whether it has ever given a lock.
    pub is_used: bool,
    /// The terms of the client that was here last, if they were others.
    pub other_terms: Option<String>,
}

/// A node's vote.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)] // an attempt that ignored one would be wrong
pub enum Vote {
    /// The lock is given, under this fencing token of the node's own.
    Granted(FencingToken),
    /// Another has it.
    Busy(Busy),
}

/// What a node tells without being asked: hints, which may be late, repeated or lost.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodeEvent {
    /// This owner gave the name up here.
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
