//! The wheel and the sdist, named `leasehold` like an install from source.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Result;
use serde_json::json;

use super::{pack::VERSION, python};
use crate::{
    licences,
    workspace::{read, root},
};

/// Writes the wheel and the sdist to `output`, and returns the wheel's path.
pub(super) fn pack(
    module: &Path,
    cli: Option<&Path>,
    platform: &str,
    output: &Path,
) -> Result<PathBuf> {
    let parts = json!({ "module": module, "cli": cli, "platform": platform });
    read(hatchling(&root(), output).env("LEASEHOLD_PREBUILT", parts.to_string()))?;
    let stem = format!("leasehold-{VERSION}");
    let wheel = output.join(format!("{stem}-cp315-abi3-{platform}.whl"));
    licences::check(&output.join(format!("{stem}.tar.gz")), &licences::FILES)?;
    licences::check(&wheel, &licences::FILES)?;
    Ok(wheel)
}

pub(super) fn hatchling(project: &Path, output: &Path) -> Command {
    let mut command = python();
    command.current_dir(project);
    command.args(["-m", "hatchling", "build", "-d"]).arg(output);
    command
}
