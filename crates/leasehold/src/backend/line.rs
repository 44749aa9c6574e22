//! The recipe of those who stand in an ordered queue, for stores that have one.
//!
//! Whoever wants a lock creates an entry at the end of the name's queue. The leading entries that
//! can share hold; `leasehold_core::store::line` says which. The others watch the one in front that
//! has to go, and look again when it has. Giving up is removing one's entry.
//!
//! What a store does about it is [`Steps`]: it reads a queue, creates, rewrites and removes an
//! entry under a condition, watches one, and keeps alive what they hang on. All else is here, once:
//! what a lost answer means, who ends an entry that fell silent, how those that hold together come
//! to one fencing token.

use std::{fmt, future::Future, sync::Arc};

use leasehold_core::{Instant, Name, Ttl};
use tokio_util::sync::CancellationToken;

use self::claims::Claims;
pub use self::{
    acquire::{acquire, acquire_all},
    delegate::delegate,
    inspect::{force, inspect, list},
    queue::{Blocker, Entry, Queue, Who, unique},
    release::release,
    renew::{annotate, detach, downgrade, renew},
    wire::Form,
};
use super::{ClientId, Event, Events, Failure, Sent, common::listeners::Listeners};
use crate::{clock::Clock, error::ErrorKind};

mod acquire;
mod attend;
mod claims;
mod delegate;
mod inspect;
mod queue;
mod release;
mod renew;
#[cfg(test)]
mod tests;
mod turn;
mod wire;

/// How often a queue may change between a look at it and what follows from that.
const ROUNDS: usize = 16;

/// What a store with ordered queues can do. Each step is one request, or few; none waits for a
/// lock.
///
/// Its calls run to their end, also when whoever asked is gone, and those of one owner come one
/// after another.
pub trait Steps: fmt::Debug + Send + Sync + Sized + 'static {
    /// What an entry hangs on, and ends with.
    type Bond: Bond;

    /// Whether an entry can be moved to another bond, and so outlive its process.
    const MOVES: bool;

    /// What an entry for `ttl` can hang on. If it has to wait, it is to last only for `waiting`
    /// after its last sign of life, where the store can do that: it may be gone when its turn
    /// comes.
    fn bond(
        &self,
        ttl: Ttl,
        waiting: Option<Ttl>,
    ) -> impl Future<Output = Result<Self::Bond, Failure>> + Send;

    /// Which of these the store keeps for their whole TTL from `since` on, at least. It is asked by
    /// a sign of life that is sent after `since`, if need be.
    fn keep(
        &self,
        bonds: &[Self::Bond],
        since: Instant,
    ) -> impl Future<Output = Result<Vec<bool>, Failure>> + Send;

    /// As [`keep`](Self::keep), for a renewal. It never relies on an earlier keepalive, so that any
    /// renewal, such as that of `doctor`, shows whether keepalives work.
    fn renew(
        &self,
        bonds: &[Self::Bond],
        since: Instant,
    ) -> impl Future<Output = Result<Vec<bool>, Failure>> + Send {
        self.keep(bonds, since)
    }

    /// Nothing is known to hang on it any more. If a request that was never answered could still
    /// create something, the store sees to it that it cannot, or does not stay.
    fn let_go(&self, bond: Self::Bond) -> impl Future<Output = Result<(), Failure>> + Send;

    /// The queues of these names, not older than this call. Where that is dear, entries that only
    /// wait may be unread, unless the queues are wanted `in_full`.
    fn read(
        &self,
        names: &[Name],
        in_full: bool,
    ) -> impl Future<Output = Result<Vec<Queue>, Failure>> + Send;

    /// Creates all of these entries in one step, or none.
    ///
    /// Where an owner's last attempt had no answer, its entry may be there: then that is the one.
    fn enter(
        &self,
        new: &[New<Self::Bond>],
        on: On<'_>,
    ) -> impl Future<Output = Result<Entered, Failure>> + Send;

    /// Rewrites an entry, and hangs it on `bond` where the store [moves](Self::MOVES) them, if it
    /// is unchanged and `source` is too. None if not.
    fn write(
        &self,
        entry: &Entry,
        form: &Form,
        bond: &Self::Bond,
        source: Option<&Entry>,
    ) -> impl Future<Output = Result<Option<Entry>, Failure>> + Send;

    /// Removes an entry.
    fn remove(&self, entry: &Entry) -> impl Future<Output = Result<Removed, Failure>> + Send;

    /// Which of these are there as they were.
    fn check(&self, entries: &[Entry]) -> impl Future<Output = Result<Vec<bool>, Failure>> + Send;

    /// The queue of a name, at least as recent as what this client has written or been told.
    fn find(&self, name: &Name) -> impl Future<Output = Result<Queue, Failure>> + Send;

    /// Returns when what is waited for may have changed; a hint, which may come too often.
    fn watch(&self, name: &Name, blocker: &Blocker) -> impl Future<Output = ()> + Send;

    /// A page of the queues whose names begin with `prefix`, in full; and what to pass for the
    /// next.
    fn list(
        &self,
        prefix: &str,
        after: Option<&str>,
    ) -> impl Future<Output = Result<(Vec<Queue>, Option<String>), Failure>> + Send;
}

