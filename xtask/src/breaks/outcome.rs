//! Builds and runs the tests that entries select, in the copy of the workspace.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};

use super::list::Break;
use crate::workspace::{cargo, read, servers, side_by_side};

/// Most tests wait for servers and timeouts, so several selections share a core.
const CONCURRENCY: usize = 3;

/// Whether the tests of `one` pass, in whatever state `tree` is.
pub(super) fn outcome(tree: &Path, one: &Break) -> Result<bool> {
    build(tree, one)?;
    passes(tree, one)
}

/// The [`outcome`] of each entry, where most are expected to pass. They run concurrently, and a
/// failure counts only if it also occurs alone.
pub(super) fn outcomes(tree: &Path, entries: &[Break]) -> Vec<Result<bool>> {
    // All builds come first, because they replace files that running tests use.
    let built = entries.iter().map(|it| build(tree, it).map(|()| false));
    let mut outcomes = Vec::from_iter(built);
    for concurrency in [CONCURRENCY, 1] {
        let all = entries.iter().zip(&mut outcomes);
        let left = all.filter(|it| matches!(it.1, Ok(false)));
        side_by_side(left, concurrency, |(one, it)| *it = passes(tree, one));
    }
    outcomes
}

fn build(tree: &Path, one: &Break) -> Result<()> {
    read(cargo_test(tree, one).arg("--no-run")).context("the code does not build")?;
    if let Some(task) = package_task(one) {
        read(cargo_in(tree).arg("xtask").args(task)).context("the package does not build")?;
    }
    Ok(())
}

/// The task that builds the package which the tests of `one` load.
fn package_task(one: &Break) -> Option<&'static [&'static str]> {
    match one.program.last()?.as_str() {
        "packages" if one.tests.iter().any(|it| it.contains("java")) => Some(&["java"]),
        "packages" | "applications" => Some(&["bindings", "--deep"]),
        _ => None,
    }
}

fn passes(tree: &Path, one: &Break) -> Result<bool> {
    // A file, because a process that a test leaves behind would keep a pipe open.
    let log = tempfile::NamedTempFile::new()?;
    let mut tests = cargo_test(tree, one);
    tests.arg("--").args(&one.tests);
    let tests = tests.stdout(log.reopen()?).stderr(Stdio::null());
    let is_passed = tests.status()?.success();
    let output = String::from_utf8_lossy(&fs::read(&log)?).into_owned();
    let mut results = output.lines().filter(|it| it.starts_with("test result: "));
    let has_run = !is_passed || results.any(|it| !it.contains(" 0 passed"));
    ensure!(has_run, "it selects no test that runs");
    Ok(is_passed)
}

fn cargo_test(tree: &Path, one: &Break) -> Command {
    let mut command = cargo_in(tree);
    command.args(["test", "--all-features", "--quiet"]);
    command.args(&one.program);
    command
}

fn cargo_in(tree: &Path) -> Command {
    let mut command = cargo();
    command
        .current_dir(tree)
        .env("CARGO_INCREMENTAL", "1")
        .env("CARGO_TARGET_DIR", tree.join("target"))
        .env("LEASEHOLD_SERVERS", servers());
    command
}
