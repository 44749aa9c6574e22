//! Transactions of the user's own, in stores that have them, fenced by one comparison.

use std::{
    io::Write as _,
    process::{Output, Stdio},
    sync::Arc,
};

use leasehold::{
    FencingToken,
    fence::{
        Claim, Fence, etcd as fence_etcd, file::Folder, object_store::Objects,
        zookeeper as fence_zookeeper,
    },
};
use leasehold_testkit::servers::EtcdCluster;
use leasehold_tests::{fence, topology::shared};
use object_store::{ObjectStoreExt, memory::InMemory};

use super::fixture::{run, token};
use crate::common::connect;

/// What `etcdctl txn` answers: it takes comparisons, what is done if they hold, and what if not.
fn etcdctl_txn(server: &EtcdCluster, compare: &str, then: &str) -> bool {
    let mut child = server
        .ctl_command()
        .args(["txn"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = child.stdin.take().unwrap();
    write!(stdin, "{compare}\n\n{then}\n\n\n").unwrap();
    drop(stdin);
    let Output { stdout, .. } = child.wait_with_output().unwrap();
    let answer = String::from_utf8(stdout).unwrap();
    assert!(!answer.is_empty(), "{compare}");
    answer.starts_with("SUCCESS")
}

#[test]
fn a_transaction_in_etcd_takes_place_under_the_last_claim_alone() {
    let server = shared::etcd().0;
    run(async {
        let keys = fence::keys(&server.url()).await;
        let old = keys.claim("transaction", token(33)).await.unwrap();
        let compare = |claimed: &fence_etcd::Claimed| {
            let condition = claimed.condition();
            let key = String::from_utf8(condition.key).unwrap();
            format!("mod(\"{key}\") = \"{}\"", condition.revision)
        };
        assert!(etcdctl_txn(server, &compare(&old), "put transaction/a 33"));
        let mut new = keys.claim("transaction", token(34)).await.unwrap();
        assert!(!etcdctl_txn(
            server,
            &compare(&old),
            "put transaction/a 33 again"
        ));
        assert!(etcdctl_txn(server, &compare(&new), "put transaction/b 34"));
        assert_eq!(
            server.ctl(&["get", "--print-value-only", "transaction/a"]),
            "33"
        );
        new.write(b"content").await.unwrap();
        assert_eq!(
            server.ctl(&["get", "--print-value-only", "transaction"]),
            "content"
        );
    });
}

#[test]
fn a_transaction_in_etcd_can_compare_the_lock_s_own_entry() {
    let server = shared::etcd().0;
    run(async {
        let keys = fence::keys(&server.url()).await;
        let client = connect(&server.url()).await;
        let guard = client.lock("entry").acquire().await.unwrap();
        let entry = String::from_utf8(keys.entry(&guard)).unwrap();
        let compare = format!("create(\"{entry}\") > \"0\"");
        assert!(etcdctl_txn(server, &compare, "put entry/a 1"));
        guard.release().await.unwrap();
        assert!(!etcdctl_txn(server, &compare, "put entry/a 2"));
    });
}

#[test]
fn a_multi_in_zookeeper_takes_place_under_the_last_claim_alone() {
    let server = shared::zookeeper().0;
    run(async {
        let servers = server.connect_string();
        let client = zookeeper_client::Client::connect(&servers).await.unwrap();
        let nodes = fence::nodes(&servers).await;
        let options = zookeeper_client::CreateMode::Persistent
            .with_acls(zookeeper_client::Acls::anyone_all());
        client.create("/audit", b"", &options).await.unwrap();
        let write = async |check: &fence_zookeeper::Check, text: &str| {
            let mut multi = client.new_multi_writer();
            multi.add_check_version(&check.path, check.version).unwrap();
            multi.add_set_data("/audit", text.as_bytes(), None).unwrap();
            multi.commit().await.is_ok()
        };
        let mut old = nodes.claim("a/b", token(33)).await.unwrap();
        let before = old.check();
        assert!(write(&before, "33").await);
        let new = nodes.claim("a/b", token(34)).await.unwrap();
        assert!(!write(&before, "33 again").await);
        assert!(old.read().await.unwrap_err().is_stale());
        let now = new.check();
        assert!(write(&now, "34").await);
        assert_eq!(client.get_data("/audit").await.unwrap().0, b"34");
        assert_eq!(now.path, "/fenced/a%2Fb.fence");
    });
}

#[test]
fn what_is_no_mark_is_told_and_left_alone() {
    let (etcd, zookeeper) = (shared::etcd().0, shared::zookeeper().0);
    run(async {
        etcd.ctl(&["put", "lock/~fence/odd", "034x"]);
        let keys = fence::keys(&etcd.url()).await;
        let error = keys.claim("odd", FencingToken::MAX).await.unwrap_err();
        assert!(error.to_string().contains("034x"), "{error}");

        let servers = zookeeper.connect_string();
        let nodes = fence::nodes(&servers).await;
        let _ = nodes.claim("other", token(1)).await.unwrap();
        let client = zookeeper_client::Client::connect(&servers).await.unwrap();
        let set = client.set_data("/fenced/other.fence", b"something", None);
        set.await.unwrap();
        let error = nodes.claim("other", FencingToken::MAX).await.unwrap_err();
        assert!(error.to_string().contains("something"), "{error}");
        assert_eq!(
            client.get_data("/fenced/other.fence").await.unwrap().0,
            b"something"
        );
    });
}

/// A holder with 34 removes what it guarded, with the tools that everybody has. Then one with 33
/// goes on, and comes back.
async fn outlives<F: Fence>(fence: F, remove: impl AsyncFnOnce()) {
    let mut old = fence.claim("removed", token(33)).await.unwrap();
    old.write(b"33").await.unwrap();
    let mut new = fence.claim("removed", token(34)).await.unwrap();
    new.write(b"34").await.unwrap();
    remove().await;
    assert!(old.write(b"late").await.unwrap_err().is_stale());
    let again = fence.claim("removed", token(33)).await;
    assert!(again.map(drop).unwrap_err().is_stale());
    assert_eq!(new.read().await.unwrap(), b"");
    new.write(b"34 again").await.unwrap();
    assert_eq!(new.read().await.unwrap(), b"34 again");
}

#[test]
fn a_mark_outlives_what_it_guards() {
    let (etcd, zookeeper) = (shared::etcd().0, shared::zookeeper().0);
    let home = tempfile::tempdir().unwrap();
    run(async {
        let keys = fence::keys(&etcd.url()).await;
        outlives(keys, async || drop(etcd.ctl(&["del", "removed"]))).await;

        let servers = zookeeper.connect_string();
        let client = zookeeper_client::Client::connect(&servers).await.unwrap();
        let delete = async || client.delete("/fenced/removed", None).await.unwrap();
        outlives(fence::nodes(&servers).await, delete).await;

        let store = Arc::new(InMemory::new());
        let delete = async || store.delete(&"removed".into()).await.unwrap();
        outlives(Objects::new(Arc::clone(&store) as _), delete).await;

        let delete = async || std::fs::remove_file(home.path().join("removed")).unwrap();
        outlives(Folder::new(home.path()), delete).await;
    });
}
