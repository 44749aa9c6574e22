//! Many tasks that want one name, behind a network: grants per second, their cost and their fairness.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use anyhow::{Result, bail};
use leasehold::{Client, Guard};
use leasehold_testkit::servers::PostgresServer;
use rslock::LockManager;
use tokio::task::JoinSet;

use crate::{
    cycles::{self, Subject},
    etcd,
    figures::Spread,
    hand_off::HOLD,
    mysql,
    network::Route,
    postgres, redis,
    report::Report,
};

const ROUND_TRIP: Duration = Duration::from_millis(5);

const LONGEST_WAIT: Duration = Duration::from_secs(600);

/// More than the tasks ever take.
const PERMITS: u32 = 300;

const HEADER: &str = "| Store | Workload | Grants/s | Requests per grant | Longest ÷ mean wait \
    | Peer | Its grants/s | Its longest ÷ mean | Ratio |\n\
    |---|---|--:|--:|--:|---|--:|--:|---|";

/// A title, and how many clients and tasks take one lock.
const WORKLOADS: [(&str, usize, usize); 3] = [
    ("8 clients", 8, 8),
    ("64 clients", 64, 64),
    ("8 tasks of one client", 1, 8),
];

/// How long each acquisition of one round took, and the whole round.
pub(crate) type Waits = (Vec<Duration>, Duration);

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
    route: &'a Route,
    report: &'a mut Report,
}

pub(crate) async fn measure(store: &str, report: &mut Report) -> Result<()> {
    // Each server lives until the end of its arm.
    match store {
        "redis" => {
            let server = redis::server();
            let route = &Route::new(server.address(), ROUND_TRIP)?;
            let url = format!("redis://{}", route.address);
            let peer = LockManager::new(vec![url.clone()]);
            let peer = async |_, tasks| run(&vec![peer.clone(); tasks]).await;
            let bench = Bench::new("Redis", url, route, report);
            bench.against("rslock", peer).await
        }
        "postgres" => {
            let server = PostgresServer::start_with(&["fsync=on", "max_connections=300"]);
            let route = &Route::new(server.address(), ROUND_TRIP)?;
            let url = server.url_at(route.address);
            let peer = postgres::Advisory::connect(&url, 64).await?;
            let peer = async |_, tasks| run(&vec![peer.clone(); tasks]).await;
            let bench = Bench::new("PostgreSQL", url, route, report);
            bench.against("`pg_advisory_lock`", peer).await
        }
        "mysql" => {
            let server = mysql::server();
            let route = &Route::new(server.address(), ROUND_TRIP)?;
            let url = server.url_at(route.address);
            let peers = mysql::GetLock::connect(&url, 64).await?;
            let peer = async |_, tasks| run(&peers[..tasks]).await;
            let bench = Bench::new("MariaDB", url, route, report);
            bench.against("`GET_LOCK`", peer).await
        }
        "etcd" => {
            let (go, server) = (etcd::Go::build()?, etcd::server());
            let route = &Route::new(server.address(0), ROUND_TRIP)?;
            let peer =
                async |clients, tasks| go.queue(route.address, clients, tasks, grants(tasks));
            let bench = Bench::new("etcd", format!("etcd://{}", route.address), route, report);
            bench.against(etcd::GO, peer).await
        }
        _ => bail!("unknown store {store:?}"),
    }
}

impl<'a> Bench<'a> {
    const fn new(
        store: &'static str,
        url: String,
        route: &'a Route,
        report: &'a mut Report,
    ) -> Self {
        Self {
            store,
            url,
            route,
            report,
        }
    }

