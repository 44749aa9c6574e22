//! Failovers and rotations that fall into an idle gap.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use leasehold::Client;
use leasehold_testkit::{
    UnlessBusy,
    proxy::Proxy,
    servers::{EtcdCluster, MariadbServer, PostgresServer, RedisCluster, RedisServer, SentinelSet},
};
use tokio::time::sleep;

use crate::common::{SOON, connect, connect_with_defaults, cycle, patient, retry, until};

/// After this long, a client is idle and its last password is no longer recent.
const GAP: Duration = Duration::from_secs(7);

/// One client that keeps its connections, and one that closes them. Both have become idle.
async fn idle_clients(url: &str) -> [Client; 2] {
    let closing = connect(&format!("{url}?idle_timeout=1s")).await;
    let clients = [connect(url).await, closing];
    for client in &clients {
        cycle(&client.lock("job").with_wait(SOON)).await;
    }
    sleep(GAP).await;
    clients
}

/// Another client holds `job` on the new primary, so a grant would come from the former one.
async fn assert_excluded(idle: &[Client], url: &str) {
    let holder = retry("connect", || Client::connect(url)).await;
    let guard = holder.lock("job").with_wait(SOON).acquire().await.unwrap();
    for client in idle {
        let attempt = retry("an answer", || async {
            client.lock("job").try_acquire().await.unless_busy()
        });
        assert!(attempt.await.is_none(), "two holders");
    }
    let token = guard.fencing_token();
    guard.release().await.unwrap();
    assert!(cycle(&idle[0].lock("job").with_wait(SOON)).await > token);
}

