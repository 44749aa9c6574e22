//! A server that is slow to accept connections does not get more of them.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
    time::Duration,
};

use leasehold::{Client, Guard};
use leasehold_testkit::proxy::{Fault, Proxy};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    task::JoinSet,
    time::sleep,
};

use super::{
    BRIEF, LONG_TTL,
    deployment::{self, Deployment},
    hold, renewed, within,
};
use crate::common::{SOON, connect_with_defaults, until};

const CALLERS: u32 = 200;

/// How long a new connection waits. It is overdue by then, and still within the connect timeout.
const ACCEPT_DELAY: Duration = Duration::from_millis(2500);

table!(a_reset_under_load_opens_few_connections);

/// An HTTP client replaces closed idle connections without an error. Kubernetes and buckets therefore
/// have their usual limit until the first request fails.
async fn a_reset_under_load_opens_few_connections(store: Deployment) {
    let limits = match store.url.split_once(':').unwrap().0 {
        "kubernetes" => (48, 70),
        "s3" => (80, 160),
        "mysql" => (9, 30),
        _ => (5, 15),
    };
    reconnect_under_load(&store, Proxy::cut, limits).await;
}

table!(a_failed_request_lowers_the_limit_on_dials: swap, except mysql postgres
    => "only an HTTP client replaces its whole pool");

/// One connection breaks during a request, so every later request needs a new one.
async fn a_failed_request_lowers_the_limit_on_dials(store: Deployment) {
    let limits = match store.url.split_once(':').unwrap().0 {
        "kubernetes" => (20, 70),
        _ => (32, 160),
    };
    reconnect_under_load(&store, |it| it.inject(Fault::ReplyLost, 0), limits).await;
}

/// A busy holder meets `fault`, after which new connections are slow. The limits say how many
/// connections to one host may be pending at once, and how many may be opened in all.
async fn reconnect_under_load(
    store: &Deployment,
    fault: fn(&Proxy),
    (most_pending, most_opened): (u32, u32),
) {
    let client = connect_with_defaults(&store.url).await;
    let kept = hold(&client, "kept", LONG_TTL / 2).await;
    let callers = Callers::start(&client).await;

    let servers = slow_down_all(store, Semaphore::MAX_PERMITS).await;
    store.each_proxy(fault);
    // The second renewal follows the fault by at least ten seconds.
    renewed(&kept).await;
    renewed(&kept).await;
    callers.granted(CALLERS).await;
    kept.check().unwrap();

    for counts in servers {
        let (pending, opened) = (counts.peak.load(SeqCst), counts.opened.load(SeqCst));
        assert!(pending <= most_pending, "{pending} were pending at once");
        assert!(opened <= most_opened, "{opened} were opened");
    }
}

table!(logins_do_not_pile_up_beside_a_working_connection: swap, except kubernetes bucket
    => "an HTTP client begins a dial each second, and closes it at the connect timeout");

/// The server handles one login at a time, so each further one delays all that follow.
async fn logins_do_not_pile_up_beside_a_working_connection(store: Deployment) {
    let client = connect_with_defaults(&store.url).await;
    let kept = hold(&client, "kept", LONG_TTL / 2).await;
    let servers = slow_down_all(&store, 1).await;
    store.each_proxy(Proxy::cut);
    let callers = Callers::start(&client).await;
    for _ in 0..3 {
        renewed(&kept).await;
    }
    callers.granted(CALLERS).await;
    for counts in servers {
        let pending = counts.peak.load(SeqCst);
        assert!(pending <= 9, "{pending} were pending at once");
    }
}

table!(renewals_keep_the_only_connection_open: swap);

/// No new connection gets through, so the renewals share the only one with a busy caller.
async fn renewals_keep_the_only_connection_open(store: Deployment) {
    share_the_only_connection(&store, LONG_TTL / 10).await;
}

table!(short_renewals_keep_the_only_connection_open: swap);

/// With a short TTL, the repeat of a renewal comes sooner.
async fn short_renewals_keep_the_only_connection_open(store: Deployment) {
    share_the_only_connection(&store, Duration::from_secs(2)).await;
}

async fn share_the_only_connection(store: &Deployment, ttl: Duration) {
    let client = connect_with_defaults(&store.url).await;
    let kept = hold(&client, "kept", ttl).await;
    slow_down_all(store, 0).await;
    store.each_proxy(|it| it.distance(Duration::from_millis(10)));
    let other = client.lock("other").with_wait(SOON);
    for _ in 0..8 {
        let deadline = kept.deadline();
        while kept.deadline() == deadline {
            other.acquire().await.unwrap().release().await.unwrap();
            kept.check().unwrap();
        }
    }
}

table!(a_dead_first_connection_holds_up_no_caller: swap);

/// After a reset, a load balancer sends the first new connection to a dead server.
async fn a_dead_first_connection_holds_up_no_caller(store: Deployment) {
    let callers = Callers::start(&connect_with_defaults(&store.url).await).await;
    store.each_proxy(Proxy::silence_next);
    store.each_proxy(Proxy::cut);
    within(BRIEF, "the recovery", callers.granted(20)).await;
}