    /// Runs every workload. `peer` runs one round with so many clients and tasks.
    async fn against(
        mut self,
        name: &str,
        peer: impl AsyncFn(usize, usize) -> Result<Waits>,
    ) -> Result<()> {
        // A round can take half a minute.
        let rounds = self.report.rounds.min(3);
        for (title, clients, tasks) in WORKLOADS {
            let connected = self.warm_clients(clients).await?;
            let subjects = Vec::from_iter(connected.into_iter().cycle().take(tasks));
            let (mut ours, mut theirs) = (Vec::new(), Vec::new());
            for _ in 0..rounds {
                theirs.push(self.count(peer(clients, tasks)).await?);
                ours.push(self.count(run(&subjects)).await?);
            }
            let ratios = ours.iter().zip(&theirs);
            let ratios =
                ratios.map(|(ours, theirs)| ours.grants_per_second / theirs.grants_per_second);
            let ratio = Spread::of(ratios).expect("at least one round");
            // The peer's requests are mixed with those of our idle clients.
            let [rate, _, unfairness] = cells(&theirs);
            self.row(
                title,
                &ours,
                &format!("{name} | {rate} | {unfairness} | {ratio}"),
            );
        }
        let clients = self.warm_clients(64).await?;
        if clients[0].capabilities().permits {
            let (subjects, mut ours) =
                (Vec::from_iter(clients.into_iter().map(Permit)), Vec::new());
            for _ in 0..rounds {
                ours.push(self.count(run(&subjects)).await?);
            }
            self.row("64 clients, free permits", &ours, "| | |");
        }
        Ok(())
    }

    /// Clients that have prepared their statements and tested their notifications.
    async fn warm_clients(&self, count: usize) -> Result<Vec<Client>> {
        const UNTIL_NOTIFICATIONS_ARE_TESTED: Duration = Duration::from_secs(2);
        let mut clients = Vec::new();
        for _ in 0..count {
            clients.push(
                Client::builder()
                    .wait(LONGEST_WAIT)
                    .connect(&self.url)
                    .await?,
            );
        }
        let names = (0..count).map(|it| format!("warm-{it}"));
        let subjects = Vec::from_iter(clients.iter().cloned().zip(names));
        let began = Instant::now();
        while began.elapsed() < UNTIL_NOTIFICATIONS_ARE_TESTED {
            cycles::run(subjects.iter().cloned()).await?;
        }
        Ok(clients)
    }

    #[allow(clippy::future_not_send)] // it runs on the main task
    async fn count(&self, round: impl Future<Output = Result<Waits>>) -> Result<Round> {
        let before = self.route.requests();
        let (waits, elapsed) = round.await?;
        let grants = waits.len() as f64;
        let mean = waits.iter().sum::<Duration>().as_secs_f64() / grants;
        Ok(Round {
            grants_per_second: grants / elapsed.as_secs_f64(),
            requests_per_grant: (self.route.requests() - before) as f64 / grants,
            unfairness: waits.iter().max().map_or(0.0, Duration::as_secs_f64) / mean,
        })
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

/// The median of each figure over the rounds, as a table's cell.
fn cells(rounds: &[Round]) -> [String; 3] {
    let median =
        |of: fn(&Round) -> f64| Spread::of(rounds.iter().map(of)).map_or(0.0, |it| it.median);
    [
        format!("{:.0}", median(|it| it.grants_per_second)),
        format!("{:.1}", median(|it| it.requests_per_grant)),
        format!("{:.1}", median(|it| it.unfairness)),
    ]
}

/// How many grants a round has.
const fn grants(tasks: usize) -> usize {
    128 + 2 * tasks
}

/// A task for each subject acquires one name, holds it for [`HOLD`], and asks again at once.
async fn run(subjects: &[impl Subject]) -> Result<Waits> {
    const NAME: &str = "contended";
    let (begun, grants) = (Arc::new(AtomicUsize::new(0)), grants(subjects.len()));
    let (began, mut tasks) = (Instant::now(), JoinSet::new());
    for subject in subjects {
        let (subject, begun) = (subject.clone(), Arc::clone(&begun));
        tasks.spawn(async move {
            let mut waits = Vec::new();
            while begun.fetch_add(1, Relaxed) < grants {
                let asked = Instant::now();
                let held = subject.acquire(NAME).await?;
                waits.push(asked.elapsed());
                tokio::time::sleep(HOLD).await;
                subject.release(NAME, held).await?;
            }
            anyhow::Ok(waits)
        });
    }
    let waits: Result<Vec<_>> = tasks.join_all().await.into_iter().collect();
    Ok((waits?.concat(), began.elapsed()))
}

/// One permit of a semaphore.
#[derive(Clone)]
struct Permit(Client);

impl Subject for Permit {
    type Held = Guard;

    async fn acquire(&self, name: &str) -> Result<Guard> {
        Ok(self.0.semaphore(name, PERMITS).acquire().await?)
    }

    async fn release(&self, _: &str, held: Guard) -> Result<()> {
        Ok(held.release().await?)
    }
}
