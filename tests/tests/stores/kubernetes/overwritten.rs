//! Leases that other programs replace, delete or restore, and Leases that fill up.

use std::time::{Duration, Instant};

use leasehold::{
    Client, ErrorKind,
    backend::{
        Attempt, Backend, CallContext, ClientId, Name, Owner, Renewal, Renewed, Request,
        kubernetes::Kubernetes,
    },
    clock::Clock,
};
use leasehold_core::{Label, Mode, Ttl, Wait};
use leasehold_testkit::UnlessBusy;
use serde_json::{Value, json};
use tokio::{task::JoinSet, time::timeout};

use super::{
    Namespace,
    leases::{HOUR, store},
};
use crate::common::{SOON, cycle, enqueue};

/// Overwrites the Lease `job` as `kubectl replace` does, or with `force` as `replace --force`.
fn replace(namespace: &Namespace, mut lease: Value, force: bool) {
    lease["metadata"]["name"] = "job".into();
    lease["metadata"]["uid"] = Value::Null;
    lease["metadata"]["resourceVersion"] = Value::Null;
    if force {
        namespace.send("DELETE", "job", &Value::Null);
        namespace.send("POST", "", &lease);
    } else {
        let version = namespace.lease("job")["metadata"]["resourceVersion"].take();
        lease["metadata"]["resourceVersion"] = version;
        namespace.send("PUT", "job", &lease);
    }
}

fn request(number: u128, mode: Mode, label: &str) -> Request {
    let owner = Owner::new(
        number,
        &ClientId::new(1),
        "host",
        1,
        &Label::new(label).unwrap(),
    );
    Request::new(Name::new("job").unwrap(), owner, mode, Ttl::clamped(HOUR))
}

