//! Many tasks that want one name, behind a network: grants per second, their cost and their fairness.

use std::{
    io,
    net::SocketAddr,
    time::{Duration, Instant},
};

use anyhow::{Result, bail};
use leasehold::{Client, ErrorKind, Guard};
use leasehold_testkit::servers::{PgBouncer, PostgresServer, RedisServer};
use rslock::LockManager;

use crate::{
    cycles::{self, Subject},
    etcd,
    figures::{Spread, rounded},
    mysql,
    network::Route,
    postgres, redis,
    report::Report,
    scene::{ROUND_TRIP, Scene, Waits},
    shared::{Permit, Reader, Slot},
    zookeeper,
};

const LONGEST_WAIT: Duration = Duration::from_secs(600);

/// More than the tasks ever take.
const PERMITS: u32 = 300;

const HEADER: &str = "| Store | Workload | Grants/s | Requests per grant | Longest ÷ mean wait \
    | Peer | Its grants/s | Its longest ÷ mean | Ratio |\n\
    |---|---|--:|--:|--:|---|--:|--:|---|";

/// The manual's table, which has Leasehold's grants per second in one row for each store.
const OVERVIEW: &str = "| Store | Mutex, 8 clients | Mutex, 64 clients | Mutex, 8 tasks of one client \
    | Semaphore, 64 clients |\n|---|--:|--:|--:|--:|";

/// The columns of [`OVERVIEW`], for every store.
const SCENES: [Scene; 3] = [
    Scene::of("8 clients", 8),
    Scene::of("64 clients", 64),
    Scene {
        clients: 1,
        ..Scene::of("8 tasks of one client", 8)
    },
];

/// For Redis and the SQL databases.
const OTHER_SCENES: [Scene; 4] = [
    Scene::of("2 clients", 2),
    Scene::of("3 clients", 3),
    Scene {
        pause: Some(Duration::from_millis(50)),
        ..Scene::of("8 clients, random holds and pauses", 8)
    },
    Scene {
        round_trip: Duration::from_micros(200),
        hold: Duration::from_micros(500),
        ..Scene::of("8 clients, nearby", 8)
    },
];

/// What one subject did in one round.
#[derive(Clone, Copy)]
struct Round {
    grants_per_second: f64,
    requests_per_grant: f64,
    /// The longest wait divided by the mean one: near 1 in a FIFO queue.
    unfairness: f64,
}

/// One store's rows.
struct Bench<'a> {
    store: &'static str,
    url: String,
    routes: &'a [Route],
    report: &'a mut Report,
}

pub(crate) async fn measure(store: &str, report: &mut Report) -> Result<()> {
    // Each server lives until the end of its arm.
    match store {
        "redis" => {
            let server = redis::server();
            let routes = &routes([server.address()])?;
            let url = format!("redis://{}", routes[0].address);
            let peer = LockManager::new(vec![url.clone()]);
            let mut bench = Bench::new("Redis", url, routes, report);
            bench.in_all_scenes("rslock", &[peer]).await
        }
        "postgres" => {
            let server = PostgresServer::start_with(&["fsync=on", "max_connections=300"]);
            let routes = &routes([server.address()])?;
            let url = server.url_at(routes[0].address);
            let peer = postgres::Advisory::connect(&url, 64).await?;
            let mut bench = Bench::new("PostgreSQL", url, routes, report);
            let readers = [peer.shared()];
            bench
                .saturated("`pg_advisory_lock`", &vec![peer.clone(); 64])
                .await?;
            bench.reading("`pg_advisory_lock_shared`", &readers).await?;
            bench.in_all_scenes("`pg_advisory_lock`", &[peer]).await
        }
        "mysql" => {
            let server = mysql::server();
            let routes = &routes([server.address()])?;
            let url = server.url_at(routes[0].address);
            let peers = mysql::GetLock::connect(&url, 64).await?;
            let mut bench = Bench::new("MariaDB", url, routes, report);
            bench.saturated("`GET_LOCK`", &peers).await?;
            // MariaDB has no shared lock, and so the readers of its peer take none in common.
            bench
                .reading("`GET_LOCK`, a name each", &Slot::of(&peers, 64))
                .await?;
            bench.in_all_scenes("`GET_LOCK`", &peers).await
        }
        "etcd" => {
            let (go, server) = (etcd::Go::build()?, etcd::server());
            let routes = &routes([server.address(0)])?;
            let peer =
                async |it: Scene| go.queue(routes[0].address, it.clients, it.tasks, it.grants());
            let mut bench = Bench::new(
                "etcd",
                format!("etcd://{}", routes[0].address),
                routes,
                report,
            );
            bench.against(etcd::GO, peer).await
        }
        "redlock" => redlock(report).await,
        "pgbouncer" => pgbouncer(report).await,
        "zookeeper" => ensemble(report).await,
        _ => bail!("unknown store {store:?}"),
    }
}

