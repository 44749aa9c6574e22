//! Thousands of locks in one process: what it takes to renew them, and the memory for each.

use std::{
    env, fs,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use leasehold::{
    Client,
    backend::{
        Attempt, Backend, CallContext, ClientHandle, ClientId, Mode, Name, Owner, Renewal, Renewed,
        Request, Ttl,
        redis::{Config, Redis},
    },
    random::Random,
};
use leasehold_core::Label;
use tokio::task::JoinSet;

use crate::{SPAN, figures::rounded, report::Report};

/// The first argument of the process whose memory is measured.
pub(crate) const CROWD: &str = "redis-memory";

const LOCKS: usize = 10_000;

pub(crate) async fn measure(report: &mut Report) -> Result<()> {
    let server = crate::redis::server();
    let [held, waiting] = memory(&server.url())?;
    let renewal = renewals(&server.url()).await? / u32::try_from(LOCKS)?;
    report.detail(format!(
        "Redis, {LOCKS} locks: the client needs {} bytes per held lock, {} bytes per waiter, and \
         {} µs of CPU time per renewal.",
        rounded(held),
        rounded(waiting),
        rounded(renewal.as_secs_f64() * 1e6),
    ));
    Ok(())
}

/// The client's CPU time for renewing all leases once.
async fn renewals(url: &str) -> Result<Duration> {
    let store = Redis::connect(Config::from_url(url)?).await?;
    let client = ClientId::new(Random::system().bits());
    let _events = store.attach(ClientHandle::new(client.clone())).events;
    let mut renewals = Vec::new();
    for number in 0..LOCKS {
        renewals.push(take(&store, &client, Name::new(format!("renewed-{number}"))?).await?);
    }
    let ours = async || {
        let renewed = store.renew(CallContext::NORMAL, &renewals).await.answers;
        let is_renewed = |it: &Result<Renewed, _>| matches!(it, Ok(Renewed::Renewed(_)));
        ensure!(renewed.iter().all(is_renewed), "not renewed");
        Ok(())
    };
    cpu_for_each(ours).await
}

/// One more lock for `client`.
async fn take(store: &impl Backend, client: &ClientId, name: Name) -> Result<Renewal> {
    let owner = Owner::new(
        Random::system().wide(),
        client,
        "bench",
        1,
        &Label::default(),
    );
    let request = Request::new(name.clone(), owner.clone(), Mode::Exclusive, Ttl::DEFAULT);
    let Attempt::Granted(grant) = store.acquire(CallContext::NORMAL, &request).await? else {
        bail!("{name} is held");
    };
    Ok(Renewal::new(
        name,
        owner,
        Mode::Exclusive,
        grant.token,
        Ttl::DEFAULT,
    ))
}

/// What this process has used so far, to 10 ms.
fn own_cpu() -> Result<Duration> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    // The program's name, the second field, may have spaces.
    let (_, fields) = stat.rsplit_once(") ").context("no fields")?;
    let ticks = fields.split(' ').skip(11).take(2).map(str::parse::<u64>);
    let ticks: u64 = ticks.sum::<Result<_, _>>()?;
    Ok(Duration::from_millis(10 * ticks))
}

async fn cpu_for_each(mut once: impl AsyncFnMut() -> Result<()>) -> Result<Duration> {
    let (began, before, mut turns) = (Instant::now(), own_cpu()?, 0);
    while began.elapsed() < 5 * SPAN {
        once().await?;
        turns += 1;
    }
    Ok((own_cpu()? - before) / turns)
}

/// The bytes that a client needs for a held lock and for a waiter, in processes of their own.
fn memory(url: &str) -> Result<[f64; 2]> {
    let measure = |what| -> Result<f64> {
        let output = Command::new(env::current_exe()?)
            .args([CROWD, url, what])
            .output()?;
        ensure!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(String::from_utf8(output.stdout)?.trim().parse()?)
    };
    Ok([measure("held")?, measure("waiting")?])
}

/// Prints the bytes for each of many locks that are `held`, or for each of many waiters.
pub(crate) async fn crowd(url: &str, what: &str) -> Result<()> {
    let client = Client::connect(url).await?;
    let first = client.lock("scale").acquire().await?;
    let before = resident()?;
    let (mut held, mut waiting) = (Vec::with_capacity(LOCKS), JoinSet::new());
    for number in 0..LOCKS {
        if what == "held" {
            held.push(client.lock(format!("scale-{number}")).acquire().await?);
        } else {
            let lock = client.lock("scale");
            waiting.spawn(async move { lock.acquire().await });
        }
    }
    while what == "waiting" && client.inspect("scale").await?.waiters.len() < 100 {
        tokio::time::sleep(SPAN).await;
    }
    tokio::time::sleep(SPAN).await;
    println!("{}", (resident()? - before) / LOCKS);
    waiting.shutdown().await;
    drop((held, first));
    client.shutdown(Duration::from_secs(30)).await?;
    Ok(())
}

/// The memory of this process in bytes.
fn resident() -> Result<usize> {
    let pages = fs::read_to_string("/proc/self/statm")?;
    Ok(4096
        * pages
            .split(' ')
            .nth(1)
            .context("no second field")?
            .parse::<usize>()?)
}
