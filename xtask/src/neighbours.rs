//! The library in other people's projects, beside what they have already.

use std::{collections::BTreeSet, fs, process::Command};

use tempfile::TempDir;

use crate::workspace::{cargo, read, root};

/// A package that depends on this library with `features`, and on its `neighbour`.
fn project(features: &str, neighbour: &str) -> TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    let library = root().join("crates/leasehold");
    let manifest = format!(
        "[package]\nname = \"project\"\nversion = \"0.0.0\"\nedition = \"2024\"\n\
         [dependencies]\n{neighbour}\n\
         leasehold = {{ path = {library:?}, features = {features} }}\n[workspace]\n"
    );
    fs::create_dir(folder.path().join("src")).expect("a folder of its own");
    fs::write(folder.path().join("src/lib.rs"), "").expect("a file");
    fs::write(folder.path().join("Cargo.toml"), manifest).expect("a file");
    folder
}

/// Only one version of SQLite can be linked into a program.
#[test]
fn the_file_store_resolves_beside_every_current_sqlite() {
    for neighbour in [
        r#"sqlx = { version = "0.8", features = ["sqlite"] }"#,
        r#"sqlx = { version = "0.9", features = ["sqlite"] }"#,
        r#"rusqlite = "0.32""#,
        r#"rusqlite = "0.37""#,
        r#"rusqlite = "0.44""#,
    ] {
        let project = project(r#"["file", "fence-sqlite", "fence-sqlx"]"#, neighbour);
        read(cargo().current_dir(&project).arg("generate-lockfile"))
            .unwrap_or_else(|error| panic!("{neighbour}: {error:#}"));
    }
}

#[test]
#[ignore = "release"]
fn the_file_store_builds_with_the_oldest_sqlite_that_it_allows() {
    let project = project(r#"["file", "fence-sqlite"]"#, r#"rusqlite = "=0.32.1""#);
    read(cargo().current_dir(&project).arg("check")).expect("it builds");
}

const STORES: &str = r#"["blocking", "bucket", "etcd", "file", "kubernetes", "mysql", "postgres",
                         "redlock", "zookeeper"]"#;

#[test]
fn every_store_resolves_beside_the_lts_releases_of_tokio() {
    for neighbour in [r#"tokio = "~1.51""#, r#"tokio = "~1.53""#] {
        let project = project(STORES, neighbour);
        read(cargo().current_dir(&project).arg("generate-lockfile"))
            .unwrap_or_else(|error| panic!("{neighbour}: {error:#}"));
    }
}

#[test]
#[ignore = "release"]
fn every_store_builds_with_the_oldest_tokio_that_it_allows() {
    let project = project(STORES, r#"tokio = "~1.51""#);
    read(cargo().current_dir(&project).arg("check")).expect("it builds");
}

#[test]
fn the_redis_store_adds_few_crates_to_those_of_its_client() {
    let client = "redis = { version = '1', default-features = false, \
                  features = ['tokio-comp', 'script'] }";
    let crates = |features: &str, tree: &[&str]| -> BTreeSet<String> {
        let project = project(features, client);
        let mut command = cargo();
        command
            .current_dir(&project)
            .args(["tree", "--edges=normal,build", "--prefix=none"]);
        let tree = read(command.args(tree)).expect("it resolves");
        let names = tree.lines().filter_map(|line| line.split(' ').next());
        names.map(str::to_owned).collect()
    };
    let (own, all) = (
        crates("[]", &["--package=redis"]),
        crates(r#"["redis"]"#, &[]),
    );
    let added: Vec<_> = all
        .difference(&own)
        .filter(|name| *name != "project")
        .collect();
    // The library itself, and eight more.
    assert!(added.len() <= 9, "{added:?}");
}

#[test]
#[ignore = "release"]
fn the_oldest_rust_that_is_promised_builds_it() {
    let oldest = env!("CARGO_PKG_RUST_VERSION");
    let version = read(Command::new("rustc").arg("--version")).expect("rustc is there");
    if version.contains(&format!(" {oldest}.")) {
        return; // this very build has shown it
    }
    let target = tempfile::tempdir().expect("a folder");
    let mut command = Command::new("cargo");
    command.current_dir(root()).arg(format!("+{oldest}"));
    command.args(["check", "--workspace", "--all-features", "--target-dir"]);
    read(command.arg(target.path())).unwrap_or_else(|error| {
        panic!("{error:#}\nis it installed? rustup toolchain install {oldest}")
    });
}
