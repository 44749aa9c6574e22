//! The store as the operations see it: typed calls and the parts of transactions.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use super::{
    cluster::ClusterIds,
    config::Config,
    failure::{garbage, no_answer},
    keys::{Prefix, Span},
    members::Members,
    retry::{CallError, Reply},
    rpc,
    stream::HalfClose,
    transport::Transport,
    wire::{
        Compare, DeleteRequest, Done, GrantRequest, GrantResponse, Header, KeepAliveRequest,
        KeepAliveResponse, Op, Operand, PutRequest, RangeRequest, RangeResponse, Relation,
        RequestOp, ResponseOp, RevokeRequest, RevokeResponse, SortOrder, SortTarget, StatusRequest,
        StatusResponse, Target, TimeToLiveRequest, TimeToLiveResponse, TxnRequest, TxnResponse,
    },
};
use crate::{
    backend::{CallContext, Failure},
    error::ErrorKind,
    task::JoinSet,
};

/// How many leases are looked up at a time.
const AT_ONCE: usize = 64;

/// The store behind its members.
#[derive(Debug)]
pub(super) struct Store {
    pub(super) members: Arc<Members>,
    pub(super) prefix: Prefix,
    pub(super) clusters: ClusterIds,
    is_proxied: AtomicBool,
    term: AtomicU64,
}

impl Store {
    /// Connects to nobody yet.
    pub(super) fn new(config: &Config) -> Result<Self, Failure> {
        Ok(Self {
            members: Members::new(config, config.random.bits())?,
            prefix: config.prefix.clone(),
            clusters: ClusterIds::new(config.members.len()),
            is_proxied: AtomicBool::new(false),
            term: AtomicU64::new(0),
        })
    }

    /// Whether a keepalive has met etcd's gRPC proxy.
    pub(super) fn is_proxied(&self) -> bool {
        self.is_proxied.load(Ordering::Relaxed)
    }

    async fn observe(
        &self,
        cx: &CallContext,
        member: usize,
        header: Option<&Header>,
    ) -> Result<(), CallError> {
        self.clusters
            .check(cx, &self.members, member, header)
            .await?;
        self.term
            .store(header.map_or(0, |it| it.term), Ordering::Relaxed);
        Ok(())
    }

    async fn send_keepalives(
        &self,
        cx: &CallContext,
        ids: &[i64],
        half_close: HalfClose,
    ) -> Result<Option<Vec<KeepAliveResponse>>, CallError> {
        let requests: Vec<_> = ids.iter().map(|&id| KeepAliveRequest { id }).collect();
        self.members
            .exchange(cx, rpc::KEEP_ALIVE, &requests, half_close)
            .await
    }
}

impl Transport for Store {
    fn term(&self) -> u64 {
        self.term.load(Ordering::Relaxed)
    }

    async fn txn(
        &self,
        cx: &CallContext,
        txn: &TxnRequest,
    ) -> Result<Reply<TxnResponse>, CallError> {
        let (reply, route): (Reply<TxnResponse>, _) =
            self.members.routed(cx, rpc::TXN, txn).await?;
        self.observe(cx, route.at, reply.value.header.as_ref())
            .await?;
        Ok(reply)
    }

    async fn range(
        &self,
        cx: &CallContext,
        range: &RangeRequest,
    ) -> Result<RangeResponse, CallError> {
        let (reply, route): (Reply<RangeResponse>, _) =
            self.members.routed(cx, rpc::RANGE, range).await?;
        self.observe(cx, route.at, reply.value.header.as_ref())
            .await?;
        Ok(reply.value)
    }

    async fn times_to_live(
        &self,
        cx: &CallContext,
        ids: &[i64],
    ) -> Result<Vec<TimeToLiveResponse>, Failure> {
        let mut answers = vec![TimeToLiveResponse::default(); ids.len()];
        let mut ids = ids.iter().enumerate();
        let mut tasks = JoinSet::new();
        loop {
            for (at, &id) in ids.by_ref().take(AT_ONCE - tasks.len()) {
                let members = Arc::clone(&self.members);
                let request = TimeToLiveRequest { id };
                let cx = cx.clone();
                tasks.spawn(
                    async move { (at, members.call(&cx, rpc::TIME_TO_LIVE, &request).await) },
                );
            }
            let Some(done) = tasks.join_next().await else {
                return Ok(answers);
            };
            let (at, answer): (usize, Result<Reply<_>, CallError>) =
                done.map_err(|_| no_answer())?;
            answers[at] = answer?.value;
        }
    }

    async fn grant(&self, cx: &CallContext, seconds: i64) -> Result<(i64, i64), Failure> {
        let request = GrantRequest {
            ttl: seconds,
            id: 0,
        };
        let answer: Reply<GrantResponse> = self.members.call(cx, rpc::GRANT, &request).await?;
        let GrantResponse { id, ttl } = answer.value;
        if id == 0 || ttl < seconds {
            return Err(garbage("a lease shorter than requested"));
        }
        Ok((id, ttl))
    }

