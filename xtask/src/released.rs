//! The released versions, which programs and stored data must stay compatible with.

use std::{fs, process::Command};

use anyhow::{Context, Result};

use crate::{
    servers::{RELEASED_COMMITS, find},
    workspace::{cargo, root, run, servers},
};

/// Builds each released CLI with all stores, once, and puts it where tests look for programs.
pub(crate) fn build_clis() -> Result<()> {
    let folder = root().join("target/released");
    let bin = servers().join("bin");
    fs::create_dir_all(&bin)?;
    for commit in RELEASED_COMMITS {
        let name = format!("leasehold-{commit}");
        if find(&name).is_some() {
            continue;
        }
        let tree = folder.join(commit);
        fs::create_dir_all(&tree)?;
        let archive = tree.join("source.tar");
        let mut git = Command::new("git");
        git.current_dir(root())
            .args(["archive", commit, "--output"]);
        run(git.arg(&archive)).context("in a shallow clone, run `git fetch --unshallow` first")?;
        // The releases share their built dependencies. `-m` dates the sources now, so that cargo
        // does not take one release's crates for the other's.
        run(Command::new("tar")
            .current_dir(&tree)
            .arg("-xmf")
            .arg(&archive))?;
        let build = [
            "build",
            "--locked",
            "--all-features",
            "--target-dir=../target",
        ];
        // `test --posix` sets the variable, and the cached CLI must not depend on who built it.
        run(cargo()
            .current_dir(&tree)
            .env_remove("LEASEHOLD_POSIX")
            .args(build))?;
        // An interrupted copy must not pass for a cached CLI.
        let partial = bin.join("leasehold.partial");
        fs::copy(folder.join("target/debug/leasehold"), &partial)?;
        fs::rename(partial, bin.join(name))?;
    }
    if folder.exists() {
        fs::remove_dir_all(folder)?;
    }
    Ok(())
}
