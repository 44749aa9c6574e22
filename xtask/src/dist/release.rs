//! Drafts a GitHub release, which a maintainer then reviews and publishes.

use std::{
    env::consts::{ARCH, OS},
    fs,
    path::Path,
    process::Command,
};

use anyhow::{Context, Result, ensure};

use super::{
    VERSION, folder, jars,
    target::{self, System, Target},
};
use crate::{
    bindings::{self, Language, copy, emptied},
    origin,
    workspace::{read, root, run},
};

const ASSETS: &str = "target/assets";
const CHECKSUMS: &str = "SHA256SUMS";

const NOTES: &str = "\
CHANGELOG.md lists the changes, and docs/install.md says how to install each file.

If you have installed the Python package from source, run `pip uninstall leasehold` before you \
install a wheel.

The wheels, npm packages and Java libraries for Alpine (musl) compile, but have never been loaded.";

/// A release is permanent, and most users need one of these.
const REQUIRED: [&str; 2] = ["x86_64-unknown-linux-gnu", "x86_64-unknown-linux-musl"];

/// Fails on what would otherwise be noticed only after the builds.
pub(crate) fn check_release(tag: &str) -> Result<()> {
    ensure!(
        tag.strip_prefix('v') == Some(VERSION),
        "the tag is {tag}, but Cargo.toml has the version {VERSION}"
    );
    let repository = origin::repository().filter(|it| it.starts_with("https://"));
    let repository = repository.context(
        "run this in the release workflow, or set `repository` in Cargo.toml to an https:// URL",
    )?;
    let (maintainer, name) = (origin::maintainer()?, bindings::pypi_name()?);
    let changelog = fs::read_to_string(root().join("CHANGELOG.md"))?;
    check_texts(&maintainer, &changelog)?;
    println!("repository: {repository}\nDebian maintainer: {maintainer}\nname on PyPI: {name}");
    if env!("CARGO_PKG_REPOSITORY").is_empty() {
        println!("note: crates.io and `cargo binstall` need `repository` in Cargo.toml");
    }
    Ok(())
}

fn check_texts(maintainer: &str, changelog: &str) -> Result<()> {
    ensure!(
        !maintainer.ends_with(origin::PLACEHOLDER),
        "put a real address into `Maintainer` in packaging/control"
    );
    let heading = changelog.lines().find(|it| it.starts_with("## "));
    let date = heading.and_then(|it| it.strip_prefix(&format!("## {VERSION} (")));
    ensure!(
        date.is_some_and(|it| it.starts_with(|it: char| it.is_ascii_digit())),
        "begin CHANGELOG.md with the heading `## {VERSION} (YYYY-MM-DD)`"
    );
    Ok(())
}

/// Collects the packages of the targets that were built in `target/assets`.
pub(crate) fn assemble() -> Result<()> {
    let built = Vec::from_iter(target::released().filter(|it| folder(*it).exists()));
    ensure!(
        !built.is_empty(),
        "there are no packages: run `cargo xtask dist --target TARGET` first"
    );
    let assets = emptied(root().join(ASSETS))?;
    let sdist = format!("leasehold-{VERSION}.tar.gz");
    for &target in &built {
        for name in files(&folder(target))? {
            if name != sdist && name != wheel(target) {
                copy(&folder(target).join(&name), &assets.join(stable(&name)))?;
            }
        }
    }
    add_python(&built, &assets)?;
    add_npm(&built, &assets)?;
    add_maven(&built, &assets)?;
    let names = files(&assets)?;
    let checksums = read(Command::new("sha256sum").current_dir(&assets).args(&names))?;
    print!("{}:\n{checksums}", assets.display());
    Ok(fs::write(assets.join(CHECKSUMS), checksums)?)
}

/// Drafts the release of `tag` with what [`assemble`] has collected.
pub(crate) fn upload(tag: &str) -> Result<()> {
    check_release(tag)?;
    let assets = root().join(ASSETS);
    let names = files(&assets).context("run `cargo xtask release` first")?;
    let notes = notes(&names)?;
    let mut gh = Command::new("gh");
    gh.args(["release", "create", tag, "--draft", "--verify-tag"]);
    gh.args(["--title", tag, "--notes", &notes]);
    run(gh.current_dir(assets).args(names))
}

/// The text of a release with the files `names`. It fails if those must not be released.
fn notes(names: &[String]) -> Result<String> {
    ensure!(
        names.iter().any(|it| it == CHECKSUMS),
        "the files are incomplete: run `cargo xtask release` again"
    );
    let mut notes = NOTES.to_owned();
    let tarball = |it: &Target| format!("leasehold-{}.tgz", it.node_platform());
    for Target { triple, .. } in target::released().filter(|it| !names.contains(&tarball(it))) {
        ensure!(
            !REQUIRED.contains(&triple),
            "a release needs the files for {triple}: repair that build, and run the workflow again"
        );
        notes += &format!("\n\nThere are no files for {triple}.");
    }
    Ok(notes)
}

