//! etcd's RPCs on the simulated server.

use std::{sync::Arc, time::Duration};

use leasehold::backend::{
    CallContext, Capabilities, Failure,
    etcd::{
        self,
        transport::{self, CallError, Command, Keys, Reply, Transport, Watch, WatchEvent},
        wire::*,
    },
    ordered_queue::OrderedQueue,
};

use super::{Link, Protocol, Rpc, State, server::Change};

/// A client of the simulated etcd.
pub type Etcd = Keys<Link>;

impl Protocol for Etcd {
    fn capabilities() -> Capabilities {
        etcd::capabilities()
    }

    fn connect(link: Arc<Link>, _: Duration) -> Arc<OrderedQueue<Self>> {
        let config = etcd::Config::from_url("etcd://simulated").unwrap();
        let (ordered, mut watches) =
            transport::start(Arc::clone(&link), &config, link.clock.clone());
        tokio::spawn(async move {
            while let Some(command) = watches.0.recv().await {
                if let Command::Watch(_, watch) = command {
                    tokio::spawn(serve(Arc::clone(&link), watch));
                }
            }
        });
        ordered
    }
}

impl Transport for Link {
    fn term(&self) -> u64 {
        0
    }

    async fn txn(
        &self,
        _: &CallContext,
        txn: &TxnRequest,
    ) -> Result<Reply<TxnResponse>, CallError> {
        let (rpc, txn) = (kind(txn), txn.clone());
        let request = move |state: &mut State| {
            // etcd evaluates all comparisons and checks all leases before it writes.
            let branch = Branch::of(state, &txn)?;
            Some(branch.run(state))
        };
        match self.call_with_retry(rpc, request).await? {
            (Some(value), repeated) => Ok(Reply {
                value,
                repeated,
                first: None,
            }),
            (None, false) => Err(CallError::LeaseGone),
            (None, true) => Err(Failure::no_answer("the first try had no reply").into()),
        }
    }

    async fn range(
        &self,
        _: &CallContext,
        range: &RangeRequest,
    ) -> Result<RangeResponse, CallError> {
        let range = range.clone();
        Ok(self.call(Rpc::Read, move |it| read(it, &range)).await?)
    }

    async fn grant(&self, _: &CallContext, seconds: i64) -> Result<(i64, i64), Failure> {
        let ttl = Duration::from_secs(seconds.unsigned_abs());
        let id = self.call(Rpc::Grant, move |it| it.grant(ttl)).await?;
        Ok((id, seconds))
    }

    async fn keep_alive(&self, _: &CallContext, ids: &[i64]) -> Result<Vec<i64>, Failure> {
        let ids = ids.to_vec();
        let request = move |state: &mut State| {
            let ttls = ids.iter().map(|&id| state.keep_alive(id));
            ttls.map(|ttl| ttl.map_or(0, seconds)).collect()
        };
        Ok(self.call_with_retry(Rpc::KeepAlive, request).await?.0)
    }

    async fn revoke(&self, _: &CallContext, id: i64) -> Result<(), Failure> {
        self.call(Rpc::Revoke, move |it| it.revoke(id)).await
    }

    async fn times_to_live(
        &self,
        _: &CallContext,
        ids: &[i64],
    ) -> Result<Vec<TimeToLiveResponse>, Failure> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let ids = ids.to_vec();
        let request = move |state: &mut State| {
            state.leases_read += ids.len();
            let leases = ids.iter().map(|&id| state.lease(id));
            let leases = leases.map(|it| it.map_or((0, -1), |it| (seconds(it.0), seconds(it.1))));
            Vec::from_iter(leases.map(|(granted, ttl)| TimeToLiveResponse { ttl, granted }))
        };
        self.call(Rpc::Read, request).await
    }
}

/// etcd loses an event only with its stream. The watch then begins anew.
async fn serve(link: Arc<Link>, watch: Watch) {
    let Watch {
        span, puts, events, ..
    } = watch;
    let matches = |it: &Change| (puts || !it.is_put) && covers(&span.from, &span.to, &it.key);
    let stream = async {
        loop {
            if let Ok(began) = link.call(Rpc::Watch, |it| it.revision).await {
                let _ = events.send(WatchEvent::Began(began));
                if link.event(name_of(text(&span.from)), began, matches).await {
                    let _ = events.send(WatchEvent::Changed);
                    return;
                }
            } else {
                link.reconnect().await;
            }
        }
    };
    tokio::select! { biased; () = events.closed() => {} () = stream => {} }
}

