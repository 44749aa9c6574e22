//! Builds the benchmarks with full optimisation, and runs them.

use std::process::Command;

use anyhow::Result;

use crate::{
    bindings, java,
    workspace::{cargo, cargo_target, run as run_command},
};

/// The arguments that select a part which needs the Python and Node.js packages.
const PACKAGE_PARTS: [&str; 6] = ["packages", "python", "node", "memory", "features", "width"];

/// The same for the Java package.
const JAVA_PARTS: [&str; 6] = [
    "packages", "java", "memory", "shedlock", "features", "width",
];

/// What the benchmark needs beside redis-py. With hiredis installed, redis-py uses it.
const PYTHON_BASELINES: [&str; 2] = ["hiredis==3.5.0", "python-redis-lock==4.0.1"];

/// Passes `arguments` on to the benchmark: the number of rounds, and the parts to run.
pub(crate) fn run(arguments: &[&str]) -> Result<()> {
    let parts = arguments.iter().filter(|it| it.parse::<u32>().is_err());
    let selects = |names: &[&str]| {
        let is_named = |it: &&str| names.iter().any(|name| it.starts_with(name));
        parts.clone().next().is_none() || parts.clone().any(is_named)
    };
    if selects(&JAVA_PARTS) {
        java::prepare_benchmark()?;
    }
    if selects(&PACKAGE_PARTS) {
        bindings::prepare(true, false)?;
        let mut pip = bindings::python();
        pip.args(["-m", "pip", "install", "-q", "--disable-pip-version-check"]);
        run_command(pip.args(PYTHON_BASELINES))?;
    }
    // The CLI is measured too. One build gives both the same features, so nothing compiles twice.
    run_command(
        cargo()
            .args(["build", "--profile", "bench"])
            .args(["--package", "leasehold-bench"])
            .args(["--package", "leasehold-cli"]),
    )?;
    let program = cargo_target().join("release/leasehold-bench");
    run_command(Command::new(program).args(arguments))
}
