//! The transactions that create a caller's entries.

use leasehold_core::Name;

use super::{
    leases::{EntryLeases, Lease},
    queue_store::Keys,
    retry::CallError,
    store::{
        created_at, get, nested, nothing_after, put, range_of, revision, single, txn_of, whole,
    },
    transport::Transport,
    wire::{RangeRequest, TxnRequest, TxnResponse},
};
use crate::backend::{
    CallContext, Failure, Sent,
    ordered_queue::{Entered, Entry, EntryValue, New, On, Queue, QueueStore, Who, unique},
};

/// What servers take in one transaction by default: comparisons, and operations of each branch.
const LIMIT: usize = 128;

impl<T: Transport> Keys<T> {
    /// One transaction creates all, on condition that nobody is there, or came since.
    pub(super) async fn create_entries(
        &self,
        cx: &CallContext,
        new: &[New<EntryLeases>],
        on: On<'_>,
    ) -> Result<Entered, Failure> {
        if new.len() >= LIMIT {
            return Err(Failure::unsupported(
                "etcd acquires at most 127 locks atomically; redis has no such limit",
            ));
        }
        if matches!(on, On::Since(seen) if is_key_taken(seen, new)) {
            return Ok(Entered::Orphaned);
        }
        let answer = self.submit(cx, new, &self.entry_into(new, on)).await?;
        let now = revision(answer.header.as_ref())?;
        let names: Vec<Name> = new.iter().map(|new| new.name.clone()).collect();
        let mut queues = self.queues_after(new, &names, on, &answer, now)?;
        if matches!(on, On::Any | On::Tail) && is_key_taken(&queues, new) {
            return Ok(Entered::Orphaned);
        }
        let has_ended =
            |(queue, new): (&Queue, &New<EntryLeases>)| queue.is_kept_by(&new.value.owner);
        if matches!(on, On::Free) && queues.iter().zip(new).any(has_ended) {
            return Ok(Entered::Out(queues));
        }
        // The condition also covers the names below, which may be busy for ever.
        if let On::Since(seen) = on
            && !queues.iter().zip(seen).any(has_newcomer)
        {
            queues = Box::pin(self.append(cx, new, &names)).await?;
        }
        let own = |(queue, new): (&Queue, &New<EntryLeases>)| {
            let mut entries = queue.entries.iter();
            entries.find(|entry| entry.is_of(&new.value.owner)).cloned()
        };
        let own: Option<Vec<Entry>> = queues.iter().zip(new).map(own).collect();
        for (own, new) in own.iter().flatten().zip(new) {
            match new.session.settle(own.session) {
                Ok(None) => {}
                Ok(Some(other)) => {
                    let left = self.leases.retire(cx, &*self.store, other).await;
                    left.map_err(Failure::maybe_sent)?;
                }
                Err(()) => return Ok(Entered::Orphaned),
            }
        }
        Ok(match own {
            Some(own) => Entered::In(own.into_iter().zip(queues).collect()),
            None => Entered::Out(queues),
        })
    }

    /// Sends a transaction that may create these entries.
    async fn submit(
        &self,
        cx: &CallContext,
        new: &[New<EntryLeases>],
        txn: &TxnRequest,
    ) -> Result<TxnResponse, Failure> {
        let answer = match new {
            [one] => self.batcher.txn(cx, one.name.as_str(), txn).await,
            _ => self.store.txn(cx, txn).await,
        };
        let is_unclear = match &answer {
            Ok(answer) => answer.repeated,
            Err(CallError::Failed(failure)) => failure.sent() == Sent::Maybe,
            Err(_) => false,
        };
        if is_unclear {
            leases(new).for_each(Lease::taint);
        }
        match answer {
            Err(CallError::LeaseGone) => {
                leases(new).for_each(Lease::end);
                Err(Failure::unavailable("the lease has expired"))
            }
            answer => Ok(answer?.value),
        }
    }

    /// Creates the entries whoever is in front, and reads their queues.
    async fn append(
        &self,
        cx: &CallContext,
        new: &[New<EntryLeases>],
        names: &[Name],
    ) -> Result<Vec<Queue>, Failure> {
        let mut txn = TxnRequest::default();
        for new in new {
            let key = self.prefix.entry(&new.name, &new.value.owner);
            let value = self.holding(&new.value).write();
            txn.compare.push(created_at(&key, 0));
            txn.success.push(put(&key, value, new.session.whole.id()));
        }
        self.submit(cx, new, &txn).await?;
        let queues = self
            .read(cx, names, false)
            .await
            .map_err(Failure::maybe_sent)?;
        let is_in = |(queue, new): (&Queue, &New<EntryLeases>)| {
            queue.entries.iter().any(|it| it.is_of(&new.value.owner))
        };
        if !queues.iter().zip(new).all(is_in) {
            return Err(Failure::no_answer("the new entry was deleted"));
        }
        Ok(queues)
    }

