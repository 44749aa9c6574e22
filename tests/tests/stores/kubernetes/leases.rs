//! What the store does to Leases, and what others' changes to them do to it.

use std::time::Duration;

use leasehold::{
    Client, ErrorKind, Loss,
    backend::{
        CallContext,
        kubernetes::{Config, Kubernetes},
        register::{Register, SweepRange},
    },
    clock::Clock,
};
use leasehold_testkit::{
    UnlessBusy,
    proxy::{Fault, Proxy},
};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::Namespace;
use crate::common::{SOON, connect, cycle, enqueue, until};

pub(super) const HOUR: Duration = Duration::from_secs(3600);

pub(super) async fn store(
    namespace: &Namespace,
    change: impl FnOnce(Config) -> Config,
) -> Kubernetes {
    let config = change(Config::from_url(&namespace.url).unwrap());
    let config = config.with_connect_timeout(SOON).with_call_timeout(SOON);
    Kubernetes::connect(config).await.unwrap()
}

/// Makes every recorded write of the Lease years old.
fn backdate(namespace: &Namespace, name: &str) {
    let mut managers = namespace.lease(name)["metadata"]["managedFields"].take();
    for manager in managers.as_array_mut().unwrap() {
        manager["time"] = "2020-01-01T00:00:00Z".into();
        // The server ignores a change of times alone.
        manager["manager"] = format!("former-{}", manager["manager"].as_str().unwrap()).into();
    }
    let patch = json!({ "metadata": { "managedFields": managers } });
    namespace.send("PATCH", name, &patch);
}

