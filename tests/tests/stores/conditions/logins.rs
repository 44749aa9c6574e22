//! Slow credentials are waited for, and refused ones are not.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use leasehold::{Client, Error, ErrorKind};
use leasehold_testkit::{
    UnlessBusy,
    servers::{
        EtcdCluster, MariadbServer, PgBouncer, PostgresServer, ZooKeeperEnsemble, ZooKeeperOptions,
        refusing_address,
    },
};
use leasehold_testkit::{deployments::Kind, proxy::Proxy};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    sync::watch,
    task::JoinSet,
    time::sleep,
};

use super::{LONG_TTL, deployment, deployment::Deployment, hold, within};
use crate::common::{SOON, assert_error, connect, cycle, enqueue, patient, until};

table!(driver slow_password: network, except bucket => "it has no login");
table!(wrong_password: network, except
    bucket kubernetes => "the URL has no password",
    zookeeper zookeeper_plain => "any password is an identity of its own");

/// The callback takes longer than the connect timeout.
async fn slow_password(store: Deployment) {
    let is_token = store.url.starts_with("kubernetes");
    let password = if is_token { "tester" } else { "secret" };
    for builder in [Client::builder(), Client::builder().own_thread()] {
        let calls = Arc::new(AtomicU32::new(0));
        let counter = Arc::clone(&calls);
        let builder = builder.password_callback(move || {
            counter.fetch_add(1, Ordering::SeqCst);
            async move {
                sleep(Duration::from_secs(7)).await;
                Ok::<_, String>(password.to_owned())
            }
        });
        let lazy = builder.connect_lazy(&store.url).unwrap();
        let error = lazy.get().await.unwrap_err();
        assert_error(&error, ErrorKind::Unavailable, "password callback");
        cycle(&lazy.get_within(SOON).await.unwrap().lock("job")).await;
        assert_eq!(calls.load(Ordering::SeqCst), 1);
    }
}

/// A host that is down does not turn the others' refusal into an outage.
async fn wrong_password(store: Deployment) {
    let url = store.url.replace("secret", "wrong");
    assert_error(&refusal(&url).await, ErrorKind::Denied, "");
    for host in store.hosts.iter().filter(|_| store.hosts.len() > 1) {
        let url = url.replace(&host.address().to_string(), &refusing_address().to_string());
        assert_error(&refusal(&url).await, ErrorKind::Denied, "");
    }
}

table!(driver refused_logins_back_off: network, except
    bucket etcd => "a login is a request and not a connection, so their own tests count them",
    zookeeper zookeeper_plain => "any password is an identity of its own");

/// An observer and a waiter, whose source returns another wrong token each time.
async fn refused_logins_back_off(store: Deployment) {
    let is_token = store.url.starts_with("kubernetes");
    let (is_wrong, serial) = (Arc::new(AtomicBool::new(false)), AtomicU32::new(0));
    let switch = Arc::clone(&is_wrong);
    let builder = patient().password_callback(move || {
        std::future::ready(Ok::<_, String>(match switch.load(Ordering::SeqCst) {
            true => serial.fetch_add(1, Ordering::SeqCst).to_string(),
            false => if is_token { "tester" } else { "secret" }.into(),
        }))
    });
    let client = builder.connect(&store.url).await.unwrap();
    let holder = connect(&store.url).await;
    let _guard = holder
        .lock("job")
        .with_ttl(SOON * 2)
        .acquire()
        .await
        .unwrap();
    let (poller, lock) = (client.clone().polling(), client.lock("job"));
    let waiter = tokio::spawn(async move { lock.acquire().await.map(drop) });
    let observer = tokio::spawn(async move {
        loop {
            let _ = poller.inspect("job").await;
            sleep(Duration::from_millis(100)).await;
        }
    });
    sleep(Duration::from_secs(1)).await;
    is_wrong.store(true, Ordering::SeqCst);
    store.each_proxy(Proxy::cut);
    // Kubernetes asks the source again after a minute.
    sleep(Duration::from_secs(if is_token { 55 } else { 0 })).await;
    let connections = || Vec::from_iter(store.proxies().map(|it| it.traffic().0));
    let (before, requests) = (connections(), store.hosts[0].traffic().1);
    until("the waiter gives up", async || waiter.is_finished()).await;
    assert_error(&waiter.await.unwrap().unwrap_err(), ErrorKind::Denied, "");
    let logins = Vec::from_iter(connections().iter().zip(before).map(|it| it.0 - it.1));
    assert!(logins.iter().all(|it| *it < 10), "{logins:?}");
    // On Kubernetes, logins share a connection. The observer alone would send 300 requests.
    let requests = store.hosts[0].traffic().1 - requests;
    assert!(!is_token || requests < 150, "{requests}");

    // The skipped pause is spent, so only a new call can find the right password at once.
    is_wrong.store(false, Ordering::SeqCst);
    assert!(client.lock("other").try_acquire().await.was_granted());
    observer.abort();
}

