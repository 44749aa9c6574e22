//! etcd against `concurrency.Mutex` of its Go client, which `benches/etcd_mutex.go` drives.

use std::{env, path::PathBuf, process::Command};

use anyhow::{Context, Result, ensure};
use leasehold::Client;
use leasehold_testkit::servers::{EtcdCluster, EtcdOptions};

use crate::{
    SPAN,
    cycles::{self, uncontended},
    figures::{self, LEASEHOLD, Metric, Run, Table},
    hand_off::{self, GRANTS, HOLD},
    report::Report,
    root,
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
    /// Builds it with the dependencies that the interoperability tests pin.
    fn build() -> Result<Self> {
        let program = env::current_exe()?.with_file_name("etcd-mutex");
        let status = Command::new("go")
            .current_dir(root().join("tests/interop/go"))
            .args(["build", "-o"])
            .args([&program, &root().join("benches/etcd_mutex.go")])
            .status()
            .context("the etcd baseline needs Go: install it, or select other parts")?;
        ensure!(status.success(), "go build: {status}");
        Ok(Self(program))
    }

    fn run(&self, server: &EtcdCluster, workload: &str, tasks: usize) -> Result<Run> {
        let mut command = Command::new(&self.0);
        command
            .arg(format!("-endpoint={}", server.address(0)))
            .args([format!("-tasks={tasks}"), format!("-span={SPAN:?}")])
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
