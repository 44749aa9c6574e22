//! Locates the programs that tests start. `xtask` compiles this file too, so the installer and the
//! tests agree on what is missing.

use std::{env, fs, path::PathBuf};

/// The commit of the previous release. `cargo xtask` builds its CLI as `leasehold-COMMIT`.
pub const PREVIOUS_RELEASE: &str = "4ea77bfb";

/// Finds a program, jar or library: in the folder that `LEASEHOLD_SERVERS` names (or its `bin`), on
/// the `PATH`, or where Debian keeps it. With `LEASEHOLD_NO_SERVERS` set, it finds nothing.
#[must_use]
pub fn find(program: &str) -> Option<PathBuf> {
    if are_hidden() {
        return None;
    }
    let own = env::var_os("LEASEHOLD_SERVERS").map(PathBuf::from);
    let path = env::var_os("PATH").unwrap_or_default();
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten();
    let postgres = versions.flatten().map(|it| it.path().join("bin"));
    let suffixes: &[&str] = if cfg!(windows) {
        &[".exe", ".cmd"]
    } else {
        &[""]
    };
    own.into_iter()
        .flat_map(|folder| [folder.join("bin"), folder])
        .chain(postgres.filter(|it| it.join("postgres").is_file()).max())
        .chain(env::split_paths(&path))
        .chain(["/usr/sbin", "/usr/share/java"].map(PathBuf::from))
        .chain([format!("/usr/lib/{}-linux-gnu", env::consts::ARCH).into()])
        .flat_map(|folder| {
            suffixes
                .iter()
                .map(move |it| folder.join(format!("{program}{it}")))
        })
        .find(|file| file.is_file())
}

/// The panic message by which `cargo xtask test` recognises a test that lacks `program`.
pub(crate) fn missing_message(program: &str) -> String {
    if are_hidden() {
        return format!(
            "LEASEHOLD_NO_SERVERS hides `{program}`; see \"Tests without servers\" in CONTRIBUTING.md"
        );
    }
    format!("`{program}` is not installed; run `cargo xtask servers install --deep`")
}

/// Lets CI check that plain `cargo test` needs none of the programs that are installed there.
fn are_hidden() -> bool {
    env::var_os("LEASEHOLD_NO_SERVERS").is_some()
}