#[tokio::test(flavor = "multi_thread")]
async fn fencing_tokens_rise_when_a_lease_is_deleted_and_created_again() {
    let namespace = Namespace::new();
    // Its wall clock shows 1970.
    let wrong = store(&namespace, |it| it.with_clock(Clock::virtual_time())).await;
    let (wrong, right) = (Client::new(wrong).unwrap(), namespace.client().await);
    let mut last = None;
    for client in [[&right; 10].as_slice(), &[&wrong, &right]].concat() {
        for _ in 0..2 {
            let token = Some(cycle(&client.lock("job")).await);
            assert!(token > last, "{token:?} after {last:?}");
            last = token;
        }
        namespace.send("DELETE", "job", &Value::Null);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewal_does_not_bring_a_deleted_lease_back() {
    let namespace = Namespace::new();
    let lock = namespace.client().await.lock("job").with_ttl(HOUR);
    let guard = lock.acquire().await.unwrap();
    namespace.send("DELETE", "job", &Value::Null);
    let error = guard.extend(HOUR).await.unwrap_err();
    assert_eq!(error.loss(), Some(Loss::Missing));
    assert_eq!(namespace.names(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn edits_of_other_programs_survive_and_are_no_heartbeat() {
    let namespace = Namespace::new();
    // As a chart creates it. The server records no write times for such a Lease.
    namespace.send("POST", "", &json!({ "metadata": { "name": "job" } }));
    let lock = namespace.client().await.lock("job").with_ttl(HOUR);
    let guard = lock.acquire().await.unwrap();
    backdate(&namespace, "job");
    let theirs = json!({
        "labels": { "team": "a" },
        "annotations": { "note": "b" },
        "finalizers": ["example.com/keep"],
    });
    namespace.send("PATCH", "job", &json!({ "metadata": theirs }));
    let observer = store(&namespace, |it| it).await;
    let age = async || {
        observer
            .register()
            .read(CallContext::NORMAL, "job")
            .await
            .unwrap()
            .unwrap()
            .age
    };
    assert!(age().await > Some(HOUR));

    guard.extend(HOUR).await.unwrap();
    assert!(age().await.unwrap() < HOUR);
    let spec = &namespace.lease("job")["spec"];
    assert_eq!(spec["holderIdentity"], guard.owner().as_str());
    assert_eq!(spec["leaseDurationSeconds"], 3600);
    guard.release().await.unwrap();
    let lease = namespace.lease("job");
    assert_eq!(lease["spec"]["holderIdentity"], "");
    assert_eq!(lease["metadata"]["labels"], theirs["labels"]);
    assert_eq!(lease["metadata"]["annotations"]["note"], "b");
    assert_eq!(lease["metadata"]["finalizers"], theirs["finalizers"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_holder_of_another_program_is_shown_and_waited_for() {
    let namespace = Namespace::new();
    let spec = json!({ "holderIdentity": "controller-1", "leaseDurationSeconds": 3600 });
    let lease = json!({ "metadata": { "name": "job" }, "spec": spec });
    namespace.send("POST", "", &lease);
    let client = namespace.client().await;
    assert!(client.lock("job").try_acquire().await.was_busy());
    assert_eq!(client.list("").await.unwrap().len(), 1);
    let leader = client.election("job").leader().await.unwrap();
    assert_eq!(leader.unwrap().value, "controller-1");

    let waiter = enqueue(&client, client.lock("job").with_ttl(HOUR)).await;
    assert_eq!(namespace.lease("job")["spec"], spec);
    let release = json!({ "spec": { "holderIdentity": "" } });
    namespace.send("PATCH", "job", &release);
    let guard = timeout(SOON, waiter).await.unwrap().unwrap();

    // As a former leader's late `ReleaseOnCancel` does.
    guard.extend(HOUR).await.unwrap();
    namespace.send("PATCH", "job", &release);
    assert!(client.lock("job").try_acquire().await.was_busy());
    let error = guard.extend(HOUR).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Lost);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sweep_deletes_only_its_own_long_unused_leases() {
    let namespace = Namespace::new();
    let client = namespace.client().await;
    namespace.send("POST", "", &json!({ "metadata": { "name": "charted" } }));
    let all = [
        "charted",
        "finalized",
        "held",
        "labelled",
        "recent",
        "unused",
    ];
    for name in all {
        cycle(&client.lock(name)).await;
    }
    let _guard = client.lock("held").with_ttl(HOUR).acquire().await.unwrap();
    for (name, metadata) in [
        ("finalized", json!({ "finalizers": ["example.com/keep"] })),
        ("labelled", json!({ "labels": { "team": "a" } })),
    ] {
        namespace.send("PATCH", name, &json!({ "metadata": metadata }));
    }
    for name in all.into_iter().filter(|it| *it != "recent") {
        backdate(&namespace, name);
    }
    let sweeper = store(&namespace, |it| it).await;
    let stale = sweeper
        .register()
        .stale_keys(CallContext::NORMAL, &SweepRange::default())
        .await;
    assert_eq!(stale.unwrap().0, ["held"]);
    assert_eq!(namespace.names(), all[..5]);
    assert!(namespace.lease("finalized")["metadata"]["deletionTimestamp"].is_null());
}

#[tokio::test(flavor = "multi_thread")]
async fn notifications_go_on_after_the_watch_was_cut() {
    let namespace = Namespace::new();
    let proxy = Proxy::start(namespace.server.address()).await;
    let client = connect(&namespace.server.url_at(proxy.address(), &namespace.name)).await;
    let guard = client.lock("job").with_ttl(HOUR).acquire().await.unwrap();
    proxy.cut();
    let (operator, owner) = (namespace.client().await, guard.owner().to_string());
    until("the holder is told", async || {
        operator.ask_to_release("job", &owner).await.unwrap();
        guard.check().is_err()
    })
    .await;
    assert_eq!(guard.lost().await, Loss::Revoked);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_idle_holder_makes_three_requests_per_ttl() {
    let (namespace, ttl) = (Namespace::new(), Duration::from_secs(9));
    let proxy = Proxy::start(namespace.server.address()).await;
    let client = connect(&namespace.server.url_at(proxy.address(), &namespace.name)).await;
    let guard = client.lock("job").with_ttl(ttl).acquire().await.unwrap();
    // By then all connections are open.
    sleep(ttl / 2).await;
    proxy.inject(Fault::ReplyLost, 8);
    sleep(ttl * 2).await;
    assert!(!proxy.was_hit(), "more than 8 requests in two TTLs");
    guard.check().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn kubectl_shows_the_holder() {
    let namespace = Namespace::new();
    let lock = namespace.client().await.lock("invoices/42");
    let guard = lock.acquire().await.unwrap();
    let mut kubectl = namespace.server.kubectl();
    let output = kubectl.args(["get", "leases", "-n", &namespace.name]);
    let table = String::from_utf8(output.output().unwrap().stdout).unwrap();
    assert!(table.contains("invoices-42-lh--"), "{table}");
    assert!(table.contains(guard.owner().as_str()), "{table}");
}
