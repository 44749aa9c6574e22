//! What a listing costs, and one that outlasts the history of the API server's etcd.

use leasehold::backend::{self, Backend, CallContext};
use serde_json::json;

use super::{mock::Mock, *};
use crate::common::retry;

/// A Lease of 30 s, which another program has renewed at this `second` of the mock's clock.
fn renewed_at(name: &str, second: u8) -> Value {
    let time = format!("2024-01-01T00:00:{second:02}Z");
    let managers = json!([{ "manager": "other", "time": time, "fieldsV1": { "f:spec": {} } }]);
    json!({
        "kind": "Lease",
        "metadata": { "name": name, "managedFields": managers },
        "spec": { "holderIdentity": "other", "leaseDurationSeconds": 30, "renewTime": time },
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_listing_rereads_only_the_leases_that_seem_to_have_expired() {
    const NAMES: usize = 100;
    let server = Mock::start().await;
    let client = connect(&server.url()).await;
    let before = {
        let mut state = server.state();
        state.second = 50;
        for name in (0..NAMES).map(|it| format!("job-{it}")) {
            let lease = renewed_at(&name, 50);
            state.listed.push(lease.clone());
            state.leases.insert(name, lease);
        }
        state.listed[0] = renewed_at("job-0", 0);
        state.listed[0]["spec"]["holderIdentity"] = "former".into();
        state.requests
    };
    let listed = client.list("").await.unwrap();
    let holders = listed.iter().map(|it| it.holders[0].note.as_deref());
    assert_eq!(Vec::from_iter(holders), [Some("other"); NAMES]);
    // It takes two, unless a slow one is hedged.
    let requests = server.state().requests - before;
    assert!(requests < 10, "{requests} requests");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_listing_shows_the_waiters_behind_another_program() {
    // The waiter's heartbeat lasts for ten seconds.
    let with_heartbeat_at = |second: u8| {
        let mut lease = renewed_at("job", 40);
        let time = format!("2024-01-01T00:00:{second:02}Z");
        let fields = json!({ "f:metadata": { "f:annotations": { "f:leasehold/entry": {} } } });
        let manager = json!({ "manager": "leasehold", "time": time, "fieldsV1": fields });
        let metadata = &mut lease["metadata"];
        metadata["managedFields"] = json!([metadata["managedFields"][0], manager]);
        let owner = "4fyh1tkvm8ac7936t0pbwjzd1w;f0vvdkf1y7a5e;web-1/1;;";
        let entry =
            format!("leasehold1 1 1 other 0 0\nwaits {owner} exclusive 1 10000000 1 10000 0 1\n");
        metadata["annotations"] = json!({ "leasehold/entry": entry });
        lease
    };
    let server = Mock::start().await;
    let client = connect(&server.url()).await;
    {
        let mut state = server.state();
        state.second = 50;
        state.listed.push(with_heartbeat_at(30));
        state.leases.insert("job".into(), with_heartbeat_at(49));
    }
    assert_eq!(client.list("").await.unwrap()[0].waiters.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_listing_continues_after_its_token_has_expired() {
    let mut server = KubernetesServer::start();
    let namespace = server.namespace();
    let path = format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases");
    for at in 0..300 {
        let spec = json!({ "holderIdentity": "other", "leaseDurationSeconds": 3600 });
        let lease = json!({ "metadata": { "name": format!("job-{at}") }, "spec": spec });
        server.admin("POST", &path, &lease);
    }
    let url = server.url_at(server.address(), &namespace);
    let store = retry("connect", || backend::connect(&url)).await;
    let mut step = retry("the first page", || {
        store.scan(CallContext::NORMAL, "", None)
    })
    .await;
    let mut count = step.entries.len();
    assert!(count < 300);

    let put = server.etcd().ctl(&["put", "a", "b", "--write-out=json"]);
    let revision = serde_json::from_str::<Value>(&put).unwrap()["header"]["revision"].to_string();
    server.etcd().ctl(&["compaction", &revision]);
    // Its cache would still have the snapshot.
    server.restart();
    while let Some(cursor) = step.next {
        step = retry("the next page", || {
            store.scan(CallContext::NORMAL, "", Some(&cursor))
        })
        .await;
        count += step.entries.len();
    }
    assert_eq!(count, 300);
}
