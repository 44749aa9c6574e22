//! Everything that must hold, from a fresh clone: rules, servers, build, tests.

use std::{env, thread, time::Instant};

use anyhow::{Result, anyhow, bail};

use self::{plan::plan, side_by_side::run_all};
use crate::{bindings, dist, generate, released, servers, tidy, workspace::run as run_command};

mod build;
mod plan;
mod side_by_side;
mod tally;

/// Runs the fast tier, or with `deep` also what takes long; ends with a line `N passed, N failed, N
/// skipped`.
pub(crate) fn run(deep: bool) -> Result<()> {
    let begun = Instant::now();
    tidy::run(false)?;
    let (built, missing) = thread::scope(|scope| {
        // Servers come over the network while the build keeps the cores busy.
        let servers = scope.spawn(|| servers::install(deep));
        let built = build::all(deep)?;
        let servers = servers.join();
        let missing = servers.map_err(|_| anyhow!("the installation of servers panicked"))?;
        anyhow::Ok((built, missing))
    })?;
    if env::var("CI").is_ok_and(|it| it == "true") {
        missing.deny()?;
    }
    if missing.is_empty() {
        generate::run(true)?;
    } else {
        println!("skipped: `cargo xtask gen --check`, which needs every server");
    }
    for example in &built.examples {
        run_command(&mut example.command())?;
    }
    if deep {
        released::build_cli()?;
        if missing.prevents_packaging() {
            println!(
                "skipped: `cargo xtask dist`, which needs musl-gcc, dpkg-deb, Python and Node.js"
            );
        } else {
            dist::run()?;
        }
    }
    if !missing.has_interpreter() {
        bindings::prepare(false, deep)?;
    }
    println!("ready after {} s", begun.elapsed().as_secs());
    let tally = run_all(plan(&built.tests, deep), &missing);
    println!("{} s altogether", begun.elapsed().as_secs());
    if !missing.is_empty() {
        let count = tally.without_server;
        print!("{count} tests were skipped because these servers are missing:\n{missing}");
    }
    println!("{tally}");
    if tally.failed > 0 {
        bail!("tests failed");
    }
    Ok(())
}