/// Adds the wheels and the sdist under their name on PyPI, and tries the wheel for this machine.
fn add_python(built: &[Target], assets: &Path) -> Result<()> {
    Language::Python.install_tools()?;
    let wheels = Vec::from_iter(built.iter().map(|&it| folder(it).join(wheel(it))));
    for (target, wheel) in built.iter().zip(bindings::pack_for_pypi(&wheels, assets)?) {
        if (target.system, target.arch, OS) == (System::Glibc, ARCH, "linux") {
            bindings::try_package(Language::Python, &wheel)?;
        }
    }
    Ok(())
}

/// The name of the wheel that `dist` makes.
fn wheel(target: Target) -> String {
    let platform = target.wheel_platform();
    format!("leasehold-{VERSION}-cp315-abi3-{platform}.whl")
}

/// Bundles the packages for a registry. The main one names only platforms that exist, because
/// `npm ci` refuses a lock file that lacks an optional dependency.
fn add_npm(built: &[Target], assets: &Path) -> Result<()> {
    let bundle = tempfile::tempdir()?;
    for &target in built {
        let name = format!("npm/leasehold-{}-{VERSION}.tgz", target.node_platform());
        copy(&folder(target).join(&name), &bundle.path().join(name))?;
    }
    Language::Node.install_tools()?;
    let platforms = built.iter().map(|it| it.node_platform());
    bindings::pack_for_registry(platforms, &bundle.path().join("npm"))?;
    archive(bundle.path(), "npm", assets)
}

/// Adds the jar for all platforms, those of the other modules, and a Maven repository.
fn add_maven(built: &[Target], assets: &Path) -> Result<()> {
    let jar = |it: &Target| folder(*it).join(jars::name(&it.java_platform()));
    let platform_jars: Vec<_> = built.iter().map(jar).collect();
    jars::build()?;
    print!("{}", jars::combine(&platform_jars)?);
    for module in jars::MODULES {
        let name = format!("{module}-{VERSION}.jar");
        copy(
            &root().join("target/packages").join(&name),
            &assets.join(stable(&name)),
        )?;
    }
    let bundle = tempfile::tempdir()?;
    jars::lay_out(&platform_jars, &bundle.path().join("maven"))?;
    archive(bundle.path(), "maven", assets)
}

fn archive(parent: &Path, name: &str, assets: &Path) -> Result<()> {
    let mut tar = Command::new("tar");
    tar.current_dir(parent).arg("-czf");
    run(tar
        .arg(assets.join(format!("leasehold-{name}.tar.gz")))
        .arg(name))
}

/// A file's name without the version, so that `releases/latest/download` finds it.
fn stable(name: &str) -> String {
    let name = name.replace(&format!("-{VERSION}"), "");
    name.replace(&format!("_{VERSION}"), "")
}

/// The sorted names of the files directly in `folder`.
fn files(folder: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.path().is_file() {
            names.push(entry.file_name().to_string_lossy().into_owned());
        }
    }
    names.sort();
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_of_another_version_is_refused() {
        let error = upload("v0.0.0").unwrap_err().to_string();
        assert!(error.contains("Cargo.toml has the version"), "{error}");
    }

    #[test]
    fn the_placeholder_address_and_an_undated_changelog_are_refused() {
        let (dated, address) = (format!("# A\n## {VERSION} (2027-01-04)"), "<a@example.com>");
        assert!(check_texts(address, &dated).is_ok());
        assert!(check_texts("<leasehold@localhost>", &dated).is_err());
        assert!(check_texts(address, &format!("## {VERSION} (unreleased)")).is_err());
        assert!(check_texts(address, "## 0.0.1 (2027-01-04)").is_err());
    }

    #[test]
    fn an_upload_needs_both_targets_for_x86_64_linux() {
        let [glibc, musl] = ["leasehold-linux-x64.tgz", "leasehold-linux-x64-musl.tgz"];
        let with = |names: &[&str]| notes(&Vec::from_iter(names.iter().map(|it| (*it).into())));
        let text = with(&[glibc, musl, CHECKSUMS]).unwrap();
        assert!(text.contains("no files for aarch64-apple-darwin"), "{text}");
        assert!(text.contains("never been loaded"), "{text}");
        for names in [[glibc, CHECKSUMS], [musl, CHECKSUMS], [glibc, musl]] {
            assert!(with(&names).is_err(), "{names:?}");
        }
    }

    #[test]
    fn released_files_lose_their_version() {
        for (built, released) in [
            ("leasehold_V_amd64.deb", "leasehold_amd64.deb"),
            ("leasehold-V-linux-x64.tgz", "leasehold-linux-x64.tgz"),
            ("leasehold-V.jar", "leasehold.jar"),
        ] {
            assert_eq!(stable(&built.replace('V', VERSION)), released);
        }
    }

    #[test]
    fn binstall_and_the_manual_name_the_released_archive() {
        for (path, target) in [
            ("crates/leasehold-cli/Cargo.toml", "{ target }"),
            ("docs/install.md", "$(uname -m)-unknown-linux-musl"),
        ] {
            let name = stable(&super::super::archive_name(target));
            let text = fs::read_to_string(root().join(path)).unwrap();
            assert!(text.contains(&name), "{path} lacks {name}");
        }
    }
}
