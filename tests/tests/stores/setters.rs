//! The Rust setters of a store's `Config`. Other tests use the matching URL options.

use std::{fs, io, time::Duration};

use leasehold::{
    Client, ErrorKind,
    backend::{
        kubernetes::{self, Kubernetes},
        mysql::{self, Mysql},
        redis::{self, Redis, Replicas},
    },
};
use leasehold_testkit::{UnlessBusy, servers::RedisServer};
use leasehold_tests::topology::shared;

use crate::common::{SOON, assert_error, cycle, patient, until};

fn redis_config(server: &RedisServer) -> redis::Config {
    let config = redis::Config::from_url(&server.url()).unwrap();
    config.with_connect_timeout(SOON).with_call_timeout(SOON)
}

async fn redis_client(config: redis::Config) -> Client {
    let store = Redis::connect(config).await.unwrap();
    patient().build(store).unwrap()
}

#[tokio::test]
async fn redis_logs_in_as_the_user_with_each_source_of_a_password() {
    let server = RedisServer::start();
    server.cli(&[
        "ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all",
    ]);
    let file = tempfile::NamedTempFile::new().unwrap();
    for (password, refusal) in [("secret", None), ("wrong", Some(ErrorKind::Denied))] {
        fs::write(&file, password).unwrap();
        let user = || redis_config(&server).with_username("app");
        for config in [
            user().with_password(password),
            user().with_password_file(file.path()),
            user().with_password_callback(move || async move { io::Result::Ok(password.into()) }),
        ] {
            let connected = Redis::connect(config).await;
            assert_eq!(connected.err().map(|it| it.kind()), refusal, "{password}");
        }
    }
}

#[tokio::test]
async fn redis_disconnects_after_the_idle_timeout() {
    let server = RedisServer::start();
    let config = redis_config(&server).with_idle_timeout(Duration::from_secs(1));
    let lock = redis_client(config).await.lock("a");
    cycle(&lock).await;
    let connections = || server.cli(&["CLIENT", "LIST"]).trim().lines().count();
    until("only redis-cli is left", async || connections() == 1).await;
    cycle(&lock).await;
}

#[tokio::test]
async fn redis_without_a_replica_grants_nothing_if_one_is_required() {
    let server = RedisServer::start();
    let client = redis_client(redis_config(&server).with_replicas(Replicas::Require(1))).await;
    let error = client
        .lock("a")
        .try_acquire()
        .await
        .unless_busy()
        .unwrap_err();
    assert_error(&error, ErrorKind::Ambiguous, "0 of 1 replicas");
}

#[tokio::test]
async fn mysql_without_semi_sync_grants_nothing_if_it_is_required() {
    let attempt = async |is_required| {
        let config = mysql::Config::from_url(&shared::mariadb().0.url()).unwrap();
        let config = config.with_connect_timeout(SOON).with_call_timeout(SOON);
        let store = Mysql::connect(config.with_semi_sync_required(is_required)).await;
        let client = patient().build(store.unwrap()).unwrap();
        client
            .lock("setters/semi-sync")
            .try_acquire()
            .await
            .unless_busy()
    };
    let error = attempt(true).await.unwrap_err();
    assert_error(&error, ErrorKind::Unavailable, "not semi-synchronous");
    let guard = attempt(false).await.unwrap().unwrap();
    guard.release().await.unwrap();
}

#[tokio::test]
async fn kubernetes_reads_the_kubeconfig_that_is_set() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!(
        "kubernetes://locks?kubeconfig={}/url",
        folder.path().display()
    );
    let config = kubernetes::Config::from_url(&url).unwrap();
    let path = folder.path().join("setter");
    let failure = Kubernetes::connect(config.with_kubeconfig(&path)).await;
    let message = failure.unwrap_err().to_string();
    assert!(message.contains(path.to_str().unwrap()), "{message}");
}
