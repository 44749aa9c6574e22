//! The [worker](super::worker) for Rust. Those for the packages make the same calls.

use std::{io, time::Duration};

use anyhow::{Result, bail};
use leasehold::{
    Client, Guard,
    fence::{Fence, redis::Redis},
};
use leasehold_testkit::{UnlessBusy, conformance::client::patient};
use redis::aio::MultiplexedConnection;
use tokio::task::JoinSet;

use super::{NAME, OTHERS, PERMITS};

/// The first argument that makes this program run [`work`].
pub(crate) const WORKER: &str = "--width-rust";

pub(crate) async fn work(url: &str, call: &str, size: usize) -> Result<()> {
    let builder = patient().wait(Duration::from_secs(60));
    let client = builder.connect(url).await?;
    let mut data = None;
    if call == "fence" {
        let server = redis::Client::open(url)?;
        data = Some(Redis::new(server.get_multiplexed_async_connection().await?));
    }
    while io::stdin().read_line(&mut String::new())? > 0 {
        let seen = match &data {
            Some(data) => fence(&client, data).await?,
            None => Box::pin(make(&client, call, size)).await?,
        };
        println!("{seen}");
    }
    Ok(client.shutdown(Duration::from_secs(30)).await?)
}

/// Makes a `call`, and returns how many things it took or saw.
async fn make(client: &Client, call: &str, size: usize) -> Result<usize> {
    let own = |number| format!("own/{number}");
    match call {
        "mutex" => release(client.lock(NAME).acquire().await?).await,
        "read" => release(client.rw_lock(NAME).read().await?).await,
        "permit" => release(client.semaphore(NAME, PERMITS).acquire().await?).await,
        "try" => Ok(client
            .lock(NAME)
            .try_acquire()
            .await
            .unless_busy()?
            .is_none()
            .into()),
        "pair" | "multi" => {
            let count = if call == "pair" { 2 } else { size };
            let guard = client.lock_all((0..count).map(own)).acquire().await?;
            guard.release().await?;
            Ok(count)
        }
        "elect" => {
            let election = client.election(NAME);
            let leadership = election.campaign("here").await?;
            let leader = election.leader().await?;
            leadership.resign().await?;
            Ok(leader.is_some().into())
        }
        "hand-over" => {
            let lease = client.lock(NAME).acquire().await?.into_lease().await?;
            release(client.adopt(lease).await?).await
        }
        "queue" => at_once(client, (0..size).map(|_| NAME.into())).await,
        "spread" => at_once(client, (0..size).map(own)).await,
        "inspect" => {
            let status = client.inspect(NAME).await?;
            Ok(1 + status.holders.len() + status.waiting())
        }
        "list" => Ok(client.list(OTHERS).await?.len()),
        "job" => run_job(client, NAME).await,
        "health" => {
            let record = client.job(&format!("{OTHERS}0")).await?;
            Ok(record.is_some_and(|it| it.is_healthy()).into())
        }
        "jobs" => Ok(client.jobs(OTHERS).await?.len()),
        _ => bail!("unknown call {call:?}"),
    }
}

async fn release(guard: Guard) -> Result<usize> {
    guard.release().await?;
    Ok(1)
}

/// Takes and releases each of the `names` in a task of its own.
async fn at_once(client: &Client, names: impl Iterator<Item = String>) -> Result<usize> {
    let locks = names.map(|name| client.lock(name));
    let tasks = locks.map(|lock| async move { release(lock.acquire().await?).await });
    JoinSet::from_iter(tasks).join_all().await.into_iter().sum()
}

/// Runs a daily job by hand, and records the run.
pub(super) async fn run_job(client: &Client, name: &str) -> Result<usize> {
    let job = client.lock(name).once_per(Duration::from_secs(86_400));
    let job = job.with_record(true);
    job.run_now_fallible(succeed).await
}

async fn succeed(_: &Guard) -> Result<usize> {
    Ok(1)
}

async fn fence(client: &Client, data: &Redis<MultiplexedConnection>) -> Result<usize> {
    let guard = client.lock(NAME).acquire().await?;
    let mut claim = data.claim(NAME, &guard).await?;
    let () = claim.run(redis::pipe().set(NAME, 1).ignore()).await?;
    release(guard).await
}
