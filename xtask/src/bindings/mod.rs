//! Builds and checks the Python and Node.js packages in place. Their tests are run by
//! `bindings/common/tests`.

use std::{
    env::{
        self,
        consts::{DLL_PREFIX, DLL_SUFFIX, EXE_SUFFIX},
    },
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};

pub(crate) use self::{
    npm::pack_for_registry,
    pack::{Contents, copy, copy_files, glibc_minor_version, pack, remove_files, try_package},
    pypi::{pack_for_pypi, pypi_name},
};
use crate::{
    servers,
    workspace::{cargo, cargo_target, read, root, run},
};

mod description;
mod npm;
mod pack;
mod pypi;
mod wheel;

/// The folder of a virtual environment's programs.
const SCRIPTS: &str = if EXE_SUFFIX.is_empty() {
    "bin"
} else {
    "Scripts"
};

/// A package with a native module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Language {
    Python,
    Node,
}

impl Language {
    pub(crate) const fn package(self) -> &'static str {
        match self {
            Self::Python => "leasehold-python",
            Self::Node => "leasehold-node",
        }
    }

    /// The file that Cargo builds with `profile`.
    fn module(self, profile: &str) -> PathBuf {
        shared_library(self.package(), profile)
    }

    /// Installs the pinned tools into `target/python` or `bindings/node/node_modules`.
    pub(crate) fn install_tools(self) -> Result<()> {
        match self {
            Self::Python => pip_install("requirements-dev.txt"),
            Self::Node => npm_install(&root().join("bindings/node")),
        }
    }
}

/// The shared library that Cargo builds of `package` for this machine with `profile`.
pub(crate) fn shared_library(package: &str, profile: &str) -> PathBuf {
    let name = package.replace('-', "_");
    cargo_target().join(format!("{profile}/{DLL_PREFIX}{name}{DLL_SUFFIX}"))
}

/// Builds every native module and the CLI without optimisation.
pub(crate) fn build_debug() -> Result<()> {
    // Selecting a test gives the features of `cargo test`, so nothing is compiled twice.
    let build = "build --workspace --all-features --lib --bin leasehold --test packages";
    run(cargo().args(build.split(' ')))
}

/// Makes both packages importable from their folders, with debug or optimized native modules.
/// `deep` also installs the drivers and frameworks that the recipes need.
pub(crate) fn prepare(optimized: bool, deep: bool) -> Result<()> {
    install_tools(deep)?;
    if optimized {
        // What pip and npm build, so that the published figures hold for them.
        let build = "build --profile source -p leasehold-python -p leasehold-node";
        run(cargo().args(build.split(' ')))?;
    } else {
        build_debug()?;
    }
    let profile = if optimized { "source" } else { "debug" };
    emptied(root().join("bindings/node/dist"))?;
    run(node("npm")?.args(["exec", "--no", "tsc"]))?;
    fs::copy(
        Language::Node.module(profile),
        node_addon(&node_platform()?),
    )?;
    // A process may have the old file mapped.
    let _ = fs::remove_file(python_module());
    fs::copy(Language::Python.module(profile), python_module())?;
    Ok(())
}

/// Checks formatting and lints of all files, and the types of the sources.
pub(crate) fn lint() -> Result<()> {
    servers::install_interpreters().deny()?;
    lint_python()?;
    lint_node()
}

pub(crate) fn lint_python() -> Result<()> {
    Language::Python.install_tools()?;
    let benches = "../../benches";
    let files = ["--config", "pyproject.toml", ".", benches];
    run(python()
        .args(["-m", "ruff", "format", "--check"])
        .args(files))?;
    run(python().args(["-m", "ruff", "check"]).args(files))?;
    // The benchmark installs its baseline by itself.
    run(python().args(["-m", "mypy", "--ignore-missing-imports", benches]))?;
    run(python().args(["-m", "mypy", "--strict"]))
}