async fn redlock(report: &mut Report) -> Result<()> {
    let mut servers = [(); 3].map(|()| redis::server());
    let routes = &routes(servers.iter().map(RedisServer::address))?;
    let url = format!("redlock://{}", hosts(routes));
    Client::builder().first_start(&url).await?;
    let nodes = routes.iter().map(|it| format!("redis://{}", it.address));
    let peers = [LockManager::new(nodes.collect())];
    let peer = async |it: Scene| it.run(&peers).await;
    let mut bench = Bench::new("Redlock, 3 nodes", url, routes, report);
    bench.against("rslock", &peer).await?;
    // Its queue is advisory, and has the least effect in these cases.
    let pair = warm_clients(&bench.url, 2).await?;
    bench
        .compare(Scene::of("2 clients", 2), &pair, "rslock", &peer)
        .await?;
    let impatient = Vec::from_iter(
        warm_clients(&bench.url, 64)
            .await?
            .into_iter()
            .map(Impatient),
    );
    let scene = Scene::of("64 clients, expiring waits", 64);
    bench.compare(scene, &impatient, "rslock", &peer).await?;
    drop((pair, impatient));
    let clients = warm_clients(&bench.url, 8).await?;
    servers[2].kill();
    let scene = Scene::of("8 clients, a node down", 8);
    bench.compare(scene, &clients, "rslock", &peer).await?;
    Ok(())
}

/// PgBouncer in transaction mode.
pub(crate) fn pooler(server: &PostgresServer) -> PgBouncer {
    const SETTINGS: &str = "max_client_conn = 1000\nignore_startup_parameters = extra_float_digits";
    PgBouncer::start_with("postgres", server, SETTINGS)
}

async fn pgbouncer(report: &mut Report) -> Result<()> {
    let server = PostgresServer::start_with(&["fsync=on"]);
    let pooler = pooler(&server);
    let routes = &routes([pooler.address()])?;
    let url = server.url_at(routes[0].address);
    let peer = postgres::TransactionAdvisory::connect(&url, 64).await?;
    let mut bench = Bench::new("PgBouncer", url, routes, report);
    bench
        .in_all_scenes("`pg_advisory_xact_lock`", &[peer])
        .await
}

async fn ensemble(report: &mut Report) -> Result<()> {
    let (kazoo, servers) = (zookeeper::Kazoo::install()?, zookeeper::servers(3));
    let routes = &routes(servers.addresses())?;
    let hosts = hosts(routes);
    let peer = async |it: Scene| kazoo.queue(&hosts, it.clients, it.tasks, it.grants());
    let url = format!("zookeeper://{hosts}");
    let mut bench = Bench::new("ZooKeeper, 3 servers", url, routes, report);
    bench.against("kazoo", peer).await
}

fn routes(servers: impl IntoIterator<Item = SocketAddr>) -> io::Result<Vec<Route>> {
    let route = |server| Route::new(server, ROUND_TRIP);
    servers.into_iter().map(route).collect()
}

fn hosts(routes: &[Route]) -> String {
    Vec::from_iter(routes.iter().map(|it| it.address.to_string())).join(",")
}

impl<'a> Bench<'a> {
    const fn new(
        store: &'static str,
        url: String,
        routes: &'a [Route],
        report: &'a mut Report,
    ) -> Self {
        Self {
            store,
            url,
            routes,
            report,
        }
    }

    #[allow(clippy::future_not_send)] // it runs on the main task
    async fn in_all_scenes(&mut self, name: &str, peers: &[impl Subject]) -> Result<()> {
        let peer = async |it: Scene| it.run(peers).await;
        self.against(name, &peer).await?;
        for scene in OTHER_SCENES {
            (self.routes.iter()).for_each(|it| it.set_delay(scene.round_trip));
            let clients = warm_clients(&self.url, scene.clients).await?;
            self.compare(scene, &clients, name, &peer).await?;
        }
        Ok(())
    }

    /// Far more clients than permits. The 64 `peers` share as many mutexes as there are permits.
    #[allow(clippy::future_not_send)] // it runs on the main task
    async fn saturated(&mut self, name: &str, peers: &[impl Subject]) -> Result<()> {
        const FEW: u32 = 4;
        let clients = warm_clients(&self.url, 64).await?.into_iter();
        let subjects = Vec::from_iter(clients.map(|it| Permit(it, FEW)));
        let (scene, slots) = (Scene::of("64 clients, 4 permits", 64), Slot::of(peers, FEW));
        let peer = async |it: Scene| it.run(&slots).await;
        self.compare(scene, &subjects, name, peer).await.map(drop)
    }

    #[allow(clippy::future_not_send)] // it runs on the main task
    async fn reading(&mut self, name: &str, peers: &[impl Subject]) -> Result<()> {
        let clients = warm_clients(&self.url, 64).await?;
        let subjects = Vec::from_iter(clients.into_iter().map(Reader));
        let (scene, peer) = (Scene::of("64 readers", 64), async |it: Scene| {
            it.run(peers).await
        });
        self.compare(scene, &subjects, name, peer).await.map(drop)
    }