table!(a_waiter_outlasts_a_short_refusal: network, except
    bucket kubernetes => "the URL has no password",
    zookeeper zookeeper_plain => "any password is an identity of its own");

/// Other calls of its client use up the attempts that the backoff allows.
async fn a_waiter_outlasts_a_short_refusal(store: Deployment) {
    let holder = connect(&store.apart.1).await;
    let guard = hold(&holder, "job", LONG_TTL).await;
    let client = connect(&store.url).await;
    let waiter = enqueue(&holder, client.lock("job").with_wait(LONG_TTL)).await;
    (store.change_password)("secret", "other");
    store.each_proxy(Proxy::cut);
    for _ in 0..10 {
        let is_denied = |it: Error| it.kind() == ErrorKind::Denied;
        let attempt = async || client.inspect("other").await.is_err_and(is_denied);
        until("a call is refused", attempt).await;
    }
    (store.change_password)("other", "secret");
    drop(guard);
    waiter.await.unwrap().release().await.unwrap();
}

table!(a_slow_callback_fails_no_waiting_call: network, except
    bucket kubernetes => "the URL has no password",
    zookeeper zookeeper_plain => "any password is an identity of its own");

/// A holder tries its last password while the callback is running, and the server refuses that.
async fn a_slow_callback_fails_no_waiting_call(store: Deployment) {
    let (rotate, current) = watch::channel("secret");
    let builder = patient().password_callback(move || {
        let current = current.clone();
        async move {
            sleep(Duration::from_millis(1500)).await;
            Ok::<_, String>(String::from(*current.borrow()))
        }
    });
    let client = builder.connect(&store.url).await.unwrap();
    let kept = hold(&client, "kept", LONG_TTL).await;
    rotate.send_replace("other");
    (store.change_password)("secret", "other");
    store.each_proxy(Proxy::cut);
    let acquire = |name: u32| {
        let lock = client.lock(name.to_string()).with_wait(SOON);
        async move { lock.acquire().await }
    };
    for guard in JoinSet::from_iter((0..20).map(acquire)).join_all().await {
        guard.unwrap().release().await.unwrap();
    }
    kept.check().unwrap();

    // This time the callback confirms the password that is refused.
    (store.change_password)("other", "third");
    store.each_proxy(Proxy::cut);
    assert_error(&acquire(0).await.unwrap_err(), ErrorKind::Denied, "");
}

/// The client reloads its token after the first refusal, and tries again.
#[test]
#[ignore = "slow"]
fn kubernetes_keeps_its_connection_after_a_refused_token() {
    deployment::run(deployment::start(Kind::Kubernetes), async |store| {
        // A loaded machine adds hedged requests.
        until("one connection is enough", async || {
            let before = store.hosts[0].traffic().0;
            let refused = patient().password("wrong").connect(&store.url).await;
            assert_error(&refused.unwrap_err(), ErrorKind::Denied, "credentials");
            store.hosts[0].traffic().0 - before == 1
        })
        .await;
    });
}

