//! What `doctor` checks: the cluster in use, the Role, the clock and throttling.

use std::sync::atomic::Ordering;

use serde_json::json;

use super::api::{Api, Request};
use crate::backend::{
    CallContext, Failure,
    common::connection::tls::Verify,
    health::{Check, Finding},
};

const CLUSTER: Check = Check::new(
    "cluster",
    "clients exclude each other only within one namespace of one cluster",
    "use an https server with its certificate-authority",
);
const CLOCK: Check = Check::new(
    "clock",
    "the first acquisition of a name waits a second, and crashed holders are noticed late",
    "synchronise this machine's clock",
);
const THROTTLING: Check = Check::new(
    "throttling",
    "the API server throttles this client, which delays renewals",
    "give its user a FlowSchema with a higher priority, or use longer TTLs",
);

/// Each verb, and what its lack costs.
const VERBS: [(&str, &str); 6] = [
    ("get", "only Leases that the Role names can be locked"),
    ("update", "only Leases that the Role names can be locked"),
    ("create", "only Leases that already exist can be locked"),
    (
        "watch",
        "waiters get no notifications and poll every second",
    ),
    ("list", "locks cannot be listed, and unused Leases stay"),
    ("delete", "unused Leases stay"),
];

pub(super) fn throttling() -> Finding {
    THROTTLING.risk("status 429")
}

/// Whether the Role allows `verb` on all Leases of the namespace.
pub(super) fn permission(api: &Api, verb: &str, is_allowed: bool) -> Finding {
    let why = VERBS.iter().find(|it| it.0 == verb).map_or("", |it| it.1);
    let check = Check::new("permissions", why, "add the verb to the Role");
    let leases = format!("Leases in the namespace {:?}", api.namespace);
    match is_allowed {
        true => check.good(format!("may {verb} {leases}")),
        false => check.risk(format!("may not {verb} all {leases}")),
    }
}

pub(super) async fn diagnose(cx: &CallContext, api: &Api) -> Result<Vec<Finding>, Failure> {
    let mut findings = vec![cluster(api)];
    let mut offset = None;
    for (verb, _) in VERBS {
        let review = json!({
            "apiVersion": "authorization.k8s.io/v1",
            "kind": "SelfSubjectAccessReview",
            "spec": { "resourceAttributes": {
                "group": "coordination.k8s.io",
                "resource": "leases",
                "namespace": api.namespace,
                "verb": verb,
            }},
        });
        let request = Request {
            verb: "create",
            path: "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews".into(),
            body: Some(&review),
            expected: &[],
        };
        let reply = api.send(cx, request).await?;
        findings.push(permission(
            api,
            verb,
            reply.body["status"]["allowed"] == true,
        ));
        let now = api.config.clock.wall_micros() / 1_000_000;
        // Latency adds to each sample.
        let sample = reply.date.map(|date| date.abs_diff(now));
        offset = offset.into_iter().chain(sample).min();
    }
    findings.push(match offset {
        None => CLOCK.unknown("replies have no Date header"),
        Some(0..=2) => CLOCK.good("agrees with the API server's"),
        Some(seconds) => CLOCK.risk(format!("{seconds} s off the API server's")),
    });
    findings.push(match api.throttled.load(Ordering::Relaxed) {
        0 => THROTTLING.good("no request was throttled"),
        count => THROTTLING.risk(format!("{count} requests were throttled")),
    });
    Ok(findings)
}

fn cluster(api: &Api) -> Finding {
    let session = api.session();
    let access = &session.access;
    let namespace = &api.namespace;
    let server = api.server();
    let seen = format!("namespace {namespace:?} on {server}, by {}", access.origin);
    match access.verify == Verify::Full && access.server.scheme() == "https" {
        true => CLUSTER.good(seen),
        false => CLUSTER.unknown(format!("{seen}; the server is not authenticated")),
    }
}