    /// Runs the scenes of the overview. `peer` runs one round.
    #[allow(clippy::future_not_send)] // it runs on the main task
    async fn against(
        &mut self,
        name: &str,
        peer: impl AsyncFn(Scene) -> Result<Waits>,
    ) -> Result<()> {
        let mut overview = format!("| {} |", self.store);
        for scene in SCENES {
            let clients = warm_clients(&self.url, scene.clients).await?;
            let rates = self.compare(scene, &clients, name, &peer).await?;
            overview += &format!(" {rates} |");
        }
        let clients = warm_clients(&self.url, 64).await?;
        if clients[0].capabilities().permits {
            let subjects = Vec::from_iter(clients.into_iter().map(|it| Permit(it, PERMITS)));
            let mut ours = Vec::new();
            let scene = Scene::of("64 clients, free permits", 64);
            for _ in 0..self.rounds() {
                ours.push(self.count(scene.run(&subjects)).await?);
            }
            self.row(scene.title, &ours, "| | |");
            let [rate, ..] = cells(&ours);
            overview += &format!(" {rate} |");
        } else {
            overview += " unsupported |";
        }
        self.report.row("contention overview", OVERVIEW, &overview);
        Ok(())
    }

    /// Adds the row of one scene. `peer` runs one round of the library with this `name`.
    /// Returns Leasehold's grants per second, with the peer's in parentheses.
    #[allow(clippy::future_not_send)] // it runs on the main task
    async fn compare(
        &mut self,
        scene: Scene,
        subjects: &[impl Subject],
        name: &str,
        peer: impl AsyncFn(Scene) -> Result<Waits>,
    ) -> Result<String> {
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for _ in 0..self.rounds() {
            theirs.push(self.count(peer(scene)).await?);
            ours.push(self.count(scene.run(subjects)).await?);
        }
        let ratios = ours.iter().zip(&theirs);
        let ratios = ratios.map(|(ours, theirs)| ours.grants_per_second / theirs.grants_per_second);
        let ratio = Spread::of(ratios).expect("at least one round");
        // The peer's requests are mixed with those of our idle clients.
        let [rate, _, unfairness] = cells(&theirs);
        self.row(
            scene.title,
            &ours,
            &format!("{name} | {rate} | {unfairness} | {ratio}"),
        );
        let [own_rate, ..] = cells(&ours);
        Ok(format!("{own_rate} ({rate})"))
    }

    /// At most three, because a round can take half a minute.
    fn rounds(&self) -> usize {
        self.report.rounds.min(3)
    }

    #[allow(clippy::future_not_send)] // it runs on the main task
    async fn count(&self, round: impl Future<Output = Result<Waits>>) -> Result<Round> {
        let before = self.requests();
        let (waits, elapsed) = round.await?;
        let grants = waits.len() as f64;
        let mean = waits.iter().sum::<Duration>().as_secs_f64() / grants;
        Ok(Round {
            grants_per_second: grants / elapsed.as_secs_f64(),
            requests_per_grant: (self.requests() - before) as f64 / grants,
            unfairness: waits.iter().max().map_or(0.0, Duration::as_secs_f64) / mean,
        })
    }

    fn requests(&self) -> u64 {
        self.routes.iter().map(Route::requests).sum()
    }

    fn row(&mut self, workload: &str, ours: &[Round], peer: &str) {
        let row = format!(
            "| {} | {workload} | {} | {peer} |",
            self.store,
            cells(ours).join(" | ")
        );
        self.report.row("contention", HEADER, &row);
    }
}

/// Clients that have prepared their statements and tested their notifications.
pub(crate) async fn warm_clients(url: &str, count: usize) -> Result<Vec<Client>> {
    const UNTIL_NOTIFICATIONS_ARE_TESTED: Duration = Duration::from_secs(2);
    let mut clients = Vec::new();
    for _ in 0..count {
        clients.push(Client::builder().wait(LONGEST_WAIT).connect(url).await?);
    }
    let names = (0..count).map(|it| format!("warm-{it}"));
    let subjects = Vec::from_iter(clients.iter().cloned().zip(names));
    let began = Instant::now();
    while began.elapsed() < UNTIL_NOTIFICATIONS_ARE_TESTED {
        cycles::run(subjects.iter().cloned()).await?;
    }
    Ok(clients)
}

/// The median of each figure over the rounds, as a table's cell.
fn cells(rounds: &[Round]) -> [String; 3] {
    let median = |of: fn(&Round) -> f64| {
        rounded(Spread::of(rounds.iter().map(of)).map_or(0.0, |it| it.median))
    };
    [
        median(|it| it.grants_per_second),
        median(|it| it.requests_per_grant),
        median(|it| it.unfairness),
    ]
}

/// A client whose wait is too short for a queue of 64, and which then calls again.
#[derive(Clone)]
struct Impatient(Client);

impl Subject for Impatient {
    type Held = Guard;

    async fn acquire(&self, name: &str) -> Result<Guard> {
        let lock = self.0.lock(name).with_wait(Duration::from_millis(750));
        loop {
            match lock.acquire().await {
                Err(it) if it.kind().is_busy() || it.kind() == ErrorKind::Unavailable => {}
                acquired => return Ok(acquired?),
            }
        }
    }

    async fn release(&self, name: &str, held: Guard) -> Result<()> {
        Subject::release(&self.0, name, held).await
    }
}
