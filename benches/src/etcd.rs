//! etcd against `concurrency.Mutex` of its Go client, which `benches/etcd_mutex.go` drives.

use std::{
    path::PathBuf,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use leasehold::Client;
use leasehold_testkit::servers::{EtcdCluster, EtcdOptions};

use crate::{
    SPAN,
    cycles::{self, uncontended},
    figures::{self, LEASEHOLD, Metric, Run, Table},
    go,
    hand_off::{self, GRANTS, HOLD},
    report::Report,
};

const GO: &str = "Go `concurrency.Mutex`";

/// One member with etcd's default durability and timing.
pub(crate) fn server() -> EtcdCluster {
    EtcdCluster::start_with(1, &options())
}

pub(crate) fn options() -> EtcdOptions {
    EtcdOptions {
        heartbeat: 100,
        election: 1000,
        arguments: vec!["--unsafe-no-fsync=false".into()],
        ..EtcdOptions::default()
    }
}

pub(crate) async fn cycles(tasks: usize, report: &mut Report) -> Result<()> {
    let (go, server) = (Go::build()?, server());
    let client = Client::connect(&server.url()).await?;
    let mut table = cycles::table("etcd", tasks);
    for _ in 0..report.rounds {
        table.add(GO, go.run(&server, "uncontended", tasks)?);
        table.add(LEASEHOLD, uncontended(&client, tasks).await?);
    }
    report.headline(table);
    Ok(())
}

/// One name without compaction, after at least 10 000 acquisitions and 10 s of use.
pub(crate) async fn busy_name(report: &mut Report) -> Result<()> {
    const USE: Duration = Duration::from_secs(10);
    let (go, server) = (Go::build()?, server());
    let client = Client::connect(&server.url()).await?;
    go.run_for(USE, &server, "uncontended", 1)?;
    let began = Instant::now();
    cycles::repeat(&client, 1, 10_000).await?;
    while began.elapsed() < USE {
        uncontended(&client, 1).await?;
    }
    let mut against_go = Table::new("etcd, 1 task, after 10 s of use", Metric::P50);
    let mut against_fresh = Table::new("etcd, a name acquired 10 000 times", Metric::P50);
    for round in 0..report.rounds {
        against_go.add(GO, go.run(&server, "uncontended", 1)?);
        let busy = uncontended(&client, 1).await?;
        let fresh = [(client.clone(), format!("fresh-{round}"))];
        against_fresh.add("a fresh name", cycles::run(fresh.into_iter()).await?);
        against_go.add(LEASEHOLD, busy);
        against_fresh.add(LEASEHOLD, busy);
    }
    report.headline(against_go);
    report.headline(against_fresh);
    Ok(())
}

pub(crate) async fn hand_off(report: &mut Report) -> Result<()> {
    let (go, server) = (Go::build()?, server());
    for waiters in [8, 64] {
        let clients = hand_off::clients(&server.url(), waiters + 1).await?;
        let mut table = hand_off::table("etcd", waiters);
        for _ in 0..report.rounds {
            table.add(GO, go.run(&server, "hand-off", waiters + 1)?);
            table.add(LEASEHOLD, hand_off::round(&clients).await?);
        }
        report.detail(table);
    }
    Ok(())
}

pub(crate) async fn contention(report: &mut Report) -> Result<()> {
    let (go, server) = (Go::build()?, server());
    let client = Client::connect(&server.url()).await?;
    for tasks in [8, 64] {
        let mut table = Table::new(format!("etcd, {tasks} tasks, one lock"), Metric::Throughput);
        for _ in 0..report.rounds {
            table.add(GO, go.run(&server, "contended", tasks)?);
            let subjects = (0..tasks).map(|_| (client.clone(), "contended".to_owned()));
            table.add(LEASEHOLD, cycles::run(subjects).await?);
        }
        report.detail(table);
    }
    Ok(())
}

/// The baseline's executable.
struct Go(PathBuf);

impl Go {
    fn build() -> Result<Self> {
        go::build("etcd_mutex", "go").map(Self)
    }

    fn run(&self, server: &EtcdCluster, workload: &str, tasks: usize) -> Result<Run> {
        self.run_for(SPAN, server, workload, tasks)
    }

    fn run_for(
        &self,
        span: Duration,
        server: &EtcdCluster,
        workload: &str,
        tasks: usize,
    ) -> Result<Run> {
        let mut command = Command::new(&self.0);
        command
            .arg(format!("-endpoint={}", server.address(0)))
            .args([format!("-tasks={tasks}"), format!("-span={span:?}")])
            .args([format!("-grants={GRANTS}"), format!("-hold={HOLD:?}")])
            .arg(workload);
        let mut samples = figures::printed_by(&mut command)?;
        let elapsed = samples.pop().context("the Go baseline printed nothing")?;
        Ok(match workload {
            "hand-off" => Run::of(samples),
            _ => Run::over(samples, elapsed),
        })
    }
}
