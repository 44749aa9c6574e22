//! Everything that must hold, from a fresh clone: rules, servers, build, tests.

use std::{env, process::Command, sync::atomic::Ordering, thread, time::Instant};

use anyhow::{Result, anyhow, bail};

use self::{
    build::Built,
    plan::plan,
    scope::{Scope, Tier},
    side_by_side::run_all,
    tally::Tally,
};
use crate::{
    bindings, generate, java, released,
    servers::{self, Missing},
    tidy,
    workspace::{INCREMENTAL, run as run_command},
};

mod build;
mod deep;
mod inputs;
mod marks;
mod parts;
mod plan;
mod progress;
mod scope;
mod side_by_side;
mod tally;

/// Runs the tests that `arguments` select.
pub(crate) fn run(arguments: &[&str]) -> Result<()> {
    if arguments.iter().any(|it| deep::OPTIONS.contains(it)) {
        return deep::run(arguments);
    }
    if arguments.contains(&"--posix") {
        return on_posix(arguments);
    }
    let scope = Scope::parse(arguments)?;
    if scope.runs_ignored() && scope.is_whole() {
        return deep::run(arguments);
    }
    // The whole tier mostly runs once, in a fresh clone.
    let is_wanted = !scope.is_whole() || env::var_os("CARGO_INCREMENTAL").is_some();
    INCREMENTAL.store(is_wanted, Ordering::Relaxed);
    run_scope(&scope).map(drop)
}

/// Ends with a line `N passed, N failed, N skipped`.
fn run_scope(scope: &Scope) -> Result<Tally> {
    let (begun, is_quick) = (Instant::now(), scope.tier == Tier::Quick);
    let is_short_tier = scope.is_whole() && scope.tier == Tier::Short;
    // Work in progress on one store need not be tidy yet.
    if is_short_tier || is_quick {
        tidy::run(false)?;
    }
    let (built, missing) = thread::scope(|threads| {
        // Servers and tools come over the network while the build keeps the cores busy.
        let servers = (!is_quick).then(|| threads.spawn(|| install(scope)));
        let built = build::all(scope)?;
        let missing = servers.map(|it| it.join()).transpose();
        let missing = missing.map_err(|_| anyhow!("the installation of servers panicked"))?;
        anyhow::Ok((built, missing.unwrap_or_default()))
    })?;
    missing.deny_in_ci()?;
    if scope.needs_previous_cli() {
        released::build_cli()?;
    }
    thread::scope(|threads| {
        // These checks mostly wait for servers to start.
        let check = || check_artifacts(&built, &missing);
        let checks = is_short_tier.then(|| threads.spawn(check));
        if scope.needs_packages() && !missing.has_interpreter() {
            bindings::prepare(false, scope.runs_ignored())?;
        }
        if scope.needs_java() && !missing.has_java() {
            java::prepare()?;
        }
        let checked = checks.map_or(Ok(Ok(())), |it| it.join());
        checked.map_err(|_| anyhow!("a check of the artifacts panicked"))?
    })?;
    println!("ready after {} s", begun.elapsed().as_secs());
    let tally = run_all(plan(&built.tests, scope)?, &missing);
    println!("{} s altogether", begun.elapsed().as_secs());
    if !missing.is_empty() {
        print!("these servers are missing:\n{missing}");
    }
    if is_quick {
        println!("the summary leaves out the test programs that this tier does not build");
    }
    println!("{}\n{tally}", tally.reasons());
    if tally.failed > 0 {
        bail!("tests failed");
    }
    Ok(tally)
}

/// Runs tests on the portable code that macOS uses: by default, all that depends on it.
fn on_posix(arguments: &[&str]) -> Result<()> {
    let mut arguments = arguments.to_vec();
    arguments.retain(|it| *it != "--posix");
    if Scope::parse(&arguments)?.is_whole() {
        arguments.extend(["cli", "file", "python", "node"]);
    }
    // In a process of its own, so that every cargo that it starts sees the variable.
    let mut again = Command::new(env::current_exe()?);
    run_command(
        again
            .env("LEASEHOLD_POSIX", "1")
            .arg("test")
            .args(arguments),
    )
}

fn install(scope: &Scope) -> Missing {
    let missing = servers::install(scope.runs_ignored());
    if scope.needs_packages() && !missing.has_interpreter() {
        // `bindings::prepare` tries again, and reports the error.
        let _ = bindings::install_tools(scope.runs_ignored());
    }
    if scope.needs_java() && !missing.has_java() {
        let _ = java::compile();
    }
    missing
}

/// Checks the generated documents and the examples.
fn check_artifacts(built: &Built, missing: &Missing) -> Result<()> {
    if missing.is_empty() {
        generate::run(true)?;
    } else {
        println!("skipped: `cargo xtask gen --check`, which needs every server");
    }
    for example in &built.examples {
        run_command(&mut example.command())?;
    }
    Ok(())
}

/// Runs a task of `cargo xtask dist`, if its tools are installed.
fn packaging(task: fn() -> Result<()>) -> Result<()> {
    let missing = servers::install(true);
    missing.deny_in_ci()?;
    if missing.prevents_packaging() {
        println!(
            "skipped: `cargo xtask dist`, which needs musl-gcc, dpkg-deb, Python, Node.js and Maven"
        );
        return Ok(());
    }
    task()
}
