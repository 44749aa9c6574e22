//! A listing that outlasts the history of the API server's etcd.

use leasehold::backend::{AnyBackend, Backend};
use serde_json::json;

use super::*;
use crate::common::retry;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: restarts an API server"]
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
    let store = retry("connect", || AnyBackend::connect(&url)).await;
    let mut step = retry("the first page", || store.scan("", None)).await;
    let mut count = step.entries.len();
    assert!(count < 300);

    let put = server.etcd().ctl(&["put", "a", "b", "--write-out=json"]);
    let revision = serde_json::from_str::<Value>(&put).unwrap()["header"]["revision"].to_string();
    server.etcd().ctl(&["compaction", &revision]);
    // Its cache would still have the snapshot.
    server.restart();
    while let Some(cursor) = step.next {
        step = retry("the next page", || store.scan("", Some(&cursor))).await;
        count += step.entries.len();
    }
    assert_eq!(count, 300);
}
