//! Who may touch a lock's nodes.

use leasehold::ErrorKind;
use leasehold_testkit::{UnlessBusy, servers::ZooKeeperEnsemble};
use leasehold_tests::{cluster::LONG, topology::shared};
use zookeeper_client::{Acls, Client, CreateMode};

use crate::common::{assert_error, connect, cycle, retry};

/// With `acl=creator` nobody else can take a node away, and so let two in.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b17_strangers_cannot_touch_what_only_its_creator_may() {
    let ensemble = ZooKeeperEnsemble::start(1);
    let address = ensemble.address(0);
    let url = |login: &str| format!("zookeeper://{login}{address}?acl=creator");
    let client = connect(&url("alice:wonder@")).await;
    let same = connect(&url("alice:wonder@")).await;
    let guard = client.lock("a").acquire().await.unwrap();
    assert!(same.lock("a").try_acquire().await.was_busy());
    let open = format!("zookeeper://{address}");
    for stranger in [url("mallory:wonder@"), open] {
        let stranger = connect(&stranger).await;
        let error = stranger
            .lock("a")
            .try_acquire()
            .await
            .unless_busy()
            .unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Denied, "{error:?}");
        let owner = guard.owner().as_str();
        assert!(stranger.force_release("a", owner).await.is_err());
    }
    guard.check().unwrap();
    guard.release().await.unwrap();
    cycle(&same.lock("a")).await;
}

/// Whether a node may be removed is decided by the list of the one above it. Where that is open, a
/// stranger could take the lock: it is refused, with what to do.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b17_a_name_whose_node_is_open_to_strangers_is_refused() {
    let ensemble = ZooKeeperEnsemble::start(1);
    let address = ensemble.address(0);
    let stranger = connect(&ensemble.url()).await;
    cycle(&stranger.lock("a")).await;
    let url = format!("zookeeper://alice:wonder@{address}?acl=creator");
    let client = connect(&url).await;
    let error = client.lock("a").acquire().await.unwrap_err();
    assert_error(&error, ErrorKind::Denied, "/locks/a");
    let all = client.lock_all(["b", "a"]);
    let error = all.acquire().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Denied, "{error:?}");
    // Nothing of it stays in a stranger's way.
    cycle(&stranger.lock("a").with_wait(LONG)).await;
    cycle(&client.lock("b")).await;
}

/// All ancestors are created in one pipeline, and the servers deny that even for those that exist.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_missing_ancestor_needs_the_permission_to_create_it() {
    let address = shared::zookeeper().0.address(0).to_string();
    let admin = retry("admin", || Client::connect(&address)).await;
    let open = CreateMode::Persistent.with_acls(Acls::anyone_all());
    admin.mkdir("/teams/ours", &open).await.unwrap();
    admin
        .set_acl("/teams", &Acls::anyone_read(), None)
        .await
        .unwrap();

    let ours = connect(&format!("zookeeper://{address}/teams/ours")).await;
    cycle(&ours.lock("a")).await;
    let _both = ours.lock_all(["b", "c"]).acquire().await.unwrap();

    let theirs = connect(&format!("zookeeper://{address}/teams/theirs")).await;
    let error = theirs
        .lock("a")
        .try_acquire()
        .await
        .unless_busy()
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Denied, "{error:?}");
    let error = theirs
        .lock_all(["b", "c"])
        .try_acquire()
        .await
        .unless_busy()
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Denied, "{error:?}");
}
