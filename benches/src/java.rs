//! The Java package on Redis, against Redisson, and its ShedLock provider on PostgreSQL. One JVM
//! runs all subjects of a workload, because warming one up takes longer than the measurement.

use std::{fs, process::Command, time::Duration};

use anyhow::{Context, Result, ensure};
use leasehold_testkit::servers::require;

use crate::{
    cycles::TASKS,
    figures::{LEASEHOLD, Metric, Run, Table},
    packages::{LOCKS, report_memory},
    postgres, redis,
    report::Report,
    root,
};

const CYCLES: [&str; 3] = ["Redisson `getFencedLock`", LEASEHOLD, "Redisson `getLock`"];
const HAND_OFF: [&str; 3] = ["Redisson `getFairLock`", LEASEHOLD, CYCLES[2]];
const PROVIDERS: [&str; 2] = ["ShedLock JDBC", LEASEHOLD];

/// The title, the mode of `Bench.java`, the number of callers, and the subjects, baseline first.
const WORKLOADS: [(&str, &str, usize, [&str; 3]); 4] = [
    ("Java, 1 thread", "platform", 1, CYCLES),
    ("Java, 64 threads", "platform", TASKS, CYCLES),
    ("Java, 64 virtual threads", "virtual", TASKS, CYCLES),
    ("Java, hand-off", "hand-off", 1, HAND_OFF),
];

pub(crate) fn measure(report: &mut Report) -> Result<()> {
    let server = redis::server();
    for (title, mode, callers, subjects) in WORKLOADS {
        let java = command(&server.url(), mode, report.rounds, callers)?;
        let table = table(title, java, mode, callers, &subjects)?;
        match mode {
            "hand-off" => report.detail(table),
            _ => report.headline(table),
        }
    }
    Ok(())
}

pub(crate) fn shedlock(report: &mut Report) -> Result<()> {
    const HEADER: &str =
        "| Provider | p50, 1 thread | p99, 1 thread | Throughput, 64 threads |\n|---|--:|--:|--:|";
    let server = postgres::server();
    let [one, many] = [1, TASKS].map(|callers| {
        let java = command(&server.url(), "platform", report.rounds, callers)?;
        table("ShedLock", java, "platform", callers, &PROVIDERS)
    });
    let (one, many) = (one?, many?);
    for subject in PROVIDERS {
        let [p50, p99] = [Metric::P50, Metric::P99].map(|it| one.figure(subject, it));
        let throughput = many.figure(subject, Metric::Throughput);
        let row = format!("| {subject} | {p50} | {p99} | {throughput} |");
        report.row("shedlock", HEADER, &row);
    }
    Ok(())
}

pub(crate) fn memory(report: &mut Report) -> Result<()> {
    let server = redis::server();
    let mut java = command(&server.url(), "memory", LOCKS as usize, TASKS)?;
    report_memory("Java, with a heap of 32 MiB", java.arg(LEASEHOLD), report)
}

fn table(
    title: &str,
    mut java: Command,
    mode: &str,
    callers: usize,
    subjects: &[&'static str],
) -> Result<Table> {
    let output = java.args(subjects).output()?;
    let complaint = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{java:?}: {complaint}");
    let metric = [Metric::P50, Metric::Throughput][usize::from(callers > 1)];
    let mut table = Table::new(title, metric);
    let lines = String::from_utf8(output.stdout)?;
    for (line, subject) in lines.lines().zip(subjects.iter().copied().cycle()) {
        let samples = line
            .split(' ')
            .map(|it| it.parse().map(Duration::from_nanos));
        let mut samples: Vec<_> = samples.collect::<Result<_, _>>()?;
        let elapsed = samples.pop().context("a line is empty")?;
        let run = match mode {
            "hand-off" => Run::of(samples),
            _ => Run::over(samples, elapsed),
        };
        table.add(subject, run);
    }
    Ok(table)
}

pub(crate) fn jvm() -> Result<Command> {
    let target = root().join("bindings/jvm/bench/target");
    let dependencies = fs::read_to_string(target.join("classpath"))?;
    let mut java = Command::new(require("java"));
    // Its warnings about a shared performance file would go to the standard output.
    java.current_dir(target).arg("-XX:-UsePerfData");
    java.args(["-cp", &format!("classes:{dependencies}")]);
    Ok(java)
}

fn command(url: &str, mode: &str, amount: usize, callers: usize) -> Result<Command> {
    let mut java = jvm()?;
    if mode == "memory" {
        // A small, fixed heap: a leak in it ends the run, and one outside it shows in the RSS.
        java.args(["-Xms32m", "-Xmx32m", "-XX:+AlwaysPreTouch"]);
    }
    java.args(["dev.leasehold.bench.Bench", url, mode]);
    java.args([amount, callers].map(|it| it.to_string()));
    Ok(java)
}
