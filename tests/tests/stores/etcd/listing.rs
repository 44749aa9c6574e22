//! A listing whose locks change between its pages.

use leasehold::backend::{
    Backend, CallContext,
    etcd::{Config, Etcd},
};
use leasehold_testkit::servers::EtcdCluster;
use leasehold_tests::cluster::LONG;

use crate::common::patient;

#[tokio::test]
async fn a_later_page_has_the_remaining_time_of_a_holder_that_changed_its_lease() {
    let cluster = EtcdCluster::start(1);
    let client = patient().ttl(LONG).connect(&cluster.url()).await.unwrap();
    let moved = client.lock("z").acquire().await.unwrap();
    let mut first_page = Vec::new();
    for number in 0..500 {
        first_page.push(client.lock(format!("a{number}")).acquire().await.unwrap());
    }
    let config = Config::from_url(&cluster.url()).unwrap();
    let observer = Etcd::connect(config).await.unwrap();
    let cursor = observer
        .scan(CallContext::NORMAL, "", None)
        .await
        .unwrap()
        .next;

    let entry = cluster.ctl(&["get", "--prefix", "lock/z/", "--write-out=json"]);
    let entry: serde_json::Value = serde_json::from_str(&entry).unwrap();
    let old_lease = entry["kvs"][0]["lease"].as_i64().unwrap();
    moved.extend(LONG * 10).await.unwrap();
    cluster.ctl(&["lease", "revoke", &format!("{old_lease:x}")]);

    let page = observer
        .scan(CallContext::NORMAL, "", cursor.as_ref())
        .await
        .unwrap();
    let [status] = &page.entries[..] else {
        panic!("{page:?}")
    };
    assert!(status.holders[0].remaining > Some(LONG), "{status:?}");
}
