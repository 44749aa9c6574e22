//! Where servers keep their files: one directory for each program, which does not outlive it.

use std::{
    ffi::OsStr,
    fs::{Permissions, set_permissions},
    os::unix::{fs::PermissionsExt, process::CommandExt},
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::LazyLock,
};

use tempfile::TempDir;

/// A new directory in it, removed when it is dropped, and at the latest soon after this process.
pub(super) fn folder(prefix: &str) -> TempDir {
    static HOME: LazyLock<Home> = LazyLock::new(Home::new);
    TempDir::with_prefix_in(prefix, &HOME.path).expect("a temporary directory")
}

#[derive(Debug)]
struct Home {
    path: PathBuf,
    /// Never dropped: the end of its input is the end of this process, whichever way that comes.
    _remover: Child,
}

impl Home {
    fn new() -> Self {
        let folder = TempDir::with_prefix("leasehold-").expect("a temporary directory");
        let path = folder.keep();
        // Some servers run as users of their own, and find their files by the whole path.
        set_permissions(&path, Permissions::from_mode(0o711)).expect("a folder of ours");
        let remover = remover(&[&path]);
        Self {
            path,
            _remover: remover,
        }
    }
}

/// A process that removes these paths when its handle is dropped or this process ends.
pub(super) fn remover(paths: &[impl AsRef<OsStr>]) -> Child {
    Command::new("sh")
        .args(["-c", REMOVER])
        .args(paths)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        // Ctrl-C in a terminal is for this process alone.
        .process_group(0)
        .spawn()
        .expect("a shell can be started")
}

/// Waits for the end of its input, then removes its arguments. A server that is being killed may
/// still write there, so it tries for a while.
const REMOVER: &str = r#"read _
for _ in $(seq 100); do rm -rf "$0" "$@" && exit; sleep 0.1; done"#;
