//! What the members say of themselves that can cost a lock.

use std::sync::Arc;

use tokio::{join, time::timeout, try_join};

use super::{
    failure::is_forbidden,
    keys::Span,
    members::Members,
    queue_store::Keys,
    retry::{CallError, Reply},
    rpc,
    store::{Store, empty_read, revision, status},
    transport::Transport as _,
    watch::WatchEvent,
    wire::{
        MemberListRequest, MemberListResponse, RangeRequest, RevokeRequest, RevokeResponse,
        StatusResponse, TimeToLiveRequest, TimeToLiveResponse,
    },
};
use crate::{
    backend::{
        CallContext, Failure,
        common::warnings,
        health::{Check, Finding},
    },
    clock::Clock,
    error::ErrorKind,
    task::JoinSet,
};

const VERSION: Check = Check::new(
    "version",
    "this version of etcd has known bugs that affect locks",
    "upgrade to 3.4.42, 3.5.28, 3.6.9 or later",
);
const MEMBER: Check = Check::new(
    "member",
    "without a quorum, no lock can be acquired or renewed",
    "start the member, or check its log",
);
const ALARMS: Check = Check::new(
    "alarms",
    "a member with an alarm rejects writes, so no lock can be acquired",
    "see etcdctl alarm list; for NOSPACE compact, defragment and disarm",
);
const QUORUM: Check = Check::new(
    "quorum",
    "a cluster of two loses its quorum when either member fails",
    "run three members, or one",
);
const COMPACTION: Check = Check::new(
    "compaction",
    "each acquisition leaves about 400 bytes of history, until the quota is reached",
    "start etcd with --auto-compaction-retention=1h; this finding stays until its first run",
);
const QUOTA: Check = Check::new(
    "quota",
    "at its quota etcd rejects writes, so no lock can be acquired",
    "run etcdctl compact and etcdctl defrag, or raise --quota-backend-bytes",
);
const WATCH: Check = Check::new(
    "watch",
    "without watches, waiters and holders poll once a second",
    "allow etcdserverpb.Watch/Watch in the proxy",
);
const REVOKE: Check = Check::new(
    "lease revoke",
    "an acquire whose response is lost can block its name for one TTL",
    "allow etcdserverpb.Lease/LeaseRevoke in the proxy",
);
const TIME_TO_LIVE: Check = Check::new(
    "lease ttl",
    "status cannot show the time that a lock has left",
    "allow etcdserverpb.Lease/LeaseTimeToLive in the proxy",
);
const PROXY: Check = Check::new(
    "proxy",
    "etcd's gRPC proxy delays each keepalive by up to 500 ms",
    "connect to the members",
);

const DIVERGES: &str = "can let its members diverge";
const STALE_READS: &str = "can serve stale reads after a process pause or a leader change";

/// With fewer revisions, auto-compaction may simply not have run yet.
const YOUNG: i64 = 10_000;

const DEFAULT_QUOTA: i64 = 2 << 30;

/// etcd never grants a lease with this ID.
const NO_LEASE: i64 = -1;

/// Sees that a majority answers, that this user may read, that the hosts are one cluster and that
/// leases can be renewed. Logs what the version is known to break.
pub(super) async fn check(cx: &CallContext, store: &Store) -> Result<(), Failure> {
    let members = &store.members;
    let began = Clock::system().now();
    members.first_login(cx).await?;
    let renewal = async {
        store.keep_alive(cx, &[]).await?;
        match store.is_proxied() {
            true => check_proxy(cx, store).await,
            false => Ok(()),
        }
    };
    let hosts = Box::pin(store.clusters.compare(cx, members, began, ping(cx, store)));
    let others = async { Ok(join!(status(cx, members), renewal)) };
    let ((), (status, renewal)) = try_join!(biased; hosts, others)?;
    // Not every user may ask.
    if let Ok(status) = status {
        let finding = version(&status.version);
        let acknowledged = &members.config().acknowledged;
        match weakness(&status.version) {
            _ if acknowledged.covers(&finding) => {}
            Some(DIVERGES) => acknowledged.log(&finding, &"etcd"),
            Some(_) => warnings::advise(finding.to_string()),
            None => {}
        }
    }
    match renewal {
        Err(failure) if failure.kind() == ErrorKind::Unsupported => Err(failure),
        _ => Ok(()),
    }
}

/// The gRPC proxy sends keepalives without the client's auth token, and retries them in silence. The
/// releases that demand a token for them also demand one for a lease's TTL, which fails at once.
async fn check_proxy(cx: &CallContext, store: &Store) -> Result<(), Failure> {
    store.times_to_live(cx, &[NO_LEASE]).await?;
    if store.members.config().username.is_none() {
        return Ok(());
    }
    let anonymous = store.members.anonymous()?;
    let request = TimeToLiveRequest { id: NO_LEASE };
    let reply: Result<Reply<TimeToLiveResponse>, _> =
        anonymous.call(cx, rpc::TIME_TO_LIVE, &request).await;
    match reply.map_err(Failure::from) {
        Err(failure) if failure.kind() == ErrorKind::Denied => Err(Failure::unsupported(
            "etcd's gRPC proxy cannot renew leases on this cluster, because it omits the auth token",
        )
        .with_hint("connect to the members, or through a TCP load balancer or etcd gateway")),
        _ => Ok(()),
    }
}

