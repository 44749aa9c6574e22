//! Installs compilers, emulators and foreign interpreters into `target/cross`, each once.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};

use super::target::GLIBC_MINOR;
use crate::{
    bindings::create_environment,
    servers::find,
    workspace::{read, root, run, tool},
};

/// The glibc that wheels are tested on. conda-forge's Python does not start on every older one.
pub(super) const TESTED_GLIBC: &str = "2.28";

pub(super) fn folder(name: &str) -> PathBuf {
    root().join("target/cross").join(name)
}

/// The path of a GCC and binutils for the oldest supported glibc, without the final `-gcc` or `-ar`.
///
/// Zig can target an old glibc too, but a library that it links crashes when `pthread_exit` unwinds
/// through it, which is how CPython ends daemon threads.
pub(super) fn gcc(arch: &str) -> Result<String> {
    let (platform, triple) = (conda_platform(arch), format!("{arch}-conda-linux-gnu"));
    let packages = format!("gcc_impl_{platform}>=15 sysroot_{platform}=2.{GLIBC_MINOR}");
    let prefix = install(&format!("gcc-{arch}"), &packages, |prefix| {
        conda(prefix, None, &packages)?;
        // This file would add the compiler's folder to the library search path of all it links.
        let mut gcc = Command::new(prefix.join(format!("bin/{triple}-gcc")));
        Ok(fs::remove_file(
            read(gcc.arg("-print-file-name=specs"))?.trim(),
        )?)
    })?;
    Ok(format!("{}/bin/{triple}", prefix.display()))
}

/// `cargo-zigbuild`, from a Python environment that also has Zig.
pub(crate) fn zigbuild() -> Result<Command> {
    const PACKAGES: &str = "cargo-zigbuild==0.25.1 ziglang==0.17.1";
    let prefix = install("zig", PACKAGES, |prefix| {
        create_environment(prefix)?;
        let mut pip = Command::new(prefix.join("bin/pip"));
        run(pip.args(["install", "-q"]).args(PACKAGES.split(' ')))
    })?;
    let mut command = tool(prefix.join("bin/cargo-zigbuild"));
    command.env("CARGO_ZIGBUILD_PYTHON_PATH", prefix.join("bin/python"));
    Ok(command)
}

/// QEMU for arm64 programs. Debian 12's version 7.2 cannot run `leasehold run`.
pub(super) fn qemu() -> Result<PathBuf> {
    const PACKAGES: &str = "qemu-execve-aarch64=10";
    let prefix = install("qemu", PACKAGES, |it| conda(it, None, PACKAGES))?;
    Ok(prefix.join("bin/qemu-execve-aarch64"))
}

/// Python for Linux, and the root folder of the glibc to run it on.
pub(super) fn linux_python(arch: &str) -> Result<(PathBuf, PathBuf)> {
    let platform = conda_platform(arch);
    let packages = format!("python=3.15 sysroot_{platform}={TESTED_GLIBC}");
    let create = |it: &Path| conda(it, Some(platform), &packages);
    let prefix = install(&format!("python-{arch}"), &packages, create)?;
    let sysroot = prefix.join(format!("{arch}-conda-linux-gnu/sysroot"));
    Ok((prefix.join("bin/python3.15"), sysroot))
}

/// The folder of Node.js and Java for arm64.
pub(super) fn arm_interpreters() -> Result<PathBuf> {
    const PACKAGES: &str = "nodejs=26 openjdk=25";
    install("aarch64", PACKAGES, |it| {
        conda(it, Some("linux-aarch64"), PACKAGES)
    })
}

/// The folder of `python.exe` and `node.exe`, with a JDK in `Library/lib/jvm`.
pub(super) fn windows_interpreters() -> Result<PathBuf> {
    const PACKAGES: &str = "python=3.15 nodejs=26 openjdk=25";
    install("windows", PACKAGES, |it| {
        conda(it, Some("win-64"), PACKAGES)
    })
}

/// The folder of an empty `libnode.dll`. With MinGW, napi-rs insists on linking to one, although
/// the addon imports nothing from it and finds Node-API at run time.
pub(super) fn empty_libnode() -> Result<PathBuf> {
    install("libnode", "an empty libnode.dll", |prefix| {
        fs::create_dir(prefix)?;
        let mut gcc = Command::new(program("x86_64-w64-mingw32-gcc")?);
        gcc.args(["-shared", "-xc", "/dev/null", "-o"]);
        run(gcc.arg(prefix.join("libnode.dll")))
    })
}

/// A Wine prefix that presents itself as Windows 10.
pub(super) fn wine_prefix() -> Result<PathBuf> {
    install("wine", "win10", |prefix| {
        let mut wine = Command::new(program("wine")?);
        wine.env("WINEPREFIX", prefix).env("WINEDEBUG", "-all");
        // The empty overrides suppress the dialogs that offer to download Mono and Gecko.
        wine.env("WINEDLLOVERRIDES", "mscoree,mshtml=");
        read(wine.args(["winecfg", "-v", "win10"]))?;
        let library = prefix.join("drive_c/windows/system32/bcryptprimitives.dll");
        if !library.exists() {
            let mut gcc = Command::new(program("x86_64-w64-mingw32-gcc")?);
            gcc.arg(root().join("packaging/wine/bcryptprimitives.c"));
            run(gcc.args(["-shared", "-lbcrypt", "-o"]).arg(library))?;
        }
        Ok(())
    })
}

pub(super) fn program(name: &str) -> Result<PathBuf> {
    find(name).with_context(|| format!("{name} is not installed"))
}

/// Calls `create` with a new folder, unless an earlier call has finished with the same `contents`.
fn install(
    name: &str,
    contents: &str,
    create: impl FnOnce(&Path) -> Result<()>,
) -> Result<PathBuf> {
    let (prefix, receipt) = (folder(name), folder(&format!("{name}.installed")));
    if prefix.exists() && fs::read_to_string(&receipt).is_ok_and(|it| it == contents) {
        return Ok(prefix);
    }
    println!("installing {contents} into {}", prefix.display());
    fs::create_dir_all(folder(""))?;
    fs::write(&receipt, "")?;
    if prefix.exists() {
        fs::remove_dir_all(&prefix)?;
    }
    create(&prefix).with_context(|| format!("cannot install {contents}"))?;
    fs::write(receipt, contents)?;
    Ok(prefix)
}

fn conda(prefix: &Path, platform: Option<&str>, packages: &str) -> Result<()> {
    let mut create = Command::new(program("micromamba")?);
    create.args(["create", "--yes", "--override-channels"]);
    create
        .args(["--channel", "conda-forge", "--prefix"])
        .arg(prefix);
    create.args(platform.map(|it| format!("--platform={it}")));
    read(create.args(packages.split(' '))).map(drop)
}

fn conda_platform(arch: &str) -> &'static str {
    if arch == "x86_64" {
        "linux-64"
    } else {
        "linux-aarch64"
    }
}
