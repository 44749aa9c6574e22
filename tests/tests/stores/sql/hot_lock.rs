//! A name whose row changes in every round trip starves nobody, whichever release they run.

#![allow(clippy::future_not_send)] // each scene runs on its test's own thread

use std::{
    net::SocketAddr,
    process::Stdio,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
};

use leasehold_testkit::{
    proxy::Proxy,
    servers::{self, MariadbServer, PgBouncer, PostgresServer},
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
    runtime::Runtime,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::*;
use crate::common::force_release;

const SECOND: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(9);

/// A server at a distance, at which its round trips and not the machine set the pace.
struct Site {
    proxy: Proxy,
    url: String,
}

impl Site {
    async fn new(server: SocketAddr, url_at: impl Fn(SocketAddr) -> String + Send) -> Self {
        // On the crowd's runtime, a holder's requests would wait for seconds behind the crowd's work.
        static NETWORK: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());
        let proxy = NETWORK.spawn(Proxy::start(server)).await.unwrap();
        let url = url_at(proxy.address());
        Self { proxy, url }
    }

    /// `leasehold run x` of the previous release.
    fn former_run(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(servers::previous_cli());
        command
            .env("LEASEHOLD_URL", &self.url)
            .args(["run", "x"])
            .args(arguments);
        command.kill_on_drop(true);
        command
    }
}

/// Clients that take `x` again and again, and check that they hold it in turn.
#[derive(Default)]
struct Crowd {
    grants: AtomicU64,
    failures: AtomicU64,
    last_token: AtomicU64,
    has_collided: AtomicBool,
}

impl Crowd {
    fn start(clients: &[Client], wait: Duration) -> (Arc<Self>, JoinSet<()>) {
        let (crowd, mut tasks) = (Arc::new(Self::default()), JoinSet::new());
        for (at, client) in (0..).zip(clients) {
            let (crowd, lock) = (Arc::clone(&crowd), client.lock("x").with_wait(wait));
            tasks.spawn(async move {
                sleep(SECOND / 160 * at).await;
                loop {
                    let Ok(guard) = lock.acquire().await else {
                        crowd.failures.fetch_add(1, SeqCst);
                        continue;
                    };
                    crowd.hold(guard.fencing_token());
                    let _ = guard.release().await;
                }
            });
        }
        (crowd, tasks)
    }

    fn hold(&self, token: FencingToken) {
        let has_fallen = self.last_token.swap(token.get(), SeqCst) >= token.get();
        self.has_collided.fetch_or(has_fallen, SeqCst);
        self.grants.fetch_add(1, SeqCst);
    }

    async fn until_busy(&self) {
        let before = self.grants.load(SeqCst);
        until("grants", async || self.grants.load(SeqCst) > before + 20).await;
        assert!(!self.has_collided.load(SeqCst), "a token fell");
    }
}

async fn clients(site: &Site, count: usize) -> Vec<Client> {
    let mut clients = Vec::new();
    for _ in 0..count {
        clients.push(connect(&site.url).await);
    }
    clients
}

async fn everybody_gets_through(site: &Site) {
    let (clients, other) = (clients(site, 8).await, connect(&site.url).await);
    site.proxy.distance(SECOND / 100);
    let (crowd, _tasks) = Crowd::start(&clients, SOON);
    for _ in 0..3 {
        crowd.until_busy().await;
        let all = other
            .lock_all(["a", "x"])
            .with_wait(SOON)
            .acquire()
            .await
            .unwrap();
        crowd.hold(all.guards()[1].fencing_token());
        all.release().await.unwrap();

        crowd.until_busy().await;
        let reader = other.rw_lock("x").with_wait(SOON).read().await.unwrap();
        crowd.hold(reader.fencing_token());
        reader.release().await.unwrap();

        crowd.until_busy().await;
        let run = site
            .former_run(&["--wait", "30s", "--", "true"])
            .output()
            .await
            .unwrap();
        assert!(run.status.success(), "{run:?}");

        crowd.until_busy().await;
        let stuck = other.lock("x").with_wait(SOON).acquire().await.unwrap();
        force_release(&clients[0], "x").await;
        timeout(SOON, stuck.lost()).await.unwrap();
    }
    assert_eq!(crowd.failures.load(SeqCst), 0);
}

async fn long_holders_keep_their_locks(site: &Site) {
    let (clients, own) = (clients(site, 160).await, connect(&site.url).await);
    site.proxy.distance(SECOND / 20);
    let outlast = async |crowd: &Crowd| {
        sleep(TTL * 2).await;
        assert_eq!(crowd.grants.load(SeqCst), 0);
        assert!(crowd.failures.load(SeqCst) > 500, "the crowd is too slow");
    };

    let mut former = site.former_run(&["--ttl", "9s", "--", "sh", "-c", "echo; cat"]);
    let mut former = former
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut output = BufReader::new(former.stdout.take().unwrap()).lines();
    output
        .next_line()
        .await
        .unwrap()
        .expect("it holds the lock");
    let (crowd, tasks) = Crowd::start(&clients, SECOND);
    outlast(&crowd).await;
    drop(tasks);
    assert!(former.wait().await.unwrap().success());

    // The second holder is handed the lock, and extends its short lease behind the crowd.
    let lock = own.lock("x").with_ttl(TTL).with_wait(SOON);
    let first = lock.acquire().await.unwrap();
    let waiter = enqueue(&own, lock).await;
    let (crowd, _tasks) = Crowd::start(&clients, SECOND);
    let is_long = async || own.inspect("x").await.unwrap().waiting() > 3;
    until("the crowd waits", is_long).await;
    first.release().await.unwrap();
    let guard = waiter.await.unwrap();
    outlast(&crowd).await;
    guard.check().unwrap();
    force_release(&own, "x").await;
    crowd.until_busy().await;
}

async fn on_postgres(is_pooled: bool, scene: impl AsyncFn(&Site)) {
    let server = PostgresServer::start_with(&["max_connections=400"]);
    let pooler =
        is_pooled.then(|| PgBouncer::start_with("postgres", &server, "max_client_conn = 400"));
    let address = pooler.as_ref().map_or(server.address(), PgBouncer::address);
    scene(&Site::new(address, |it| server.url_at(it)).await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "release"]
async fn released_and_new_clients_get_through_on_a_saturated_postgres_name() {
    on_postgres(false, everybody_gets_through).await;
    on_postgres(true, everybody_gets_through).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "release"]
async fn released_and_new_holders_outlast_short_waits_on_postgres() {
    on_postgres(false, long_holders_keep_their_locks).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "release"]
async fn released_and_new_holders_outlast_short_waits_behind_pgbouncer() {
    on_postgres(true, long_holders_keep_their_locks).await;
}

async fn on_mariadb(scene: impl AsyncFn(&Site)) {
    let server = MariadbServer::start();
    server.sql("SET GLOBAL max_connections = 1000");
    scene(&Site::new(server.address(), |it| server.url_at(it)).await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "release"]
async fn released_and_new_clients_get_through_on_a_saturated_mysql_name() {
    on_mariadb(everybody_gets_through).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "release"]
async fn released_and_new_holders_outlast_short_waits_on_mysql() {
    on_mariadb(long_holders_keep_their_locks).await;
}