/// A linearizable read, which needs a quorum.
pub(super) async fn ping(cx: &CallContext, store: &Store) -> Result<(), Failure> {
    store.range(cx, &empty_read(&store.prefix)).await?;
    Ok(())
}

/// What each member says of itself, and what the optional RPCs do.
pub(super) async fn examine(cx: &CallContext, keys: &Keys<Store>) -> Vec<Finding> {
    let store = &keys.store;
    let (mut findings, quorum, compaction, watch, leases) = join!(
        each_member(&store.members),
        quorum(cx, &store.members),
        compaction(cx, store),
        watch(keys),
        lease_rpcs(cx, store),
    );
    findings.extend([quorum, compaction, watch].into_iter().chain(leases));
    findings.extend(store.is_proxied().then(|| PROXY.good("etcd's gRPC proxy")));
    findings
}

async fn each_member(members: &Arc<Members>) -> Vec<Finding> {
    let config = members.config();
    let mut tasks = JoinSet::new();
    for at in 0..config.members.len() {
        let only = members.only(at);
        tasks.spawn(async move {
            (
                at,
                async { status(CallContext::NORMAL, &*only?).await }.await,
            )
        });
    }
    let mut statuses = tasks.join_all().await;
    statuses.sort_by_key(|it| it.0);
    let findings = statuses.into_iter().flat_map(|(at, status)| {
        let found = status.map_or_else(|it| vec![no_status(&it)], |it| member(&it));
        let place = config.origin(&config.members[at]);
        found.into_iter().map(move |finding| finding.at(&place))
    });
    findings.collect()
}

fn no_status(failure: &Failure) -> Finding {
    // Some releases show the status to administrators only.
    if is_forbidden(failure.message()) || failure.kind() == ErrorKind::Unsupported {
        return unreadable(MEMBER, failure);
    }
    let finding = MEMBER.risk(failure.message());
    finding.caused_by(failure.kind(), failure.hint())
}

fn unreadable(check: Check, failure: &Failure) -> Finding {
    let finding = check.unknown(failure.message());
    match is_forbidden(failure.message()) {
        true => finding.with_fix("run doctor as a user with the root role"),
        false if failure.is_transient() => finding.with_fix("run doctor again"),
        false => finding.caused_by(failure.kind(), failure.hint()),
    }
}

fn member(status: &StatusResponse) -> Vec<Finding> {
    let (leaderless, alarms): (Vec<&str>, Vec<&str>) =
        (status.errors.iter().map(String::as_str)).partition(|it| it.contains("no leader"));
    let state = if status.is_learner {
        let fix = "remove it from the URL, or run etcdctl member promote";
        MEMBER
            .risk("a learner, which serves no locks")
            .with_fix(fix)
    } else if leaderless.is_empty() {
        MEMBER.good("reachable")
    } else {
        MEMBER.risk("it has no leader")
    };
    let alarms = match alarms[..] {
        [] => ALARMS.good("none"),
        _ => ALARMS.danger(alarms.join(", ")),
    };
    vec![version(&status.version), state, alarms, quota(status)]
}

fn quota(status: &StatusResponse) -> Finding {
    let size = status.size;
    let used = status.size >> 20;
    let (quota, which) = match status.quota {
        ..=0 => (DEFAULT_QUOTA, "the default quota of "),
        quota => (quota, ""),
    };
    let seen = format!("{used} MiB of {which}{} MiB", quota >> 20);
    if size < quota / 5 * 4 {
        QUOTA.good(seen)
    } else if size > quota && status.quota <= 0 {
        QUOTA.unknown(format!("{used} MiB; this version does not tell its quota"))
    } else {
        QUOTA.risk(seen)
    }
}

async fn quorum(cx: &CallContext, members: &Members) -> Finding {
    let list: Result<Reply<MemberListResponse>, _> = members
        .call(cx, rpc::MEMBER_LIST, &MemberListRequest {})
        .await;
    let list = match list {
        Ok(list) => list.value.members,
        Err(call_error) => return unreadable(QUORUM, &call_error.into()),
    };
    match list.iter().filter(|it| !it.is_learner).count() {
        2 => QUORUM.risk("2 voting members"),
        1 => QUORUM.good("1 voting member"),
        count => QUORUM.good(format!("{count} voting members")),
    }
}

/// Clients cannot read the setting, only whether the first revision still exists.
async fn compaction(cx: &CallContext, store: &Store) -> Finding {
    let first = RangeRequest {
        revision: 1,
        ..empty_read(&store.prefix)
    };
    let revisions = match store.range(cx, &first).await {
        Err(CallError::Compacted) => return COMPACTION.good("the history has been compacted"),
        Err(call_error) => return unreadable(COMPACTION, &call_error.into()),
        Ok(answer) => revision(answer.header.as_ref()).unwrap_or(0),
    };
    let seen = format!("never compacted in {revisions} revisions");
    match revisions {
        ..YOUNG => COMPACTION.unknown(seen),
        _ => COMPACTION.risk(seen),
    }
}

