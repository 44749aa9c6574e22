//! Redis against rslock and against hand-written commands. Neither has a fencing token.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use leasehold::{Client, backend::redis::scripts};
use leasehold_testkit::servers::RedisServer;
use redis::aio::MultiplexedConnection;
use rslock::{LockError, LockManager};

use crate::{
    cycles::{self, Subject, uncontended},
    figures::LEASEHOLD,
    hand_off,
    network::Network,
    report::Report,
};

pub(crate) const RSLOCK: &str = "rslock (no fencing)";

const COMPARE_AND_DELETE: &str =
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0";

const OWNER: &str = "0123456789abcdef";

/// A server with Redis's default persistence: snapshots, and no append-only file.
pub(crate) fn server() -> RedisServer {
    RedisServer::start_with(&["--save", "3600 1 300 100 60 10000", "--appendonly", "no"])
}

/// Adds a table for each number of tasks.
pub(crate) async fn cycles(tasks: &[usize], network: Network, report: &mut Report) -> Result<()> {
    for &tasks in tasks {
        cycles_of(tasks, network, report).await?;
    }
    Ok(())
}

async fn cycles_of(tasks: usize, network: Network, report: &mut Report) -> Result<()> {
    let server = server();
    let url = format!("redis://{}", network.route(server.address())?);
    let rslock = LockManager::new(vec![url.clone()]);
    let client = Client::connect(&url).await?;
    let inline = Client::builder().caller_runtime().connect(&url).await?;
    let plain = Plain::connect(&url).await?;
    let bare = Scripts(plain.0.clone());
    let mut table = cycles::table(&network.title("Redis"), tasks);
    for _ in 0..report.rounds {
        table.add(RSLOCK, uncontended(&rslock, tasks).await?);
        table.add(LEASEHOLD, uncontended(&client, tasks).await?);
        table.add(
            "with `caller_runtime()`",
            uncontended(&inline, tasks).await?,
        );
        table.add(
            "its scripts alone, with redis-rs",
            uncontended(&bare, tasks).await?,
        );
        table.add("`SET NX` with redis-rs", uncontended(&plain, tasks).await?);
    }
    report.headline(table);
    Ok(())
}

pub(crate) async fn hand_off(report: &mut Report) -> Result<()> {
    let server = server();
    for waiters in [8, 64] {
        let rslock = vec![LockManager::new(vec![server.url()]); waiters + 1];
        let clients = hand_off::clients(&server.url(), waiters + 1).await?;
        let mut table = hand_off::table("Redis", waiters);
        for _ in 0..report.rounds {
            table.add(RSLOCK, hand_off::round(&rslock).await?);
            table.add(LEASEHOLD, hand_off::round(&clients).await?);
        }
        report.detail(table);
    }
    Ok(())
}

impl Subject for LockManager {
    type Held = rslock::Lock;

    async fn acquire(&self, name: &str) -> Result<Self::Held> {
        loop {
            match self.lock(name.as_bytes(), Duration::from_secs(30)).await {
                Err(LockError::Unavailable) => {}
                taken => return Ok(taken?),
            }
        }
    }

    async fn release(&self, _: &str, held: Self::Held) -> Result<()> {
        self.unlock(&held).await;
        Ok(())
    }
}

/// `SET NX PX`, and a compare-and-delete script by its hash.
#[derive(Clone)]
pub(crate) struct Plain(MultiplexedConnection, String);

impl Plain {
    pub(crate) async fn connect(url: &str) -> Result<Self> {
        let client = redis::Client::open(url)?;
        let mut connection = client.get_multiplexed_async_connection().await?;
        let script = redis::Script::new(COMPARE_AND_DELETE);
        let hash = script.load_async(&mut connection).await?;
        Ok(Self(connection, hash))
    }

    pub(crate) fn set_timeout(&mut self, timeout: Duration) {
        self.0.set_response_timeout(timeout);
    }
}

impl Subject for Plain {
    type Held = ();

    async fn acquire(&self, name: &str) -> Result<()> {
        let mut set = redis::cmd("SET");
        set.arg(name).arg(OWNER).arg("NX").arg("PX").arg("30000");
        let set: Option<String> = set.query_async(&mut self.0.clone()).await?;
        ensure!(set.is_some(), "{name} is held");
        Ok(())
    }

    async fn release(&self, name: &str, (): ()) -> Result<()> {
        let mut delete = redis::cmd("EVALSHA");
        delete.arg(&self.1).arg(1).arg(name).arg(OWNER);
        let deleted: i64 = delete.query_async(&mut self.0.clone()).await?;
        ensure!(deleted == 1, "{name} was not held");
        Ok(())
    }
}

/// Leasehold's scripts without its client, which has loaded them: the cost of the protocol.
#[derive(Clone)]
struct Scripts(MultiplexedConnection);

impl Scripts {
    async fn call(&self, script: &str, keys: [&str; 3], arguments: &[&str]) -> Result<()> {
        let found = scripts().into_iter().find(|it| it.name() == script);
        let mut call = redis::cmd("EVALSHA");
        call.arg(found.context("no such script")?.sha());
        call.arg(keys.len()).arg(&keys).arg(arguments);
        let done: u64 = call.query_async(&mut self.0.clone()).await?;
        ensure!(done > 0, "{script} did nothing");
        Ok(())
    }
}

impl Subject for Scripts {
    type Held = ();

    async fn acquire(&self, name: &str) -> Result<()> {
        self.call("take_free", [name, "queue", "fence"], &[OWNER, "30000"])
            .await
    }

    async fn release(&self, name: &str, (): ()) -> Result<()> {
        self.call("drop_free", [name, "notes", "queue"], &[OWNER])
            .await
    }
}
