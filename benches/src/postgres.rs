//! PostgreSQL against a hand-written lease row, and against advisory locks.

use std::sync::{Arc, Mutex};

use anyhow::{Result, ensure};
use leasehold::Client;
use leasehold_testkit::servers::PostgresServer;
use sqlx::{Connection, PgConnection};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{
    cycles::{self, Subject, uncontended},
    figures::{LEASEHOLD, Metric, Table},
    hand_off,
    network::Network,
    report::Report,
};

const ADVISORY: &str = "`pg_advisory_lock` (no lease, no fencing)";

const CREATE: &str = "CREATE TABLE leases (
    name text PRIMARY KEY, token bigint NOT NULL, expires timestamptz NOT NULL)";
const ACQUIRE: &str = "INSERT INTO leases VALUES ($1, 1, now() + interval '30 s')
    ON CONFLICT (name) DO UPDATE SET token = leases.token + 1, expires = excluded.expires
    WHERE leases.expires < now() RETURNING token";
const RELEASE: &str = "UPDATE leases SET expires = '-infinity' WHERE name = $1 AND token = $2";

/// A server with PostgreSQL's default durability.
pub(crate) fn server() -> PostgresServer {
    PostgresServer::start_with(&["fsync=on"])
}

pub(crate) async fn cycles(tasks: usize, network: Network, report: &mut Report) -> Result<()> {
    let server = server();
    let url = server.url_at(network.route(server.address())?);
    let mut setup = PgConnection::connect(&server.url()).await?;
    sqlx::query(CREATE).execute(&mut setup).await?;
    let pool = Pool::connect(&url, 10).await?;
    let (row, advisory) = (LeaseRow(pool.clone()), Advisory(pool, false));
    let client = Client::connect(&url).await?;
    let mut table = cycles::table(&network.title("PostgreSQL"), tasks);
    for _ in 0..report.rounds {
        table.add("hand-written lease row", uncontended(&row, tasks).await?);
        table.add(LEASEHOLD, uncontended(&client, tasks).await?);
        table.add(ADVISORY, uncontended(&advisory, tasks).await?);
    }
    report.headline(table);
    Ok(())
}

pub(crate) async fn hand_off(report: &mut Report) -> Result<()> {
    const GRANTS: usize = 900;
    let server = server();
    let advisory = vec![Advisory::connect(&server.url(), 9).await?; 9];
    let clients = hand_off::clients(&server.url(), 9).await?;
    let mut table = hand_off::table("PostgreSQL", 8);
    for _ in 0..report.rounds {
        table.add(ADVISORY, hand_off::round(&advisory).await?);
        table.add(LEASEHOLD, hand_off::round(&clients).await?);
    }
    report.headline(table);

    let tasks = vec![clients[0].clone(); 641];
    let mut table = Table::new("PostgreSQL, hand-off within one client", Metric::P50);
    let mut starved = 0;
    // A round takes as long as twenty of the others.
    for _ in 0..report.rounds.min(3) {
        table.add("8 waiters", hand_off::round(&tasks[..9]).await?);
        let (run, unserved) = hand_off::run(&tasks, GRANTS).await?;
        table.add("640 waiters", run);
        starved = starved.max(unserved);
    }
    report.detail(table);
    report.detail(format!(
        "Of the 640 waiters, {starved} were unserved after {GRANTS} grants in the worst round."
    ));
    Ok(())
}

/// A connection pool without health checks. That of sqlx pings the server after each use, which
/// would slow the baselines down.
#[derive(Clone)]
struct Pool(Arc<Mutex<Vec<PgConnection>>>, Arc<Semaphore>);

type Pooled = (PgConnection, OwnedSemaphorePermit);

impl Pool {
    async fn connect(url: &str, size: usize) -> Result<Self> {
        let mut idle = Vec::new();
        for _ in 0..size {
            idle.push(PgConnection::connect(url).await?);
        }
        Ok(Self(Arc::new(idle.into()), Arc::new(Semaphore::new(size))))
    }

    async fn take(&self) -> Result<Pooled> {
        let permit = Arc::clone(&self.1).acquire_owned().await?;
        let idle = self.0.lock().expect("not poisoned").pop();
        Ok((idle.expect("a connection for each permit"), permit))
    }

    fn put(&self, (connection, _permit): Pooled) {
        self.0.lock().expect("not poisoned").push(connection);
    }
}

/// One prepared upsert that returns a counter, and one prepared update.
#[derive(Clone)]
struct LeaseRow(Pool);

impl Subject for LeaseRow {
    type Held = i64;

    async fn acquire(&self, name: &str) -> Result<i64> {
        let mut pooled = self.0.take().await?;
        let query = sqlx::query_scalar(ACQUIRE).bind(name);
        let token = query.fetch_one(&mut pooled.0).await;
        self.0.put(pooled);
        Ok(token?)
    }

    async fn release(&self, name: &str, token: i64) -> Result<()> {
        let mut pooled = self.0.take().await?;
        let query = sqlx::query(RELEASE).bind(name).bind(token);
        let done = query.execute(&mut pooled.0).await;
        self.0.put(pooled);
        ensure!(done?.rows_affected() == 1, "{name} was not held");
        Ok(())
    }
}

/// Occupies a connection while it waits or holds, and writes nothing to disk. The flag makes it shared.
#[derive(Clone)]
pub(crate) struct Advisory(Pool, bool);

impl Advisory {
    pub(crate) async fn connect(url: &str, connections: usize) -> Result<Self> {
        Ok(Self(Pool::connect(url, connections).await?, false))
    }

    pub(crate) fn shared(&self) -> Self {
        Self(self.0.clone(), true)
    }
}

impl Subject for Advisory {
    type Held = Pooled;

    async fn acquire(&self, name: &str) -> Result<Pooled> {
        let mut pooled = self.0.take().await?;
        let query = sqlx::query(match self.1 {
            true => "SELECT pg_advisory_lock_shared(hashtext($1))",
            false => "SELECT pg_advisory_lock(hashtext($1))",
        });
        query.bind(name).execute(&mut pooled.0).await?;
        Ok(pooled)
    }

    async fn release(&self, name: &str, mut pooled: Pooled) -> Result<()> {
        let query = sqlx::query(match self.1 {
            true => "SELECT pg_advisory_unlock_shared(hashtext($1))",
            false => "SELECT pg_advisory_unlock(hashtext($1))",
        });
        query.bind(name).execute(&mut pooled.0).await?;
        self.0.put(pooled);
        Ok(())
    }
}

/// An advisory lock that ends with its transaction, which works behind a transaction pooler.
#[derive(Clone)]
pub(crate) struct TransactionAdvisory(Pool);

impl TransactionAdvisory {
    pub(crate) async fn connect(url: &str, connections: usize) -> Result<Self> {
        Pool::connect(url, connections).await.map(Self)
    }
}

impl Subject for TransactionAdvisory {
    type Held = Pooled;

    /// All names share one lock, because a bound parameter would need a prepared statement.
    async fn acquire(&self, _: &str) -> Result<Pooled> {
        let mut pooled = self.0.take().await?;
        let lock = "BEGIN; SELECT pg_advisory_xact_lock(1)";
        sqlx::Executor::execute(&mut pooled.0, lock).await?;
        Ok(pooled)
    }

    async fn release(&self, _: &str, mut pooled: Pooled) -> Result<()> {
        sqlx::Executor::execute(&mut pooled.0, "COMMIT").await?;
        self.0.put(pooled);
        Ok(())
    }
}