async fn watch(keys: &Keys<Store>) -> Finding {
    let key = empty_read(&keys.store.prefix).key;
    let mut watched = keys.watcher.watch(Span::of(&key), false);
    let limit = keys.store.members.config().call_timeout / 2;
    match timeout(limit, watched.next()).await {
        Ok(WatchEvent::Ended) => WATCH.risk("the server refuses watches"),
        Ok(_) => WATCH.good("accepted"),
        Err(_) => WATCH.unknown("no response"),
    }
}

async fn lease_rpcs(cx: &CallContext, store: &Store) -> [Finding; 2] {
    let revoke = async {
        let request = RevokeRequest { id: NO_LEASE };
        match store.members.call(cx, rpc::REVOKE, &request).await {
            Ok(Reply::<RevokeResponse> { .. }) | Err(CallError::LeaseGone) => Ok(()),
            Err(call_error) => Err(Failure::from(call_error)),
        }
    };
    let (revoke, ttl) = join!(revoke, store.times_to_live(cx, &[NO_LEASE]));
    [(REVOKE, revoke), (TIME_TO_LIVE, ttl.map(drop))].map(|(check, outcome)| match outcome {
        Ok(()) => check.good("available"),
        Err(failure) if failure.kind() == ErrorKind::Unsupported => check.risk(failure.message()),
        Err(failure) => unreadable(check, &failure),
    })
}

fn version(version: &str) -> Finding {
    match weakness(version) {
        Some(STALE_READS) => VERSION.risk(format!("{version}, which {STALE_READS}")),
        Some(weakness) => VERSION.danger(format!("{version}, which {weakness}")),
        None => VERSION.good(version),
    }
}

/// What a version is known to break. With these faults the end of a lease is not to be trusted;
/// fencing tokens are.
fn weakness(version: &str) -> Option<&'static str> {
    let mut parts = version.split(['.', '-', '+']).map(str::parse);
    let (Some(Ok(major)), Some(Ok(minor)), Some(Ok(patch))) =
        (parts.next(), parts.next(), parts.next())
    else {
        return None;
    };
    let version: (u32, u32, u32) = (major, minor, patch);
    let before = |fixed: [(u32, u32, u32); 3]| {
        let line = fixed
            .iter()
            .find(|it| (it.0, it.1) == (version.0, version.1));
        line.map_or(version < fixed[0], |&fixed| version < fixed)
    };
    if ((3, 5, 0)..=(3, 5, 2)).contains(&version) {
        Some(DIVERGES)
    } else if before([(3, 4, 31), (3, 5, 13), (3, 6, 0)]) {
        Some("can revoke live leases after a leader stalls")
    } else if before([(3, 4, 38), (3, 5, 23), (3, 6, 5)]) {
        Some("can confirm a lease that was revoked")
    } else if before([(3, 4, 42), (3, 5, 28), (3, 6, 9)]) {
        Some(STALE_READS)
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::health::Verdict;

    #[test]
    fn a_member_that_denies_its_status_is_not_reported_as_down() {
        let verdict = |status| no_status(&super::super::failure::from_status(&status).0).verdict;
        assert_eq!(
            verdict(tonic::Status::permission_denied(
                "etcdserver: permission denied"
            )),
            Verdict::Unknown
        );
        assert_eq!(
            verdict(tonic::Status::unknown("auth: permission denied")),
            Verdict::Unknown
        );
        assert_eq!(
            verdict(tonic::Status::unavailable("no leader")),
            Verdict::Risk
        );
    }

    #[test]
    fn a_database_near_its_quota_is_a_risk() {
        for (size, limit, expected) in [
            (1600, 0, Verdict::Good),
            (1700, 0, Verdict::Risk),
            (3000, 0, Verdict::Unknown),
            (3000, 8000, Verdict::Good),
            (90, 100, Verdict::Risk),
            (101, 100, Verdict::Risk),
        ] {
            let status = StatusResponse {
                size: size << 20,
                quota: limit << 20,
                ..StatusResponse::default()
            };
            assert_eq!(quota(&status).verdict, expected, "{size} of {limit}");
        }
    }

    #[test]
    fn known_weaknesses_are_told() {
        let ends = Some("can revoke live leases after a leader stalls");
        let confirms = Some("can confirm a lease that was revoked");
        let cases = [
            ("3.5.2", Some("can let its members diverge")),
            ("3.3.27", ends),
            ("3.4.23", ends),
            ("3.4.31", confirms),
            ("3.5.12", ends),
            ("3.5.13", confirms),
            ("3.6.0", confirms),
            ("3.4.38", Some(STALE_READS)),
            ("3.5.27", Some(STALE_READS)),
            ("3.6.8", Some(STALE_READS)),
            ("3.4.42", None),
            ("3.5.28", None),
            ("3.6.9", None),
            ("3.7.0-rc.0", None),
            ("4.0.0", None),
            ("unknown", None),
        ];
        for (version, expected) in cases {
            assert_eq!(weakness(version), expected, "{version}");
        }
    }
}