async fn attempt(store: &Kubernetes, number: u128, mode: Mode) -> Attempt {
    store
        .acquire(CallContext::NORMAL, &request(number, mode, ""))
        .await
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_saw_the_holder_does_not_take_an_overwritten_lease() {
    let changes: [fn(&Namespace, Value); 5] = [
        |it, _| replace(it, json!({}), false),
        |it, _| replace(it, json!({}), true),
        |it, backup| replace(it, backup, false),
        |it, backup| replace(it, backup, true),
        |it, _| drop(it.send("DELETE", "job", &Value::Null)),
    ];
    for (row, change) in changes.into_iter().enumerate() {
        let namespace = Namespace::new();
        let lock = namespace.client().await.lock("job").with_ttl(HOUR);
        cycle(&lock).await;
        let backup = namespace.lease("job");
        let guard = lock.acquire().await.unwrap();
        let rival = namespace.client().await.lock("job");
        assert!(rival.try_acquire().await.was_busy());
        change(&namespace, backup);
        assert!(rival.try_acquire().await.was_busy(), "row {row}");
        assert_eq!(
            guard.extend(HOUR).await.unwrap_err().kind(),
            ErrorKind::Lost
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_waiter_outwaits_the_holder_after_kubectl_replace() {
    let (namespace, ttl) = (Namespace::new(), Duration::from_secs(15));
    let (holder, other) = (namespace.client().await, namespace.client().await);
    let lock = holder.lock("job").with_ttl(ttl);
    let guard = lock.acquire().await.unwrap();
    let waiter = enqueue(&holder, other.lock("job")).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let manifest = "apiVersion: coordination.k8s.io/v1\nkind: Lease\nmetadata: {name: job}";
    std::fs::write(file.path(), manifest).unwrap();
    let mut kubectl = namespace.server.kubectl();
    kubectl.args(["replace", "--validate=false", "-n", &namespace.name, "-f"]);
    kubectl.arg(file.path());
    // It can conflict with a heartbeat.
    let begun = Instant::now();
    while !kubectl.output().unwrap().status.success() {
        assert!(begun.elapsed() < SOON);
    }
    let next = timeout(SOON * 2, waiter).await.unwrap().unwrap();
    assert!(guard.check().is_err(), "two holders");
    assert!(next.fencing_token() > guard.fencing_token());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_lease_passes_no_old_token_to_a_reader() {
    for (force, restores_managers) in [(false, false), (true, false), (true, true)] {
        let namespace = Namespace::new();
        let (old, first) = (store(&namespace, |it| it).await, request(1, Mode::Read, ""));
        old.acquire(CallContext::NORMAL, &first).await.unwrap();
        let backup = namespace.lease("job");
        old.release(CallContext::NORMAL, &first.name, &first.owner, None)
            .await
            .unwrap();
        let writer = cycle(&namespace.client().await.lock("job")).await;
        replace(&namespace, backup.clone(), force);
        if restores_managers {
            let mut managers = backup["metadata"]["managedFields"].clone();
            managers[0]["time"] = "2020-01-01T00:00:00Z".into();
            namespace.send(
                "PATCH",
                "job",
                &json!({ "metadata": { "managedFields": managers } }),
            );
        }
        let new = store(&namespace, |it| it).await;
        let early = attempt(&new, 2, Mode::Read).await;
        assert!(
            matches!(early, Attempt::Busy(_)),
            "{early:?} after {writer}"
        );
        new.force_release(CallContext::NORMAL, &first.name, first.owner.as_str())
            .await
            .unwrap();
        let late = attempt(&new, 2, Mode::Read).await;
        std::assert_matches!(late, Attempt::Granted(it) if it.token > writer);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn fencing_tokens_rise_when_a_client_with_a_wrong_clock_finds_a_restored_lease() {
    let namespace = Namespace::new();
    // Its wall clock shows 1970.
    let wrong = store(&namespace, |it| it.with_clock(Clock::virtual_time())).await;
    let lock = Client::new(wrong).unwrap().lock("job");
    cycle(&lock).await;
    let (backup, mut last) = (namespace.lease("job"), cycle(&lock).await);
    for force in [false, true, false] {
        replace(&namespace, backup.clone(), force);
        let token = cycle(&lock).await;
        assert!(token > last, "{token} after {last}");
        last = token;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_lease_refuses_readers_and_still_renews_and_queues_a_writer() {
    let store = std::sync::Arc::new(store(&Namespace::new(), |it| it).await);
    let (label, mut attempts) = ("é".repeat(100), JoinSet::new());
    for number in 0..400 {
        let (store, reader) = (
            std::sync::Arc::clone(&store),
            request(number, Mode::Read, &label),
        );
        attempts.spawn(async move {
            let Attempt::Granted(grant) =
                store.acquire(CallContext::NORMAL, &reader).await.unwrap()
            else {
                return None;
            };
            Some(Renewal::new(
                reader.name,
                reader.owner,
                reader.mode,
                grant.token,
                reader.ttl,
            ))
        });
    }
    let held: Vec<Renewal> = attempts.join_all().await.into_iter().flatten().collect();
    assert!((150..200).contains(&held.len()), "{}", held.len());
    let renewed = store.renew(CallContext::NORMAL, &held[..1]).await.answers;
    assert!(
        matches!(renewed[..], [Ok(Renewed::Renewed(_))]),
        "{renewed:?}"
    );
    let mut writer = request(400, Mode::Exclusive, &label);
    writer.wait = Some(Wait::new(0, None, HOUR));
    std::assert_matches!(
        store.acquire(CallContext::NORMAL, &writer).await,
        Ok(Attempt::Queued(_))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_minimum_hold_admits_readers_under_a_new_token() {
    let namespace = Namespace::new();
    let (old, first) = (store(&namespace, |it| it).await, request(1, Mode::Read, ""));
    old.acquire(CallContext::NORMAL, &first).await.unwrap();
    old.release(CallContext::NORMAL, &first.name, &first.owner, Some(HOUR))
        .await
        .unwrap();
    let backup = namespace.lease("job");
    old.force_release(CallContext::NORMAL, &first.name, first.owner.as_str())
        .await
        .unwrap();
    let writer = cycle(&namespace.client().await.lock("job")).await;
    replace(&namespace, backup, true);
    // These writes remove the signs of the restore from `managedFields`.
    let mut waiter = request(2, Mode::Exclusive, "");
    waiter.wait = Some(Wait::new(0, None, HOUR));
    std::assert_matches!(
        old.acquire(CallContext::NORMAL, &waiter).await,
        Ok(Attempt::Queued(_))
    );
    old.release(CallContext::NORMAL, &waiter.name, &waiter.owner, None)
        .await
        .unwrap();
    let reader = attempt(&store(&namespace, |it| it).await, 3, Mode::Read).await;
    std::assert_matches!(reader, Attempt::Granted(it) if it.token > writer);
}
