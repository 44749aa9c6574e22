//! Runs the interpreters on the packages that `cargo xtask bindings` has built.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use leasehold_testkit::servers::require;

pub(crate) fn python() -> Command {
    let mut command = Command::new(prepared("target/python/bin/python"));
    command.current_dir(prepared("bindings/python"));
    command.env("PYTHONPATH", "python:tests");
    command.env("LEASEHOLD_CLI", cli());
    command
}

pub(crate) fn node() -> Command {
    let mut command = Command::new(require("node"));
    command.current_dir(prepared("bindings/node/dist/.."));
    command.env("LEASEHOLD_CLI", cli());
    command
}

/// Node's test runner. A failed test can leave a connection open, which must not keep it running.
/// The exit comes once the known tests have ended, so a file must not await between its tests.
pub(crate) fn node_runner() -> Command {
    let mut command = node();
    command.args(["--test", "--test-force-exit"]);
    command
}

/// The debug build of the CLI, also if `CARGO_TARGET_DIR` has moved it.
pub(crate) fn cli() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("debug/leasehold")
}

pub(crate) fn prepared(path: &str) -> PathBuf {
    let _ = ["python3", "pip3", "node", "npm"].map(require);
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .join(path);
    assert!(path.exists(), "no {path:?}: run `cargo xtask bindings`");
    path
}

pub(crate) fn run(command: &mut Command) {
    let output = command.output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text);
    assert!(
        output.status.success(),
        "{command:?}: {}\n{text}",
        output.status
    );
}
