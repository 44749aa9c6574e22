//! The released version, which programs and stored data must stay compatible with.

use std::{fs, process::Command};

use anyhow::{Context, Result};

use crate::{
    servers::find,
    workspace::{cargo, root, run, servers},
};

/// The commit of release 0.1.0.
pub(crate) const COMMIT: &str = "be79a49";

/// Builds the released CLI with all stores, once, and puts it where tests look for programs.
pub(crate) fn build_cli() -> Result<()> {
    let name = format!("leasehold-{COMMIT}");
    if find(&name).is_some() {
        return Ok(());
    }
    let tree = root().join("target/released");
    fs::create_dir_all(&tree)?;
    let archive = tree.join("source.tar");
    let mut git = Command::new("git");
    git.current_dir(root())
        .args(["archive", COMMIT, "--output"]);
    run(git.arg(&archive)).context("in a shallow clone, run `git fetch --unshallow` first")?;
    run(Command::new("tar")
        .current_dir(&tree)
        .arg("-xf")
        .arg(&archive))?;
    let build = ["build", "--locked", "--all-features", "--target-dir=target"];
    run(cargo().current_dir(&tree).args(build))?;
    let bin = servers().join("bin");
    fs::create_dir_all(&bin)?;
    fs::copy(tree.join("target/debug/leasehold"), bin.join(name))?;
    Ok(fs::remove_dir_all(tree)?)
}
