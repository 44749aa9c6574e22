//! Installs the servers that tests start, from Debian, conda-forge or their source.

#[cfg(unix)]
use std::os::unix::fs::symlink;
#[cfg(windows)]
use std::os::windows::fs::symlink_file as symlink;
use std::{fmt, fs, process::Command, sync::Mutex};

use anyhow::{Context, Result, ensure};

pub(crate) use self::programs::{PREVIOUS_RELEASE, find};
use self::{
    catalog::{CURRENT_ETCD, DEEP, INTERPRETERS, JAVA, LINTERS, PACKAGING, SHORT, Server},
    programs::missing_message,
};
use crate::workspace::{is_ci, read, root, servers};

mod catalog;
#[allow(unreachable_pub)] // public in the test kit
#[path = "../../../crates/leasehold-testkit/src/servers/programs.rs"]
mod programs;

/// The servers that could not be installed. Displays the command that installs each.
#[derive(Debug, Default)]
pub(crate) struct Missing(Vec<&'static Server>);

impl Missing {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether Python or Node.js is among them.
    pub(crate) fn has_interpreter(&self) -> bool {
        INTERPRETERS.iter().any(|it| self.has(it))
    }

    /// Whether Maven or the JDK is among them.
    pub(crate) fn has_java(&self) -> bool {
        JAVA.iter().any(|it| self.has(it))
    }

    /// Whether `cargo xtask dist` needs one of them.
    pub(crate) fn prevents_packaging(&self) -> bool {
        self.has(&PACKAGING) || self.has_interpreter() || self.has_java()
    }

    /// Whether `program`, or one that is installed with it, is among them.
    pub(crate) fn has_program(&self, program: &str) -> bool {
        self.0.iter().any(|it| it.programs.contains(&program))
    }

    fn has(&self, server: &Server) -> bool {
        self.0.iter().any(|it| it.programs == server.programs)
    }

    /// An error unless every server is installed.
    pub(crate) fn deny(&self) -> Result<()> {
        ensure!(self.is_empty(), "servers or tools are missing:\n{self}");
        Ok(())
    }

    /// [`Missing::deny`] if `CI=true`, where nothing may be left out.
    pub(crate) fn deny_in_ci(&self) -> Result<()> {
        if is_ci() {
            self.deny()?;
        }
        Ok(())
    }

    /// Whether a test with this `output` stopped because it needs one of these servers.
    pub(crate) fn explains(&self, output: &str) -> bool {
        let mut programs = self.0.iter().flat_map(|server| server.programs);
        programs.any(|program| output.contains(&missing_message(program)))
    }

    #[cfg(test)]
    pub(crate) fn only(program: &str) -> Self {
        let all = [SHORT, INTERPRETERS, JAVA, LINTERS, DEEP]
            .into_iter()
            .flatten();
        Self(all.filter(|it| it.programs[0] == program).collect())
    }
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for server in &self.0 {
            let apt = server.debian.map(|it| format!("sudo apt-get install {it}"));
            let own = match (server.debian, server.conda) {
                (_, Some(_)) => Some("install micromamba, and repeat this command"),
                (None, None) => Some("cargo xtask servers install --deep, with Go on the PATH"),
                (Some(_), None) => None,
            };
            let ways = apt.as_deref().into_iter().chain(own);
            let ways: Vec<&str> = ways.collect();
            writeln!(f, "  {:<17} {}", server.programs[0], ways.join("; or "))?;
        }
        Ok(())
    }
}

/// Installs what is missing and can be installed, announcing each package first.
pub(crate) fn install(deep: bool) -> Missing {
    // Parts that run side by side would install into the same folders.
    static INSTALLING: Mutex<()> = Mutex::new(());
    let _turn = INSTALLING.lock();
    install_groups(&[SHORT, INTERPRETERS, JAVA, if deep { DEEP } else { &[] }])
}

/// Installs only Python and Node.js.
pub(crate) fn install_interpreters() -> Missing {
    install_groups(&[INTERPRETERS])
}

/// Installs what `lint` needs for the languages other than Rust.
pub(crate) fn install_linters() -> Missing {
    install_groups(&[INTERPRETERS, JAVA, LINTERS])
}

