//! Packs the Java package: one jar for each platform, and one with all of them.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};

use super::{VERSION, tools::program};
use crate::{
    bindings::{copy, emptied},
    java::{self, copy_library, maven},
    licences,
    workspace::{read, root, run},
};

/// Where a jar has its native libraries.
const NATIVES: &str = "META-INF/leasehold";

/// The published modules. Only the first has native libraries.
pub(super) const MODULES: [&str; 3] = [
    "leasehold",
    "leasehold-shedlock",
    "leasehold-spring-boot-starter",
];

/// Packs and tries the library that `dist` has built for this machine.
pub(super) fn pack_local() -> Result<()> {
    build()?;
    let report = combine(&[pack(&java::library("dist"), &java::platform(), &folder())?])?;
    let mut java = counter(Command::new(program("java")?), false);
    fs::write(folder().join("counter"), "")?;
    read(java.args(["memory:", "counter", "1"]))?;
    print!("{report}");
    Ok(())
}

/// Builds every module without native libraries, and copies the jars and POMs to
/// `target/packages`.
pub(super) fn build() -> Result<()> {
    let (folder, output) = (emptied(folder())?, root().join("target/packages"));
    fs::create_dir_all(&output)?;
    let mut maven = maven()?;
    maven.args([
        "-Prelease",
        "clean",
        "package",
        "dependency:copy-dependencies",
    ]);
    maven.arg(format!(
        "-Dleasehold.natives={}",
        folder.join("none").display()
    ));
    maven.arg(format!("-DoutputDirectory={}", folder.display()));
    run(maven.args(["-DincludeArtifactIds=slf4j-api", "-Dmdep.stripVersion"]))?;
    for module in MODULES {
        let built = root().join(format!("bindings/jvm/{module}/target/release"));
        let pom = output.join(format!("{module}-{VERSION}.pom"));
        fs::copy(built.join(".flattened-pom.xml"), pom)?;
        for classifier in ["", "-sources", "-javadoc"] {
            let name = format!("{module}-{VERSION}{classifier}.jar");
            fs::copy(built.join(&name), output.join(&name))?;
            if classifier != "-javadoc" {
                licences::check(&output.join(name), &licences::FILES[..2])?;
            }
        }
    }
    let core = format!("leasehold-{VERSION}.jar");
    fs::rename(output.join(core), folder.join("core.jar"))?;
    let source = root().join("bindings/jvm/leasehold/src/test/java/dev/leasehold/Counter.java");
    let mut javac = Command::new(program("javac")?);
    javac.current_dir(&folder).args(["--release", "25"]);
    run(javac.args(["-cp", "core.jar", "-d", "."]).arg(source))
}

/// After [`build`], makes the jar whose classifier is `platform`.
pub(super) fn pack(library: &Path, platform: &str, output: &Path) -> Result<PathBuf> {
    let contents = emptied(folder().join("contents"))?;
    copy_library(library, &contents.join(NATIVES), platform)?;
    extend(
        &folder().join("core.jar"),
        &contents,
        output.join(name(platform)),
    )
}

/// The file name of the jar for `platform`.
pub(super) fn name(platform: &str) -> String {
    format!("leasehold-{VERSION}-{platform}.jar")
}

/// Makes the default jar in `target/packages` from those of single platforms, and reports its size.
pub(super) fn combine(jars: &[PathBuf]) -> Result<String> {
    let contents = emptied(folder().join("contents"))?;
    for jar in jars {
        let mut extract = Command::new(program("jar")?);
        extract.current_dir(&contents).arg("-xf");
        read(extract.arg(jar).arg(NATIVES))?;
    }
    let first = jars.first().context("there is no jar to combine")?;
    let all = root().join(format!("target/packages/leasehold-{VERSION}.jar"));
    let all = extend(first, &contents, all)?;
    let megabytes = fs::copy(&all, folder().join("leasehold.jar"))? as f64 / 1e6;
    Ok(format!("{} has {megabytes:.1} MB\n", all.display()))
}

/// After [`combine`], lays out every module and the `jars` of single platforms as a Maven repository.
pub(super) fn lay_out(jars: &[PathBuf], repository: &Path) -> Result<()> {
    let suffixes = [".pom", ".jar", "-sources.jar", "-javadoc.jar"];
    for module in MODULES {
        let built =
            suffixes.map(|it| root().join(format!("target/packages/{module}-{VERSION}{it}")));
        let classified = jars.iter().filter(|_| module == MODULES[0]);
        let folder = repository.join(format!("dev/leasehold/{module}/{VERSION}"));
        for file in built.iter().chain(classified) {
            let (built, file) = (file, folder.join(file.file_name().context("no name")?));
            copy(built, &file)?;
            // Maven 4 and Maven Central refuse a file without them.
            for algorithm in ["md5", "sha1"] {
                let line = read(Command::new(format!("{algorithm}sum")).arg(&file))?;
                let sum = line.split(' ').next().unwrap_or_default();
                fs::write(file.with_added_extension(algorithm), sum)?;
            }
        }
    }
    Ok(())
}

/// Makes `java` run the shared counter with the default jar. It takes `URL FILE ROUNDS`.
pub(super) fn counter(mut java: Command, is_windows: bool) -> Command {
    let entries = [".", "leasehold.jar", "slf4j-api.jar"];
    let class_path = entries.join(if is_windows { ";" } else { ":" });
    java.current_dir(folder());
    java.args(["-cp", &class_path, "dev.leasehold.Counter"]);
    java
}

fn extend(base: &Path, contents: &Path, jar: PathBuf) -> Result<PathBuf> {
    fs::copy(base, &jar)?;
    let mut update = Command::new(program("jar")?);
    read(
        update
            .current_dir(contents)
            .arg("-uf")
            .arg(&jar)
            .arg(NATIVES),
    )?;
    licences::check(&jar, &licences::FILES)?;
    Ok(jar)
}

fn folder() -> PathBuf {
    root().join("target/java/dist")
}
