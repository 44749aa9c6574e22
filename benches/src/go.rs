//! Builds the baselines that are written in Go.

use std::{env, path::PathBuf, process::Command};

use anyhow::{Context, Result, ensure};

use crate::root;

/// Builds `benches/NAME.go` with the dependencies that `tests/interop/MODULE` pins.
pub(crate) fn build(name: &str, module: &str) -> Result<PathBuf> {
    let program = env::current_exe()?.with_file_name(name);
    let status = Command::new("go")
        .current_dir(root().join("tests/interop").join(module))
        .args(["build", "-o"])
        .args([&program, &root().join(format!("benches/{name}.go"))])
        .status()
        .context("this baseline needs Go: install it, or select other parts")?;
    ensure!(status.success(), "go build: {status}");
    Ok(program)
}
