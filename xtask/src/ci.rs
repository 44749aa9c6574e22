//! What must hold before a change is merged.

use std::{fs, process::Command, time::Instant};

use anyhow::{Context, Result, ensure};

use crate::{
    dist, licences, lint, servers, test,
    workspace::{cargo, is_ci, read, root, run as run_command},
};

/// The libraries that are published, each after those that it needs.
const LIBRARIES: [&str; 3] = ["leasehold-core", "leasehold", "leasehold-testkit"];

type Step = (&'static str, fn() -> Result<()>);

/// What `.ci/run` does.
const SHORT_TIER: [Step; 3] = [
    ("lint", lint::run),
    ("cargo test", default_tests),
    ("cargo xtask test", || test::run(&[])),
];

const CHECKS: [Step; 6] = [
    ("features", features),
    ("rustdoc", rustdoc),
    ("platforms", platforms),
    ("dependencies", dependencies),
    ("notices", || licences::write_notices(true)),
    ("packages", packages),
];

/// The subcommands of Cargo that the steps run, and the command that installs each.
const TOOLS: [(&str, &str); 4] = [
    ("fmt", "rustup component add rustfmt"),
    ("clippy", "rustup component add clippy"),
    ("deny", "cargo install --locked cargo-deny"),
    ("about", "cargo install --locked cargo-about --features cli"),
];

/// Stops at the first step that fails, and prints how long each step has taken.
pub(crate) fn run(with_short_tier: bool) -> Result<()> {
    require(&TOOLS, is_installed)?;
    read(Command::new("rustup").arg("--version")).context("install Rust with rustup")?;
    // Zig comes from PyPI. A failure to install Python shows in the next line.
    servers::install_interpreters();
    dist::zigbuild()?;

    let short_tier = SHORT_TIER.iter().filter(|_| with_short_tier);
    let (mut summary, start) = (String::new(), Instant::now());
    let outcome = short_tier.chain(&CHECKS).try_for_each(|(name, step)| {
        let begun = Instant::now();
        let outcome = step().with_context(|| format!("the step `{name}` has failed"));
        summary += &format!("{:>4} s  {name}\n", begun.elapsed().as_secs());
        outcome
    });
    println!("\n{summary}{:>4} s  altogether", start.elapsed().as_secs());
    outcome
}

/// An error that names every missing one of `tools`.
fn require(tools: &[(&str, &str)], is_installed: impl Fn(&str) -> bool) -> Result<()> {
    let missing = tools.iter().filter(|it| !is_installed(it.0));
    let commands = Vec::from_iter(missing.map(|it| it.1));
    ensure!(
        commands.is_empty(),
        "some tools are missing. These commands install them:\n  {}",
        commands.join("\n  ")
    );
    Ok(())
}

fn is_installed(subcommand: &str) -> bool {
    read(cargo().args([subcommand, "--version"])).is_ok()
}

/// The crates as a fresh clone builds them; all other tests see them with every store.
fn default_tests() -> Result<()> {
    run_command(cargo().arg("test").env("LEASEHOLD_NO_SERVERS", "1"))
}

fn rustdoc() -> Result<()> {
    let mut command = cargo();
    command.args(["doc", "--workspace", "--no-deps", "--all-features"]);
    run_command(command.env("RUSTDOCFLAGS", "-D warnings"))
}

/// Lints the code for other systems. Zig compiles the C parts of dependencies; nothing is linked.
fn platforms() -> Result<()> {
    const EVERYTHING: &str = "--workspace --all-features --all-targets";
    let offered = read(Command::new("rustup").args(["target", "list"]))?;
    for (target, what) in [
        ("aarch64-apple-darwin", EVERYTHING),
        ("x86_64-apple-darwin", EVERYTHING),
        (
            "x86_64-pc-windows-gnu",
            "--package leasehold --all-features",
        ),
        ("aarch64-linux-android", "--package leasehold"),
        ("x86_64-unknown-freebsd", "--package leasehold"),
    ] {
        // A mirror of rustup's downloads may have only some targets.
        if !is_ci() && !offered.split_whitespace().any(|it| it == target) {
            println!("skipped: the lint for {target}, which `rustup target list` does not offer");
            continue;
        }
        run_command(Command::new("rustup").args(["target", "add", target]))?;
        let mut lint = match what.contains("--all-features") {
            true => dist::zigbuild()?,
            false => cargo(),
        };
        lint.current_dir(root())
            .args(["clippy", "--target", target]);
        run_command(lint.args(what.split(' ')).args(["--", "-D", "warnings"]))?;
    }
    Ok(())
}

/// The licences and the sources of all dependencies are those that deny.toml allows.
fn dependencies() -> Result<()> {
    run_command(cargo().args(["deny", "check", "licenses", "bans", "sources"]))
}

/// What is published builds from its packages, where nothing else of the workspace is.
fn packages() -> Result<()> {
    let mut package = cargo();
    package.args(["package", "--allow-dirty"]);
    for name in LIBRARIES.iter().chain(&["leasehold-cli"]) {
        package.args(["--package", name]);
    }
    run_command(&mut package)
}

/// The library builds with no feature and with each one alone, and the CLI with its default ones.
fn features() -> Result<()> {
    let manifest = fs::read_to_string(root().join("crates/leasehold/Cargo.toml"))?;
    for feature in std::iter::once("").chain(names(&manifest)) {
        let alone = [
            "clippy",
            "--package",
            "leasehold",
            "--no-default-features",
            "--features",
        ];
        run_command(cargo().args(alone).args([feature, "--", "-D", "warnings"]))?;
    }
    run_command(cargo().args(["clippy", "--package=leasehold-cli", "--", "-D", "warnings"]))
}

/// The features that a manifest declares, but for the default.
fn names(manifest: &str) -> impl Iterator<Item = &str> {
    let lines = manifest
        .lines()
        .skip_while(|line| *line != "[features]")
        .skip(1);
    let section = lines.take_while(|line| !line.starts_with('['));
    let declared = section.filter(|line| !line.starts_with('#'));
    let names = declared
        .filter_map(|line| line.split_once(" = "))
        .map(|(name, _)| name.trim());
    names.filter(|name| *name != "default")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_workflows_are_pinned_to_the_oldest_supported_rust() {
        let version = format!("{}.0", env!("CARGO_PKG_RUST_VERSION"));
        for name in ["ci", "nightly", "release"] {
            let path = root().join(format!(".github/workflows/{name}.yml"));
            let text = fs::read_to_string(path).unwrap();
            assert!(
                text.contains(&format!("\n  RUSTUP_TOOLCHAIN: {version}\n")),
                "{name}"
            );
            let mut images = text.lines().filter(|it| it.contains("image: rust:"));
            assert!(images.all(|it| it.contains(&version)), "{name}");
            assert!(!text.contains("-latest"), "{name}");
        }
    }

    #[test]
    fn all_missing_tools_are_named_at_once() {
        assert!(require(&TOOLS, |_| true).is_ok());
        let error = require(&TOOLS, |it| it == "fmt" || it == "clippy").unwrap_err();
        let error = error.to_string();
        for tool in ["cargo-deny", "cargo-about"] {
            assert!(error.contains(tool), "{error}");
        }
        assert!(!error.contains("rustup"), "{error}");
        assert!(!is_installed("no-such-subcommand"));
    }

    #[test]
    fn features_are_read_from_the_manifest() {
        let manifest = "[package]\nname = \"a\"\n\n[features]\ndefault = [\"b\"]\n## Words = two.\n\
                        b = []\nc = [\"b\"]\n\n[dependencies]\nd = \"1\"\n";
        assert_eq!(names(manifest).collect::<Vec<_>>(), ["b", "c"]);
    }
}
