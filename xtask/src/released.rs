//! The previous release, which this version must be able to run beside.

use std::{fs, process::Command};

use anyhow::{Context, Result};

use crate::{
    servers::{PREVIOUS_RELEASE, find},
    workspace::{cargo, root, run, servers},
};

/// Builds its CLI with all stores, once, and puts it where tests look for programs.
pub(crate) fn build_cli() -> Result<()> {
    let name = format!("leasehold-{PREVIOUS_RELEASE}");
    if find(&name).is_some() {
        return Ok(());
    }
    let tree = root().join("target").join(&name);
    fs::create_dir_all(&tree)?;
    let archive = tree.join("source.tar");
    let mut git = Command::new("git");
    git.current_dir(root())
        .args(["archive", PREVIOUS_RELEASE, "--output"]);
    run(git.arg(&archive)).context("in a shallow clone, run `git fetch --unshallow` first")?;
    run(Command::new("tar")
        .current_dir(&tree)
        .arg("-xf")
        .arg(&archive))?;
    // `test --posix` sets the variable, and the cached CLI must not depend on who built it.
    run(cargo()
        .current_dir(&tree)
        .env_remove("LEASEHOLD_POSIX")
        .args(["build", "--locked", "--all-features", "--target-dir=target"]))?;
    let bin = servers().join("bin");
    fs::create_dir_all(&bin)?;
    // An interrupted copy must not pass for a cached CLI.
    let partial = bin.join("leasehold.partial");
    fs::copy(tree.join("target/debug/leasehold"), &partial)?;
    fs::rename(partial, bin.join(name))?;
    Ok(fs::remove_dir_all(tree)?)
}
