//! Calls for one name that arrive at random, whatever happens to earlier calls.

use std::time::Duration;

use anyhow::Result;
use leasehold::{Client, ErrorKind, Lock, random::Random};
use leasehold_testkit::servers::PostgresServer;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until},
};

use crate::{
    chart::{self, Series},
    contention,
    figures::{Spread, rounded},
    hand_off::HOLD,
    mysql,
    network::Route,
    redis,
    report::Report,
    scene::{self, ROUND_TRIP, Scene},
};

const CLIENTS: usize = 16;

/// The calls per second, in percent of the closed loop's grants per second.
const LOADS: [u32; 3] = [50, 200, 400];

const WAIT: Duration = Duration::from_millis(1500);
const WARM_UP: Duration = Duration::from_secs(6);
const SPAN: Duration = Duration::from_secs(12);

/// The chart and the head of its table.
const HEADER: &str = "![Grants per second against calls per second, both in percent of each \
    store's capacity.](pictures/open-loop.svg)\n\n\
    | Grants a second | Capacity | Half as many calls | Twice as many | Four times as many |\n\
    |---|--:|--:|--:|--:|";

pub(crate) async fn measure(report: &mut Report) -> Result<()> {
    let route = |server| Route::new(server, ROUND_TRIP).map(|it| it.address);
    let mut all = Vec::new();
    // Each server lives until the end of its block.
    {
        let server = redis::server();
        let url = format!("redis://{}", route(server.address())?);
        all.push(series("Redis", &url, report).await?);
    }
    {
        let server = PostgresServer::start_with(&["fsync=on", "max_connections=300"]);
        let url = server.url_at(route(server.address())?);
        all.push(series("PostgreSQL", &url, report).await?);
        let pooler = contention::pooler(&server);
        let url = server.url_at(route(pooler.address())?);
        all.push(series("PgBouncer", &url, report).await?);
    }
    {
        let server = mysql::server();
        let url = server.url_at(route(server.address())?);
        all.push(series("MariaDB", &url, report).await?);
    }
    let title = "Grants a second for one name, in percent of its capacity";
    let chart = chart::goodput(
        &all,
        100,
        title,
        "Calls a second, in percent of its capacity",
    );
    report.picture("open-loop", chart);
    Ok(())
}

/// Adds the row of one store, and returns its grants in percent of its capacity.
async fn series(name: &'static str, url: &str, report: &mut Report) -> Result<Series> {
    let clients = contention::warm_clients(url, CLIENTS).await?;
    // At most three, because a round takes a minute.
    let rounds = report.rounds.min(3);
    let median = |values: Vec<f64>| Spread::of(values).expect("at least one round").median;
    let mut capacities = Vec::new();
    for _ in 0..rounds {
        let (waits, elapsed) = Scene::of(name, CLIENTS).run(&clients).await?;
        capacities.push(waits.len() as f64 / elapsed.as_secs_f64());
    }
    let capacity = median(capacities);
    let (mut row, mut points) = (format!("| {name} | {} |", rounded(capacity)), Vec::new());
    for load in LOADS {
        let mut rates = Vec::new();
        for round in 0..rounds {
            let lock = format!("{name}-{load}-{round}");
            let rate = capacity * f64::from(load) / 100.0;
            rates.push(offer(&clients, &lock, rate, &Random::seeded(round as u64)).await?);
        }
        let rate = median(rates);
        row += &format!(" {} |", rounded(rate));
        points.push((load, 100.0 * rate / capacity));
    }
    report.row("open loop", HEADER, &row);
    for client in clients {
        client.shutdown(WAIT).await?;
    }
    Ok(Series { name, points })
}

/// Makes `rate` calls a second, each from a random client, and returns the grants per second.
async fn offer(clients: &[Client], name: &str, rate: f64, random: &Random) -> Result<f64> {
    let mut arrival = Instant::now();
    let measured = arrival + WARM_UP..arrival + WARM_UP + SPAN;
    let mut calls = JoinSet::new();
    while arrival < measured.end {
        sleep_until(arrival).await;
        let client = &clients[random.bits() as usize % clients.len()];
        calls.spawn(call(client.lock(name).with_wait(WAIT)));
        arrival += scene::exponential(Duration::from_secs_f64(1.0 / rate), random);
    }
    let granted = Result::<Vec<_>>::from_iter(calls.join_all().await)?;
    let good = granted.iter().flatten().filter(|it| measured.contains(it));
    Ok(good.count() as f64 / SPAN.as_secs_f64())
}

/// Returns when the lock was granted, or `None` if the overload has failed the call.
async fn call(lock: Lock) -> Result<Option<Instant>> {
    use ErrorKind::{Ambiguous, Busy, Contended, Unavailable};
    let guard = match lock.acquire().await {
        Err(it) if matches!(it.kind(), Busy | Contended | Unavailable | Ambiguous) => {
            return Ok(None);
        }
        acquired => acquired?,
    };
    let granted = Instant::now();
    scene::sleep(HOLD).await?;
    // The work is done, whether or not its release is confirmed.
    let _ = guard.release().await;
    Ok(Some(granted))
}
