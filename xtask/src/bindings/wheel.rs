//! The wheel and the sdist, with the name and the links that they have on PyPI.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::{emptied, pack::VERSION, python};
use crate::{
    licences,
    workspace::{cargo, read, repository, root},
};

/// The name of the distribution.
pub(crate) fn pypi_name() -> Result<String> {
    let mut metadata = cargo();
    metadata.args(["metadata", "--no-deps", "--format-version=1"]);
    let settings: Value = serde_json::from_str(&read(&mut metadata)?)?;
    let name = settings["metadata"]["dist"]["pypi-name"].as_str();
    Ok(name.context("Cargo.toml has no `pypi-name`")?.into())
}

/// Writes the wheel and the sdist to `output`, and returns the wheel's path.
pub(super) fn pack(
    module: &Path,
    cli: Option<&Path>,
    platform: &str,
    output: &Path,
) -> Result<PathBuf> {
    let name = &pypi_name()?;
    // A project's name cannot be dynamic, so it is changed in a copy of the sources.
    let tree = emptied(root().join("target/unpacked/python"))?;
    read(hatchling(&root(), &tree).arg("--target=sdist"))?;
    let sources = format!("leasehold-{VERSION}");
    let mut tar = Command::new("tar");
    read(
        tar.current_dir(&tree)
            .args(["-xzf", &format!("{sources}.tar.gz")]),
    )?;
    let tree = tree.join(sources);
    fs::remove_file(tree.join("PKG-INFO"))?;
    let manifest = tree.join("pyproject.toml");
    let text = published(&fs::read_to_string(&manifest)?, name, repository());
    fs::write(manifest, text)?;

    let parts = json!({ "module": module, "cli": cli, "platform": platform });
    read(hatchling(&tree, output).env("LEASEHOLD_PREBUILT", parts.to_string()))?;
    let stem = format!("{}-{VERSION}", name.to_lowercase().replace(['-', '.'], "_"));
    let wheel = output.join(format!("{stem}-cp311-abi3-{platform}.whl"));
    licences::check(&output.join(format!("{stem}.tar.gz")), &licences::FILES)?;
    licences::check(&wheel, &licences::FILES)?;
    Ok(wheel)
}

fn hatchling(project: &Path, output: &Path) -> Command {
    let mut command = python();
    command.current_dir(project);
    command.args(["-m", "hatchling", "build", "-d"]).arg(output);
    command
}

fn published(manifest: &str, name: &str, repository: Option<&str>) -> String {
    let links = repository.map(|url| {
        format!("\n[project.urls]\nRepository = \"{url}\"\nIssues = \"{url}/issues\"\n")
    });
    let named = manifest.replace("\nname = \"leasehold\"", &format!("\nname = {name:?}"));
    named + &links.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_name_and_the_links_differ_from_the_source() {
        let source = fs::read_to_string(root().join("pyproject.toml")).unwrap();
        assert_eq!(published(&source, "leasehold", None), source);
        let text = published(&source, "other-name", Some("https://example.com/r"));
        assert!(
            text.contains("[project]\nname = \"other-name\"\n"),
            "{text}"
        );
        assert!(text.contains("\nRepository = \"https://example.com/r\"\n"));
        assert_eq!(text.matches("other-name").count(), 1);
    }
}
