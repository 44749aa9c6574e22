//! The queue algorithm of etcd and ZooKeeper.
//!
//! A contender appends an entry to the name's queue. The leading compatible entries hold the lock
//! (`leasehold_core::store::ordered_queue`). Each of the others watches the entry that blocks it.
//!
//! A store implements [`QueueStore`]. In a client, one task owns each entry and makes all of its writes,
//! so a cancelled caller cannot interrupt or overlap one. Start with `task.rs`.

use std::{fmt, future::Future, sync::Arc, time::Duration};

use leasehold_core::{Instant, Name, Owner, Ttl};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

pub use self::{
    acquire::{acquire, acquire_all},
    delegate::delegate,
    inspect::{force_release, inspect, scan},
    queue::{Blocker, Entry, Queue, Who, unique},
    release::release,
    renew::{annotate, detach, downgrade, renew},
    wire::EntryValue,
};
use self::{registry::Registry, waiters::Waiters};
use super::{
    Attachment, BoxFuture, CallContext, ClientHandle, Cursor, Event, Failure,
    common::clients::{activity::Activity, listeners::Listeners},
};
use crate::clock::Clock;

mod acquire;
mod claim;
mod cleanups;
mod copies;
mod delegate;
mod inspect;
mod queue;
mod registry;
mod release;
mod renew;
mod task;
mod turn;
mod update;
mod waiters;
mod watch;
mod wire;

/// How often a queue may change between a look at it and what follows from that.
const ROUNDS: usize = 16;

