//! Builds, checks and installs the Java package. Its tests are run by `bindings/common/tests`.

use std::{
    env::{
        self,
        consts::{ARCH, OS},
    },
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail};

use crate::{
    bindings::{build_debug, emptied, shared_library},
    origin::repository,
    servers,
    workspace::{cargo, root, run},
};

/// Writes each module's class path to its `target/classpath`.
const CLASS_PATH: [&str; 2] = [
    "dependency:build-classpath",
    "-Dmdep.outputFile=target/classpath",
];

/// The stores that `LEASEHOLD_STORES` can leave out, and those that every build has.
const OPTIONAL_STORES: [&str; 6] = [
    "bucket",
    "etcd",
    "kubernetes",
    "mysql",
    "postgres",
    "zookeeper",
];
const BUILT_IN_STORES: [&str; 4] = ["file", "memory", "redis", "redlock"];

/// Builds the native library without optimisation, and compiles the package and its tests.
pub(crate) fn prepare() -> Result<()> {
    build_debug()?;
    stage(&library("debug"))?;
    compile()
}

/// Downloads the dependencies and compiles, which needs no native library.
pub(crate) fn compile() -> Result<()> {
    servers::install_java().deny()?;
    run(maven()?.arg("test-compile").args(CLASS_PATH))
}

/// Builds the benchmark with the native library that [`install`] builds.
pub(crate) fn prepare_benchmark() -> Result<()> {
    servers::install_java().deny()?;
    build_optimized("")?;
    let modules = ["-Pbench", "--projects=bench", "--also-make", "compile"];
    run(maven()?.args(modules).args(CLASS_PATH))
}

/// Installs the jars for this machine into the local Maven repository.
pub(crate) fn install() -> Result<()> {
    let mut maven = maven()?;
    build_optimized(&env::var("LEASEHOLD_STORES").unwrap_or_default())?;
    run(maven.args(["-Prelease", "clean", "install"]))
}

/// Checks formatting, and compiles with Error Prone, NullAway and Javadoc's checks.
pub(crate) fn lint() -> Result<()> {
    servers::install_java().deny()?;
    run(maven()?.args(["-Plint,bench", "spotless:check", "compile"]))
        .context("Java has findings; `mvn -Pbench spotless:apply` in bindings/jvm fixes the format")
}

/// Maven in the package's folder.
pub(crate) fn maven() -> Result<Command> {
    let path = servers::find("mvn").context("Maven 3.10 and JDK 25 must be installed")?;
    let mut command = Command::new(path);
    command.current_dir(root().join("bindings/jvm"));
    // Not `--quiet`, which hides the warnings that `-Werror` fails on.
    command.args(["--batch-mode", "--no-transfer-progress"]);
    command.arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn");
    if let Some(url) = repository() {
        command.arg(format!("-Dleasehold.repository={url}"));
        command.arg(format!("-Dleasehold.scm=scm:git:{url}.git"));
    }
    Ok(command)
}

/// The native library that Cargo builds for this machine with `profile`.
pub(crate) fn library(profile: &str) -> PathBuf {
    shared_library("leasehold-jvm", profile)
}

/// This machine, as `Platform.java` names it.
pub(crate) fn platform() -> String {
    let libc = if cfg!(target_env = "musl") {
        "-musl"
    } else {
        ""
    };
    format!("{OS}-{ARCH}{libc}")
}

/// Copies `library` to the subfolder of `folder` where the loader looks on `platform`.
pub(crate) fn copy_library(library: &Path, folder: &Path, platform: &str) -> Result<()> {
    let name = library.file_name().context("a library has a name")?;
    fs::copy(library, emptied(folder.join(platform))?.join(name))?;
    Ok(())
}

fn build_optimized(stores: &str) -> Result<()> {
    let build = "build --locked --profile=source --package=leasehold-jvm";
    run(cargo().args(build.split(' ')).args(features(stores)?))?;
    stage(&library("source"))
}

/// Cargo's options for a value of `LEASEHOLD_STORES`. An empty one selects every store.
fn features(stores: &str) -> Result<Vec<String>> {
    let mut options = Vec::new();
    for store in stores.replace(',', " ").split_whitespace() {
        if options.is_empty() {
            options.push("--no-default-features".to_owned());
        }
        if OPTIONAL_STORES.contains(&store) {
            options.push(format!("--features=leasehold-bindings/{store}"));
        } else if !BUILT_IN_STORES.contains(&store) {
            let mut known = [&OPTIONAL_STORES[..], &BUILT_IN_STORES].concat();
            known.sort_unstable();
            let known = known.join(", ");
            bail!("LEASEHOLD_STORES has {store:?}, but takes {known}");
        }
    }
    Ok(options)
}

/// Puts `library` among Maven's resources.
fn stage(library: &Path) -> Result<()> {
    copy_library(library, &root().join("target/java/natives"), &platform())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_variable_leaves_stores_out() {
        let (none, etcd) = (
            "--no-default-features",
            "--features=leasehold-bindings/etcd",
        );
        assert_eq!(features(" ").unwrap(), [""; 0]);
        assert_eq!(features("redis").unwrap(), [none]);
        assert_eq!(features("redis, etcd").unwrap(), [none, etcd]);
        let error = features("postgresql").unwrap_err().to_string();
        assert!(error.contains("mysql, postgres, redis"), "{error}");
    }

    #[test]
    fn every_installer_knows_the_optional_stores() {
        let list = format!("{OPTIONAL_STORES:?}");
        for file in [
            "common/Cargo.toml",
            "python/hatch_build.py",
            "node/source/build.mjs",
        ] {
            let text = fs::read_to_string(root().join("bindings").join(file)).unwrap();
            assert!(text.replace('\'', "\"").contains(&list), "{file}");
        }
    }
}