    fn entry_into(&self, new: &[New<EntryLeases>], on: On<'_>) -> TxnRequest {
        let prefix = &self.prefix;
        let mut txn = TxnRequest::default();
        for (at, new) in new.iter().enumerate() {
            let span = prefix.queue(new.name.as_str());
            let key = prefix.entry(&new.name, &new.value.owner);
            let enqueue = |read: RangeRequest| TxnRequest {
                compare: vec![created_at(&key, 0)],
                success: vec![
                    put(&key, new.value.write(), new.session.waiting().id()),
                    get(read.clone()),
                ],
                failure: vec![get(read)],
            };
            let (seen, otherwise) = match on {
                On::Tail => return enqueue(single(&key)),
                On::Any => (0, nested(enqueue(whole(span.clone())))),
                On::Free => (0, get(whole(span.clone()))),
                On::Since(queues) => (queues[at].revision, get(whole(span.clone()))),
            };
            txn.compare.push(nothing_after(&span, seen));
            txn.success.push(put(
                &key,
                self.holding(&new.value).write(),
                new.session.whole.id(),
            ));
            txn.failure.push(otherwise);
        }
        txn
    }

    /// The queues as they are after a transaction of [`entry_into`](Self::entry_into).
    fn queues_after(
        &self,
        new: &[New<EntryLeases>],
        names: &[Name],
        on: On<'_>,
        answer: &TxnResponse,
        now: i64,
    ) -> Result<Vec<Queue>, Failure> {
        if answer.succeeded && !matches!(on, On::Tail) {
            let mut queues = match on {
                On::Since(seen) => seen.to_vec(),
                _ => names.iter().map(|name| self.empty(name)).collect(),
            };
            for (queue, new) in queues.iter_mut().zip(new) {
                queue.revision = now;
                queue.entries.push(self.created(new, now));
            }
            return Ok(queues);
        }
        let inner = match on {
            On::Free | On::Since(_) => return self.queues(names, answer),
            On::Any => txn_of(&answer.responses, 0)?,
            On::Tail => answer,
        };
        let range = range_of(&inner.responses, usize::from(inner.succeeded))?;
        Ok(vec![self.queue(&names[0], now, range)])
    }

    /// What one says that holds from the moment it is there.
    fn holding(&self, value: &EntryValue) -> EntryValue {
        let since = Some(self.clock.wall_micros());
        EntryValue {
            since,
            ..value.clone()
        }
    }

    fn created(&self, new: &New<EntryLeases>, now: i64) -> Entry {
        let key = self.prefix.entry(&new.name, &new.value.owner);
        Entry {
            key: String::from_utf8_lossy(&key).into_owned(),
            unique: Some(unique(&new.value.owner).into()),
            mode: new.value.mode,
            created: now,
            version: now,
            session: new.session.whole.id(),
            who: Who::Ours(self.holding(&new.value)),
            left: None,
        }
    }

    /// The queues that a transaction has read, name by name.
    fn queues(&self, names: &[Name], answer: &TxnResponse) -> Result<Vec<Queue>, Failure> {
        let now = revision(answer.header.as_ref())?;
        let queue = |(at, name): (usize, &Name)| {
            Ok(self.queue(name, now, range_of(&answer.responses, at)?))
        };
        names.iter().enumerate().map(queue).collect()
    }
}

fn has_newcomer((now, before): (&Queue, &Queue)) -> bool {
    now.entries.iter().any(|it| it.created > before.revision)
}

/// Whether another owner has one of the keys, as a clone of this process's machine would.
fn is_key_taken(queues: &[Queue], new: &[New<EntryLeases>]) -> bool {
    queues.iter().zip(new).any(|(queue, new)| {
        let owner = &new.value.owner;
        let is_rival = |it: &Entry| it.unique.as_deref() == Some(unique(owner)) && !it.is_of(owner);
        queue.entries.iter().any(is_rival)
    })
}

/// All leases that something of these may hang on.
fn leases(new: &[New<EntryLeases>]) -> impl Iterator<Item = &Lease> {
    new.iter().flat_map(|new| new.session.leases())
}
