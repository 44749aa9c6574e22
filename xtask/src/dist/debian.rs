//! The Debian package.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};

use super::{runner::Launch, target::short_arch};
use crate::{
    bindings::emptied,
    licences, origin, servers,
    workspace::{read, root, run as run_command},
};

/// Writes the package of a static `program` to `dist`, then unpacks it there and runs it.
pub(super) fn make(dist: &Path, program: &Path, arch: &str, launch: Launch<'_>) -> Result<PathBuf> {
    let package = package(dist, program, arch, launch)?;
    check_package(dist, &package, launch)?;
    lint(&package)?;
    Ok(package)
}

/// The package: the program, its completions and manual pages, and units for systemd.
fn package(dist: &Path, program: &Path, arch: &str, launch: Launch<'_>) -> Result<PathBuf> {
    let tree = emptied(dist.join("package"))?;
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
    let maintainer = origin::maintainer()?;
    let control = signed(&control, &maintainer, origin::repository().as_deref());
    put("DEBIAN/control", control.as_bytes())?;
    put("DEBIAN/conffiles", b"/etc/default/leasehold\n")?;
    put("etc/default/leasehold", &own("packaging/default")?)?;
    let rules = own("packaging/leasehold.rules.yml")?;
    put("usr/share/leasehold/leasehold.rules.yml", &rules)?;
    put("usr/bin/leasehold", &fs::read(program)?)?;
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
    let docs = "usr/share/doc/leasehold";
    put(&format!("{docs}/copyright"), &own("packaging/copyright")?)?;
    for name in ["LICENSE-MIT", licences::FILES[2]] {
        put(&format!("{docs}/{name}"), &own(name)?)?;
    }
    put(&format!("{docs}/NEWS.md"), &own("CHANGELOG.md")?)?;
    put(&format!("{docs}/upgrading.md"), &own("docs/upgrading.md")?)?;
    put(
        &format!("{docs}/changelog"),
        changelog(&maintainer)?.as_bytes(),
    )?;
    let overrides = own("packaging/lintian-overrides")?;
    put("usr/share/lintian/overrides/leasehold", &overrides)?;
    // The modes must not depend on the umask. Only systemd reads the store's URL and password.
    let finish = format!(
        "gzip -9n usr/share/man/man1/* {docs}/*.md {docs}/changelog && chmod -R u=rwX,go=rX . && \
         chmod 755 usr/bin/leasehold && chmod 600 etc/default/leasehold && \
         find usr -type f -exec md5sum {{}} + > DEBIAN/md5sums && chmod 644 DEBIAN/md5sums"
    );
    read(Command::new("sh").current_dir(&tree).args(["-c", &finish]))?;
    let package = dist.join(format!("leasehold_{version}_{architecture}.deb"));
    let mut make = Command::new("dpkg-deb");
    make.args(["--root-owner-group", "-Zxz", "--build"]);
    run_command(make.arg(&tree).arg(&package))?;
    fs::remove_dir_all(tree)?;
    Ok(package)
}

/// The file `control` with this maintainer and home page.
fn signed(control: &str, maintainer: &str, homepage: Option<&str>) -> String {
    let lines = control.lines().map(|it| match it.split_once(": ") {
        Some(("Maintainer", _)) => format!("Maintainer: {maintainer}\n"),
        _ => format!("{it}\n"),
    });
    let homepage = homepage.map(|url| format!("Homepage: {url}\n"));
    lines.chain(homepage).collect()
}

/// Debian's own format, with one entry for this version.
fn changelog(maintainer: &str) -> Result<String> {
    let date = read(Command::new("date").args(["--utc", "--rfc-email"]))?;
    Ok(format!(
        "leasehold ({}) stable; urgency=medium\n\n  * See NEWS.md for the changes.\n\n -- {maintainer}  {date}",
        env!("CARGO_PKG_VERSION")
    ))
}

/// Fails on lintian's errors, if it is installed. The placeholder address is refused at the release.
fn lint(package: &Path) -> Result<()> {
    let Some(lintian) = servers::find("lintian") else {
        println!("skipped: lintian, which is not installed");
        return Ok(());
    };
    let placeholder = "--suppress-tags=bogus-mail-host,bogus-mail-host-in-debian-changelog";
    run_command(
        Command::new(lintian)
            .args(["--allow-root", placeholder])
            .arg(package),
    )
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
        pages.join("leasehold-run.1.gz").exists(),
        "there is no page about run"
    );
    let docs = installed.join("usr/share/doc/leasehold");
    ensure!(
        fs::read_to_string(docs.join(licences::FILES[2]))?.contains("tokio"),
        "there are no third-party notices"
    );
    let listing = read(Command::new("dpkg-deb").arg("--contents").arg(package))?;
    let is_private = |it: &str| it.starts_with("-rw-------") && it.ends_with("default/leasehold");
    ensure!(
        listing.lines().any(is_private),
        "everybody can read the file with the store's URL"
    );
    fs::remove_dir_all(installed)?;
    Ok(())
}
