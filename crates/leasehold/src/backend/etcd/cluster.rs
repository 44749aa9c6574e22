//! Checks that the hosts of a URL are one cluster. Two clusters would each grant every lock.

use std::{
    sync::{Arc, MutexGuard},
    time::Duration,
};

use leasehold_core::Instant;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{
    members::Members,
    retry::{CallError, Reply},
    rpc,
    store::empty_read,
    wire::{
        GrantRequest, GrantResponse, Header, RangeResponse, RevokeRequest, RevokeResponse,
        StatusRequest, StatusResponse,
    },
};
use crate::{
    backend::{CallContext, Failure, common::warnings},
    clock::Clock,
    random::Random,
    sync::Mutex,
    task::JoinSet,
};

/// The cluster ID that each host reported last; 0 if it has not yet.
#[derive(Debug)]
pub(super) struct ClusterIds(Mutex<Vec<u64>>);

impl ClusterIds {
    pub(super) fn new(hosts: usize) -> Self {
        Self(Mutex::new(vec![0; hosts]))
    }

    /// Fails if the response of the host `at` is from another cluster than those of the others.
    pub(super) async fn check(
        &self,
        cx: &CallContext,
        members: &Members,
        at: usize,
        header: Option<&Header>,
    ) -> Result<(), Failure> {
        self.record(at, header.map_or(0, |it| it.cluster));
        if self.conflict(members).is_ok() {
            return Ok(());
        }
        // The other hosts may have a new ID too.
        let now = CancellationToken::new();
        now.cancel();
        Box::pin(self.refresh(cx, members, &now)).await?;
        self.conflict(members).map_err(Failure::maybe_sent)
    }

    /// Runs the client's first `read`, and compares the hosts beside it. They have a tenth of the
    /// connect timeout to answer, from when the read has succeeded. Hosts with equal IDs have most of
    /// what is left of that timeout, which counts from `began`.
    pub(super) async fn compare(
        &self,
        cx: &CallContext,
        members: &Members,
        began: Instant,
        read: impl Future<Output = Result<(), Failure>> + Send,
    ) -> Result<(), Failure> {
        if members.config().members.len() < 2 {
            return read.await;
        }
        let start = CancellationToken::new();
        let read = async { read.await.map(|()| start.cancel()) };
        let ((), answers) = tokio::try_join!(biased; read, self.refresh(cx, members, &start))?;
        self.conflict(members)?;
        let left = (patience(members) * 9).saturating_sub(Clock::system().now() - began);
        compare_leases(cx, members, &answers, left.max(patience(members))).await
    }

    async fn refresh(
        &self,
        cx: &CallContext,
        members: &Members,
        start: &CancellationToken,
    ) -> Result<Vec<(usize, Header)>, Failure> {
        let mut tasks = JoinSet::new();
        let mut answers = Vec::new();
        for at in 0..members.config().members.len() {
            let member = members.only(at)?;
            let start = start.clone();
            let cx = cx.clone();
            tasks.spawn(async move { Some((at, identify_from(&cx, &member, &start).await?)) });
        }
        let collect = async {
            while let Some(done) = tasks.join_next().await {
                answers.extend(done.ok().flatten());
            }
        };
        let deadline = async {
            start.cancelled().await;
            sleep(patience(members)).await;
        };
        tokio::select! { biased; () = collect => {} () = deadline => {} }
        for (at, header) in &answers {
            self.record(*at, header.cluster);
        }
        Ok(answers)
    }

    /// A host whose ID changes was restored from a snapshot, which outdates that ID for all hosts.
    fn record(&self, at: usize, id: u64) {
        let mut ids = self.ids();
        let old = ids[at];
        if id != 0 && id != old {
            ids.iter_mut()
                .filter(|it| **it == old)
                .for_each(|it| *it = 0);
            ids[at] = id;
        }
    }

    fn conflict(&self, members: &Members) -> Result<(), Failure> {
        let ids = self.ids();
        let mut known = ids.iter().enumerate().filter(|(_, id)| **id != 0);
        let Some((first, id)) = known.next() else {
            return Ok(());
        };
        let other = known.find(|(_, other)| *other != id);
        other.map_or(Ok(()), |(at, _)| Err(different(members, first, at)))
    }

    fn ids(&self) -> MutexGuard<'_, Vec<u64>> {
        self.0.lock()
    }
}

/// How long a silent host may delay a client.
fn patience(members: &Members) -> Duration {
    members.config().connect_timeout / 10
}

/// Asks at once, and again after `start` if that failed or is still silent. An outage that ends before
/// the start must not skip the comparison.
async fn identify_from(
    cx: &CallContext,
    member: &Members,
    start: &CancellationToken,
) -> Option<Header> {
    let again = async |delay| {
        start.cancelled().await;
        sleep(delay).await;
        identify(cx, member).await
    };
    let header = tokio::select! { biased;
        header = identify(cx, member) => header,
        Some(header) = again(patience(member) / 4) => Some(header),
    };
    match header {
        None => again(Duration::ZERO).await,
        header => header,
    }
}

