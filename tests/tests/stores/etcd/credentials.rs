//! Client certificates, and secrets that change while locks are held.

use std::{
    fs,
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use leasehold::ErrorKind;
use leasehold_testkit::{
    UnlessBusy,
    proxy::Proxy,
    servers::{EtcdCluster, EtcdOptions},
};
use leasehold_tests::cluster::LONG;
use tokio::task::JoinSet;

use super::filter::Filter;
use crate::{
    common::{connect, cycle, enqueue, patient, retry, until},
    pki::Pki,
};

fn ctl(cluster: &EtcdCluster, commands: &str) {
    for command in commands.split(", ") {
        cluster.ctl(&command.split(' ').collect::<Vec<_>>());
    }
}

/// Adds `app` with the password `old`.
pub(super) fn enable_auth(cluster: &EtcdCluster) {
    ctl(
        cluster,
        "user add root:root, user grant-role root root, user add app:old, role add locks, \
         role grant-permission locks readwrite --prefix lock/, user grant-role app locks, auth enable",
    );
}

/// Also invalidates the user's tokens.
pub(super) fn set_password(cluster: &EtcdCluster, password: &str) {
    let mut command = cluster.ctl_command();
    command.args("--user=root:root user passwd app --interactive=false".split(' '));
    let mut command = assert_cmd::Command::from_std(command);
    command.write_stdin(password).assert().success();
}

fn with_auth() -> EtcdCluster {
    let options = EtcdOptions {
        arguments: vec!["--bcrypt-cost=4".into()],
        ..EtcdOptions::default()
    };
    let cluster = EtcdCluster::start_with(1, &options);
    enable_auth(&cluster);
    cluster
}

/// A restored cluster is a new one, whose Raft index is below that in the client's token.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_logs_in_again_after_a_restore() {
    let (old, restored) = (with_auth(), with_auth());
    let proxy = Proxy::start(old.address(0)).await;
    let url = format!("etcd://app:old@{}", proxy.address());
    let earlier = connect(&url).await.lock("a");
    for _ in 0..50 {
        cycle(&earlier).await;
    }
    let builder = patient().call_timeout(Duration::from_secs(1));
    let client = retry("connect", || builder.clone().connect(&url)).await;
    retry("a read", || client.inspect("a")).await;
    proxy.redirect(restored.address(0));
    proxy.cut();
    let lock = client.lock("a");
    assert!(
        retry("a lock", || async {
            lock.try_acquire().await.unless_busy()
        })
        .await
        .is_some()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_timeouts_cost_a_silent_member_few_logins() {
    let cluster = with_auth();
    let filter = Filter::start(cluster.address(0)).await;
    let url = format!("etcd://app:old@{}", filter.address);
    let builder = patient().call_timeout(Duration::from_millis(500));
    let client = retry("connect", || builder.clone().connect(&url)).await;
    let (before, _delay) = (filter.calls("Authenticate"), filter.delay("Txn"));
    for _ in 0..8 {
        client.inspect("a").await.unwrap_err();
    }
    let logins = || filter.calls("Authenticate") - before;
    until("it logs in", async || logins() > 0).await;
    // A login that is slow for a second is sent twice.
    assert!(logins() <= 2, "{} logins", logins());
}

fn with_client_certificates(pki: &Pki) -> EtcdCluster {
    let options = EtcdOptions {
        tls: Some([pki.server.cert.clone(), pki.server.key.clone(), pki.ca()]),
        arguments: vec![
            "--client-cert-auth".into(),
            format!("--trusted-ca-file={}", pki.trusted.display()),
            "--bcrypt-cost=4".into(),
        ],
        ..EtcdOptions::default()
    };
    EtcdCluster::start_with(1, &options)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_and_a_waiter_survive_a_new_password_and_certificate() {
    let pki = Pki::new();
    let mut cluster = with_client_certificates(&pki);
    pki.assert_refusals(&cluster.url()).await;
    enable_auth(&cluster);
    let file = pki.trusted.with_file_name("password");
    fs::write(&file, "old\n").unwrap();
    let by_certificate = format!("{}?{}", cluster.url(), pki.query());
    let url = by_certificate.replace("://", "://app@");
    let builder = patient().password_file(&file).ttl(LONG);
    let (holder, other) = tokio::join!(builder.clone().connect(&url), builder.connect(&url));
    let (holder, other) = (holder.unwrap(), other.unwrap());
    let guard = holder.lock("a").acquire().await.unwrap();
    let waiter = enqueue(&holder, other.lock("a")).await;

    set_password(&cluster, "new");
    fs::write(&file, "new\n").unwrap();
    pki.rotate();
    cluster.restart(0);

    retry("a renewal", || guard.extend(LONG)).await;
    let token = guard.fencing_token();
    guard.release().await.unwrap();
    let guard = waiter.await.unwrap();
    assert!(guard.fencing_token() > token);
    guard.release().await.unwrap();
    // Without a login, the certificate's common name is the user.
    cycle(&connect(&by_certificate).await.lock("a")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_callback_that_hangs_or_fails_costs_no_lock_when_tokens_expire() {
    let options = EtcdOptions {
        arguments: vec!["--auth-token-ttl=1".into(), "--bcrypt-cost=4".into()],
        ..EtcdOptions::default()
    };
    let cluster = EtcdCluster::start_with(1, &options);
    enable_auth(&cluster);
    for hangs in [true, false] {
        let calls = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&calls);
        let builder = patient().password_callback(move || {
            let call = counter.fetch_add(1, Ordering::SeqCst);
            async move {
                match (call, hangs) {
                    (0, _) => Ok("old".to_owned()),
                    (_, true) => pending().await,
                    (_, false) => Err("the vault is sealed"),
                }
            }
        });
        let url = cluster.url().replace("://", "://app@");
        let client = builder.connect(&url).await.unwrap();
        let guard = client.lock("a").with_ttl(LONG).acquire().await.unwrap();
        tokio::time::sleep(Duration::from_secs(3)).await;
        guard.extend(LONG).await.unwrap();
        guard.release().await.unwrap();
        assert_eq!(calls.load(Ordering::SeqCst), 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn refused_logins_back_off_and_a_new_password_is_used_after_a_gap() {
    let cluster = EtcdCluster::start(1);
    enable_auth(&cluster);
    let url = |login: &str| cluster.url().replace("://", &format!("://{login}@"));
    let holder = connect(&url("root:root")).await.lock("job");
    let _guard = holder.acquire().await.unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "old").unwrap();
    let builder = patient().password_file(file.path());
    let idle = builder.connect(&url("app")).await.unwrap();
    let client = connect(&url("app:old")).await;
    let wait = |lock: leasehold::Lock| async move { lock.acquire().await.map(drop) };
    let waiters = JoinSet::from_iter((0..12).map(|_| wait(client.lock("job"))));
    leasehold_testkit::conformance::client::waiters(&client, "job", 12).await;

    set_password(&cluster, "new");
    let logins = || super::cost::calls(cluster.address(0), "Authenticate");
    let before = logins();
    for outcome in waiters.join_all().await {
        assert_eq!(outcome.unwrap_err().kind(), ErrorKind::Denied);
    }
    let refused = logins() - before;
    assert!((2..10).contains(&refused), "{refused}");
    fs::write(&file, "new").unwrap();
    cycle(&idle.lock("other")).await;
}