    async fn keep_alive(&self, cx: &CallContext, ids: &[i64]) -> Result<Vec<i64>, Failure> {
        if !self.is_proxied() {
            match self
                .send_keepalives(cx, ids, HalfClose::AfterRequests)
                .await?
            {
                Some(answers) => return Ok(answers.iter().map(|it| it.ttl).collect()),
                None => self.is_proxied.store(true, Ordering::Relaxed),
            }
        }
        if !ids.is_empty() {
            self.send_keepalives(cx, ids, HalfClose::AfterResponses)
                .await?;
        }
        // The gRPC proxy answers with the result of a keepalive of its own, which may be older than
        // this call. Only the leader knows what is left.
        let leases = self.times_to_live(cx, ids).await?;
        Ok(leases.iter().map(|it| it.ttl.min(it.granted)).collect())
    }

    /// Without that RPC the lease is left to expire.
    async fn revoke(&self, cx: &CallContext, id: i64) -> Result<(), Failure> {
        let answer: Result<Reply<RevokeResponse>, _> = self
            .members
            .call(cx, rpc::REVOKE, &RevokeRequest { id })
            .await;
        match answer {
            Ok(_) | Err(CallError::LeaseGone) => Ok(()),
            Err(CallError::Failed(it)) if it.kind() == ErrorKind::Unsupported => Ok(()),
            Err(call_error) => Err(call_error.into()),
        }
    }
}

/// What the member that `members` uses says of itself.
pub(super) async fn status(cx: &CallContext, members: &Members) -> Result<StatusResponse, Failure> {
    Ok(members
        .call(cx, rpc::STATUS, &StatusRequest {})
        .await?
        .value)
}

/// A read that this user may make, and that returns no key.
pub(super) fn empty_read(prefix: &Prefix) -> RangeRequest {
    RangeRequest {
        key: prefix.names("~").from,
        count_only: true,
        ..RangeRequest::default()
    }
}

/// All keys of a span, in the order in which they were created.
pub(super) fn whole(span: Span) -> RangeRequest {
    RangeRequest {
        key: span.from,
        range_end: span.to,
        sort_order: SortOrder::Ascending.into(),
        sort_target: SortTarget::Created.into(),
        ..RangeRequest::default()
    }
}

/// The oldest keys of a span.
pub(super) fn first(span: Span, limit: i64) -> RangeRequest {
    RangeRequest {
        limit,
        ..whole(span)
    }
}

/// One key.
pub(super) fn single(key: &[u8]) -> RangeRequest {
    RangeRequest {
        key: key.to_vec(),
        ..RangeRequest::default()
    }
}

pub(super) const fn get(range: RangeRequest) -> RequestOp {
    RequestOp {
        op: Some(Op::Range(range)),
    }
}

pub(super) fn put(key: &[u8], value: Vec<u8>, lease: i64) -> RequestOp {
    let request = PutRequest {
        key: key.to_vec(),
        value,
        lease,
    };
    RequestOp {
        op: Some(Op::Put(request)),
    }
}

pub(super) fn delete(key: &[u8]) -> RequestOp {
    let request = DeleteRequest { key: key.to_vec() };
    RequestOp {
        op: Some(Op::Delete(request)),
    }
}

pub(super) const fn nested(txn: TxnRequest) -> RequestOp {
    RequestOp {
        op: Some(Op::Txn(txn)),
    }
}

/// That the key was created at this revision; 0: that there is none.
pub(super) fn created_at(key: &[u8], revision: i64) -> Compare {
    Compare {
        relation: Relation::Equal.into(),
        target: Target::Created.into(),
        key: key.to_vec(),
        operand: Some(Operand::Created(revision)),
        range_end: Vec::new(),
    }
}

/// That the key was last written at this revision, and so is the same in all respects.
pub(super) fn unchanged(key: &[u8], revision: i64) -> Compare {
    Compare {
        relation: Relation::Equal.into(),
        target: Target::Modified.into(),
        key: key.to_vec(),
        operand: Some(Operand::Modified(revision)),
        range_end: Vec::new(),
    }
}

/// That no key of the span was created after this revision; 0: that there is none at all.
pub(super) fn nothing_after(span: &Span, revision: i64) -> Compare {
    Compare {
        relation: Relation::Less.into(),
        target: Target::Created.into(),
        key: span.from.clone(),
        operand: Some(Operand::Created(revision + 1)),
        range_end: span.to.clone(),
    }
}

/// That the span has keys, and none of them was created before this revision.
pub(super) fn nothing_before(span: &Span, revision: i64) -> Compare {
    Compare {
        relation: Relation::Greater.into(),
        operand: Some(Operand::Created(revision - 1)),
        ..nothing_after(span, revision)
    }
}

pub(super) fn revision(header: Option<&Header>) -> Result<i64, Failure> {
    header
        .map(|header| header.revision)
        .filter(|&revision| revision > 0)
        .ok_or_else(|| garbage("no revision"))
}

/// The answer of the operation at `at` that reads.
pub(super) fn range_of(responses: &[ResponseOp], at: usize) -> Result<&RangeResponse, Failure> {
    match responses.get(at).and_then(|it| it.done.as_ref()) {
        Some(Done::Range(range)) => Ok(range),
        _ => Err(garbage("a transaction without its range result")),
    }
}

/// The answer of the operation at `at` that is a transaction.
pub(super) fn txn_of(responses: &[ResponseOp], at: usize) -> Result<&TxnResponse, Failure> {
    match responses.get(at).and_then(|it| it.done.as_ref()) {
        Some(Done::Txn(txn)) => Ok(txn),
        _ => Err(garbage("a transaction without its nested result")),
    }
}
