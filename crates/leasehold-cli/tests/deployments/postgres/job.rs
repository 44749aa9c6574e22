//! Single CLI processes, for rows that follow a script.

use std::{
    fs::{self, File},
    process::{Child, Command, Output},
    thread::sleep,
    time::{Duration, Instant},
};

use tempfile::TempDir;

use crate::harness::cli;

const SCRIPT: &str = "echo $LEASEHOLD_FENCING_TOKEN; while [ ! -e stop ]; do sleep 0.05; done";

/// Runs the CLI to its end.
pub(super) fn leasehold(url: &str, arguments: &str) -> Output {
    let (mut command, _home) = cli(url);
    command.args(arguments.split(' ')).output().unwrap()
}

pub(super) fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into()
}

/// Acquires and releases a lock, and returns the fencing token.
pub(super) fn token(url: &str, arguments: &str) -> u64 {
    Job::start(url, arguments).finish()
}

#[track_caller]
pub(super) fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let end = Instant::now() + Duration::from_secs(90);
    while !condition() {
        assert!(Instant::now() < end, "timed out waiting until {what}");
        sleep(Duration::from_millis(20));
    }
}

/// A `leasehold run` that holds its lock until it is finished.
pub(super) struct Job {
    child: Child,
    home: TempDir,
}

impl Job {
    pub(super) fn start(url: &str, arguments: &str) -> Self {
        Self::with(cli(url), arguments)
    }

    pub(super) fn with((mut command, home): (Command, TempDir), arguments: &str) -> Self {
        let file = |name| File::create(home.path().join(name)).unwrap();
        command.arg("run").args(arguments.split(' '));
        command.args(["--", "sh", "-c", SCRIPT]);
        let child = command.stdout(file("stdout")).stderr(file("stderr"));
        let child = child.spawn().unwrap();
        Self { child, home }
    }

    pub(super) fn has_ended(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some()
    }

    /// Its fencing token, if the command has started.
    pub(super) fn started(&self) -> Option<u64> {
        self.read("stdout").strip_suffix('\n')?.parse().ok()
    }

    /// Waits until it holds the lock, and returns the fencing token.
    #[track_caller]
    pub(super) fn token(&mut self) -> u64 {
        until("the job starts", || {
            self.has_ended() || self.started().is_some()
        });
        let token = self.started();
        token.unwrap_or_else(|| panic!("the job did not start: {}", self.read("stderr")))
    }

    /// Lets it acquire and release without an error, and returns the fencing token.
    #[track_caller]
    pub(super) fn finish(mut self) -> u64 {
        let token = self.token();
        File::create(self.home.path().join("stop")).unwrap();
        let status = self.child.wait().unwrap();
        assert!(status.success(), "{status}: {}", self.read("stderr"));
        token
    }

    pub(super) fn read(&self, file: &str) -> String {
        fs::read_to_string(self.home.path().join(file)).unwrap()
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
