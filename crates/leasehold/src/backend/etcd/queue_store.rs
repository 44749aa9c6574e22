//! The operations of an ordered queue, as transactions of etcd.

use std::{sync::Arc, time::Duration};

use leasehold_core::{Instant, Name, Ttl};

use super::{
    batch::Batcher,
    inspect,
    keys::{Prefix, Span},
    leases::{EntryLeases, Leases},
    read,
    retry::{CallError, Reply},
    store::{
        created_at, delete, first, get, nothing_before, put, range_of, revision, single, unchanged,
        whole,
    },
    transport::Transport,
    watch::{WatchEvent, Watcher},
    wire::{RangeResponse, TxnRequest},
};
use crate::{
    backend::{
        CallContext, Cursor, Failure,
        ordered_queue::{
            Blocker, Entered, Entry, EntryValue, New, On, Queue, QueueStore, Removed, Who,
        },
    },
    clock::Clock,
};

/// How soon it is looked again where a watch is refused.
const AGAIN: Duration = Duration::from_secs(1);

/// How many entries are compared in one transaction.
const BATCH: usize = 100;

/// The keys of an etcd.
#[derive(Debug)]
pub struct Keys<T> {
    pub(super) store: Arc<T>,
    pub(super) prefix: Prefix,
    pub(super) batcher: Arc<Batcher<T>>,
    pub(super) leases: Leases,
    pub(super) watcher: Watcher,
    pub(super) clock: Clock,
    pub(super) call_timeout: Duration,
}

impl<T: Transport> QueueStore for Keys<T> {
    type Session = EntryLeases;

    const MOVES: bool = true;

    fn prefix_for(&self, _: &Name) -> &str {
        self.prefix.as_str()
    }

    fn term(&self) -> u64 {
        self.store.term()
    }

    async fn session(
        &self,
        cx: &CallContext,
        ttl: Ttl,
        waiting: Option<Ttl>,
    ) -> Result<EntryLeases, Failure> {
        let Self { store, clock, .. } = self;
        self.leases.obtain(cx, &**store, clock, ttl, waiting).await
    }

    async fn session_for_acquire(
        &self,
        cx: &CallContext,
        ttl: Ttl,
        waiting: Option<Ttl>,
        abandoned: impl Future<Output = ()> + Send,
    ) -> Result<EntryLeases, Failure> {
        let store = &*self.store;
        let clock = &self.clock;
        let give_up = async {
            clock.within(self.call_timeout, abandoned).await;
        };
        let pair = (self.leases).obtain_within_limit(cx, store, clock, ttl, waiting, give_up);
        pair.await
    }

    fn spare_session(&self, ttl: Ttl, span: Duration) -> Option<EntryLeases> {
        let lease = self.leases.reuse(&self.clock, ttl, span)?;
        Some(EntryLeases::new(lease, None))
    }

    async fn keep(
        &self,
        cx: &CallContext,
        sessions: &[EntryLeases],
        since: Instant,
    ) -> Result<Vec<bool>, Failure> {
        let Self { store, clock, .. } = self;
        self.leases
            .keep(cx, &**store, clock, sessions, Some(since))
            .await
    }

    async fn renew(
        &self,
        cx: &CallContext,
        sessions: &[EntryLeases],
        _: Instant,
    ) -> Result<Vec<bool>, Failure> {
        let Self { store, clock, .. } = self;
        self.leases.keep(cx, &**store, clock, sessions, None).await
    }

    async fn retire(&self, cx: &CallContext, session: EntryLeases) -> Result<(), Failure> {
        for lease in session.leases_to_retire() {
            self.leases.retire(cx, &*self.store, lease.clone()).await?;
        }
        Ok(())
    }

    async fn read(
        &self,
        cx: &CallContext,
        names: &[Name],
        in_full: bool,
    ) -> Result<Vec<Queue>, Failure> {
        let names: Vec<&str> = names.iter().map(Name::as_str).collect();
        let mut queues = inspect::read_queues(cx, self, &names, inspect::LATEST).await?;
        if in_full {
            inspect::add_remaining_times(cx, self, &mut queues).await?;
        }
        Ok(queues)
    }

    async fn enter(
        &self,
        cx: &CallContext,
        new: &[New<EntryLeases>],
        on: On<'_>,
    ) -> Result<Entered, Failure> {
        self.create_entries(cx, new, on).await
    }

    async fn write(
        &self,
        cx: &CallContext,
        entry: &Entry,
        value: &EntryValue,
        session: Option<&EntryLeases>,
        source: Option<&Entry>,
    ) -> Result<Option<Entry>, Failure> {
        let lease = session.map_or(entry.session, |it| it.lease().id());
        let same = |entry: &Entry| unchanged(entry.key.as_bytes(), entry.version);
        let txn = TxnRequest {
            compare: [entry].into_iter().chain(source).map(same).collect(),
            success: vec![put(entry.key.as_bytes(), value.write(), lease)],
            failure: Vec::new(),
        };
        let answer = match self.store.txn(cx, &txn).await {
            Err(CallError::LeaseGone) => {
                session.inspect(|it| it.lease().end());
                return Ok(None);
            }
            answer => answer?.value,
        };
        let version = revision(answer.header.as_ref())?;
        Ok(answer.succeeded.then(|| Entry {
            mode: value.mode,
            version,
            session: lease,
            who: Who::Ours(value.clone()),
            left: None,
            ..entry.clone()
        }))
    }

