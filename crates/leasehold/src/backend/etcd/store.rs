//! The store as the operations see it: typed calls and the parts of transactions.

use std::sync::Arc;

use super::{
    failure::garbage,
    keys::{Prefix, Span},
    members::{Members, Reply, STATUS, Trouble},
    wire::{
        Compare, DeleteRequest, Done, GrantRequest, GrantResponse, Header, KeepAliveRequest,
        KeepAliveResponse, Op, Operand, PutRequest, RangeRequest, RangeResponse, Relation,
        RequestOp, ResponseOp, RevokeRequest, RevokeResponse, SortOrder, SortTarget, StatusRequest,
        StatusResponse, Target, TimeToLiveRequest, TimeToLiveResponse, TxnRequest, TxnResponse,
    },
};
use crate::backend::Failure;

/// The store behind its members.
#[derive(Debug)]
pub(super) struct Store {
    pub(super) members: Arc<Members>,
    pub(super) prefix: Prefix,
}

impl Store {
    pub(super) async fn txn(&self, txn: &TxnRequest) -> Result<Reply<TxnResponse>, Trouble> {
        self.members.call("/etcdserverpb.KV/Txn", txn).await
    }

    pub(super) async fn range(&self, range: &RangeRequest) -> Result<RangeResponse, Trouble> {
        let reply = self.members.call("/etcdserverpb.KV/Range", range).await?;
        Ok(reply.value)
    }

    /// A new lease of at least `seconds`: its id and what it has.
    pub(super) async fn grant(&self, seconds: i64) -> Result<(i64, i64), Failure> {
        let request = GrantRequest { ttl: seconds };
        let path = "/etcdserverpb.Lease/LeaseGrant";
        let answer: Reply<GrantResponse> = self.members.call(path, &request).await?;
        let GrantResponse { id, ttl } = answer.value;
        if id == 0 || ttl < seconds {
            return Err(garbage("a lease shorter than requested"));
        }
        Ok((id, ttl))
    }

    /// Sets leases anew; what each has then, not above zero when it is over.
    pub(super) async fn keep_alive(&self, ids: &[i64]) -> Result<Vec<i64>, Failure> {
        let path = "/etcdserverpb.Lease/LeaseKeepAlive";
        let requests = ids.iter().map(|&id| KeepAliveRequest { id }).collect();
        let answers: Result<Vec<KeepAliveResponse>, _> =
            self.members.exchange(path, requests).await;
        match answers {
            Ok(answers) => Ok(answers.into_iter().map(|answer| answer.ttl).collect()),
            Err(Trouble::LeaseGone) => Ok(vec![0; ids.len()]),
            Err(trouble) => Err(trouble.into()),
        }
    }

    /// Ends a lease, and with it what hangs on it; also if it is over already.
    pub(super) async fn revoke(&self, id: i64) -> Result<(), Failure> {
        let path = "/etcdserverpb.Lease/LeaseRevoke";
        let answer: Result<Reply<RevokeResponse>, _> =
            self.members.call(path, &RevokeRequest { id }).await;
        match answer {
            Ok(_) | Err(Trouble::LeaseGone) => Ok(()),
            Err(trouble) => Err(trouble.into()),
        }
    }

    /// What a lease has left, in seconds; not above zero when it is over.
    pub(super) async fn time_to_live(&self, id: i64) -> Result<TimeToLiveResponse, Failure> {
        let path = "/etcdserverpb.Lease/LeaseTimeToLive";
        let request = TimeToLiveRequest { id };
        let answer: Reply<TimeToLiveResponse> = self.members.call(path, &request).await?;
        Ok(answer.value)
    }

    /// What the member in use says of itself.
    pub(super) async fn status(&self) -> Result<StatusResponse, Failure> {
        let answer: Reply<StatusResponse> = self.members.call(STATUS, &StatusRequest {}).await?;
        Ok(answer.value)
    }

    /// What each member says of itself, with its address.
    pub(super) async fn statuses(&self) -> Vec<(String, Result<StatusResponse, Failure>)> {
        self.members.ask_each(STATUS, &StatusRequest {}).await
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