/// A response header of `member`. A login is slow, and most versions tell their status without.
async fn identify(cx: &CallContext, member: &Members) -> Option<Header> {
    let anonymous = member.anonymous().ok()?;
    match anonymous.call(cx, rpc::STATUS, &StatusRequest {}).await {
        Ok(Reply::<StatusResponse> { value, .. }) => value.header,
        Err(CallError::Failed(failure)) if failure.is_transient() => None,
        Err(_) => {
            let read = empty_read(&member.config().prefix);
            let reply: Reply<RangeResponse> = member.call(cx, rpc::RANGE, &read).await.ok()?;
            reply.value.header
        }
    }
}

/// Fails if hosts with one member ID do not share their leases. IDs derive from the settings, so
/// separate servers with default settings have the same.
///
/// Without a result in `limit` it only warns, because the addresses of one member must stay usable
/// while it is slow or full.
async fn compare_leases(
    cx: &CallContext,
    members: &Members,
    answers: &[(usize, Header)],
    limit: Duration,
) -> Result<(), Failure> {
    let mut hosts = Vec::new();
    for (at, Header { member, .. }) in answers {
        if answers.iter().filter(|it| it.1.member == *member).count() > 1 {
            hosts.push((*at, *member, Arc::new(Host::new(members.only(*at)?))));
        }
    }
    let mut tasks = JoinSet::new();
    for (index, &(first, member, ref host)) in hosts.iter().enumerate() {
        // All pairs, so that a stalled host does not hide that two others are separate.
        for &(second, _, ref other) in hosts[..index].iter().filter(|it| it.1 == member) {
            let pair = (Arc::clone(host), Arc::clone(other));
            let cx = cx.clone();
            tasks.spawn(async move {
                let outcome = timeout(limit, share_a_lease(&cx, &pair.0, &pair.1)).await;
                (first, second, outcome)
            });
        }
    }
    while let Some(Ok((first, second, outcome))) = tasks.join_next().await {
        match outcome {
            Ok(Ok(())) => {}
            Ok(Err(CallError::LeaseGone)) => return Err(different(members, first, second)),
            Ok(Err(_)) | Err(_) => warnings::log_once(format!(
                "cannot verify that {} are one etcd cluster: name each member only once in the URL",
                names(members, first, second)
            )),
        }
    }
    Ok(())
}

/// A client that all pairs with one host share.
struct Host {
    client: Arc<Members>,
    was_called: tokio::sync::Mutex<bool>,
}

impl Host {
    fn new(client: Arc<Members>) -> Self {
        let was_called = false.into();
        Self { client, was_called }
    }

    /// The first call runs alone, so that the others reuse its login.
    async fn run<T>(&self, call: impl Future<Output = T> + Send) -> T {
        let mut was_called = self.was_called.lock().await;
        let is_first = !std::mem::replace(&mut *was_called, true);
        let _exclusive = is_first.then_some(was_called);
        call.await
    }
}

/// Revokes at `second` a lease that `first` granted.
async fn share_a_lease(cx: &CallContext, first: &Host, second: &Host) -> Result<(), CallError> {
    let id = match grant_unique(cx, first).await {
        Ok(id) => id,
        // After a lost reply, etcd refuses the call's own retry, because the ID exists.
        Err(_) => grant_unique(cx, first).await?,
    };
    let request = RevokeRequest { id };
    let _: Reply<RevokeResponse> = second
        .run(second.client.call(cx, rpc::REVOKE, &request))
        .await?;
    Ok(())
}

/// Grants a lease with a random ID. Servers count IDs up from their member ID and start time, so an
/// ID that one of them chose could be that of a holder's lease on the other.
async fn grant_unique(cx: &CallContext, host: &Host) -> Result<i64, CallError> {
    let id = (Random::system().bits() >> 1).cast_signed();
    let request = GrantRequest { ttl: 60, id };
    let lease: Reply<GrantResponse> = host.run(host.client.call(cx, rpc::GRANT, &request)).await?;
    Ok(lease.value.id)
}

fn names(members: &Members, first: usize, second: usize) -> String {
    let [first, second] =
        [first.min(second), first.max(second)].map(|at| &members.config().members[at]);
    format!("{first} and {second}")
}

fn different(members: &Members, first: usize, second: usize) -> Failure {
    let names = names(members, first, second);
    Failure::invalid(format!("{names} are different etcd clusters"))
        .with_hint("name only members of one cluster in the URL: see etcdctl member list")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_outdates_the_id_of_a_silent_host_and_a_failover_does_not() {
        let clusters = ClusterIds(Mutex::new(vec![7, 7, 0]));
        clusters.record(2, 9);
        assert_eq!(*clusters.ids(), [7, 7, 9]);
        clusters.record(0, 9);
        assert_eq!(*clusters.ids(), [9, 0, 9]);
    }
}
