//! The Python and Node.js packages on Redis, against each language's usual lock.

use std::process::Command;

use anyhow::Result;
use leasehold_testkit::servers::require;

use crate::{
    SPAN,
    figures::{self, LEASEHOLD, Metric, Run, Table},
    redis,
    report::Report,
    root,
};

/// The title, the script in `bindings`, its mode, and its names for the baseline and for Leasehold.
const WORKLOADS: [[&str; 5]; 5] = [
    ["Python", PYTHON, "cycle", "redis-py", "leasehold"],
    [
        "asyncio",
        PYTHON,
        "cycle",
        "redis.asyncio",
        "leasehold-asyncio",
    ],
    ["Python", PYTHON, "hand-off", "redis-py", "leasehold"],
    ["Node.js", NODE, "cycle", "redlock", "leasehold"],
    ["Node.js", NODE, "hand-off", "redlock", "leasehold"],
];
const PYTHON: &str = "python/bench.py";
const NODE: &str = "node/bench.mjs";

pub(crate) fn measure(report: &mut Report) -> Result<()> {
    let server = redis::server();
    for [title, script, mode, baseline, ours] in WORKLOADS {
        let interpreter = match script {
            PYTHON => root().join("target/python/bin/python"),
            _ => require("node"),
        };
        // A hand-off includes a hold of up to a polling interval.
        let span = if mode == "cycle" { SPAN } else { 5 * SPAN };
        let run = |subject| {
            let mut command = Command::new(&interpreter);
            command.env("PYTHONPATH", root().join("bindings/python/python"));
            command.arg(root().join("bindings").join(script));
            command.arg(server.url()).arg(subject);
            command.arg(span.as_millis().to_string()).arg(mode);
            figures::printed_by(&mut command).map(Run::of)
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
