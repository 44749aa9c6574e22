//! Builds the benchmarks with full optimisation, and runs them.

use std::{env, process::Command};

use anyhow::{Context, Result};

use crate::workspace::{cargo, run as run_command};

/// Passes `arguments` on to the benchmark: the number of rounds, and the parts to run.
pub(crate) fn run(arguments: &[&str]) -> Result<()> {
    if arguments.contains(&"packages") {
        crate::bindings::prepare(true, false)?;
    }
    // The CLI is measured too. One build gives both the same features, so nothing compiles twice.
    run_command(
        cargo()
            .args(["build", "--profile", "bench"])
            .args(["--package", "leasehold-bench"])
            .args(["--package", "leasehold-cli"]),
    )?;
    let own = env::current_exe()?;
    let target = own.ancestors().nth(2).context("no target folder")?;
    run_command(Command::new(target.join("release/leasehold-bench")).args(arguments))
}