/// What a store with ordered queues can do. Each step is one request, or few; none waits for a
/// lock.
///
/// Its calls run to their end, also when whoever asked is gone, and those of one owner come one
/// after another.
pub trait QueueStore: fmt::Debug + Send + Sync + Sized + 'static {
    /// What an entry is attached to, and ends with.
    type Session: Session;

    /// Whether an entry can be moved to another session, and so outlive its process.
    const MOVES: bool;

    /// The prefix of the store's keys, as far as `name` could repeat it.
    fn prefix_for<'a>(&'a self, name: &'a Name) -> &'a str;

    /// Rises whenever the store restarts the timeouts of all sessions.
    fn term(&self) -> u64 {
        0
    }

    /// A session for an entry with `ttl`. If the entry has to wait, the session lasts only
    /// `waiting` after its last keepalive, where the store can do that.
    fn session(
        &self,
        cx: &CallContext,
        ttl: Ttl,
        waiting: Option<Ttl>,
    ) -> impl Future<Output = Result<Self::Session, Failure>> + Send;

    /// As [`session`](Self::session), for a caller that has no lock to lose. A store may queue its
    /// requests, and fail once `abandoned` has completed.
    fn session_for_acquire(
        &self,
        cx: &CallContext,
        ttl: Ttl,
        waiting: Option<Ttl>,
        _abandoned: impl Future<Output = ()> + Send,
    ) -> impl Future<Output = Result<Self::Session, Failure>> + Send {
        self.session(cx, ttl, waiting)
    }

    /// An unused session for `ttl` that lasts for at least `span`, if that takes no request.
    fn spare_session(&self, _ttl: Ttl, _span: Duration) -> Option<Self::Session> {
        None
    }

    /// Which of these last for their whole TTL from `since` on. Sends a keepalive if necessary.
    fn keep(
        &self,
        cx: &CallContext,
        sessions: &[Self::Session],
        since: Instant,
    ) -> impl Future<Output = Result<Vec<bool>, Failure>> + Send;

    /// As [`keep`](Self::keep), for a renewal. It never relies on an earlier keepalive, so that any
    /// renewal, such as that of `doctor`, shows whether keepalives work.
    fn renew(
        &self,
        cx: &CallContext,
        sessions: &[Self::Session],
        since: Instant,
    ) -> impl Future<Output = Result<Vec<bool>, Failure>> + Send {
        self.keep(cx, sessions, since)
    }

    /// Gives back a session without a known entry. The store ensures that an unanswered request
    /// leaves no entry on it.
    fn retire(
        &self,
        cx: &CallContext,
        session: Self::Session,
    ) -> impl Future<Output = Result<(), Failure>> + Send;

    /// The queues of these names, not older than this call. Where that is dear, waiters and some of
    /// many holders may be unread, unless the queues are wanted `in_full`.
    fn read(
        &self,
        cx: &CallContext,
        names: &[Name],
        in_full: bool,
    ) -> impl Future<Output = Result<Vec<Queue>, Failure>> + Send;

    /// Reads an entry that [`read`](Self::read) has left unread; `None` if it is gone.
    fn load(
        &self,
        _: &CallContext,
        entry: &Entry,
    ) -> impl Future<Output = Result<Option<Entry>, Failure>> + Send {
        async { Ok(Some(entry.clone())) }
    }

    /// Creates all of these entries in one step, or none.
    ///
    /// Where an owner's last attempt had no answer, its entry may be there: then that is the one.
    fn enter(
        &self,
        cx: &CallContext,
        new: &[New<Self::Session>],
        on: On<'_>,
    ) -> impl Future<Output = Result<Entered, Failure>> + Send;

    /// Rewrites an entry if it and `source` are unchanged, and attaches it to `session` where the
    /// store [moves](Self::MOVES) entries. Without one it stays on its own. `None` if a comparison
    /// failed, perhaps because an earlier try of this very write succeeded.
    fn write(
        &self,
        cx: &CallContext,
        entry: &Entry,
        value: &EntryValue,
        session: Option<&Self::Session>,
        source: Option<&Entry>,
    ) -> impl Future<Output = Result<Option<Entry>, Failure>> + Send;

    /// Writes `value` on `session`, if the entry is unchanged and first in its queue. Returns the
    /// queue afterwards, at least up to the entry, and whether a copy of the request may still land.
    /// Where entries cannot move, it only reads.
    fn move_if_first(
        &self,
        cx: &CallContext,
        name: &Name,
        entry: &Entry,
        _form: &EntryValue,
        _session: &Self::Session,
    ) -> impl Future<Output = Result<(Queue, bool), Failure>> + Send {
        async { Ok((self.find(cx, name, entry).await?, false)) }
    }

    /// Removes an entry, but no later one with its key. With `if_unchanged` it also compares the
    /// version, where another process could have taken the entry over. Only if it `wants_head` may
    /// it read the queue.
    fn remove(
        &self,
        cx: &CallContext,
        entry: &Entry,
        if_unchanged: bool,
        wants_head: bool,
    ) -> impl Future<Output = Result<Removed, Failure>> + Send;

    /// Which of these are there as they were.
    fn check(
        &self,
        cx: &CallContext,
        entries: &[Entry],
    ) -> impl Future<Output = Result<Vec<bool>, Failure>> + Send;

    /// The queue of the waiter `own`, at least as recent as what this client has written or been
    /// told.
    fn find(
        &self,
        cx: &CallContext,
        name: &Name,
        own: &Entry,
    ) -> impl Future<Output = Result<Queue, Failure>> + Send;

    /// Returns when what is waited for may have changed; a hint, which may come too often.
    fn watch(&self, name: &Name, blocker: &Blocker) -> impl Future<Output = ()> + Send;

    /// Whether [`watch`](Self::watch) reports a change at once. A store may refuse watches.
    fn can_watch(&self) -> bool {
        true
    }

    /// One step of a [scan](super::Backend::scan): some of the queues whose names begin with
    /// `prefix`, in full, and where the scan continues.
    fn scan(
        &self,
        cx: &CallContext,
        prefix: &str,
        cursor: Option<&Cursor>,
    ) -> impl Future<Output = Result<(Vec<Queue>, Option<Cursor>), Failure>> + Send;
}

/// What keeps entries alive: an etcd lease or a ZooKeeper session.
pub trait Session: Clone + fmt::Debug + Send + Sync + 'static {
    /// As in [`Entry::session`].
    fn id(&self) -> i64;

    /// The effective TTL of an entry that asks for `ttl`.
    fn in_effect(&self, ttl: Ttl) -> Ttl;

    /// Whether it is long enough for this TTL.
    fn serves(&self, ttl: Ttl) -> bool;

    /// Whether it may have ended, and its entries with it.
    fn is_over(&self) -> bool;
}

/// An entry to be created.
#[derive(Clone, Debug)]
pub struct New<B> {
    pub name: Name,
    pub value: EntryValue,
    pub session: B,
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
    /// None, for one entry that is expected to wait. The queue is not read, so the one in the answer
    /// says nothing about its turn.
    Tail,
}

