//! The task that owns one owner's entry: its stages, its messages and its loop.

use std::{future::pending, mem, sync::Arc, time::Duration};

use leasehold_core::{
    Attempt, FencingToken, Instant, Name, Owner, Released, Renewed, Request, Ttl,
};
use tokio::sync::{mpsc, oneshot};

use super::{
    Entry, OrderedQueue, Queue, QueueStore, Session,
    copies::Served,
    queue::Behind,
    registry::Handle,
    update::{Edit, Update},
    waiters::Membership,
    watch::Watch,
};
use crate::{
    backend::{Event, Failure, hedge, register::catch_panic},
    task::spawn_on,
};

/// Serves one message at a time, each to its end. It ends when it has no entry and no message.
pub(super) struct Task<S: QueueStore> {
    pub(super) ordered: Arc<OrderedQueue<S>>,
    pub(super) name: Name,
    pub(super) owner: Owner,
    pub(super) stage: Stage<S::Session>,
    pub(super) handle: Arc<Handle<S>>,
    pub(super) mailbox: mpsc::UnboundedReceiver<Box<Message<S>>>,
    /// Who waits for the attempt that is being served, unless that is part of a multi-lock.
    pub(super) caller: Option<Reply<Attempt>>,
}

/// What the store has of an owner, on a session of type `L`.
pub(super) enum Stage<L> {
    /// Nothing that this client is responsible for.
    Absent,
    /// A request that creates the entry has had no answer.
    Creating(L),
    Waiting(Waiter<L>),
    Held(Holder<L>),
    /// Released, and the minimum hold runs.
    Kept(Entry, L),
    /// The removal is retried until the store confirms it.
    Removing(Removal<L>),
}

pub(super) struct Waiter<L> {
    pub(super) entry: Entry,
    pub(super) session: L,
    /// The TTL and number of the last attempt.
    pub(super) ttl: Ttl,
    pub(super) seq: u32,
    /// When the queue was last read, what blocked the entry then, and the watch on that. Without
    /// it, the next attempt has to find the entry's position.
    pub(super) blocked: Option<(Instant, Behind, Watch)>,
    /// An unanswered claim may have moved the entry to another session, or may still do so.
    pub(super) in_doubt: bool,
    /// Set once later waiters of this client may watch it.
    pub(super) membership: Option<Membership>,
}

pub(super) struct Holder<L> {
    /// As this task last wrote it.
    pub(super) entry: Entry,
    pub(super) session: L,
    pub(super) token: FencingToken,
    /// When this task began to hold, and how long others had held before a hand-over.
    pub(super) since: (Instant, Duration),
    /// Set while the session is sized for a minimum hold: it lasts until then without a keepalive.
    /// A keepalive would restart the whole hold, and a crashed holder would block the next period.
    pub(super) hold_until: Option<Instant>,
    /// A write may still land and move the entry. Only a successful write rules that out.
    pub(super) in_doubt: bool,
    /// While in doubt, the sessions that the entry can end up on, its own first. Empty if unknown.
    pub(super) possible_sessions: Vec<L>,
    /// The session for the rest of the minimum hold, which all attempts of a release share.
    pub(super) keeping: Option<L>,
    pub(super) _watch: Watch,
}

#[derive(Clone)]
pub(super) struct Removal<L> {
    /// `None` if it is unknown whether the entry was created.
    pub(super) entry: Option<Entry>,
    pub(super) session: L,
    pub(super) cause: Cause,
    /// An unanswered move may have left the entry on a longer session.
    pub(super) may_have_moved: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    Released,
    Withdrawn,
    /// The deadline passed. Nobody asked, so an entry that another process took over is spared.
    Expired,
}

pub(super) type Reply<T> = oneshot::Sender<Result<T, Failure>>;

/// The requests of callers, with the time of the call, and the hints of watches.
pub(super) enum Message<S: QueueStore> {
    Acquire(Request, Instant, Reply<Attempt>),
    Update(Update, Reply<Renewed>),
    Release(Option<Duration>, Reply<Released>),
    /// Hands the task to a transaction over several entries, which spawns it again.
    Lend(Reply<Task<S>>),
    /// The queue may have changed in front of a waiter. It comes along if it was just read.
    Changed(Option<Queue>),
    /// The holder's entry with this create revision is gone.
    Deleted(i64),
    Deadline,
}

impl<L> Stage<L> {
    pub(super) const fn session(&self) -> Option<&L> {
        match self {
            Self::Absent => None,
            Self::Creating(session)
            | Self::Waiting(Waiter { session, .. })
            | Self::Held(Holder { session, .. })
            | Self::Kept(_, session)
            | Self::Removing(Removal { session, .. }) => Some(session),
        }
    }

    pub(super) const fn entry(&self) -> Option<&Entry> {
        match self {
            Self::Absent | Self::Creating(_) => None,
            Self::Waiting(Waiter { entry, .. })
            | Self::Held(Holder { entry, .. })
            | Self::Kept(entry, _) => Some(entry),
            Self::Removing(removal) => removal.entry.as_ref(),
        }
    }
}

impl<L: Session> Waiter<L> {
    /// Whether the entry is known to stay on a session that is long enough for `ttl`.
    pub(super) fn serves(&self, ttl: Ttl) -> bool {
        !self.in_doubt && self.session.serves(ttl)
    }
}

impl<L> Holder<L> {
    /// The time since the original grant.
    pub(super) fn held_for(&self, now: Instant) -> Duration {
        (now - self.since.0).saturating_add(self.since.1)
    }
}