    async fn move_if_first(
        &self,
        cx: &CallContext,
        name: &Name,
        entry: &Entry,
        value: &EntryValue,
        session: &EntryLeases,
    ) -> Result<(Queue, bool), Failure> {
        let key = entry.key.as_bytes();
        let span = self.prefix.queue(name.as_str());
        let txn = TxnRequest {
            compare: vec![
                unchanged(key, entry.version),
                nothing_before(&span, entry.created),
            ],
            success: vec![
                put(key, value.write(), session.lease().id()),
                get(single(key)),
            ],
            failure: vec![get(whole(span))],
        };
        let answer = match self.store.txn(cx, &txn).await {
            Err(CallError::LeaseGone) => {
                session.lease().end();
                return Ok((self.find(cx, name, entry).await?, false));
            }
            answer => answer?,
        };
        let was_repeated = answer.repeated;
        let answer = answer.value;
        let range = range_of(&answer.responses, usize::from(answer.succeeded))?;
        Ok((
            self.queue(name, revision(answer.header.as_ref())?, range),
            was_repeated,
        ))
    }

    async fn remove(
        &self,
        cx: &CallContext,
        entry: &Entry,
        if_unchanged: bool,
        wants_head: bool,
    ) -> Result<Removed, Failure> {
        let key = entry.key.as_bytes();
        let prefix = &self.prefix;
        let name = prefix.split(key).map_or("", |(name, _)| name);
        // Reading who is next pays only under contention: if this entry had to wait itself.
        let waited = wants_head && entry.value().is_some_and(|value| value.since.is_none());
        let next = waited.then(|| get(first(prefix.queue(name), 1)));
        let compare = if if_unchanged {
            unchanged(key, entry.version)
        } else {
            created_at(key, entry.created)
        };
        let txn = TxnRequest {
            compare: vec![compare],
            success: [delete(key)].into_iter().chain(next).collect(),
            failure: Vec::new(),
        };
        let sent = self.clock.now();
        let Reply {
            value,
            repeated,
            first,
        } = self.batcher.txn(cx, name, &txn).await?;
        let mut was_there = value.succeeded;
        // The first try may have removed it, or somebody else before.
        if repeated && !value.succeeded && !if_unchanged {
            let unknown = || Failure::no_answer("the first try of a deletion had no reply");
            // A release is retried only within its TTL, and needs that retry if no reply comes.
            let ttl = entry.value().map_or(Duration::ZERO, |it| it.ttl.get());
            let limit = sent.after(ttl / 5 * 4) - self.clock.now();
            let reply = self
                .clock
                .within(limit, first.ok_or_else(unknown)?.succeeded());
            was_there = reply.await.flatten().ok_or_else(unknown)?;
        }
        let mut then = None;
        if value.succeeded && waited {
            let now = revision(value.header.as_ref())?;
            let kvs = range_of(&value.responses, 1)?.kvs.clone();
            then = Some(read::queue(prefix, name, now, kvs));
        }
        Ok(Removed { was_there, then })
    }

    async fn check(&self, cx: &CallContext, entries: &[Entry]) -> Result<Vec<bool>, Failure> {
        let mut there = Vec::with_capacity(entries.len());
        for entries in entries.chunks(BATCH) {
            let same = |entry: &Entry| unchanged(entry.key.as_bytes(), entry.version);
            let txn = TxnRequest {
                compare: entries.iter().map(same).collect(),
                success: Vec::new(),
                failure: entries
                    .iter()
                    .map(|it| get(single(it.key.as_bytes())))
                    .collect(),
            };
            let answer = self.store.txn(cx, &txn).await?.value;
            for (at, entry) in entries.iter().enumerate() {
                let is_same = answer.succeeded || {
                    let kv = range_of(&answer.responses, at)?.kvs.first();
                    kv.is_some_and(|kv| kv.modified == entry.version)
                };
                there.push(is_same);
            }
        }
        Ok(there)
    }

    async fn find(&self, cx: &CallContext, name: &Name, _: &Entry) -> Result<Queue, Failure> {
        let queues = self.read(cx, std::slice::from_ref(name), false).await?;
        Ok(queues.into_iter().next().unwrap_or_default())
    }

    /// The watch begins now: one from a past revision is served from a loop that runs every 100 ms.
    /// So it is looked what happened before it stood.
    async fn watch(&self, name: &Name, blocker: &Blocker) {
        let span = match &blocker.entries[..] {
            [entry] => Span::of(entry.key.as_bytes()),
            _ => self.prefix.queue(name.as_str()),
        };
        let puts = blocker.writes && blocker.entries.len() == 1;
        let mut events = self.watcher.watch(span.clone(), puts);
        loop {
            match events.next().await {
                WatchEvent::Began(now) if now > blocker.revision => {}
                WatchEvent::Began(_) => continue,
                WatchEvent::Changed => return,
                WatchEvent::Ended => {
                    self.clock.sleep_until(self.clock.now().after(AGAIN)).await;
                    events = self.watcher.watch(span.clone(), puts);
                }
            }
            let there = self.check(CallContext::NORMAL, &blocker.entries).await;
            if !there.is_ok_and(|there| there.into_iter().all(|there| there)) {
                return;
            }
        }
    }

    fn can_watch(&self) -> bool {
        self.watcher.is_accepted()
    }

    async fn scan(
        &self,
        cx: &CallContext,
        prefix: &str,
        cursor: Option<&Cursor>,
    ) -> Result<(Vec<Queue>, Option<Cursor>), Failure> {
        let (queues, next) = inspect::list(cx, self, prefix, Cursor::text(cursor)?).await?;
        Ok((queues, next.map(Cursor::new)))
    }
}

impl<T> Keys<T> {
    pub(super) fn empty(&self, name: &Name) -> Queue {
        self.queue(name, 0, &RangeResponse::default())
    }

    pub(super) fn queue(&self, name: &Name, revision: i64, range: &RangeResponse) -> Queue {
        read::queue(&self.prefix, name.as_str(), revision, range.kvs.clone())
    }
}
