//! What the members say of themselves that can cost a lock.

use super::{
    store::Store,
    wire::{RangeRequest, StatusResponse},
};
use crate::backend::{
    Failure,
    health::{Check, Finding},
};
use crate::error::ErrorKind;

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

const STALE_READS: &str = "can serve stale reads after a process pause or a leader change";

/// Sees that a majority answers and this user may read, and says what the version is known to
/// break.
pub(super) async fn check(store: &Store) -> Result<(), Failure> {
    ping(store).await?;
    // Not every user may ask.
    if let Ok(status) = store.status().await {
        version(&status.version).log(&"etcd");
    }
    Ok(())
}

/// A linearizable read, which needs a quorum.
pub(super) async fn ping(store: &Store) -> Result<(), Failure> {
    let nothing = RangeRequest {
        key: store.prefix.names("~").from,
        count_only: true,
        ..RangeRequest::default()
    };
    store.range(&nothing).await?;
    Ok(())
}

/// What each member says of itself.
pub(super) async fn examine(store: &Store) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (address, status) in store.statuses().await {
        let found = match status {
            Ok(status) => member(&status),
            Err(failure) => vec![no_status(&failure)],
        };
        findings.extend(found.into_iter().map(|finding| finding.at(&address)));
    }
    findings
}

fn no_status(failure: &Failure) -> Finding {
    match failure.kind() {
        // Some releases show the status to administrators only.
        ErrorKind::Denied => MEMBER
            .unknown(failure.message())
            .with_mend("run doctor as a user with the root role"),
        _ => MEMBER.risk(failure.message()),
    }
}

fn member(status: &StatusResponse) -> Vec<Finding> {
    let alarms = match &status.errors[..] {
        [] => ALARMS.good("none"),
        errors => ALARMS.danger(errors.join(", ")),
    };
    vec![version(&status.version), MEMBER.good("reachable"), alarms]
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
        Some("can let its members diverge")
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
