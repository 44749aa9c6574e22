//! How many locks one client gets when it asks for very many at once, and whether it keeps them.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use leasehold::Client;
use tokio::task::JoinSet;

use crate::{etcd, file, mysql, postgres, redis, report::Report, zookeeper};

const LOCKS: usize = 50_000;
const TTL: Duration = Duration::from_secs(10);
const WAIT: Duration = Duration::from_secs(10);

const HEADER: &str = "| Store | Granted | Last grant after | Timed out | Lost |\n\
                      |---|--:|--:|--:|--:|";

pub(crate) async fn measure(store: &str, report: &mut Report) -> Result<()> {
    // Each server lives until the end of its arm.
    let row = match store {
        "redis" => row("Redis", redis::server().url())?,
        "postgres" => row("PostgreSQL", postgres::server().url())?,
        "mysql" => row("MariaDB", mysql::server().url())?,
        "etcd" => row("etcd", etcd::server().url())?,
        "zookeeper" => row("ZooKeeper", zookeeper::servers(1).url())?,
        "file" => row("File", file::url(tempfile::tempdir()?.path()))?,
        _ => bail!("unknown store {store:?}"),
    };
    report.row("capacity", HEADER, &row);
    Ok(())
}

/// Measures on a runtime of its own, so that no release is still retried during the next part.
fn row(store: &str, url: String) -> Result<String> {
    tokio::task::block_in_place(|| {
        let cells = tokio::runtime::Runtime::new()?.block_on(hold(url))?;
        Ok(format!("| {store} | {cells} |"))
    })
}

async fn hold(url: String) -> Result<String> {
    let client = Client::builder().ttl(TTL).wait(WAIT).connect(&url).await?;
    let began = Instant::now();
    let mut tasks = JoinSet::new();
    for number in 0..LOCKS {
        let lock = client.lock(format!("capacity-{number}"));
        tasks.spawn(async move { lock.acquire().await });
    }
    let (mut guards, mut last) = (Vec::new(), began);
    while let Some(taken) = tasks.join_next().await {
        match taken? {
            Ok(guard) => {
                guards.push(guard);
                last = Instant::now();
            }
            Err(error) if error.is_retryable() => {}
            Err(error) => return Err(error.into()),
        }
    }
    // By then each lock has either been renewed or expired.
    tokio::time::sleep_until((last + TTL).into()).await;
    let lost = guards.iter().filter(|guard| !guard.is_held()).count();
    let (granted, took) = (guards.len(), (last - began).as_secs_f64());
    Ok(format!(
        "{granted} | {took:.1} s | {} | {lost}",
        LOCKS - granted
    ))
}
