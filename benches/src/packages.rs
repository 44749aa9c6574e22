//! The Python and Node.js packages on Redis, against each language's usual lock.

use std::process::Command;

use anyhow::{Result, ensure};
use leasehold_testkit::servers::require;

use crate::{
    SPAN,
    figures::{self, LEASEHOLD, Metric, Run, Table},
    redis,
    report::Report,
    root,
};

/// The title, the script in `bindings`, its mode, and its names for the baseline and for Leasehold.
const WORKLOADS: [[&str; 5]; 6] = [
    ["Python", PYTHON, "cycle", "redis-py", "leasehold"],
    [
        "asyncio",
        PYTHON,
        "cycle",
        "redis.asyncio",
        "leasehold-asyncio",
    ],
    ["Python", PYTHON, "hand-off", "redis-py", "leasehold"],
    [
        "asyncio",
        PYTHON,
        "hand-off",
        "redis.asyncio",
        "leasehold-asyncio",
    ],
    ["Node.js", NODE, "cycle", "redlock", "leasehold"],
    ["Node.js", NODE, "hand-off", "redlock", "leasehold"],
];
const PYTHON: &str = "python/bench.py";
const NODE: &str = "node/bench.mjs";

/// How many distinct locks a process takes while its memory is measured.
const LOCKS: u128 = 1_000_000;

pub(crate) fn measure(report: &mut Report) -> Result<()> {
    let server = redis::server();
    for [title, script, mode, baseline, ours] in WORKLOADS {
        // A hand-off includes a hold of up to a polling interval.
        let span = if mode == "cycle" { SPAN } else { 5 * SPAN };
        let run = |subject| {
            let mut command = command(script, &server.url(), subject, span.as_millis());
            figures::printed_by(command.arg(mode)).map(Run::of)
        };
        let mut table = Table::new(format!("{title}, {mode}"), Metric::P50);
        for _ in 0..report.rounds {
            table.add(baseline, run(baseline)?);
            table.add(LEASEHOLD, run(ours)?);
        }
        report.headline(table);
    }
    Ok(())
}

/// A table of each package's peak memory as it works through [`LOCKS`] names.
pub(crate) fn memory() -> Result<String> {
    let server = redis::server();
    let mut table = String::from(
        "| Peak RSS after | 100 000 locks | 500 000 | 1 000 000 |\n|---|--:|--:|--:|\n",
    );
    for (title, script, subject) in [
        ("Python", PYTHON, "leasehold-asyncio"),
        ("Node.js", NODE, "leasehold"),
    ] {
        let mut command = command(script, &server.url(), subject, LOCKS);
        let tenths = figures::numbers_from(command.arg("memory"))?;
        ensure!(tenths.len() == 10, "{command:?} printed {tenths:?}");
        let sizes = [0, 4, 9].map(|at| format!("{} MiB", tenths[at] / 1024));
        table += &format!("| {title} | {} |\n", sizes.join(" | "));
    }
    print!("{table}");
    Ok(table)
}

fn command(script: &str, url: &str, subject: &str, amount: u128) -> Command {
    let mut command = Command::new(match script {
        PYTHON => root().join("target/python/bin/python"),
        _ => require("node"),
    });
    command.env("PYTHONPATH", root().join("bindings/python/python"));
    command.arg(root().join("bindings").join(script));
    command.args([url, subject, &amount.to_string()]);
    command
}
