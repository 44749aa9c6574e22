//! Passwords that change while locks are held and waited for.

use std::{
    fs,
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};

use leasehold::ClientBuilder;
use leasehold_testkit::{
    UnlessBusy,
    servers::{RedisCluster, RedisServer, SentinelSet},
};

use crate::common::{SOON, enqueue, patient, retry, until};

/// A holder and a waiter go through `rotate`, which drops their connections.
pub(super) async fn survive(builder: ClientBuilder, url: &str, rotate: impl AsyncFnOnce()) {
    let connect = || retry("connect", || builder.clone().connect(url));
    let (holder, other) = (connect().await, connect().await);
    let guard = holder.lock("job").with_wait(SOON).acquire().await.unwrap();
    let lock = other.lock("job").with_wait(SOON * 4);
    let waiter = if url.starts_with("redlock") {
        // It lists no waiters.
        let waiter = tokio::spawn(async move { lock.acquire().await.unwrap() });
        assert!(other.lock("job").try_acquire().await.was_busy());
        waiter
    } else {
        enqueue(&holder, lock).await
    };
    rotate().await;
    retry("renew", || guard.extend(Duration::from_secs(60))).await;
    assert!(!waiter.is_finished());
    let token = guard.fencing_token();
    guard.release().await.unwrap();
    assert!(waiter.await.unwrap().fencing_token() > token);
}

fn set_password(servers: &[&RedisServer], password: &str) {
    for server in servers {
        let rules = format!("ACL SETUSER locks on resetpass >{password} ~* &* +@all");
        server.cli(&Vec::from_iter(rules.split(' ')));
        server.cli(&["ACL", "LOG", "RESET"]);
        server.cli(&["CLIENT", "KILL", "USER", "locks"]);
    }
}

/// The servers change first, so that reconnects are refused for a while.
async fn rotate_file(servers: &[&RedisServer], url: &str) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("password");
    fs::write(&file, "old\n").unwrap();
    set_password(servers, "old");
    let builder = patient().password_file(&file);
    if url.starts_with("redlock") {
        builder.clone().first_start(url).await.unwrap();
    }
    survive(builder, url, async || {
        if url.starts_with("redlock") {
            // A waiter retries a denial only after a first answer, and subscribes after that too.
            let listens = |it: &&RedisServer| it.cli(&["PUBSUB", "CHANNELS"]).contains("~news:");
            until("it waits", async || servers.iter().any(listens)).await;
        }
        set_password(servers, "new");
        let has_refused = |it: &&RedisServer| it.cli(&["ACL", "LOG"]).contains("auth");
        until("refused", async || servers.iter().all(has_refused)).await;
        fs::write(&file, "new\n").unwrap();
    })
    .await;
}

fn as_user(url: &str) -> String {
    url.replace("://", "://locks@")
}

#[tokio::test]
async fn a_holder_and_a_waiter_survive_the_rotation_of_a_password_file() {
    let server = RedisServer::start();
    for options in ["", "?resp=2"] {
        rotate_file(&[&server], &as_user(&(server.url() + options))).await;
        server.cli(&["FLUSHALL"]);
    }
}

#[tokio::test]
async fn redlock_survives_the_rotation_of_a_password_file() {
    let servers = [0; 3].map(|_| RedisServer::start());
    let nodes = servers
        .each_ref()
        .map(|it| format!("locks@{}", it.address()));
    rotate_file(
        &servers.each_ref(),
        &format!("redlock://{}", nodes.join(",")),
    )
    .await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_cluster_survives_the_rotation_of_a_password_file() {
    let cluster = RedisCluster::of(2, 0);
    let servers = [cluster.server(0), cluster.server(1)];
    rotate_file(&servers, &as_user(&cluster.url())).await;
}

#[tokio::test]
async fn the_passwords_of_a_sentinel_and_its_primary_rotate() {
    let set = SentinelSet::of(1, 1);
    let folder = tempfile::tempdir().unwrap();
    let [own, sentinels] = ["own", "sentinels"].map(|it| folder.path().join(it));
    let rotate = |password: &str| {
        for file in [&own, &sentinels] {
            fs::write(file, password).unwrap();
        }
        let rules = format!("ACL SETUSER watcher on resetpass >{password} &* +@all");
        set.tell(&Vec::from_iter(rules.split(' ')));
        set.tell(&["CLIENT", "KILL", "USER", "watcher"]);
        set_password(&[set.server(0)], password);
    };
    rotate("old");
    let (url, file) = (as_user(&set.url()), sentinels.display());
    let url = format!("{url}?sentinel_user=watcher&sentinel_password_file={file}");
    survive(patient().password_file(&own), &url, async || rotate("new")).await;
}

#[tokio::test]
async fn an_error_masks_the_password_of_a_callback() {
    let server = RedisServer::start();
    let builder = patient().password_callback(|| async { Ok::<_, String>("wrong".into()) });
    let error = builder.connect(&as_user(&server.url())).await.unwrap_err();
    let masked = format!("redis://locks:***@{}", server.address());
    assert_eq!(error.store(), Some(&*masked));
}

#[tokio::test]
async fn a_callback_may_rotate_fail_or_hang() {
    let server = RedisServer::start();
    for (answer, password) in [("new", "new"), ("fail", "old"), ("hang", "old")] {
        set_password(&[&server], "old");
        let current = Arc::new(Mutex::new("old"));
        let source = Arc::clone(&current);
        let builder = patient().password_callback(move || {
            let answer = *source.lock().unwrap();
            async move {
                match answer {
                    "fail" => Err("the vault is sealed"),
                    "hang" => pending().await,
                    password => Ok(password.to_owned()),
                }
            }
        });
        survive(builder, &as_user(&server.url()), async || {
            *current.lock().unwrap() = answer;
            set_password(&[&server], password);
        })
        .await;
        server.cli(&["FLUSHALL"]);
    }
}
