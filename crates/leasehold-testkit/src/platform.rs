//! What tests may expect of the operating system.

use std::{env::consts::OS, process::Command};

use nix::unistd::geteuid;

const IS_LINUX: bool = matches!(OS.as_bytes(), b"linux");

/// Whether Leasehold was built with its portable POSIX code, whose guarantees are weaker.
pub const IS_POSIX: bool = !IS_LINUX || option_env!("LEASEHOLD_POSIX").is_some();

/// For a test that cannot run unless this machine has `what`.
///
/// # Panics
///
/// Unless it `is_met`. `cargo xtask test` then reports the test as skipped.
pub fn require_that(is_met: bool, what: &str) {
    assert!(is_met, "this test needs {what}");
}

/// [`require_that`] for a test that needs `/proc` or GNU tools.
pub fn require_linux() {
    require_that(IS_LINUX, "Linux");
}

/// [`require_that`] for a test that must run as root.
pub fn require_root() {
    require_that(geteuid().is_root(), "root");
}

/// `unshare` with `options` such as `--mount`. Any user but root also gets a user namespace.
///
/// # Panics
///
/// As [`require_that`], if the system refuses these namespaces.
#[must_use]
pub fn unshare(options: &str) -> Command {
    require_linux();
    let command = || {
        let mut command = Command::new(crate::servers::require("unshare"));
        if !geteuid().is_root() {
            command.args(["--user", "--map-root-user"]);
        }
        command.args(options.split(' '));
        command
    };
    let is_allowed = command()
        .arg("true")
        .output()
        .is_ok_and(|it| it.status.success());
    require_that(
        is_allowed,
        &format!("the namespaces of `unshare {options}`"),
    );
    command()
}

/// The words that `program` prints, where there is no `/proc` to ask. `None` on Linux.
#[must_use]
pub fn without_proc(program: &str, arguments: &[&str]) -> Option<Vec<String>> {
    (!IS_LINUX).then(|| {
        let output = Command::new(program).args(arguments).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        text.split_whitespace().map(Into::into).collect()
    })
}
