//! The platforms that `dist` builds for, and their names in each ecosystem.

use anyhow::{Context, Result, bail};

/// The oldest glibc 2 that the `gnu` targets run on.
pub(super) const GLIBC_MINOR: u32 = 17;

/// The major version of the oldest macOS that the Apple targets run on.
pub(super) const MACOS: u32 = 11;

const TRIPLES: [(&str, System); 8] = [
    ("x86_64-unknown-linux-gnu", System::Glibc),
    ("aarch64-unknown-linux-gnu", System::Glibc),
    ("x86_64-unknown-linux-musl", System::Musl),
    ("aarch64-unknown-linux-musl", System::Musl),
    ("x86_64-apple-darwin", System::Macos),
    ("aarch64-apple-darwin", System::Macos),
    ("x86_64-pc-windows-gnu", System::Mingw),
    ("x86_64-pc-windows-msvc", System::Msvc),
];

/// The triple of every target.
pub(crate) fn triples() -> [&'static str; 8] {
    TRIPLES.map(|it| it.0)
}

/// The targets of a release.
pub(super) fn released() -> impl Iterator<Item = Target> {
    let targets = triples().into_iter().flat_map(Target::parse);
    targets.filter(|it| it.system != System::Mingw)
}

/// The platforms that have an npm package.
pub(crate) fn node_platforms() -> impl Iterator<Item = String> {
    released().map(Target::node_platform)
}

/// The name of an architecture in Debian packages and container images.
pub(super) fn short_arch(arch: &str) -> Result<&'static str> {
    match arch {
        "x86_64" => Ok("amd64"),
        "aarch64" => Ok("arm64"),
        other => bail!("there are no packages for {other}"),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) triple: &'static str,
    /// `x86_64` or `aarch64`.
    pub(super) arch: &'static str,
    pub(super) system: System,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum System {
    Glibc,
    Musl,
    Macos,
    Mingw,
    Msvc,
}

impl Target {
    pub(super) fn parse(name: &str) -> Result<Self> {
        let known = TRIPLES.into_iter().find(|it| it.0 == name);
        let (triple, system) = known.with_context(|| {
            let triples = triples().join("\n  ");
            format!("unknown target {name:?}; the targets are:\n  {triples}")
        })?;
        let arch = triple.split('-').next().unwrap_or_default();
        Ok(Self {
            triple,
            arch,
            system,
        })
    }

    pub(super) fn is_windows(self) -> bool {
        matches!(self.system, System::Mingw | System::Msvc)
    }

    /// The operating system that can build it, as in `std::env::consts::OS`.
    pub(super) fn built_on(self) -> &'static str {
        match self.system {
            System::Glibc | System::Musl | System::Mingw => "linux",
            System::Macos => "macos",
            System::Msvc => "windows",
        }
    }

    /// The file that cargo builds for the `cdylib` crate `name`.
    pub(super) fn library(self, name: &str) -> String {
        match self.system {
            System::Glibc | System::Musl => format!("lib{name}.so"),
            System::Macos => format!("lib{name}.dylib"),
            System::Mingw | System::Msvc => format!("{name}.dll"),
        }
    }

    /// The platform tag of the wheel.
    pub(super) fn wheel_platform(self) -> String {
        let arch = self.arch;
        match self.system {
            System::Glibc => format!("manylinux_2_{GLIBC_MINOR}_{arch}"),
            System::Musl => format!("musllinux_1_2_{arch}"),
            System::Macos => format!("macosx_{MACOS}_0_{}", arch.replace("aarch64", "arm64")),
            System::Mingw | System::Msvc => "win_amd64".into(),
        }
    }

    /// The name that `Platform.java` computes on this platform.
    pub(super) fn java_platform(self) -> String {
        let arch = self.arch;
        match self.system {
            System::Glibc => format!("linux-{arch}"),
            System::Musl => format!("linux-{arch}-musl"),
            System::Macos => format!("macos-{arch}"),
            System::Mingw | System::Msvc => format!("windows-{arch}"),
        }
    }

    /// The name that the loader in `bindings/node/lib` computes on this platform.
    pub(super) fn node_platform(self) -> String {
        let cpu = if self.arch == "x86_64" {
            "x64"
        } else {
            "arm64"
        };
        match self.system {
            System::Glibc => format!("linux-{cpu}"),
            System::Musl => format!("linux-{cpu}-musl"),
            System::Macos => format!("darwin-{cpu}"),
            System::Mingw | System::Msvc => format!("win32-{cpu}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No runner here would reveal a wrong name for these.
    #[test]
    fn musl_and_macos_have_the_names_that_pip_and_node_use() {
        for (triple, wheel, node) in [
            (
                "x86_64-unknown-linux-musl",
                "musllinux_1_2_x86_64",
                "linux-x64-musl",
            ),
            (
                "aarch64-unknown-linux-musl",
                "musllinux_1_2_aarch64",
                "linux-arm64-musl",
            ),
            ("x86_64-apple-darwin", "macosx_11_0_x86_64", "darwin-x64"),
            ("aarch64-apple-darwin", "macosx_11_0_arm64", "darwin-arm64"),
        ] {
            let target = Target::parse(triple).unwrap();
            assert_eq!(
                [target.wheel_platform(), target.node_platform()],
                [wheel, node]
            );
        }
    }

    #[test]
    fn java_tests_its_loader_with_the_names_of_the_jars() {
        let path = "bindings/jvm/leasehold/src/test/java/dev/leasehold/LoadingTest.java";
        let test = std::fs::read_to_string(crate::workspace::root().join(path)).unwrap();
        for platform in released().map(Target::java_platform) {
            assert!(test.contains(&format!(", {platform}\"")), "{platform}");
        }
    }

    #[test]
    fn the_docs_name_every_target_and_releases_have_all_but_mingw() {
        let read = |path| std::fs::read_to_string(crate::workspace::root().join(path)).unwrap();
        let (docs, release) = (read("RELEASING.md"), read(".github/workflows/release.yml"));
        for (triple, system) in TRIPLES {
            assert!(docs.contains(triple), "{triple}");
            assert_eq!(
                release.contains(triple),
                system != System::Mingw,
                "{triple}"
            );
        }
    }
}