fn kind(txn: &TxnRequest) -> Rpc {
    let operand = txn.compare.first().and_then(|it| it.operand.as_ref());
    match (txn.success.first().and_then(|it| it.op.as_ref()), operand) {
        (None, _) => Rpc::Check,
        (Some(Op::Range(_)), _) => Rpc::Read,
        (Some(Op::Put(_)), Some(Operand::Modified(_))) => Rpc::Write,
        (Some(Op::Put(_)), _) => Rpc::Create,
        (Some(Op::Delete(_)), _) => Rpc::Delete,
        (Some(Op::Txn(first)), _) => kind(first),
    }
}

/// The operations that a transaction's comparisons have chosen.
struct Branch<'a> {
    succeeded: bool,
    ops: &'a [RequestOp],
    nested: Vec<Self>,
}

impl<'a> Branch<'a> {
    /// `None` if one of them names a lease that does not exist.
    fn of(state: &State, txn: &'a TxnRequest) -> Option<Self> {
        let succeeded = txn.compare.iter().all(|it| holds(state, it));
        let ops = if succeeded {
            &txn.success
        } else {
            &txn.failure
        };
        let mut nested = Vec::new();
        for op in ops {
            match op.op.as_ref()? {
                Op::Put(put) => drop(state.lease(put.lease)?),
                Op::Txn(txn) => nested.push(Self::of(state, txn)?),
                Op::Range(_) | Op::Delete(_) => {}
            }
        }
        Some(Self {
            succeeded,
            ops,
            nested,
        })
    }

    fn run(self, state: &mut State) -> TxnResponse {
        let mut nested = self.nested.into_iter();
        let ops = self.ops.iter().filter_map(|it| it.op.as_ref());
        let done = ops.map(|op| match op {
            Op::Range(range) => Done::Range(read(state, range)),
            Op::Put(put) => {
                let key = text(&put.key);
                state.put(name_of(key), key, &put.value, put.lease);
                Done::Put(PutResponse {})
            }
            Op::Delete(delete) => {
                let deleted = state.remove(text(&delete.key)).into();
                Done::Delete(DeleteResponse { deleted })
            }
            Op::Txn(_) => Done::Txn(nested.next().unwrap().run(state)),
        });
        TxnResponse {
            responses: done.map(|it| ResponseOp { done: Some(it) }).collect(),
            succeeded: self.succeeded,
            header: Some(header(state)),
        }
    }
}

/// Whether all keys of the range satisfy `compare`. An empty range counts as one key of zeros.
fn holds(state: &State, compare: &Compare) -> bool {
    let satisfies = |kv: &KeyValue| {
        let order = match compare.operand.as_ref().unwrap() {
            Operand::Created(revision) => kv.created.cmp(revision),
            Operand::Modified(revision) => kv.modified.cmp(revision),
        };
        match compare.relation() {
            Relation::Equal => order.is_eq(),
            Relation::NotEqual => order.is_ne(),
            Relation::Greater => order.is_gt(),
            Relation::Less => order.is_lt(),
        }
    };
    match &kvs(state, &compare.key, &compare.range_end)[..] {
        [] => satisfies(&KeyValue::default()),
        kvs => kvs.iter().all(satisfies),
    }
}

/// Reads at the current revision, whichever is asked for.
fn read(state: &State, range: &RangeRequest) -> RangeResponse {
    let mut kvs = kvs(state, &range.key, &range.range_end);
    if range.sort_target() == SortTarget::Key {
        kvs.sort_by(|a, b| a.key.cmp(&b.key));
    }
    let more = (1..kvs.len() as i64).contains(&range.limit);
    if more {
        kvs.truncate(range.limit as usize);
    }
    let header = Some(header(state));
    RangeResponse { header, kvs, more }
}

fn kvs(state: &State, from: &[u8], to: &[u8]) -> Vec<KeyValue> {
    let keys = state
        .keys
        .iter()
        .filter(|it| covers(from, to, &it.entry.key))
        .inspect(|_| state.count_read());
    let kvs = keys.map(|it| KeyValue {
        key: it.entry.key.clone().into(),
        created: it.entry.created,
        modified: it.entry.version,
        value: it.value.clone(),
        lease: it.entry.session,
    });
    kvs.collect()
}

fn covers(from: &[u8], to: &[u8], key: &str) -> bool {
    key.as_bytes() == from || (from..to).contains(&key.as_bytes())
}

fn header(state: &State) -> Header {
    Header {
        revision: state.revision,
        ..Header::default()
    }
}

/// The lock name in a key `lock/NAME/SUFFIX`.
fn name_of(key: &str) -> &str {
    key["lock/".len()..].rsplit_once('/').unwrap().0
}

fn text(key: &[u8]) -> &str {
    str::from_utf8(key).unwrap()
}

const fn seconds(span: Duration) -> i64 {
    span.as_secs() as i64
}
