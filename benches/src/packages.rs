//! The Python and Node.js packages on Redis, against other lock libraries of their languages.

use std::{process::Command, time::Duration};

use anyhow::{Result, ensure};
use leasehold_testkit::servers::require;

use crate::{
    cycles::TASKS,
    figures::{self, LEASEHOLD, Metric, Run, Table},
    redis,
    report::Report,
    root,
};

/// How long one subject runs in one round. A hand-off includes a hold of up to a polling interval.
const SPAN: Duration = Duration::from_secs(1);

/// How many distinct locks a process takes while its memory is measured.
pub(crate) const LOCKS: u128 = 1_000_000;

/// A script in `bindings`, and what it measures.
pub(crate) struct Package {
    script: &'static str,
    workloads: &'static [Workload],
}

/// The title, the script's mode, the number of callers, and the subjects with the baseline first.
type Workload = (&'static str, &'static str, usize, &'static [&'static str]);

const BLOCKING: &[&str] = &["redis-py", LEASEHOLD, "python-redis-lock"];
const ASYNCIO: &[&str] = &["redis.asyncio", LEASEHOLD];

pub(crate) const PYTHON: Package = Package {
    script: "python/bench.py",
    workloads: &[
        ("Python, 1 caller", "cycle", 1, BLOCKING),
        ("asyncio, 1 task", "async-cycle", 1, ASYNCIO),
        ("asyncio, 64 tasks", "async-cycle", TASKS, ASYNCIO),
        ("Python, hand-off", "hand-off", 1, BLOCKING),
    ],
};

const JAVASCRIPT: &[&str] = &[
    "redlock",
    LEASEHOLD,
    "@sesamecare-oss/redlock",
    "redis-semaphore",
];

pub(crate) const NODE: Package = Package {
    script: "node/bench.mjs",
    workloads: &[
        ("Node.js, 1 caller", "cycle", 1, JAVASCRIPT),
        ("Node.js, 64 callers", "scoped", TASKS, JAVASCRIPT),
        ("Node.js, hand-off", "hand-off", 1, JAVASCRIPT),
    ],
};

pub(crate) fn measure(package: &Package, report: &mut Report) -> Result<()> {
    let server = redis::server();
    for &(title, mode, callers, subjects) in package.workloads {
        let metric = [Metric::P50, Metric::Throughput][usize::from(callers > 1)];
        let mut table = Table::new(title, metric);
        for _ in 0..report.rounds {
            for subject in subjects {
                let mut command = package.command(&server.url(), subject, mode, SPAN.as_millis());
                let (samples, elapsed) = figures::timed(command.arg(callers.to_string()))?;
                let run = match mode {
                    "hand-off" => Run::of(samples),
                    _ => Run::over(samples, elapsed),
                };
                table.add(subject, run);
            }
        }
        match mode {
            "hand-off" => report.detail(table),
            _ => report.headline(table),
        }
    }
    Ok(())
}

/// Each package's peak memory as it works through [`LOCKS`] names.
pub(crate) fn memory(report: &mut Report) -> Result<()> {
    let server = redis::server();
    for (title, package) in [("Python", PYTHON), ("Node.js", NODE)] {
        let mut command = package.command(&server.url(), LEASEHOLD, "memory", LOCKS);
        report_memory(title, command.arg(TASKS.to_string()), report)?;
    }
    Ok(())
}

/// Runs a `command` that prints its peak RSS in KiB after each tenth of [`LOCKS`] names.
pub(crate) fn report_memory(title: &str, command: &mut Command, report: &mut Report) -> Result<()> {
    const HEADER: &str =
        "| Peak RSS after | 100 000 locks | 500 000 | 1 000 000 |\n|---|--:|--:|--:|";
    let tenths = figures::numbers_from(command)?;
    ensure!(tenths.len() == 10, "{command:?} printed {tenths:?}");
    let sizes = [0, 4, 9].map(|at| format!("{} MiB", tenths[at] / 1024));
    let row = format!("| {title} | {} |", sizes.join(" | "));
    report.row("memory", HEADER, &row);
    Ok(())
}

impl Package {
    fn command(&self, url: &str, subject: &str, mode: &str, amount: u128) -> Command {
        let mut command = script(self.script);
        command.args([url, subject, mode, &amount.to_string()]);
        command
    }
}

/// The command that runs a Python or JavaScript file of `bindings`.
pub(crate) fn script(path: &str) -> Command {
    let mut command = Command::new(match path.starts_with("python") {
        true => root().join("target/python/bin/python"),
        false => require("node"),
    });
    command.env("PYTHONPATH", root().join("bindings/python/python"));
    command.arg(root().join("bindings").join(path));
    command
}