/// The error of a client that would wait out an outage.
async fn refusal(url: &str) -> Error {
    let lazy = patient().connect_lazy(url).unwrap();
    let acquire = async { lazy.get_within(SOON * 9).await?.lock("job").acquire().await };
    within(SOON, url, acquire).await.unwrap_err()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn postgres_behind_pgbouncer_is_an_outage_only_when_full() {
    use ErrorKind::{Denied, Invalid, Unavailable};

    let server = PostgresServer::start();
    let users = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    fs::set_permissions(&users, PermissionsExt::from_mode(0o644)).unwrap();
    fs::write(&users, "\"app\" \"secret\"\n").unwrap();
    let start = |more: &str| {
        let settings = format!("auth_file = {}\n{more}", users.display());
        PgBouncer::start_with("postgres", &server, &settings)
    };
    for method in ["scram-sha-256", "md5"] {
        let pooler = start(&format!("auth_type = {method}"));
        for (login, rest, kind, words) in [
            ("app:wrong", "postgres", Denied, "authentication failed"),
            ("nobody:secret", "postgres", Denied, "authentication failed"),
            ("app:secret", "typo", Invalid, "typo"),
            ("app:secret", "postgres?options=-cx%3D1", Invalid, "startup"),
        ] {
            let error = refusal(&format!("postgres://{login}@{}/{rest}", pooler.address())).await;
            assert_error(&error, kind, words);
            assert!(error.hint().is_some(), "{error}");
        }
    }
    let pooler = start("max_client_conn = 1");
    let url = server.url_at(pooler.address());
    let _only = connect(&url).await;
    let error = patient().connect(&url).await.unwrap_err();
    assert_error(&error, Unavailable, "max_client_conn");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn mysql_mariadb_refuses_blocked_accounts_and_missing_plugins() {
    let server = MariadbServer::start_with(&["--max-password-errors=1"]);
    server.sql(
        "CREATE USER blocked IDENTIFIED BY 'secret'; CREATE USER old; \
         UPDATE mysql.global_priv SET priv = JSON_SET(priv, '$.plugin', 'gone') WHERE user = 'old'; \
         FLUSH PRIVILEGES",
    );
    for (user, words) in [
        ("blocked", "denied"),
        ("blocked", "is blocked"),
        ("old", "not loaded"),
    ] {
        let url = format!("mysql://{user}:wrong@{}/test", server.address());
        assert_error(&refusal(&url).await, ErrorKind::Denied, words);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MySQL"]
async fn mysql_8_refuses_a_blocked_account() {
    let server = MariadbServer::mysql(&[]);
    server.sql("CREATE USER app IDENTIFIED BY 'x' FAILED_LOGIN_ATTEMPTS 1 PASSWORD_LOCK_TIME 1");
    let url = format!("mysql://app:wrong@{}/test", server.address());
    assert_error(&refusal(&url).await, ErrorKind::Denied, "is blocked");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn etcd_refuses_a_password_for_a_user_without_one() {
    let server = EtcdCluster::start(1);
    server.ctl(&["user", "add", "root", "--no-password"]);
    server.ctl(&["auth", "enable"]);
    let error = refusal(&format!("etcd://root:secret@{}", server.address(0))).await;
    assert_error(&error, ErrorKind::Denied, "authentication failed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn zookeeper_refuses_a_session_without_the_required_login() {
    let mut options = ZooKeeperOptions::default();
    let required = ["enforce.auth.enabled=true", "enforce.auth.schemes=digest"];
    options.settings = required.map(Into::into).into();
    let server = ZooKeeperEnsemble::start_with(1, &options);
    assert_error(&refusal(&server.url()).await, ErrorKind::Denied, "");
}

#[tokio::test]
async fn an_http_proxy_refuses_its_login() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let _ = client.read(&mut [0; 1024]).await;
            let _ = client.write_all(b"HTTP/1.1 407 Log in\r\n\r\n").await;
        }
    });
    let server = format!("https://{}", refusing_address());
    let kubeconfig = tempfile::NamedTempFile::new().unwrap();
    let content = json!({
        "contexts": [{ "name": "a", "context": { "cluster": "a" } }],
        "clusters": [{ "name": "a", "cluster": { "server": server, "proxy-url": proxy } }],
    });
    fs::write(&kubeconfig, content.to_string()).unwrap();
    for url in [
        format!("s3://locks?endpoint={server}&skip_signature=true&proxy_url={proxy}"),
        format!(
            "kubernetes://a?context=a&kubeconfig={}",
            kubeconfig.path().display()
        ),
    ] {
        assert_error(&refusal(&url).await, ErrorKind::Denied, "proxy");
    }
}
