//! What installs without Rust: a static binary, a Debian package, a wheel and an npm tarball.

use std::{env::consts::ARCH, fs, os::unix::fs::PermissionsExt, path::Path, process::Command};

use anyhow::{Context, Result, bail, ensure};

use crate::{
    bindings,
    workspace::{cargo, read, root, run as run_command},
};

/// The program's largest size.
const MOST: u64 = 20_000_000;

/// Makes all in `target/packages` and tries them. The package is installed below its own folder.
pub(crate) fn run() -> Result<()> {
    let dist = root().join("target/packages");
    if dist.exists() {
        fs::remove_dir_all(&dist)?;
    }
    fs::create_dir_all(&dist)?;
    let program = dist.join("leasehold");
    fs::copy(build()?, &program)?;
    check_program(&program)?;
    let package = package(&dist, &program)?;
    check_package(&dist, &package)?;
    println!("{}\n{}", program.display(), package.display());
    bindings::prepare(true, false)?;
    bindings::pack(&program)
}

fn build() -> Result<std::path::PathBuf> {
    let target = format!("{ARCH}-unknown-linux-musl");
    let help = "rustup target add, and apt-get install musl-tools dpkg";
    for tool in ["musl-gcc", "dpkg-deb"] {
        let there = Command::new(tool).arg("--version").output();
        ensure!(there.is_ok(), "there is no {tool}: {help}");
    }
    run_command(Command::new("rustup").args(["target", "add", &target]))?;
    let mut build = cargo();
    build.args(["build", "--profile", "dist", "--package", "leasehold-cli"]);
    run_command(build.args(["--all-features", "--target", &target]))?;
    Ok(root().join(format!("target/{target}/dist/leasehold")))
}

fn check_program(program: &Path) -> Result<()> {
    let size = fs::metadata(program)?.len();
    ensure!(
        size <= MOST,
        "the program has {size} bytes, more than {MOST}"
    );
    let needs = read(Command::new("readelf").arg("--dynamic").arg(program))?;
    ensure!(!needs.contains("(NEEDED)"), "it needs libraries:\n{needs}");
    Ok(())
}

/// The package: the program, its completions and manual pages, and units for systemd.
fn package(dist: &Path, program: &Path) -> Result<std::path::PathBuf> {
    let tree = dist.join("package");
    let put = |path: &str, content: &[u8]| -> Result<()> {
        let path = tree.join(path);
        fs::create_dir_all(path.parent().context("a folder")?)?;
        Ok(fs::write(path, content)?)
    };
    let own = |name: &str| fs::read(root().join(name)).with_context(|| name.to_owned());
    let architecture = match ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => bail!("Debian's name for {other} is not known here"),
    };
    let version = env!("CARGO_PKG_VERSION");
    let control = String::from_utf8(own("packaging/control")?)?;
    let control = control
        .replace("VERSION", version)
        .replace("ARCHITECTURE", architecture);
    put("DEBIAN/control", control.as_bytes())?;
    put("DEBIAN/conffiles", b"/etc/default/leasehold\n")?;
    put("etc/default/leasehold", &own("packaging/default")?)?;
    put("usr/bin/leasehold", &fs::read(program)?)?;
    let executable = fs::Permissions::from_mode(0o755);
    fs::set_permissions(tree.join("usr/bin/leasehold"), executable)?;
    for unit in ["leasehold@.service", "leasehold@.timer"] {
        let content = own(&format!("packaging/{unit}"))?;
        put(&format!("usr/lib/systemd/system/{unit}"), &content)?;
    }
    for (shell, path) in [
        ("bash", "bash-completion/completions/leasehold"),
        ("fish", "fish/vendor_completions.d/leasehold.fish"),
        ("zsh", "zsh/vendor-completions/_leasehold"),
    ] {
        let completions = read(Command::new(program).args(["completions", shell]))?;
        put(&format!("usr/share/{path}"), completions.as_bytes())?;
    }
    let pages = tree.join("usr/share/man/man1");
    fs::create_dir_all(&pages)?;
    run_command(Command::new(program).arg("man").arg(&pages))?;
    let licences = [own("LICENSE-MIT")?, own("LICENSE-APACHE")?].join(&b'\n');
    put("usr/share/doc/leasehold/copyright", &licences)?;
    put("usr/share/doc/leasehold/changelog", &own("CHANGELOG.md")?)?;
    let package = dist.join(format!("leasehold_{version}_{architecture}.deb"));
    let mut make = Command::new("dpkg-deb");
    make.args(["--root-owner-group", "-Zxz", "--build"]);
    run_command(make.arg(&tree).arg(&package))?;
    fs::remove_dir_all(tree)?;
    Ok(package)
}

/// Unpacks the package and runs what is in it.
fn check_package(dist: &Path, package: &Path) -> Result<()> {
    let installed = dist.join("installed");
    run_command(
        Command::new("dpkg-deb")
            .arg("--extract")
            .arg(package)
            .arg(&installed),
    )?;
    let mut first = Command::new(installed.join("usr/bin/leasehold"));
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
    fs::remove_dir_all(installed)?;
    Ok(())
}
