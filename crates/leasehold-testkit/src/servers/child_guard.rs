//! A child process that cannot outlive this one.

use std::{
    ffi::OsStr,
    fs,
    io::{BufRead, BufReader},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, ChildStdin, Command, Stdio},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::{
    process::{self, thread_states},
    ready::wait_until,
};

/// Started under a shell that waits for the end of its input, which comes when this process drops
/// the pipe or ends, and then kills the child: a killed test leaves no server behind.
///
/// The kernel tells a group that its parent left, and that one of it is stopped, by SIGHUP.
const KEEPER: &str =
    r#"trap '' HUP; "$@" </dev/null >>server.log 2>&1 & echo $!; read _; kill -9 $!; wait $!"#;

/// A process that is killed when this is dropped.
#[derive(Debug)]
pub(super) struct ChildGuard {
    keeper: Child,
    /// Held open for as long as the child is to live.
    hold: Option<ChildStdin>,
    pid: Pid,
    log: PathBuf,
}

impl ChildGuard {
    pub(super) fn start<S: AsRef<OsStr>>(program: &Path, arguments: &[S], folder: &Path) -> Self {
        let mut keeper = Command::new("sh")
            .args(["-c", KEEPER])
            .args(["keeper".as_ref(), program])
            .args(arguments)
            .current_dir(folder)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            // Ctrl-C in a terminal is for this process alone, and ends the child by its death.
            .process_group(0)
            .spawn()
            .expect("a shell can be started");
        let hold = keeper.stdin.take();
        let mut line = String::new();
        let told = keeper.stdout.take().expect("its output is a pipe");
        BufReader::new(told)
            .read_line(&mut line)
            .expect("the shell tells the process id");
        let pid = Pid::from_raw(line.trim().parse().expect("a process id"));
        let log = folder.join("server.log");
        Self {
            keeper,
            hold,
            pid,
            log,
        }
    }

    /// Polls until `ready`. Prints the log and returns `false` on exit or timeout.
    pub(super) fn wait_until(&self, mut ready: impl FnMut() -> bool) -> bool {
        let is_ready = wait_until(|| !self.is_alive() || ready()) && self.is_alive();
        if !is_ready {
            self.print_log();
        }
        is_ready
    }

    /// Prints the end of the log, which is deleted with the server's folder.
    #[expect(clippy::print_stderr, reason = "the test harness shows it on failure")]
    pub(super) fn print_log(&self) {
        eprintln!("the server's log ends with:\n{}", self.log_tail());
    }

    fn log_tail(&self) -> String {
        let log = fs::read(&self.log).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(30)..].join("\n")
    }

    pub(super) fn pid(&self) -> i32 {
        self.pid.as_raw()
    }

    pub(super) fn pause(&self) {
        process::pause(self.pid);
        assert!(self.is_alive(), "the process has ended");
    }

    pub(super) fn resume(&self) {
        // The shell has not waited for the child, so the number is still the child's.
        kill(self.pid, Signal::SIGCONT).expect("the process is there");
    }

    /// Whether the child is there, running or stopped, and not only its remains.
    pub(super) fn is_alive(&self) -> bool {
        thread_states(self.pid).iter().any(|state| state != "Z")
    }
}

impl Drop for ChildGuard {
    fn drop(&mut self) {
        drop(self.hold.take());
        let _ = self.keeper.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_paused_process_does_nothing_more() {
        let busy = ["-c", "while :; do :; done"];
        let folder = tempfile::tempdir().unwrap();
        let busy = ChildGuard::start("/bin/sh".as_ref(), &busy, folder.path());
        for _ in 0..50 {
            busy.pause();
            assert_eq!(thread_states(busy.pid), ["T"]);
            busy.resume();
        }
    }

    #[test]
    fn a_failed_start_keeps_the_end_of_its_output() {
        let folder = tempfile::tempdir().unwrap();
        let script = ["-c", "seq 100; echo bad option >&2"];
        let failed = ChildGuard::start("/bin/sh".as_ref(), &script, folder.path());
        assert!(!failed.wait_until(|| false));
        let tail = failed.log_tail();
        assert!(tail.starts_with("72\n"), "{tail}");
        assert!(tail.ends_with("100\nbad option"), "{tail}");
    }
}
