//! Names everything that `dist` needs and does not install, before it builds anything.

use std::{
    collections::BTreeSet,
    env::consts::{ARCH, OS},
};

use anyhow::{Result, ensure};

use super::{
    Part,
    runner::{self, Emulator},
    target::{System, Target},
};
use crate::{bindings::Language, servers::find};

/// A program, and how to get it.
type Tool = (&'static str, &'static str);

const RUSTUP: Tool = ("rustup", "install Rust with rustup");
const PYTHON: Tool = ("python3", "install Python 3.15 or later");
const NODE: Tool = ("node", "install Node.js 26 or later");
const NPM: Tool = ("npm", NODE.1);
const JDK: Tool = ("javac", "install a JDK 25 or later");
const MAVEN: Tool = ("mvn", "install Maven 3.10 or later");
const DPKG: Tool = ("dpkg-deb", "sudo apt-get install dpkg");
const MICROMAMBA: Tool = ("micromamba", "install it from conda-forge");
const MINGW: Tool = (
    "x86_64-w64-mingw32-gcc",
    "sudo apt-get install gcc-mingw-w64-x86-64-win32",
);
const MUSL_GCC: Tool = ("musl-gcc", "sudo apt-get install musl-tools");
const READELF: Tool = ("readelf", "sudo apt-get install binutils");
const REDIS: Tool = (
    "redis-server",
    "run `cargo xtask servers install`, or pass --url",
);
const WINE: Tool = ("wine", "sudo apt-get install wine wine64");

/// The machine that `dist` runs on.
pub(super) struct Host {
    pub(super) os: &'static str,
    pub(super) arch: &'static str,
}

impl Host {
    pub(super) const fn detect() -> Self {
        Self { os: OS, arch: ARCH }
    }
}

/// An error that lists all that is missing for `targets`, or for `parts` on this machine.
pub(super) fn check(parts: &[Part], targets: &[Target], needs_redis: bool) -> Result<()> {
    let host = Host::detect();
    let mut problems = problems(parts, targets, needs_redis, &host, |it| find(it).is_some());
    let needs_qemu = |&it| Emulator::of(it, &host) == Some(Emulator::Qemu);
    if targets.iter().any(needs_qemu) && !runner::has_private_binfmt() {
        problems.push(
            "QEMU needs `unshare`, user namespaces and Linux 6.7: enable them, or build on Arm"
                .into(),
        );
    }
    let list = problems.join("\n  ");
    ensure!(problems.is_empty(), "dist cannot start:\n  {list}");
    Ok(())
}

fn problems(
    parts: &[Part],
    targets: &[Target],
    needs_redis: bool,
    host: &Host,
    is_installed: impl Fn(&str) -> bool,
) -> Vec<String> {
    let (mut problems, mut tools) = (Vec::new(), BTreeSet::new());
    tools.extend(needs_redis.then_some(REDIS));
    if !targets.is_empty() {
        tools.extend([RUSTUP, PYTHON, NODE, NPM, JDK, MAVEN]);
    } else if host.os == "linux" {
        tools.extend(parts.iter().flat_map(|part| match part {
            Part::Cli => &[RUSTUP, MUSL_GCC, DPKG, READELF][..],
            Part::Package(Language::Python) => &[PYTHON, READELF],
            Part::Package(Language::Node) => &[NODE, NPM],
            Part::Java => &[JDK, MAVEN],
        }));
    } else {
        problems.push(format!("on {}, pass --target", host.os));
    }
    for &target in targets {
        let (triple, os) = (target.triple, target.built_on());
        if os != host.os {
            problems.push(format!("{triple} can be built only on {os}"));
            continue;
        }
        let emulator = Emulator::of(target, host);
        match target.system {
            System::Glibc => tools.extend([MICROMAMBA, READELF]),
            System::Musl => tools.extend([DPKG, READELF]),
            System::Mingw => tools.extend([MINGW]),
            System::Macos | System::Msvc => {}
        }
        match emulator {
            Some(Emulator::Wine) => tools.extend([MICROMAMBA, WINE]),
            Some(Emulator::Qemu) => tools.extend([MICROMAMBA]),
            None => {}
        }
    }
    let missing = tools.into_iter().filter(|tool| !is_installed(tool.0));
    problems.extend(missing.map(|(program, how)| format!("{program} is missing: {how}")));
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first word of each problem on a Debian machine that has only Rust and the languages.
    fn missing(arch: &'static str, triples: &[&str]) -> Vec<String> {
        let targets: Vec<_> = triples
            .iter()
            .map(|it| Target::parse(it).unwrap())
            .collect();
        let is_installed = |program: &str| {
            [RUSTUP, PYTHON, NODE, NPM, JDK, MAVEN]
                .iter()
                .any(|it| it.0 == program)
        };
        let problems = problems(
            &crate::dist::PARTS.map(|it| it.1),
            &targets,
            !targets.is_empty(),
            &Host { os: "linux", arch },
            is_installed,
        );
        problems
            .iter()
            .map(|it| it.split(' ').next().unwrap().into())
            .collect()
    }

    #[test]
    fn all_problems_are_named_at_once() {
        assert_eq!(missing("x86_64", &[]), ["dpkg-deb", "musl-gcc", "readelf"]);
        let targets = [
            "aarch64-unknown-linux-gnu",
            "x86_64-pc-windows-gnu",
            "aarch64-apple-darwin",
        ];
        let expected = [
            "aarch64-apple-darwin",
            "micromamba",
            "readelf",
            "redis-server",
            "wine",
            "x86_64-w64-mingw32-gcc",
        ];
        assert_eq!(missing("x86_64", &targets), expected);
    }

    #[test]
    fn a_package_needs_only_its_own_tools() {
        let (os, arch) = ("linux", "x86_64");
        let host = Host { os, arch };
        for (language, tools) in [
            (Language::Python, ["python3", "readelf"]),
            (Language::Node, ["node", "npm"]),
        ] {
            let parts = [Part::Package(language)];
            let problems = problems(&parts, &[], false, &host, |it| tools.contains(&it));
            assert_eq!(problems, [""; 0]);
        }
    }

    #[test]
    fn an_arm_machine_needs_no_emulator() {
        let targets = ["aarch64-unknown-linux-musl", "x86_64-pc-windows-gnu"];
        let expected = [
            "dpkg-deb",
            "readelf",
            "redis-server",
            "x86_64-w64-mingw32-gcc",
        ];
        assert_eq!(missing("aarch64", &targets), expected);
    }
}