/// Installs only Maven and a JDK.
pub(crate) fn install_java() -> Missing {
    install_groups(&[JAVA])
}

fn install_groups(groups: &[&'static [Server]]) -> Missing {
    let missing = || {
        let wanted = groups.iter().copied().flatten();
        wanted.filter(|server| server.programs.iter().any(|it| find(it).is_none()))
    };
    let warn = |error: anyhow::Error| eprintln!("warning: {error:#}");
    let is_root = read(Command::new("id").arg("-u")).is_ok_and(|id| id.trim() == "0");
    let packages: Vec<&str> = missing().filter_map(|server| server.debian).collect();
    if !packages.is_empty() && is_root && find("apt-get").is_some() {
        from_debian(&packages.join(" ")).unwrap_or_else(warn);
    }
    if find("micromamba").is_some() {
        for server in missing() {
            if let Some(package) = server.conda {
                from_conda(package, server.programs).unwrap_or_else(warn);
            }
        }
    }
    if find("go").is_some() && missing().any(|it| it.programs == CURRENT_ETCD.programs) {
        build_etcd().unwrap_or_else(warn);
    }
    Missing(missing().collect())
}

fn build_etcd() -> Result<()> {
    let program = servers().join("bin").join(CURRENT_ETCD.programs[0]);
    println!("building {} with Go", program.display());
    let mut go = Command::new("go");
    go.current_dir(root().join("tests/servers/etcd"));
    read(go.args(["build", "-buildvcs=false", "-o"]).arg(program)).map(drop)
}

/// Prints where each server is.
pub(crate) fn list() -> Result<()> {
    for server in SHORT.iter().chain(INTERPRETERS).chain(JAVA).chain(DEEP) {
        let name = server.programs[0];
        match find(name) {
            Some(path) => println!("{name:<17} {}", path.canonicalize()?.display()),
            None => println!("{name:<17} missing"),
        }
    }
    Ok(())
}

fn from_debian(packages: &str) -> Result<()> {
    println!("installing system-wide with apt-get: {packages}");
    let apt = |arguments: &str| {
        let mut command = Command::new("apt-get");
        command.arg("-qq").args(arguments.split(' '));
        // In runlevel 1 Debian's `invoke-rc.d` starts no service: tests start their own servers.
        read(
            command
                .env("DEBIAN_FRONTEND", "noninteractive")
                .env("RUNLEVEL", "1"),
        )
    };
    apt("update")?;
    apt(&format!("install -y --no-install-recommends {packages}")).map(drop)
}

/// Creates an environment for `package` and links its `programs` into the folder that tests search.
fn from_conda(package: &str, programs: &[&str]) -> Result<()> {
    let (name, version) = package.split_once('=').context("no version")?;
    let prefix = servers().join(format!("{name}-{version}.env"));
    println!(
        "installing {package} from conda-forge into {}",
        prefix.display()
    );
    if prefix.exists() {
        // Left by an interrupted installation.
        fs::remove_dir_all(&prefix)?;
    }
    let mut create = Command::new("micromamba");
    create.args(["create", "--yes", "--quiet", "--override-channels"]);
    read(
        create
            .args(["--channel", "conda-forge", package, "--prefix"])
            .arg(&prefix),
    )?;
    let bin = servers().join("bin");
    fs::create_dir_all(&bin)?;
    for program in programs {
        let unversioned = program.trim_end_matches(&format!("-{version}"));
        let link = bin.join(program);
        if link.is_symlink() {
            fs::remove_file(&link)?;
        }
        symlink(prefix.canonicalize()?.join("bin").join(unversioned), link)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packaging_is_skipped_only_without_its_tools() {
        assert!(Missing::only("musl-gcc").prevents_packaging());
        assert!(Missing::only("node").prevents_packaging());
        assert!(!Missing::only("chromium").prevents_packaging());
    }

    #[test]
    fn every_missing_server_is_an_error_that_says_how_to_install_it() {
        assert!(Missing::default().deny().is_ok());
        for server in SHORT.iter().chain(INTERPRETERS).chain(JAVA).chain(DEEP) {
            let error = Missing(vec![server]).deny().expect_err("it is missing");
            assert!(error.to_string().contains(" install"), "{error}");
        }
    }
}
