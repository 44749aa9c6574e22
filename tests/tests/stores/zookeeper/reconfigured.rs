//! A session survives a restart of its server with other settings.

use std::time::Duration;

use leasehold::{ErrorKind, Guard};
use leasehold_testkit::{
    UnlessBusy,
    platform::require_that,
    proxy::Proxy,
    servers::{ZooKeeperEnsemble, ZooKeeperOptions},
};
use tokio::time::{Instant, timeout};

use crate::common::{SOON, connect, connect_with_defaults, until};

const SHORT: Duration = Duration::from_secs(6);

/// A guard with a TTL of 30 s behind a proxy, on a server that then allows only `SHORT` sessions.
async fn shortened(before_restart: fn(&Proxy)) -> (ZooKeeperEnsemble, Proxy, Guard) {
    let mut server = ZooKeeperEnsemble::start(1);
    let proxy = Proxy::start(server.address(0)).await;
    let holder = connect_with_defaults(&format!("zookeeper://{}", proxy.address())).await;
    let guard = holder.lock("job").acquire().await.unwrap();
    let began = Instant::now();
    before_restart(&proxy);
    server.restart_with(&ZooKeeperOptions {
        max_session: 6000,
        ..ZooKeeperOptions::default()
    });
    require_that(began.elapsed() < SHORT * 4, "a restart well within the TTL");
    (server, proxy, guard)
}

async fn assert_expires_before_the_next_grant(server: &ZooKeeperEnsemble, guard: &Guard) {
    let next = connect(&server.url()).await.lock("job").with_wait(SOON * 3);
    let _next = next.acquire().await.unwrap();
    assert!(!guard.is_held(), "two holders for {:?}", guard.remaining());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_holder_keeps_its_lock_within_a_shortened_session() {
    let (server, proxy, guard) = shortened(|_| ()).await;
    let deadline = guard.deadline();
    let is_renewed = async || {
        guard.check().unwrap();
        guard.deadline() > deadline
    };
    until("the holder has renewed", is_renewed).await;
    assert!(guard.remaining() <= SHORT, "{:?}", guard.remaining());
    let loss = timeout(SHORT * 2, guard.lost()).await;
    assert!(loss.is_err(), "{loss:?}");
    proxy.black_hole();
    assert_expires_before_the_next_grant(&server, &guard).await;
}

/// The server applies the new timeout when it gets the request, whatever becomes of its response.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_session_is_not_shortened_behind_its_holder_s_back() {
    let (server, proxy, guard) = shortened(Proxy::refuse).await;
    proxy.swallow_replies();
    let has_session = async || server.ask(0, "cons").is_ok_and(|it| it.contains("sid="));
    until("the server has a request", has_session).await;
    proxy.refuse();
    assert_expires_before_the_next_grant(&server, &guard).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_sync_window_is_estimated_again_after_a_reconnect() {
    let with_tick = |tick| ZooKeeperOptions {
        tick,
        min_session: tick * 2,
        max_session: tick * 20,
        ..ZooKeeperOptions::default()
    };
    let mut server = ZooKeeperEnsemble::start_with(1, &with_tick(2000));
    // With several addresses, an ensemble is assumed.
    let alias = Proxy::start(server.address(0)).await;
    let client = connect(&format!(
        "zookeeper://{},{}",
        server.address(0),
        alias.address()
    ))
    .await;
    let ttl = async |name| {
        let guard = client.lock(name).with_wait(SOON).acquire().await.unwrap();
        guard.ttl().get().as_secs()
    };
    assert_eq!(ttl("before").await, 18);
    server.restart_with(&with_tick(3000));
    assert_eq!(ttl("after").await, 7);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_session_that_became_too_short_is_replaced_once_the_limit_is_raised_again() {
    let mut server = ZooKeeperEnsemble::start(1);
    let client = connect(&format!(
        "zookeeper://{}?sync_window=22s",
        server.address(0)
    ))
    .await;
    let attempt = async || client.lock("job").try_acquire().await.unless_busy();
    server.restart_with(&ZooKeeperOptions {
        max_session: 20_000,
        ..ZooKeeperOptions::default()
    });
    let is_refused = async || {
        attempt()
            .await
            .is_err_and(|it| it.kind() == ErrorKind::Invalid)
    };
    until("the session is too short", is_refused).await;
    server.restart_with(&ZooKeeperOptions::default());
    until("it works again", async || attempt().await.is_ok()).await;
}