/// What entries hang on: a lease, a session.
pub trait Bond: Clone + fmt::Debug + Send + Sync + 'static {
    /// The TTL of an entry that hangs on it and is to have `ttl`.
    fn in_effect(&self, ttl: Ttl) -> Ttl;

    /// Whether an entry with this TTL can hang on it.
    fn serves(&self, ttl: Ttl) -> bool;

    /// Whether it is known to be over, and with it all that hung on it.
    fn is_over(&self) -> bool;
}

/// An entry to be created.
#[derive(Clone, Debug)]
pub struct New<B> {
    pub name: Name,
    pub form: Form,
    pub bond: B,
    /// An earlier attempt to create it had no answer.
    pub again: bool,
}

/// On what condition entries are created.
#[derive(Clone, Copy, Debug)]
pub enum On<'a> {
    /// That the queues are empty.
    Free,
    /// That nobody came since these were read. A store that cannot make that a condition creates
    /// them, and tells who came.
    Since(&'a [Queue]),
    /// None: at the end, whoever is in front.
    Any,
}

/// What came of it.
#[derive(Debug)]
pub enum Entered {
    /// The entries are there, in these queues.
    In(Vec<(Entry, Queue)>),
    /// Nothing was created: these are the queues.
    Out(Vec<Queue>),
    /// Nothing was created: the owner has an entry on an unknown bond, as after a move whose reply
    /// was lost, or another owner has its key. It has to be released.
    #[cfg_attr(
        not(feature = "etcd"),
        allow(dead_code, reason = "only etcd moves entries")
    )]
    Orphaned,
}

/// What came of a removal.
#[derive(Debug)]
pub struct Removed {
    pub was_there: bool,
    /// The head of the queue afterwards, where it comes with the answer.
    pub then: Option<Queue>,
}

/// A store's handle: its steps, and what this client has there.
#[derive(Debug)]
pub struct Line<S: Steps> {
    pub steps: S,
    pub(crate) listeners: Arc<Listeners>,
    pub clock: Clock,
    claims: Claims<S::Bond>,
    /// Ends the tasks.
    pub stop: CancellationToken,
}

impl<S: Steps> Line<S> {
    pub fn new(steps: S, clock: Clock) -> Arc<Self> {
        Arc::new(Self {
            steps,
            listeners: Arc::default(),
            clock,
            claims: Claims::default(),
            stop: CancellationToken::new(),
        })
    }

    pub fn attach(&self, client: &ClientId) -> Events {
        self.listeners.attach(client)
    }

    pub fn notify(&self, event: Event) {
        self.listeners.tell(event);
    }

    /// The queue of one name.
    async fn queue(&self, name: &Name) -> Result<Queue, Failure> {
        let queues = self.steps.read(std::slice::from_ref(name), false).await?;
        Ok(queues.into_iter().next().unwrap_or_default())
    }

    /// Whether the store keeps this one for its whole TTL from `since` on.
    async fn keeps(&self, bond: &S::Bond, since: Instant) -> Result<bool, Failure> {
        let kept = self.steps.keep(std::slice::from_ref(bond), since).await?;
        Ok(kept == [true])
    }
}

/// Runs `work` to its end, also when whoever waits for it no longer does.
async fn to_the_end<T: Send + 'static>(
    work: impl Future<Output = Result<T, Failure>> + Send + 'static,
) -> Result<T, Failure> {
    tokio::spawn(work).await.map_err(|error| {
        if error.is_panic() {
            Failure::new(
                ErrorKind::Protocol,
                Sent::Maybe,
                format!("internal error: {error}"),
            )
            .with_hint("this is a bug in Leasehold: please report it")
        } else {
            Failure::no_answer("the client's runtime has ended")
        }
    })?
}

/// Refuses a feature that needs an entry to outlive its session, where none can.
fn outliving<S: Steps>(feature: &str) -> Result<(), Failure> {
    if S::MOVES {
        return Ok(());
    }
    Err(Failure::unsupported(format!(
        "this store has no {feature}, because its locks end with their session; redis has"
    )))
}

fn changes_too_fast() -> Failure {
    Failure::no_answer("the queue changes faster than it is read")
}