table!(renewals_pass_the_callers_after_a_reset: swap);

/// The store is distant, so the few connections after the reset serve the callers only slowly.
async fn renewals_pass_the_callers_after_a_reset(store: Deployment) {
    let client = connect_with_defaults(&store.url).await;
    let _callers = Callers::start(&client).await;
    let kept = hold(&client, "kept", LONG_TTL / 5).await;
    store.each_proxy(|it| it.distance(Duration::from_millis(150)));
    for _ in 0..3 {
        renewed(&kept).await;
        store.each_proxy(Proxy::cut);
    }
}

table!(many_locks_outlast_a_short_outage: swap);

/// The store is distant, so one connection cannot renew them all in time. This is the longest outage
/// that the manual allows for the TTL, which leaves no time for a stall. So one of three must pass.
async fn many_locks_outlast_a_short_outage(store: Deployment) {
    for round in 0..3 {
        if keeps_many_locks(&store, round).await {
            return;
        }
    }
    panic!("each outage has cost a lock");
}

async fn keeps_many_locks(store: &Deployment, round: u32) -> bool {
    store.each_proxy(Proxy::recover);
    let client = connect_with_defaults(&store.url).await;
    let mut kept = Vec::new();
    for name in 0..30 {
        kept.push(hold(&client, &format!("{round}-{name}"), LONG_TTL / 6).await);
    }
    store.each_proxy(|it| it.distance(Duration::from_millis(150)));
    let first = kept[0].deadline();
    let is_settled = |guard: &Guard, deadline| guard.deadline() > deadline || !guard.is_held();
    until("the first renewal", async || is_settled(&kept[0], first)).await;
    // The outage begins shortly before the next renewals.
    sleep(Duration::from_millis(2500)).await;
    store.each_proxy(Proxy::refuse);
    sleep(Duration::from_secs(2)).await;
    store.each_proxy(Proxy::recover);
    store.each_proxy(|it| it.distance(Duration::from_millis(150)));
    let deadlines = Vec::from_iter(kept.iter().map(Guard::deadline));
    for (guard, deadline) in kept.iter().zip(deadlines) {
        until("the next renewal", async || is_settled(guard, deadline)).await;
    }
    kept.iter().all(Guard::is_held)
}

/// Tasks that each take and release a lock of their own, until this is dropped.
struct Callers {
    grants: Arc<AtomicU32>,
    _tasks: JoinSet<()>,
}

impl Callers {
    async fn start(client: &Client) -> Self {
        let grants = Arc::default();
        let call = |name| keep_calling(client.clone(), name, Arc::clone(&grants));
        let callers = Self {
            _tasks: JoinSet::from_iter((0..CALLERS).map(call)),
            grants,
        };
        callers.granted(CALLERS).await;
        callers
    }

    /// Waits for `count` more grants.
    async fn granted(&self, count: u32) {
        let goal = self.grants.load(SeqCst) + count;
        until("calls are granted", async || {
            self.grants.load(SeqCst) >= goal
        })
        .await;
    }
}

async fn keep_calling(client: Client, name: u32, grants: Arc<AtomicU32>) {
    let lock = client.lock(name.to_string()).with_wait(SOON);
    loop {
        if let Ok(guard) = lock.acquire().await {
            grants.fetch_add(1, SeqCst);
            let _ = guard.release().await;
        }
        sleep(Duration::from_millis(100)).await;
    }
}

#[derive(Default)]
struct Counts {
    opened: AtomicU32,
    pending: AtomicU32,
    peak: AtomicU32,
}

async fn slow_down_all(store: &Deployment, workers: usize) -> Vec<Arc<Counts>> {
    let mut servers = Vec::new();
    for (proxy, server) in store.proxies().zip(&store.servers) {
        servers.push(slow_down(proxy, *server, workers).await);
    }
    servers
}

/// Makes each new connection of `proxy` wait for `server`, which accepts them with so many `workers`.
/// As in a server's queue, a connection stays pending if the client leaves.
async fn slow_down(proxy: &Proxy, server: SocketAddr, workers: usize) -> Arc<Counts> {
    let workers = Arc::new(Semaphore::new(workers));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    proxy.redirect(listener.local_addr().unwrap());
    let counts = Arc::new(Counts::default());
    let shared = Arc::clone(&counts);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let (counts, workers) = (Arc::clone(&shared), Arc::clone(&workers));
            tokio::spawn(async move {
                counts.opened.fetch_add(1, SeqCst);
                let pending = counts.pending.fetch_add(1, SeqCst) + 1;
                counts.peak.fetch_max(pending, SeqCst);
                let worker = workers.acquire().await;
                sleep(ACCEPT_DELAY).await;
                drop(worker);
                counts.pending.fetch_sub(1, SeqCst);
                let mut server = TcpStream::connect(server).await?;
                client.set_nodelay(true)?;
                server.set_nodelay(true)?;
                copy_bidirectional(&mut client, &mut server).await
            });
        }
    });
    counts
}
