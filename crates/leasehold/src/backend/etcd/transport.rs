//! The RPCs under the queue operations. This project's simulator implements them too, in virtual time.

use std::{fmt, sync::Arc};

use tokio::sync::mpsc;

use super::{
    batch::Batcher,
    config::Config,
    leases::Leases,
    revoker,
    watch::Watcher,
    wire::{RangeRequest, RangeResponse, TimeToLiveResponse, TxnRequest, TxnResponse},
};
pub use super::{
    keys::Span,
    late::LateReply,
    queue_store::Keys,
    retry::{CallError, Reply},
    watch::{Command, Watch, WatchEvent, WatchTask},
};
use crate::{
    backend::{CallContext, Failure, ordered_queue::OrderedQueue},
    clock::Clock,
    task::spawn,
};

/// etcd's key-value and lease services.
pub trait Transport: fmt::Debug + Send + Sync + 'static {
    /// The Raft term of the last reply. A restart or an election raises it, and restarts every lease.
    fn term(&self) -> u64;

    fn txn(
        &self,
        cx: &CallContext,
        txn: &TxnRequest,
    ) -> impl Future<Output = Result<Reply<TxnResponse>, CallError>> + Send;

    fn range(
        &self,
        cx: &CallContext,
        range: &RangeRequest,
    ) -> impl Future<Output = Result<RangeResponse, CallError>> + Send;

    /// A new lease of at least `seconds`: its id and what it has.
    fn grant(
        &self,
        cx: &CallContext,
        seconds: i64,
    ) -> impl Future<Output = Result<(i64, i64), Failure>> + Send;

    /// Renews leases. Returns the seconds that each has at least, from the start of this call; not
    /// above zero when it is over.
    fn keep_alive(
        &self,
        cx: &CallContext,
        ids: &[i64],
    ) -> impl Future<Output = Result<Vec<i64>, Failure>> + Send;

    /// Ends a lease and deletes its keys; also if it is over already.
    fn revoke(&self, cx: &CallContext, id: i64)
    -> impl Future<Output = Result<(), Failure>> + Send;

    /// What each lease has left, in whole seconds; not above zero when it is over.
    fn times_to_live(
        &self,
        cx: &CallContext,
        ids: &[i64],
    ) -> impl Future<Output = Result<Vec<TimeToLiveResponse>, Failure>> + Send;
}

/// Starts a client on `transport`. The caller serves its watches.
pub fn start<T: Transport>(
    transport: Arc<T>,
    config: &Config,
    clock: Clock,
) -> (Arc<OrderedQueue<Keys<T>>>, WatchTask) {
    let (watcher, watch_task) = Watcher::new();
    let (abandon, abandoned) = mpsc::unbounded_channel();
    let keys = Keys {
        batcher: Batcher::new(Arc::clone(&transport), config.prefix.clone()),
        store: Arc::clone(&transport),
        prefix: config.prefix.clone(),
        leases: Leases::new(abandon),
        watcher,
        clock: clock.clone(),
        call_timeout: config.call_timeout,
    };
    let ordered = OrderedQueue::new(keys, clock.clone(), config.activity.clone());
    // A client that stops drops its leases, whose holders may still count on them.
    let revoker = revoker::run(transport, clock, abandoned);
    spawn(ordered.stop.clone().run_until_cancelled_owned(revoker));
    (ordered, watch_task)
}
