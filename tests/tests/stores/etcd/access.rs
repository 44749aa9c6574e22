//! Users, passwords and certificates.

use std::time::Duration;

use leasehold::{Client, ErrorKind};
use leasehold_testkit::{
    UnlessBusy,
    servers::{Authority, EtcdCluster, EtcdOptions, refusing_address},
};
use leasehold_tests::cluster::LONG;

use crate::common::{connect, cycle, enqueue, patient};

/// `alice`, who may do what locks need below `lock/` and no more.
pub(super) fn with_users() -> EtcdCluster {
    let cluster = EtcdCluster::start_with(
        1,
        &EtcdOptions {
            arguments: vec!["--auth-token-ttl=1".into()],
            ..EtcdOptions::default()
        },
    );
    for words in [
        "user add root:secret",
        "role add root",
        "user grant-role root root",
        "user add alice:wonder",
        "role add locks",
        "role grant-permission locks readwrite --prefix=true lock/",
        "user grant-role alice locks",
        "auth enable",
    ] {
        let words: Vec<&str> = words.split(' ').collect();
        cluster.ctl(&words);
    }
    cluster
}

fn url(cluster: &EtcdCluster, login: &str) -> String {
    format!("etcd://{login}{}", cluster.address(0))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b17_a_user_with_the_least_rights_can_do_all_of_it() {
    let cluster = with_users();
    let client = connect(&url(&cluster, "alice:wonder@")).await;
    let guard = client.lock("a").acquire().await.unwrap();
    // What the server gave for the password ends after a second.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let lock = client.lock("a").with_ttl(LONG);
    let waiter = enqueue(&client, lock.with_wait(LONG)).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    guard.release().await.unwrap();
    let guard = waiter.await.unwrap();
    let token = guard.fencing_token();
    assert!(guard.remaining() > Duration::ZERO);
    guard.release().await.unwrap();
    assert!(cycle(&client.lock("a")).await > token);
    assert!(client.list("").await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_is_gone_keeps_nobody_from_logging_in() {
    let cluster = with_users();
    let url = url(&cluster, &format!("alice:wonder@{},", refusing_address()));
    // Each client begins at a member of its own choice.
    for _ in 0..8 {
        let client = connect(&url).await;
        cycle(&client.lock("a")).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b19_a_wrong_password_or_none_is_said_so() {
    let cluster = with_users();
    for login in ["alice:wrong@", "nobody:wonder@", ""] {
        let refused = match patient().connect(&url(&cluster, login)).await {
            Err(error) => error,
            Ok(client) => client
                .lock("a")
                .try_acquire()
                .await
                .unless_busy()
                .unwrap_err(),
        };
        let kind = refused.kind();
        assert_eq!(kind, ErrorKind::Denied, "{login}: {refused:?}");
        assert!(!format!("{refused:?}").contains("wonder"), "{refused:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b19_tls_is_verified_and_never_left_out() {
    let authority = Authority::new();
    let identity = authority.server();
    let options = EtcdOptions {
        tls: Some([identity.cert, identity.key, authority.ca()]),
        ..EtcdOptions::default()
    };
    let cluster = EtcdCluster::start_with(1, &options);
    let trusting = format!("{}?ca={}", cluster.url(), authority.ca().display());
    let client = connect(&trusting).await;
    cycle(&client.lock("a")).await;
    let builder = || Client::builder().connect_timeout(Duration::from_secs(2));
    // Not trusted, and not over TLS.
    for url in [cluster.url(), cluster.url().replace("etcds", "etcd")] {
        assert!(builder().connect(&url).await.is_err(), "{url}");
    }
}