/// What came of it.
#[derive(Debug)]
pub enum Entered {
    /// The entries are there, in these queues.
    In(Vec<(Entry, Queue)>),
    /// Nothing was created: these are the queues.
    Out(Vec<Queue>),
    /// The owner has an entry on an unexpected session, as after a move whose reply was lost,
    /// or another owner has its key. It has to be released.
    Orphaned,
}

/// What came of a removal.
#[derive(Debug)]
pub struct Removed {
    pub was_there: bool,
    /// The head of the queue afterwards, where it comes with the answer.
    pub then: Option<Queue>,
}

/// A store's handle: its queue operations, and what this client has there.
#[derive(Debug)]
pub struct OrderedQueue<S: QueueStore> {
    pub store: S,
    pub(crate) listeners: Arc<Listeners>,
    pub clock: Clock,
    activity: Activity,
    cleanups: cleanups::CleanupBudget,
    registry: Registry<S>,
    waiters: Waiters,
    /// Runs the tasks: a caller's runtime may be blocked, or end.
    runtime: Handle,
    /// Ends the tasks.
    pub stop: CancellationToken,
}

impl<S: QueueStore> OrderedQueue<S> {
    pub(super) fn new(store: S, clock: Clock, activity: Activity) -> Arc<Self> {
        Arc::new(Self {
            store,
            activity,
            listeners: Arc::default(),
            clock,
            cleanups: cleanups::CleanupBudget::default(),
            registry: Registry::default(),
            waiters: Waiters::default(),
            runtime: Handle::current(),
            stop: CancellationToken::new(),
        })
    }

    pub fn attach(&self, client: ClientHandle) -> Attachment {
        let events = self.listeners.attach(client.id());
        self.activity
            .attach(client, events)
            .with_clock(self.clock.clone())
    }

    /// Boxes a call of the store, as [`Backend`](super::Backend) returns it.
    pub fn track<'a, F: Future + Send + 'a>(
        &'a self,
        call: impl FnOnce() -> F + Send + 'a,
    ) -> BoxFuture<'a, F::Output> {
        self.activity.track(call)
    }

    /// Warns of a name that repeats the prefix.
    fn check_name(&self, name: &Name) {
        let prefix = self.store.prefix_for(name);
        self.activity
            .acknowledged()
            .check_name(prefix, name.as_str());
    }

    pub fn notify(&self, event: Event) {
        self.listeners.tell(event);
    }

    /// The queue of one name.
    async fn queue(&self, cx: &CallContext, name: &Name) -> Result<Queue, Failure> {
        let queues = self
            .store
            .read(cx, std::slice::from_ref(name), false)
            .await?;
        Ok(queues.into_iter().next().unwrap_or_default())
    }

    /// The same, in which the entry of `owner` is read.
    async fn queue_of(
        &self,
        cx: &CallContext,
        name: &Name,
        owner: &Owner,
    ) -> Result<Queue, Failure> {
        let mut queue = self.queue(cx, name).await?;
        let is_needed = |it: &Entry| it.who == Who::Unread && it.is_of(owner);
        if let Some(at) = queue.entries.iter().rposition(is_needed) {
            match self.store.load(cx, &queue.entries[at]).await? {
                Some(entry) => queue.entries[at] = entry,
                None => drop(queue.entries.remove(at)),
            }
        }
        Ok(queue)
    }

    /// The current state of `entry`; `None` if its key is gone or was created anew.
    async fn reread(
        &self,
        cx: &CallContext,
        name: &Name,
        entry: &Entry,
    ) -> Result<Option<Entry>, Failure> {
        let mut queue = self.queue(cx, name).await?;
        match queue.place(entry).map(|at| queue.entries.swap_remove(at)) {
            Some(current) if current.who == Who::Unread => self.store.load(cx, &current).await,
            current => Ok(current),
        }
    }

    /// Whether the store keeps this one for its whole TTL from `since` on.
    async fn keeps(
        &self,
        cx: &CallContext,
        session: &S::Session,
        since: Instant,
    ) -> Result<bool, Failure> {
        let kept = self
            .store
            .keep(cx, std::slice::from_ref(session), since)
            .await?;
        Ok(kept == [true])
    }
}

/// Refuses a feature that needs an entry to outlive its session, where none can.
fn outliving<S: QueueStore>(feature: &str) -> Result<(), Failure> {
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

fn runtime_ended() -> Failure {
    Failure::no_answer("the client's runtime has ended")
}
