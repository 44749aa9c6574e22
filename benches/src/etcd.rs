//! etcd against `concurrency.Mutex` of its Go client, which `benches/etcd_mutex.go` drives.

use std::{
    net::SocketAddr,
    path::PathBuf,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::Result;
use leasehold::Client;
use leasehold_testkit::servers::{EtcdCluster, EtcdOptions};

use crate::{
    SPAN,
    cycles::{self, uncontended},
    figures::{self, LEASEHOLD, Metric, Run, Table},
    go,
    hand_off::{self, GRANTS, HOLD},
    report::Report,
    scene::Waits,
};

pub(crate) const GO: &str = "Go `concurrency.Mutex`";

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

/// The baseline's executable.
pub(crate) struct Go(PathBuf);

impl Go {
    pub(crate) fn build() -> Result<Self> {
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
        let mut command = self.command(server.address(0), tasks);
        command
            .args([format!("-span={span:?}"), format!("-grants={GRANTS}")])
            .args((workload == "hand-off").then(|| format!("-clients={tasks}")));
        let (samples, elapsed) = figures::timed(command.arg(workload))?;
        Ok(match workload {
            "hand-off" => Run::of(samples),
            _ => Run::over(samples, elapsed),
        })
    }

    /// One round of the contention benchmark.
    pub(crate) fn queue(
        &self,
        server: SocketAddr,
        clients: usize,
        tasks: usize,
        grants: usize,
    ) -> Result<Waits> {
        let mut command = self.command(server, tasks);
        command.args([format!("-clients={clients}"), format!("-grants={grants}")]);
        figures::timed(command.arg("queue"))
    }

    fn command(&self, server: SocketAddr, tasks: usize) -> Command {
        let mut command = Command::new(&self.0);
        command
            .arg(format!("-endpoint={server}"))
            .args([format!("-tasks={tasks}"), format!("-hold={HOLD:?}")]);
        command
    }
}
