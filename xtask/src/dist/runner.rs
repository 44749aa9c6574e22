//! Runs a target's programs on this machine: natively, under QEMU or under Wine.

use std::{ffi::OsString, path::Path, process::Command};

use anyhow::{Context, Result};

use super::{
    prerequisites::Host,
    target::{System, Target},
    tools::{self, TESTED_GLIBC, program},
};
use crate::workspace::read;

/// Makes the command that runs a program of a package's architecture.
pub(super) type Launch<'a> = &'a dyn Fn(&Path) -> Command;

/// Mounts a `binfmt_misc` that only the new namespace sees.
const UNSHARE: [&str; 6] = [
    "unshare",
    "--user",
    "--map-root-user",
    "--mount",
    "sh",
    "-c",
];
const MOUNT: &str = "mount -t binfmt_misc binfmt_misc /proc/sys/fs/binfmt_misc";

/// Registers QEMU (`$0`) for ELF files whose `e_machine`, at offset 18, is arm64. The CLI and the
/// tests start further arm64 programs, so a plain `qemu PROGRAM` is not enough.
const REGISTER: &str =
    r#"printf %s ":arm64:M:18:\xb7\x00::$0:P" > /proc/sys/fs/binfmt_misc/register"#;

/// Under Wine, Node.js can write to a file but not to a Unix pipe.
const THROUGH_FILE: &str =
    r#"log=$(mktemp); "$@" > "$log" 2>&1; code=$?; cat "$log" >&2; rm "$log"; exit $code"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Emulator {
    Qemu,
    Wine,
}

impl Emulator {
    pub(super) fn of(target: Target, host: &Host) -> Option<Self> {
        match (host.os, host.arch, target.system, target.arch) {
            ("linux", "x86_64", System::Glibc | System::Musl, "aarch64") => Some(Self::Qemu),
            ("linux", "x86_64", System::Mingw, _) => Some(Self::Wine),
            _ => None,
        }
    }
}

pub(super) fn has_private_binfmt() -> bool {
    read(Command::new(UNSHARE[0]).args(&UNSHARE[1..]).arg(MOUNT)).is_ok()
}

/// The start of a command line.
#[derive(Clone, Default)]
struct Prefix(Vec<OsString>);

impl Prefix {
    fn with(mut self, word: impl Into<OsString>) -> Self {
        self.0.push(word.into());
        self
    }

    fn with_all(self, words: &[&str]) -> Self {
        words.iter().fold(self, Self::with)
    }

    /// An argument of `env`.
    fn with_variable(self, name: &str, path: &Path) -> Self {
        self.with(format!("{name}={}", path.display()))
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.0[0]);
        command.args(&self.0[1..]);
        command
    }
}

/// Each component is `None` if this machine cannot run it.
pub(super) struct Runner {
    pub(super) target: Target,
    pub(super) emulator: Option<Emulator>,
    cli: Option<Prefix>,
    python: Option<Prefix>,
    node: Option<Prefix>,
    java: Option<Prefix>,
}

impl Runner {
    /// Installs the emulator and the interpreters. Neither Debian nor conda-forge has any for musl.
    pub(super) fn prepare(target: Target, host: &Host) -> Result<Self> {
        let mut runner = Self {
            target,
            emulator: Emulator::of(target, host),
            cli: None,
            python: None,
            node: None,
            java: None,
        };
        match runner.emulator {
            Some(Emulator::Qemu) => runner.prepare_qemu()?,
            Some(Emulator::Wine) => runner.prepare_wine()?,
            None if target.arch == host.arch => runner.prepare_native()?,
            None => {}
        }
        Ok(runner)
    }

    pub(super) fn runs_cli(&self) -> bool {
        self.cli.is_some()
    }

    pub(super) fn cli(&self, program: &Path) -> Command {
        self.cli.clone().unwrap_or_default().with(program).command()
    }

    pub(super) fn python(&self) -> Option<Command> {
        self.python.as_ref().map(Prefix::command)
    }

    pub(super) fn node(&self) -> Option<Command> {
        self.node.as_ref().map(Prefix::command)
    }

    pub(super) fn java(&self) -> Option<Command> {
        self.java.as_ref().map(Prefix::command)
    }

    pub(super) fn status(&self) -> &'static str {
        match self.emulator {
            Some(Emulator::Qemu) => "tested under QEMU",
            Some(Emulator::Wine) => "tested under Wine",
            None => "tested",
        }
    }

    fn prepare_native(&mut self) -> Result<()> {
        self.cli = (!self.target.is_windows()).then(Prefix::default);
        if self.target.system == System::Musl {
            return Ok(());
        }
        self.node = Some(Prefix::default().with(program("node")?));
        self.java = Some(Prefix::default().with(program("java")?));
        self.python = Some(if self.target.system == System::Glibc {
            let (python, sysroot) = tools::linux_python(self.target.arch)?;
            let libraries = sysroot.join("lib64");
            let loader = Prefix::default().with(libraries.join(format!("ld-{TESTED_GLIBC}.so")));
            loader.with("--library-path").with(libraries).with(python)
        } else {
            Prefix::default().with(program("python3")?)
        });
        Ok(())
    }

    fn prepare_qemu(&mut self) -> Result<()> {
        let script = format!("{MOUNT} && {REGISTER} && exec env \"$@\"");
        let qemu = Prefix::default()
            .with_all(&UNSHARE)
            .with(script)
            .with(tools::qemu()?);
        if self.target.system == System::Musl {
            self.cli = Some(qemu);
            return Ok(());
        }
        let within = |root: &Path| qemu.clone().with_variable("QEMU_LD_PREFIX", root);
        let (python, sysroot) = tools::linux_python(self.target.arch)?;
        // The sysroot has no libgcc_s.
        let libraries = python.ancestors().nth(2).context("no folder")?.join("lib");
        self.cli = Some(within(&sysroot).with_variable("LD_LIBRARY_PATH", &libraries));
        self.python = self.cli.clone().map(|it| it.with(&python));
        let others = tools::arm_interpreters()?;
        self.node = Some(within(&sysroot).with(others.join("bin/node")));
        self.java = Some(within(&sysroot).with(others.join("lib/jvm/bin/java")));
        Ok(())
    }

    fn prepare_wine(&mut self) -> Result<()> {
        let interpreters = tools::windows_interpreters()?;
        let wine = Prefix::default()
            // The tests call conda-forge's `openssl`, which comes without a configuration file.
            .with_all(&["env", "WINEDEBUG=-all", "OPENSSL_CONF=NUL"])
            .with_variable("WINEPREFIX", &tools::wine_prefix()?)
            .with(format!("WINEPATH=Z:{}/Library/bin", interpreters.display()));
        let program = program("wine")?;
        let start = |wine: Prefix, path| Some(wine.with(&program).with(interpreters.join(path)));
        self.python = start(wine.clone(), "python.exe");
        self.java = start(wine.clone(), "Library/lib/jvm/bin/java.exe");
        self.node = start(wine.with_all(&["sh", "-c", THROUGH_FILE, "sh"]), "node.exe");
        Ok(())
    }
}