pub(crate) fn lint_node() -> Result<()> {
    Language::Node.install_tools()?;
    run(node("npm")?.args(["exec", "--no", "--", "biome", "ci", "--error-on-warnings"]))?;
    run(node("npm")?.args(["exec", "--no", "--", "tsc", "--strict", "--noEmit"]))
}

/// Packs what `prepare` has built without optimisation, and tests the installation.
pub(crate) fn pack_debug(cli: &Path) -> Result<()> {
    let cli = cli.canonicalize()?;
    pack(Language::Python, "debug", &cli)?;
    pack(Language::Node, "debug", &cli)
}

/// Installs the tools of both languages, and with `deep` the frameworks: those of Node.js into
/// `target/frameworks`.
pub(crate) fn install_tools(deep: bool) -> Result<()> {
    servers::install_interpreters().deny()?;
    Language::Python.install_tools()?;
    if deep {
        pip_install("examples/requirements.txt")?;
        let frameworks = root().join("target/frameworks");
        fs::create_dir_all(&frameworks)?;
        let manifest = root().join("bindings/node/examples/frameworks/package.json");
        fs::copy(manifest, frameworks.join("package.json"))?;
        npm_install(&frameworks)?;
    }
    Language::Node.install_tools()
}

fn pip_install(requirements: &str) -> Result<()> {
    let environment = root().join("target/python");
    if !(environment.join(format!("{SCRIPTS}/pip{EXE_SUFFIX}"))).exists() {
        create_environment(&environment)?;
    }
    let mut pip = python();
    pip.args(["-m", "pip", "install", "-q", "--disable-pip-version-check"]);
    run(pip.args(["--no-compile", "-r", requirements]))
}

fn npm_install(folder: &Path) -> Result<()> {
    let mut npm = node("npm")?;
    npm.current_dir(folder).arg("install");
    run(npm.args(["--no-save", "--no-audit", "--no-fund", "--ignore-scripts"]))
}

pub(crate) fn create_environment(folder: &Path) -> Result<()> {
    let python = servers::find("python3").context("python3 is not installed")?;
    run(Command::new(python).args(["-m", "venv"]).arg(folder))
        .context("Python 3.15 or later with venv is required")
}

/// The Python that has the tools, in the package's folder.
pub(crate) fn python() -> Command {
    let mut command = Command::new(root().join(format!("target/python/{SCRIPTS}/python")));
    command.current_dir(root().join("bindings/python"));
    command
}

fn python_module() -> PathBuf {
    root().join("bindings/python/python/leasehold/_native.abi3.so")
}

/// `node` or `npm` in the package's folder.
pub(crate) fn node(program: &str) -> Result<Command> {
    let path = servers::find(program).with_context(|| format!("{program} is not installed"))?;
    let mut command = Command::new(&path);
    // npm starts `node` from the PATH, which lacks the folder of one that xtask installed.
    let mut folders: Vec<_> = env::split_paths(&env::var_os("PATH").unwrap_or_default()).collect();
    if let Some(folder) = path
        .parent()
        .filter(|own| folders.iter().all(|it| it != own))
    {
        folders.insert(0, folder.into());
        command.env("PATH", env::join_paths(folders)?);
    }
    command.current_dir(root().join("bindings/node"));
    Ok(command)
}

fn node_addon(platform: &str) -> PathBuf {
    root().join(format!("bindings/node/dist/leasehold.{platform}.node"))
}

/// For example `linux-x64` or `linux-x64-musl`.
fn node_platform() -> Result<String> {
    let platform = read(node("node")?.args(["-p", "`${process.platform}-${process.arch}`"]))?;
    let libc = if cfg!(target_env = "musl") {
        "-musl"
    } else {
        ""
    };
    Ok(format!("{}{libc}", platform.trim()))
}

pub(crate) fn emptied(folder: PathBuf) -> Result<PathBuf> {
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    fs::create_dir_all(&folder)?;
    Ok(folder)
}
