//! etcd.

use std::time::Duration;

use leasehold_testkit::{
    conformance::client::patient,
    servers::{Authority, EtcdCluster, EtcdOptions},
};
use tokio::time::timeout;

use crate::harness::{Deployment, block_on, doctor};

/// `doctor` may warn only about the installed version: Debian's has known bugs.
fn deployment(url: &str) -> Deployment {
    let warnings = doctor(url).warnings();
    let version = warnings.iter().find(|it| it.ends_with(": version"));
    Deployment::at(url).doctor(version.map(String::as_str).as_slice())
}

/// The timing that etcd ships with.
fn defaults() -> EtcdOptions {
    EtcdOptions {
        heartbeat: 100,
        election: 1000,
        ..EtcdOptions::default()
    }
}

/// A member with the documented role, and its URL. Authentication is not enabled yet.
fn with_jwt() -> (EtcdCluster, String) {
    let authority = Authority::new();
    authority.openssl("ecparam -name prime256v1 -genkey -noout -out jwt.key");
    let key = authority.dir().join("jwt.key").display().to_string();
    let options = EtcdOptions {
        arguments: vec![
            format!("--auth-token=jwt,priv-key={key},sign-method=ES256"),
            // Every run logs in, and the default cost would keep a core busy.
            "--bcrypt-cost=4".into(),
        ],
        ..defaults()
    };
    let cluster = EtcdCluster::start_with(1, &options);
    let root = [
        "user add root:secret",
        "role add root",
        "user grant-role root root",
    ];
    let page = include_str!("../../../../docs/stores/etcd.md");
    let documented = page.lines().filter_map(|it| it.strip_prefix("etcdctl "));
    for command in root.into_iter().chain(documented) {
        let command = command.replace("PASSWORD", "secret");
        cluster.ctl(&command.split(' ').collect::<Vec<_>>());
    }
    let url = format!("etcd://app:secret@{}", cluster.address(0));
    (cluster, url)
}

/// Invalidates every JWT.
fn add_user(cluster: &EtcdCluster, name: &str) {
    cluster.ctl(&[
        "--user=root:secret",
        "user",
        "add",
        &format!("{name}:secret"),
    ]);
}

#[test]
fn jwt_logins_survive_new_users() {
    let (cluster, url) = with_jwt();
    cluster.ctl(&["auth", "enable"]);
    deployment(&url).run(|_| ["a", "b", "c"].iter().for_each(|it| add_user(&cluster, it)));
}

/// A watch stream keeps the token with which it was opened.
#[test]
fn watches_survive_a_new_user() {
    let (cluster, url) = with_jwt();
    cluster.ctl(&["auth", "enable"]);
    block_on(async {
        let client = patient().connect(&url).await.unwrap();
        for name in ["before", "after"] {
            let lock = client.lock(name).with_ttl(Duration::from_secs(3600));
            let guard = lock.acquire().await.unwrap();
            cluster.ctl(&["--user=root:secret", "del", "--prefix", "lock/"]);
            timeout(Duration::from_secs(30), guard.lost())
                .await
                .expect(name);
            add_user(&cluster, name);
        }
    });
}

#[test]
fn clients_get_their_passwords_before_authentication_is_enabled() {
    let (cluster, url) = with_jwt();
    deployment(&url).run(|_| drop(cluster.ctl(&["auth", "enable"])));
}

#[test]
#[ignore = "slow"]
fn the_grpc_proxy_keeps_locks() {
    let cluster = EtcdCluster::start_with(1, &defaults());
    let proxy = cluster.proxy();
    assert_eq!(doctor(&proxy.url()).seen("proxy"), "etcd's gRPC proxy");
    deployment(&proxy.url()).run(|_| ());
}

#[test]
#[ignore = "slow"]
fn the_grpc_proxy_keeps_locks_with_authentication_or_is_refused() {
    let (cluster, _) = with_jwt();
    cluster.ctl(&["auth", "enable"]);
    let proxy = cluster.proxy();
    let url = proxy.url().replace("://", "://app:secret@");
    if cluster.try_ctl(&["lease", "grant", "1"]).is_err() {
        let error = block_on(patient().connect(&url)).unwrap_err();
        assert_eq!(error.kind(), leasehold::ErrorKind::Unsupported);
        return assert!(error.to_string().contains("cannot renew leases"), "{error}");
    }
    deployment(&url).run(|_| add_user(&cluster, "a"));
}

#[test]
#[ignore = "slow"]
fn a_history_that_is_never_compacted_is_a_risk() {
    let cluster = EtcdCluster::start(1);
    let is_risk = || {
        doctor(&cluster.url())
            .warnings()
            .contains(&"risk: compaction".into())
    };
    assert!(!is_risk());
    block_on(async {
        let client = patient().connect(&cluster.url()).await.unwrap();
        for _ in 0..5000 {
            let guard = client.lock("a").acquire().await.unwrap();
            guard.release().await.unwrap();
        }
    });
    assert!(is_risk());
    cluster.ctl(&["compact", "10000"]);
    assert!(!is_risk());
}
