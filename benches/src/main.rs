//! Benchmarks of Leasehold against what one would use instead, on servers that it starts itself.
//!
//! Usage: `leasehold-bench [ROUNDS] [PART...]`. A part is a name of [`PARTS`], or the half before
//! or after its slash: `etcd`, `latency`, `postgres/hand-off`. A run of all parts also updates
//! the tables in the README, `docs/performance.md` and `benches/RESULTS.md`, which describes the
//! method. `overload`, `open-loop`, `counts` or `width` alone updates its own table and chart.
//! After `width`, further words select its scenes.

#![allow(clippy::print_stdout, clippy::disallowed_methods)] // a report, and a stopwatch

use std::{path::Path, time::Duration};

use anyhow::{Result, bail, ensure};

mod capacity;
mod chart;
mod contention;
mod counts;
mod cycles;
mod etcd;
mod figures;
mod file;
mod go;
mod hand_off;
mod history;
mod java;
mod kubernetes;
mod mysql;
mod network;
mod open_loop;
mod os;
mod overload;
mod packages;
mod postgres;
mod raw;
mod redis;
mod redlock;
mod report;
mod scale;
mod scene;
mod shared;
mod width;
mod zookeeper;

use cycles::{MANY_TASKS, TASKS};
use network::Network::{Delayed, Loopback};
use report::Report;

const DEFAULT_ROUNDS: usize = 7;

/// How long one subject is measured in one round.
const SPAN: Duration = Duration::from_millis(300);

/// The parts that can update their tables without the others.
const SELF_CONTAINED: [&str; 4] = ["overload", "open-loop", "counts", "width"];

const PARTS: [&str; 50] = [
    "redis/latency",
    "redis/throughput",
    "redis/network",
    "redis/hand-off",
    "redis/scale",
    "redis/counts",
    "postgres/latency",
    "postgres/throughput",
    "postgres/network",
    "postgres/hand-off",
    "etcd/latency",
    "etcd/throughput",
    "etcd/busy-name",
    "etcd/hand-off",
    "kubernetes/hand-off",
    "redlock/latency",
    "file/latency",
    "file/fairness",
    "cli/latency",
    "packages/python",
    "packages/node",
    "packages/java",
    "packages/memory",
    "java/memory",
    "java/shedlock",
    "redis/contention",
    "redlock/contention",
    "postgres/contention",
    "pgbouncer/contention",
    "mysql/contention",
    "etcd/contention",
    "zookeeper/contention",
    "redis/history",
    "redlock/history",
    "postgres/history",
    "mysql/history",
    "etcd/history",
    "zookeeper/history",
    "kubernetes/history",
    "bucket/history",
    "file/history",
    "redis/capacity",
    "postgres/capacity",
    "mysql/capacity",
    "etcd/capacity",
    "zookeeper/capacity",
    "file/capacity",
    "redis/overload",
    "stores/open-loop",
    "features/width",
];

#[tokio::main]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [first, home] if first == file::CONTENDER => file::contend(Path::new(home)).await,
        [first, url, what] if first == scale::CROWD => scale::crowd(url, what).await,
        [first, subject, url, tasks, times] if first == counts::WORKER => {
            counts::work(subject, url, tasks.parse()?, times.parse()?).await
        }
        [first, url, call, size] if first == width::rust::WORKER => {
            width::rust::work(url, call, size.parse()?).await
        }
        [first, url, call, size] if first == width::cli::WORKER => {
            width::cli::work(url, call, size.parse()?)
        }
        _ => run(&arguments).await,
    }
}

async fn run(arguments: &[String]) -> Result<()> {
    let (rounds, filters) = match arguments.first().and_then(|it| it.parse().ok()) {
        Some(rounds) => (rounds, &arguments[1..]),
        None => (DEFAULT_ROUNDS, arguments),
    };
    ensure!(rounds > 0, "the number of rounds must be at least 1");
    let mut report = Report::new(rounds);
    if let [first, words @ ..] = filters
        && first == "width"
        && !words.is_empty()
    {
        return Box::pin(width::measure(words, &mut report)).await;
    }
    let selects =
        |filter: &str, part: &str| part == filter || part.split('/').any(|it| it == filter);
    for filter in filters {
        ensure!(
            PARTS.iter().any(|part| selects(filter, part)),
            "unknown part {filter:?}; the parts are {}",
            PARTS.join(", ")
        );
    }
    for part in PARTS {
        if filters.is_empty() || filters.iter().any(|filter| selects(filter, part)) {
            Box::pin(measure(part, &mut report)).await?;
        }
    }
    println!("\n{}", report.summary()?);
    if filters.is_empty() {
        report.publish()?;
    } else if matches!(filters, [part] if SELF_CONTAINED.contains(&part.as_str())) {
        report.publish_sections()?;
    }
    Ok(())
}

async fn measure(part: &str, report: &mut Report) -> Result<()> {
    match part.split_once('/').unwrap_or_default() {
        (store, "capacity") => capacity::measure(store, report).await,
        (store, "contention") => contention::measure(store, report).await,
        (store, "history") => history::measure(store, report).await,
        ("redis", "latency") => redis::cycles(&[1], Loopback, report).await,
        ("redis", "throughput") => redis::cycles(&[8, TASKS, MANY_TASKS], Loopback, report).await,
        ("redis", "network") => redis::cycles(&[1, TASKS, MANY_TASKS], Delayed, report).await,
        ("redis", "hand-off") => redis::hand_off(report).await,
        ("redis", "overload") => overload::measure(report).await,
        ("stores", "open-loop") => open_loop::measure(report).await,
        ("features", "width") => width::measure(&[], report).await,
        ("redis", "scale") => scale::measure(report).await,
        ("redis", "counts") => counts::measure(report),
        ("postgres", "latency") => postgres::cycles(1, Loopback, report).await,
        ("postgres", "throughput") => postgres::cycles(TASKS, Loopback, report).await,
        ("postgres", "network") => {
            postgres::cycles(1, Delayed, report).await?;
            postgres::cycles(TASKS, Delayed, report).await
        }
        ("postgres", "hand-off") => postgres::hand_off(report).await,
        ("etcd", "latency") => etcd::cycles(1, report).await,
        ("etcd", "throughput") => etcd::cycles(TASKS, report).await,
        ("etcd", "busy-name") => etcd::busy_name(report).await,
        ("etcd", "hand-off") => etcd::hand_off(report).await,
        ("kubernetes", "hand-off") => kubernetes::hand_off(report).await,
        ("redlock", "latency") => redlock::latency(report).await,
        ("file", "latency") => file::latency(report).await,
        ("file", "fairness") => file::fairness(report),
        ("cli", "latency") => file::command(report),
        ("packages", "python") => packages::measure(&packages::PYTHON, report),
        ("packages", "node") => packages::measure(&packages::NODE, report),
        ("packages", "java") => java::measure(report),
        ("java", "shedlock") => java::shedlock(report),
        ("java", "memory") => java::memory(report),
        ("packages", "memory") => packages::memory(report),
        _ => bail!("unknown part {part:?}"),
    }
}

/// The workspace's folder.
fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
}