/// The former primary stays writable and keeps its connections, as one that is cut off does.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn redis_sentinels_are_asked_after_a_gap() {
    let (set, new) = (SentinelSet::of(1, 1), RedisServer::start());
    let idle = idle_clients(&set.url()).await;
    set.tell(&["SENTINEL", "REMOVE", "main"]);
    let port = new.address().port().to_string();
    set.tell(&["SENTINEL", "MONITOR", "main", "127.0.0.1", &port, "1"]);
    assert_excluded(&idle, &set.url()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn redis_grants_nothing_after_a_gap_until_a_sentinel_responds() {
    let set = SentinelSet::of(1, 1);
    let client = connect_with_defaults(&set.url()).await;
    sleep(GAP).await;
    set.pause_sentinel(0);
    let error = client
        .lock("job")
        .try_acquire()
        .await
        .unless_busy()
        .unwrap_err();
    assert!(error.is_retryable(), "{error}");
    assert_eq!(set.server(0).cli(&["EXISTS", "lock:job"]), "0");
}

/// The former primary forgets the others, and so goes on serving its slots.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn redis_cluster_s_slot_map_is_read_after_a_gap() {
    let cluster = RedisCluster::of(3, 0);
    let idle = idle_clients(&cluster.url()).await;
    let at = cluster.primary("lock:job");
    let [former, new, third] = [0, 1, 2].map(|it| cluster.server((at + it) % 3));
    let id = |server: &RedisServer| server.cli(&["CLUSTER", "MYID"]);
    former.cli(&["CONFIG", "SET", "cluster-require-full-coverage", "no"]);
    for other in [new, third] {
        other.cli(&["CONFIG", "SET", "cluster-require-full-coverage", "no"]);
        other.cli(&["CLUSTER", "FORGET", &id(former)]);
        former.cli(&["CLUSTER", "FORGET", &id(other)]);
    }
    new.cli(&["CLUSTER", "ADDSLOTS", &cluster.slot("lock:job").to_string()]);
    // Each raises the epoch unless it has the highest already.
    let epoch = |server: &RedisServer| {
        let info = server.cli(&["CLUSTER", "INFO"]);
        let line = info
            .lines()
            .find_map(|it| it.strip_prefix("cluster_current_epoch:"));
        line.unwrap().trim().parse::<u64>().unwrap()
    };
    let port = new.address().port().to_string();
    until("the others agree", async || {
        for server in [new, third].iter().filter(|it| epoch(it) <= epoch(former)) {
            server.cli(&["CLUSTER", "BUMPEPOCH"]);
        }
        let owner = third.try_cli(&["GET", "lock:job"]);
        epoch(new).min(epoch(third)) > epoch(former) && format!("{owner:?}").contains(&port)
    })
    .await;
    assert_excluded(&idle, &format!("redis-cluster://{}", new.address())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn postgres_tokens_rise_after_a_failover_in_a_gap() {
    let mut primary = PostgresServer::start();
    connect(&primary.url()).await;
    let standby = primary.standby();
    let hosts = format!("{},{}", standby.address(), primary.address());
    let url = format!("postgres://postgres@{hosts}/postgres");
    let idle = idle_clients(&url).await;
    standby.promote();
    let lost = cycle(&connect(&primary.url()).await.lock("job")).await;
    primary.kill();
    assert!(cycle(&idle[1].lock("job").with_wait(SOON)).await > lost);
    assert_excluded(&idle, &url).await;
}

/// The former primary is read-only, and keeps its connections.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn mysql_tokens_rise_after_a_switchover_in_a_gap() {
    let (old, new) = (MariadbServer::start(), MariadbServer::start());
    new.sql("SET GLOBAL server_id = 2");
    let proxy = Proxy::start(old.address()).await;
    let url = old.url_at(proxy.address());
    let idle = idle_clients(&url).await;
    new.restore(&old.dump());
    let lost = cycle(&connect(&old.url()).await.lock("job")).await;
    old.sql("SET GLOBAL read_only = ON");
    proxy.redirect(new.address());
    assert!(cycle(&idle[1].lock("job").with_wait(SOON)).await > lost);
    assert_excluded(&idle, &url).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn etcd_members_may_fail_in_a_gap() {
    let mut cluster = EtcdCluster::start(3);
    let idle = idle_clients(&cluster.url()).await;
    cluster.restart(0);
    cluster.restart(1);
    cluster.kill(2);
    assert_excluded(&idle, &cluster.url()).await;
}

/// The user `app` has the password `old` until `rotate`. Neither client's next call may fail: one has
/// a slow source and must not send its last password, and one keeps its connection.
async fn rotate_in_gap(url: &str, gap: Duration, rotate: impl FnOnce()) {
    let password = Arc::new(Mutex::new("old"));
    let source = Arc::clone(&password);
    let builder = Client::builder().password_callback(move || {
        let password = source.lock().unwrap().to_string();
        async move {
            sleep(Duration::from_secs(1)).await;
            Ok::<_, String>(password)
        }
    });
    let closing = format!("{url}?idle_timeout=1s");
    let fresh = retry("connect", || builder.clone().connect(&closing)).await;
    let fixed = retry("connect", || Client::builder().password("old").connect(url)).await;
    sleep(gap).await;
    rotate();
    *password.lock().unwrap() = "new";
    cycle(&fresh.lock("a").with_wait(SOON)).await;
    cycle(&fixed.lock("b").with_wait(SOON)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn redis_passwords_rotate_in_a_gap() {
    let (set, cluster) = (SentinelSet::of(1, 1), RedisCluster::of(1, 0));
    let server = RedisServer::start();
    let nodes = server.url().replace("redis:", "redlock:");
    patient().first_start(&nodes).await.unwrap();
    for (url, server) in [
        (server.url(), &server),
        (nodes, &server),
        (set.url(), set.server(0)),
        (cluster.url(), cluster.server(0)),
    ] {
        let set = |password| {
            let rules = format!("ACL SETUSER app on resetpass >{password} ~* &* +@all");
            server.cli(&Vec::from_iter(rules.split(' ')));
        };
        set("old");
        rotate_in_gap(&url.replace("://", "://app@"), GAP, || set("new")).await;
        assert!(!server.cli(&["ACL", "LOG"]).contains("auth"), "{url}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn postgres_passwords_rotate_in_a_gap() {
    let server = PostgresServer::start();
    server.sql("CREATE ROLE app LOGIN PASSWORD 'old'; GRANT CREATE ON DATABASE postgres TO app");
    server.set_access("host all app all scram-sha-256");
    let rotate = || drop(server.sql("ALTER ROLE app PASSWORD 'new'"));
    rotate_in_gap(&server.url().replace("postgres@", "app@"), GAP, rotate).await;
}

/// The gap is longer than the pool keeps its other connections.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn mysql_passwords_rotate_in_a_gap() {
    let server = MariadbServer::start_with(&[]);
    server.sql("CREATE USER app IDENTIFIED BY 'old'; GRANT ALL ON test.* TO app");
    let rotate = || drop(server.sql("ALTER USER app IDENTIFIED BY 'new'"));
    let url = format!("mysql://app@{}/test", server.address());
    rotate_in_gap(&url, GAP * 9, rotate).await;
}

/// Background requests, which resume with the first call after a gap, are concurrent too.
#[tokio::test]
async fn mysql_concurrent_calls_share_the_connections_of_a_former_password() {
    let (logger, log) = crate::common::logger();
    let _logging = tracing::dispatcher::set_default(&logger);
    let server = MariadbServer::start_with(&[]);
    server.sql("CREATE USER app IDENTIFIED BY 'old'; GRANT ALL ON test.* TO app");
    let url = format!("mysql://app:old@{}/test", server.address());
    let client = connect(&url).await;
    server.sql("ALTER USER app IDENTIFIED BY 'new'");
    let [a, b, c, d] = ["a", "b", "c", "d"].map(|it| client.lock(it).with_wait(SOON));
    // The calls can finish on the open connections before a login has been refused.
    until("a login is refused", async || {
        tokio::join!(cycle(&a), cycle(&b), cycle(&c), cycle(&d));
        log().contains("Access denied")
    })
    .await;
    tokio::join!(cycle(&a), cycle(&b), cycle(&c), cycle(&d));
    assert_eq!(log().matches("Access denied").count(), 1, "{}", log());
}
