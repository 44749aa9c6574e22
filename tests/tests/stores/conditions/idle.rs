//! An idle client is silent, and its next call works whatever has happened meanwhile.

use std::{fs, time::Duration};

use leasehold_testkit::{UnlessBusy, proxy::Proxy};
use tokio::time::{sleep, timeout};

use crate::{
    common::{SOON, connect, cycle, hand_off, patient, until},
    conditions::{
        LONG_TTL,
        deployment::{self, Deployment},
        hold,
    },
};

table!(an_idle_client_is_silent an_idle_timeout_closes_connections a_waiter_sends_few_requests);

/// After so long without a call, a client is idle.
const IDLE: Duration = Duration::from_secs(6);

/// Sums a count over the proxies that only clients use. A Sentinel also talks to its primary.
fn total(store: &Deployment, count: impl Fn(&Proxy) -> u64) -> u64 {
    let is_shared = store.url.contains("-sentinel");
    let own = if is_shared {
        store.hosts.len()
    } else {
        usize::MAX
    };
    store.proxies().take(own).map(count).sum()
}

async fn an_idle_client_is_silent(store: Deployment) {
    let (one, other) = (connect(&store.url).await, connect(&store.url).await);
    hand_off(&one, &other).await;
    let traffic = || [0, 1].map(|at| total(&store, |it| <[u64; 2]>::from(it.traffic())[at]));
    let open = || total(&store, Proxy::open_connections);
    if store.url.starts_with("zookeeper") {
        until("the sessions are closed", async || open() == 0).await;
    }
    sleep(Duration::from_secs(9)).await;
    let before = traffic();
    // Longer than the slowest heartbeat.
    sleep(Duration::from_secs(33)).await;
    assert_eq!(traffic(), before, "connections and requests");
    assert!(open() > 0 || store.url.starts_with("zookeeper"));

    let before = if store.url.starts_with("redlock") {
        // The nodes may have restarted, so each client greets them once.
        store.each_proxy(Proxy::cut);
        sleep(Duration::from_secs(9)).await;
        assert_eq!(traffic()[0], before[0] + 2 * 3, "connections");
        traffic()
    } else {
        store.each_proxy(Proxy::cut);
        before
    };
    sleep(Duration::from_secs(4)).await;
    assert_eq!(traffic(), before, "after the server has closed them");
    assert!(one.lock("y").try_acquire().await.was_granted());
    hand_off(&one, &other).await;
}

/// The manual's table of costs has the usual figures.
async fn a_waiter_sends_few_requests(store: Deployment) {
    const SECONDS: u64 = 18;
    let (holder, waiter) = (connect(&store.url).await, connect(&store.url).await);
    let guard = hold(&holder, "job", LONG_TTL).await;
    let waiting =
        tokio::spawn(async move { waiter.lock("job").with_wait(SOON * 4).acquire().await });
    sleep(IDLE).await;
    let requests = || total(&store, |it| it.traffic().1);
    let before = requests();
    sleep(Duration::from_secs(SECONDS)).await;
    let sent = requests() - before;
    // About twice the usual number, for both clients and all three nodes or Sentinels.
    let per_second = match store.url.split(':').next().unwrap() {
        "mysql" => 24,
        "rediss-sentinel" | "redlocks" => 12,
        "rediss-cluster" | "s3" => 5,
        _ => 2,
    };
    assert!((1..=per_second * SECONDS).contains(&sent), "{sent}");
    guard.release().await.unwrap();
    waiting.await.unwrap().unwrap().release().await.unwrap();
}

/// The server restarts during the gap.
async fn an_idle_timeout_closes_connections(mut store: Deployment) {
    let url = format!("{}&idle_timeout=1", store.url);
    let (one, other) = (connect(&url).await, connect(&url).await);
    // A holder is not idle between its renewals.
    let guard = hold(&one, "job", LONG_TTL).await;
    sleep(Duration::from_secs(3)).await;
    let is_http = url.starts_with("s3");
    assert!(total(&store, Proxy::open_connections) > 0 || is_http);
    let token = guard.fencing_token();
    guard.release().await.unwrap();

    let is_closed = async || total(&store, Proxy::open_connections) == 0;
    let gap = async || timeout(SOON / 2, until("closed", is_closed)).await.unwrap();
    gap().await;
    if one.capabilities().detach {
        let lease = hold(&one, "detached", LONG_TTL).await.into_lease().await;
        gap().await;
        let lease = one.renew(&lease.unwrap(), LONG_TTL).await.unwrap();
        gap().await;
        one.release(lease).await.unwrap();
        gap().await;
    }
    (store.restart)();
    assert!(cycle(&one.lock("job").with_wait(SOON * 2)).await > token);
    hand_off(&one, &other).await;
}

table!(driver an_expired_guard_leaves_no_lock);

/// The guard expires long before its entry, which an idle client must still remove.
async fn an_expired_guard_leaves_no_lock(store: Deployment) {
    let builder = patient().drift(leasehold::Drift::new(500));
    let url = format!("{}&idle_timeout=1s", store.url);
    let lock = builder.connect(&url).await.unwrap().lock("job");
    let lock = lock.with_ttl(SOON).with_renew(leasehold::Renew::Never);
    let _guard = lock.acquire().await.unwrap();
    let next = connect(&store.url)
        .await
        .lock("job")
        .with_wait(SOON * 3 / 2);
    next.acquire().await.unwrap().release().await.unwrap();
}

table!(driver several_restarts_in_one_gap);

/// On Redlock they hit a majority, whose exclusions must not wait for the next call to begin.
async fn several_restarts_in_one_gap(mut store: Deployment) {
    let is_redlock = store.url.starts_with("redlock");
    let url = store.url.clone() + if is_redlock { "&max_ttl=3s" } else { "" };
    let lock = connect(&url).await.lock("job");
    let lock = lock.with_ttl(Duration::from_secs(3)).with_wait(SOON * 2);
    let token = cycle(&lock).await;
    sleep(IDLE).await;
    (0..2).for_each(|_| (store.restart)());
    let exclusion = Duration::from_secs(if is_redlock { 14 } else { 0 });
    sleep(exclusion).await;
    let wait = if is_redlock { exclusion / 2 } else { SOON * 2 };
    assert!(cycle(&lock.with_wait(wait)).await > token);
}

table!(a_rotation_in_an_idle_gap: network, except bucket kubernetes => "the URL has no password");

/// Another client still holds a lock under the old password.
async fn a_rotation_in_an_idle_gap(store: Deployment) {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "secret").unwrap();
    let mut url = format!("{}&idle_timeout=1s", store.url);
    if url.starts_with("zookeeper") {
        url += "&acl=creator";
    }
    let connect = async || patient().password_file(file.path()).connect(&url).await;
    let leader = hold(&connect().await.unwrap(), "leader", LONG_TTL).await;
    let client = connect().await.unwrap();
    cycle(&client.lock("used")).await;
    (store.change_password)("secret", "rotated");
    fs::write(&file, "rotated").unwrap();
    for name in ["used", "new"] {
        sleep(Duration::from_secs(3)).await;
        cycle(&client.lock(name).with_wait(Duration::ZERO)).await;
    }
    leader.release().await.unwrap();
}
