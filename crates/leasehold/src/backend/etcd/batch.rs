//! Concurrent transactions on different names are nested in one, which costs one Raft entry.
//!
//! etcd evaluates all comparisons of a transaction before any of its operations, and gives all its
//! writes one revision. So the transactions of a batch must not see each other's keys: then each
//! has the same outcome as if it had been sent alone.

use std::{
    mem,
    sync::{Arc, MutexGuard},
    time::Duration,
};

use tokio::{
    sync::{Semaphore, oneshot},
    time::timeout,
};

use super::{
    failure,
    keys::{Prefix, Span},
    retry::{CallError, Reply},
    store::{get, nested, put, txn_of, whole},
    transport::Transport,
    wire::{Op, RequestOp, TxnRequest, TxnResponse},
};
use crate::{
    backend::{CallContext, Failure, Sent},
    sync::Mutex,
    task::spawn,
};

/// While this many requests are in flight, further transactions are collected.
const IN_FLIGHT: usize = 2;

/// The longest they are collected: a slow request delays no other by more.
const LINGER: Duration = Duration::from_millis(2);

/// Two operations for each, and those nested in one, fit the default `--max-txn-ops` of 128.
const MOST: usize = 56;

type Outcome = Result<Reply<TxnResponse>, CallError>;

#[derive(Debug)]
pub(super) struct Batcher<T> {
    store: Arc<T>,
    prefix: Prefix,
    turns: Semaphore,
    collected: Mutex<Vec<Part>>,
}

#[derive(Debug)]
struct Part {
    span: Span,
    txn: TxnRequest,
    reply: oneshot::Sender<Shared>,
}

/// What became of a transaction in a batch.
#[derive(Debug)]
enum Shared {
    Ended(Outcome),
    /// The server refused the batch, perhaps because of another part: an expired lease, a key
    /// without permission. Whether an earlier try of the batch may have been executed.
    Refused(Sent),
}

impl<T: Transport> Batcher<T> {
    pub(super) fn new(store: Arc<T>, prefix: Prefix) -> Arc<Self> {
        Arc::new(Self {
            store,
            prefix,
            turns: Semaphore::new(IN_FLIGHT),
            collected: Mutex::default(),
        })
    }

    /// As [`Transport::txn`], for a transaction on one name that writes one key, which its first
    /// operation names.
    pub(super) async fn txn(
        self: &Arc<Self>,
        cx: &CallContext,
        name: &str,
        txn: &TxnRequest,
    ) -> Outcome {
        let turn = self.turns.try_acquire();
        let joined = turn.is_err().then(|| self.join(name, txn)).flatten();
        let sent = match joined {
            None => Sent::No,
            Some(shared) => match shared.await.map_err(|_| failure::no_answer())? {
                Shared::Ended(outcome) => return outcome,
                Shared::Refused(sent) => sent,
            },
        };
        match (self.store.txn(cx, txn).await, sent) {
            (outcome, Sent::No) => outcome,
            (Ok(reply), _) => Ok(Reply {
                repeated: true,
                first: None,
                ..reply
            }),
            (Err(call_error), _) => Err(Failure::from(call_error).maybe_sent().into()),
        }
    }

    /// Adds a transaction to the next batch, unless its keys overlap with those of another.
    fn join(self: &Arc<Self>, name: &str, txn: &TxnRequest) -> Option<oneshot::Receiver<Shared>> {
        let span = self.prefix.queue(name);
        let mut collected = self.collected();
        let overlaps = |it: &Part| it.span.from < span.to && span.from < it.span.to;
        if collected.iter().any(overlaps) {
            return None;
        }
        let ((reply, shared), txn) = (oneshot::channel(), txn.clone());
        collected.push(Part { span, txn, reply });
        let this = Arc::clone(self);
        if collected.len() == MOST {
            let parts = mem::take(&mut *collected);
            spawn(async move { this.send(parts).await });
        } else if collected.len() == 1 {
            spawn(async move {
                let _turn = timeout(LINGER, this.turns.acquire()).await;
                let parts = mem::take(&mut *this.collected());
                this.send(parts).await;
            });
        }
        Some(shared)
    }

    async fn send(&self, mut parts: Vec<Part>) {
        if parts.len() < 2 {
            if let Some(Part { txn, reply, .. }) = parts.pop() {
                let _ = reply.send(Shared::Ended(
                    self.store.txn(CallContext::NORMAL, &txn).await,
                ));
            }
            return;
        }
        // Some versions of etcd check no permissions in nested transactions, but all check the
        // branch that is never taken.
        let needs = |it: &Part| {
            [
                get(whole(it.span.clone())),
                without_value(&it.txn.success[0]),
            ]
        };
        let failure = parts.iter().flat_map(needs).collect();
        let parts = parts.into_iter().map(|it| (nested(it.txn), it.reply));
        let (success, replies): (_, Vec<_>) = parts.unzip();
        let all = TxnRequest {
            compare: Vec::new(),
            success,
            failure,
        };
        let outcome = self.store.txn(CallContext::NORMAL, &all).await;
        for (at, reply) in replies.into_iter().enumerate() {
            let _ = reply.send(match &outcome {
                Ok(all) => Shared::Ended(part_of(all, at)),
                Err(CallError::Failed(it)) if it.is_transient() => {
                    Shared::Ended(Err(it.clone().into()))
                }
                Err(CallError::Failed(it)) => Shared::Refused(it.sent()),
                Err(_) => Shared::Refused(Sent::No),
            });
        }
    }

    fn collected(&self) -> MutexGuard<'_, Vec<Part>> {
        self.collected.lock()
    }
}

/// A smaller operation that needs the same permission as `write`.
fn without_value(write: &RequestOp) -> RequestOp {
    match &write.op {
        Some(Op::Put(it)) => put(&it.key, Vec::new(), 0),
        _ => write.clone(),
    }
}

fn part_of(all: &Reply<TxnResponse>, at: usize) -> Outcome {
    let mut value = txn_of(&all.value.responses, at)?.clone();
    // Only the outer response has the revision.
    value.header.clone_from(&all.value.header);
    let repeated = all.repeated;
    let first = all.first.as_ref().map(|it| it.part(at));
    Ok(Reply {
        value,
        repeated,
        first,
    })
}
