//! Drafts a GitHub release, which a maintainer then reviews and publishes.

use std::{fs, process::Command};

use anyhow::{Result, ensure};

use super::{VERSION, jars, target::java_platforms};
use crate::workspace::{read, root, run};

const CHECKSUMS: &str = "SHA256SUMS";

/// Uploads the files directly in `target/packages`, with their checksums.
pub(crate) fn release(tag: &str) -> Result<()> {
    ensure!(
        tag.strip_prefix('v') == Some(VERSION),
        "the tag is {tag}, but Cargo.toml has the version {VERSION}"
    );
    let folder = root().join("target/packages");
    // Each runner has built the jar of one platform.
    let jar = |it| folder.join(format!("leasehold-{VERSION}-{it}.jar"));
    let jars: Vec<_> = java_platforms().map(jar).filter(|it| it.exists()).collect();
    if !jars.is_empty() {
        jars::build()?;
        print!("{}", jars::combine(&jars)?);
    }
    let entries = fs::read_dir(&folder).into_iter().flatten().flatten();
    let files = entries
        .filter(|it| it.path().is_file())
        .map(|it| it.file_name());
    let mut files: Vec<_> = files.filter(|it| it != CHECKSUMS).collect();
    ensure!(!files.is_empty(), "{} has no files", folder.display());
    files.sort();
    let checksums = read(Command::new("sha256sum").current_dir(&folder).args(&files))?;
    fs::write(folder.join(CHECKSUMS), checksums)?;
    let mut gh = Command::new("gh");
    gh.args(["release", "create", tag, "--draft", "--verify-tag"]);
    gh.args([
        "--title",
        tag,
        "--notes",
        "See CHANGELOG.md for the changes.",
    ]);
    run(gh.current_dir(folder).args(files).arg(CHECKSUMS))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_tag_of_another_version_is_refused() {
        let error = super::release("v0.0.0").unwrap_err().to_string();
        assert!(error.contains("Cargo.toml has the version"), "{error}");
    }
}