impl<S: QueueStore> Task<S> {
    pub(super) fn spawn(self) {
        spawn_on(&self.ordered.runtime.clone(), self.run());
    }

    async fn run(mut self) {
        let mut served = Served::default();
        let mut received = None;
        while let Some(message) = self.next(received.take()).await {
            let Some(message) = served.answer_copy(*message) else {
                continue;
            };
            // A request whose caller has gone is not begun, except for a first release.
            match message {
                Message::Acquire(.., reply) if reply.is_closed() => {}
                Message::Update(_, reply) if reply.is_closed() => {}
                Message::Release(_, reply)
                    if reply.is_closed() && matches!(self.stage, Stage::Removing(_)) => {}
                Message::Acquire(request, sent, reply) => {
                    self.caller = Some(reply);
                    let result = catch_panic(self.acquire(&request, sent)).await;
                    match self.caller.take() {
                        Some(reply) => drop(reply.send(result.unwrap_or_else(Err))),
                        None => received = Box::pin(self.answer_withdrawal()).await,
                    }
                }
                Message::Update(update, mut reply) => {
                    let _permit = match &update.permits {
                        Some(permits) => tokio::select! { biased;
                            () = reply.closed() => continue,
                            permit = permits.acquire() => Some(permit),
                        },
                        None => None,
                    };
                    let result = catch_panic(self.update(&update)).await.unwrap_or_else(Err);
                    let is_answered = result.is_ok() && update.edit == Edit::None;
                    if reply.send(result).is_ok() && is_answered {
                        served = Served::renewal(update.renewal.ttl, self.mailbox.len());
                    }
                }
                Message::Release(min_hold, reply) => {
                    let result = catch_panic(self.release(min_hold))
                        .await
                        .unwrap_or_else(Err);
                    served = Served::release(min_hold, &result, self.mailbox.len());
                    let _ = reply.send(result);
                }
                Message::Lend(reply) => match reply.send(Ok(self)) {
                    Err(Ok(task)) => self = task,
                    _ => return,
                },
                Message::Changed(queue) => Box::pin(self.on_change(queue)).await,
                Message::Deleted(created) => {
                    if matches!(&self.stage, Stage::Held(it) if it.entry.created == created) {
                        self.forget();
                        let owner = self.owner.clone();
                        self.ordered.notify(Event::Revoked { owner });
                    }
                }
                Message::Deadline => Box::pin(self.on_deadline()).await,
            }
        }
    }

    /// A caller that has timed out cannot know that its attempt has sent nothing, so it withdraws.
    /// That needs no request. Returns the next message if it is another.
    async fn answer_withdrawal(&mut self) -> Option<Box<Message<S>>> {
        let message = self
            .ordered
            .clock
            .within(hedge::CLEANUP, self.mailbox.recv());
        match *message.await?? {
            Message::Release(_, reply) => {
                let _ = reply.send(Ok(Released::NotOurs));
                None
            }
            other => Some(Box::new(other)),
        }
    }

    async fn next(&mut self, received: Option<Box<Message<S>>>) -> Option<Box<Message<S>>> {
        if received.is_some() {
            return received;
        }
        let (ordered, is_idle) = (&self.ordered, || self.mailbox.is_empty());
        if matches!(self.stage, Stage::Absent) && ordered.registry.remove_if(self, is_idle) {
            return None;
        }
        let has_deadline = !matches!(self.stage, Stage::Absent | Stage::Creating(_));
        let deadline = self.handle.shared().deadline;
        let timer = async {
            if has_deadline {
                ordered.clock.sleep_until(deadline).await
            } else {
                pending().await
            }
        };
        tokio::select! { biased;
            message = self.mailbox.recv() => message,
            () = ordered.stop.cancelled() => None,
            () = timer => Some(Box::new(Message::Deadline)),
        }
    }

    /// Moves to `stage`, which lasts until `deadline`.
    pub(super) fn set(&mut self, stage: Stage<S::Session>, deadline: Instant) {
        self.stage = stage;
        self.handle.shared().deadline = deadline;
        self.publish();
    }

    /// Ends this client's responsibility for the entry.
    pub(super) fn forget(&mut self) {
        if self.stage.session().is_some() {
            self.set(Stage::Absent, Instant::ORIGIN);
            let gone = mem::take(&mut self.handle.shared().gone);
            gone.cancel();
        }
    }

    /// Postpones the deadline to at least `span` from now.
    pub(super) fn prolong(&self, span: Duration) {
        let mut shared = self.handle.shared();
        shared.deadline = shared.deadline.max(self.ordered.clock.now().after(span));
    }

    /// Suspends batched renewals: one that overtook the write could be undone by it.
    pub(super) fn begin_write(&mut self) {
        if let Stage::Held(holder) = &mut self.stage {
            holder.in_doubt = true;
            holder.possible_sessions.clear();
            self.publish();
        }
    }

    pub(super) fn publish(&self) {
        let mut shared = self.handle.shared();
        shared.session = self.stage.session().map(Session::id);
        shared.renewable = match &self.stage {
            Stage::Held(it) if !it.in_doubt && it.hold_until.is_none() => {
                Some((it.token, it.entry.clone(), it.session.clone()))
            }
            _ => None,
        };
    }
}

impl<S: QueueStore> Drop for Task<S> {
    fn drop(&mut self) {
        self.ordered.registry.remove_if(self, || true);
    }
}
