//! The Debian package.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};

use super::target::short_arch;
use crate::{
    licences,
    workspace::{read, repository, root, run as run_command},
};

/// Makes the command that runs a program of the package's architecture.
type Launch<'a> = &'a dyn Fn(&Path) -> Command;

/// Writes the package of a static `program` to `dist`, then unpacks it there and runs it.
pub(super) fn make(dist: &Path, program: &Path, arch: &str, launch: Launch<'_>) -> Result<PathBuf> {
    let package = package(dist, program, arch, launch)?;
    check_package(dist, &package, launch)?;
    Ok(package)
}

/// The package: the program, its completions and manual pages, and units for systemd.
fn package(dist: &Path, program: &Path, arch: &str, launch: Launch<'_>) -> Result<PathBuf> {
    let tree = dist.join("package");
    let put = |path: &str, content: &[u8]| -> Result<()> {
        let path = tree.join(path);
        fs::create_dir_all(path.parent().context("a folder")?)?;
        Ok(fs::write(path, content)?)
    };
    let own = |name: &str| fs::read(root().join(name)).with_context(|| name.to_owned());
    let architecture = short_arch(arch)?;
    let version = env!("CARGO_PKG_VERSION");
    let control = String::from_utf8(own("packaging/control")?)?;
    let control = control
        .replace("VERSION", version)
        .replace("ARCHITECTURE", architecture);
    let homepage = repository().map(|url| format!("Homepage: {url}\n"));
    put(
        "DEBIAN/control",
        (control + &homepage.unwrap_or_default()).as_bytes(),
    )?;
    put("DEBIAN/conffiles", b"/etc/default/leasehold\n")?;
    put("etc/default/leasehold", &own("packaging/default")?)?;
    let rules = own("packaging/leasehold.rules.yml")?;
    put("usr/share/leasehold/leasehold.rules.yml", &rules)?;
    put("usr/bin/leasehold", &fs::read(program)?)?;
    run_command(
        Command::new("chmod")
            .arg("755")
            .arg(tree.join("usr/bin/leasehold")),
    )?;
    for unit in [
        "leasehold@.service",
        "leasehold@.timer",
        "leasehold-crontab@.service",
    ] {
        let content = own(&format!("packaging/{unit}"))?;
        put(&format!("usr/lib/systemd/system/{unit}"), &content)?;
    }
    for (shell, path) in [
        ("bash", "bash-completion/completions/leasehold"),
        ("fish", "fish/vendor_completions.d/leasehold.fish"),
        ("zsh", "zsh/vendor-completions/_leasehold"),
    ] {
        let completions = read(launch(program).args(["completions", shell]))?;
        put(&format!("usr/share/{path}"), completions.as_bytes())?;
    }
    let pages = tree.join("usr/share/man/man1");
    fs::create_dir_all(&pages)?;
    run_command(launch(program).arg("man").arg(&pages))?;
    let texts: Vec<_> = licences::FILES
        .map(own)
        .into_iter()
        .collect::<Result<_>>()?;
    put("usr/share/doc/leasehold/copyright", &texts.join(&b'\n'))?;
    put("usr/share/doc/leasehold/changelog", &own("CHANGELOG.md")?)?;
    let package = dist.join(format!("leasehold_{version}_{architecture}.deb"));
    let mut make = Command::new("dpkg-deb");
    make.args(["--root-owner-group", "-Zxz", "--build"]);
    run_command(make.arg(&tree).arg(&package))?;
    fs::remove_dir_all(tree)?;
    Ok(package)
}

/// Unpacks the package and runs what is in it.
fn check_package(dist: &Path, package: &Path, launch: Launch<'_>) -> Result<()> {
    let installed = dist.join("installed");
    run_command(
        Command::new("dpkg-deb")
            .arg("--extract")
            .arg(package)
            .arg(&installed),
    )?;
    let mut first = launch(&installed.join("usr/bin/leasehold"));
    first
        .env_remove("LEASEHOLD_URL")
        .env_remove("HOME")
        .env("XDG_STATE_HOME", &installed);
    let said = read(first.args(["run", "demo", "--", "sh", "-c", "echo $LEASEHOLD_NAME"]))?;
    ensure!(said == "demo\n", "the installed program says {said:?}");
    let pages = installed.join("usr/share/man/man1");
    ensure!(
        pages.join("leasehold-run.1").exists(),
        "there is no page about run"
    );
    let copyright = fs::read_to_string(installed.join("usr/share/doc/leasehold/copyright"))?;
    ensure!(
        copyright.contains("tokio"),
        "there are no third-party notices"
    );
    fs::remove_dir_all(installed)?;
    Ok(())
}
