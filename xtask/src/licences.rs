//! The licence files of a package: ours, and the notices of the crates in its binaries.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    process::Command,
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::{
    dist,
    workspace::{cargo, read, root},
};

const NOTICES: &str = "THIRD-PARTY-NOTICES.txt";

/// The files in the workspace's folder that every package with a binary includes.
pub(crate) const FILES: [&str; 3] = ["LICENSE-APACHE", "LICENSE-MIT", NOTICES];

/// Each line that names crates begins with this.
const USED_BY: &str = "Used by: ";

/// Rewrites the notices with `cargo about`, or with `check` only compares them.
pub(crate) fn write_notices(check: bool) -> Result<()> {
    let mut about = cargo();
    about.args(["about", "generate", "--locked", "--fail", "--format=json"]);
    about.args(["--workspace", "--all-features"]);
    let report = read(about.arg("--config=packaging/about.toml"))
        .context("`cargo install --locked cargo-about --features cli` installs what is needed")?;
    let linked = linked_crates(&dist::triples())?;
    let head = fs::read_to_string(root().join("packaging/notices-head.txt"))?;
    let notices = head + &render(&serde_json::from_str(&report)?, &linked)?;
    let path = root().join(NOTICES);
    if check {
        let is_current = fs::read_to_string(&path)? == notices;
        ensure!(is_current, "{NOTICES} is stale: run `cargo xtask notices`");
        return Ok(());
    }
    Ok(fs::write(path, notices)?)
}

/// Fails unless the archive `package` has each of `files`, in any folder.
pub(crate) fn check(package: &Path, files: &[&str]) -> Result<()> {
    let listing = match package.extension().and_then(|it| it.to_str()) {
        Some("gz" | "tgz" | "tar") => read(Command::new("tar").arg("-tf").arg(package))?,
        // A ZIP file does not compress the names of its entries.
        _ => String::from_utf8_lossy(&fs::read(package)?).into_owned(),
    };
    for file in files {
        let name = package.display();
        ensure!(listing.contains(file), "{name} lacks {file}");
    }
    Ok(())
}

/// The names of the third-party crates in the binaries for `triples`, or else for this machine.
fn linked_crates(triples: &[&str]) -> Result<BTreeSet<String>> {
    let mut tree = cargo();
    tree.args(["tree", "--locked", "--all-features", "--prefix=none"]);
    tree.arg("--edges=normal,no-proc-macro");
    tree.args(["cli", "jvm", "node", "python"].map(|it| format!("--package=leasehold-{it}")));
    tree.args(triples.iter().map(|it| format!("--target={it}")));
    let listing = read(&mut tree)?;
    let names = listing.lines().filter_map(|it| Some(it.split_once(' ')?.0));
    let foreign = names.filter(|it| !it.starts_with("leasehold"));
    // The container image has its certificates.
    let all = foreign.chain(["webpki-root-certs"]);
    Ok(all.map(String::from).collect())
}

/// One section for each distinct licence text in `report` that one of the `linked` crates uses.
fn render(report: &Value, linked: &BTreeSet<String>) -> Result<String> {
    let mut sections = BTreeMap::<String, (String, BTreeSet<&str>)>::new();
    for licence in report["licenses"].as_array().context("no licences")? {
        for user in licence["used_by"].as_array().into_iter().flatten() {
            let name = user["crate"]["name"].as_str().unwrap_or_default();
            if !linked.contains(name) {
                continue;
            }
            for text in texts(licence, &user["crate"])? {
                let words = Vec::from_iter(text.split_whitespace()).join(" ");
                sections
                    .entry(words)
                    .or_insert((text, BTreeSet::new()))
                    .1
                    .insert(name);
            }
        }
    }
    let mut notices = String::new();
    for (text, names) in sections.into_values() {
        let names = Vec::from_iter(names).join(", ");
        let lines = Vec::from_iter(text.trim().lines().map(str::trim_end)).join("\n");
        notices += &format!("\n{:-<80}\n{USED_BY}{names}\n\n{lines}\n", "");
    }
    Ok(notices)
}

/// Where `cargo about` has recognised no file of `package`, its text is a template that names no
/// copyright holder. Then the package's own files apply, or else the template with its authors.
fn texts(licence: &Value, package: &Value) -> Result<Vec<String>> {
    let text = licence["text"].as_str().context("a licence has no text")?;
    let is_template = licence["source_path"].is_null();
    let manifest = Path::new(package["manifest_path"].as_str().context("no manifest")?);
    let mut texts = Vec::new();
    for entry in fs::read_dir(manifest.with_file_name(""))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_lowercase();
        if name.starts_with("notice") || is_template && name.starts_with("licen") {
            texts.push(fs::read_to_string(entry.path())?);
        }
    }
    if !is_template {
        texts.push(text.into());
    } else if texts.is_empty() {
        let authors = package["authors"].as_array().into_iter().flatten();
        let authors = Vec::from_iter(authors.filter_map(|it| it.as_str()?.split(" <").next()));
        let holders = match authors.is_empty() {
            true => "the authors of these crates".into(),
            false => authors.join(", "),
        };
        let placeholders = ["<year> <copyright holders>", "<year> <owner>"];
        texts.push(
            placeholders
                .iter()
                .fold(text.to_owned(), |text, it| text.replace(it, &holders)),
        );
    }
    Ok(texts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_notices_name_every_linked_crate() {
        let notices = fs::read_to_string(root().join(NOTICES)).unwrap();
        let lists = notices.lines().filter_map(|it| it.strip_prefix(USED_BY));
        let named: BTreeSet<_> = lists.flat_map(|it| it.split(", ")).collect();
        let mut missing = linked_crates(&[]).unwrap();
        assert!(missing.contains("tokio"), "{missing:?}");
        missing.retain(|it| !named.contains(it.as_str()));
        assert!(missing.is_empty(), "run `cargo xtask notices`: {missing:?}");
    }

    #[test]
    fn no_binary_links_what_only_rust_programs_need() {
        let mut slow = linked_crates(&[]).unwrap();
        slow.retain(|it| it.starts_with("sqlx") || it.starts_with("icu_"));
        assert_eq!(slow, BTreeSet::new());
    }

    #[test]
    fn a_package_without_the_notices_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let archive = folder.path().join("a.tar.gz");
        for (files, is_complete) in [(&FILES[..], true), (&FILES[..2], false)] {
            let mut tar = Command::new("tar");
            read(
                tar.current_dir(root())
                    .arg("-czf")
                    .arg(&archive)
                    .args(files),
            )
            .unwrap();
            assert_eq!(check(&archive, &FILES).is_ok(), is_complete);
        }
    }
}
