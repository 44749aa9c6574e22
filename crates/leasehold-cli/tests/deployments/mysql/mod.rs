//! MariaDB and MySQL.

use std::{
    fs::{self, File},
    io::{BufRead, BufReader},
    process::{Child, Command, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};

use leasehold_testkit::servers::MariadbServer;
use tempfile::TempDir;

use crate::harness::cli;

mod failover;
mod logins;
mod neighbours;
mod replicas;
mod settings;
mod stall;
mod tls;

/// Outlasts a restart or a short maintenance.
const LONG_TTL: Duration = Duration::from_secs(15);

/// Creates a user with the documented permissions, and returns its URL.
fn user(server: &MariadbServer) -> String {
    server.sql(
        "CREATE USER app IDENTIFIED BY 'secret'; \
         GRANT CREATE, SELECT, INSERT, UPDATE, DELETE ON test.* TO app",
    );
    format!("mysql://app:secret@{}/test", server.address())
}

/// A durable server with a binary log.
fn primary(options: &[&str]) -> MariadbServer {
    MariadbServer::start_with(&[&["--log-bin=bin", "--sync-binlog=1"], options].concat())
}

/// A read-only server that replicates from `source`.
fn replica(source: &MariadbServer, options: &[&str]) -> MariadbServer {
    let replica = primary(&[&["--read-only"], options].concat());
    replica.follow(source);
    replica
}

fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let end = Instant::now() + Duration::from_secs(90);
    while !condition() {
        assert!(Instant::now() < end, "timed out waiting until {what}");
        sleep(Duration::from_millis(50));
    }
}

/// A `leasehold run` whose command prints its fencing token, and lasts until [`Run::finish`].
struct Run {
    child: Child,
    home: TempDir,
}

impl Run {
    /// `arguments` are separated by spaces.
    fn start(url: &str, arguments: &str) -> Self {
        Self::with(cli(url), arguments)
    }

    fn with((mut command, home): (Command, TempDir), arguments: &str) -> Self {
        let job = ["--", "sh", "-c", "echo $LEASEHOLD_FENCING_TOKEN; exec cat"];
        command.arg("run").args(arguments.split(' ')).args(job);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        command.stderr(File::create(home.path().join("stderr")).unwrap());
        let child = command.spawn().unwrap();
        Self { child, home }
    }

    /// Waits for the lock; `None` if the run ends without it.
    fn token(&mut self) -> Option<u64> {
        let mut lines = BufReader::new(self.child.stdout.as_mut().unwrap()).lines();
        Some(lines.next()?.unwrap().parse().unwrap())
    }

    fn holding(url: &str, arguments: &str) -> (Self, u64) {
        let mut run = Self::start(url, &format!("{arguments} --wait=60s"));
        let token = run.token().unwrap_or_else(|| panic!("{}", run.stderr()));
        (run, token)
    }

    fn stderr(&self) -> String {
        fs::read_to_string(self.home.path().join("stderr")).unwrap()
    }

    fn has_ended(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some()
    }

    /// Ends the command, which must still have had the lock. Returns what was logged.
    fn finish(mut self) -> String {
        let status = self.child.wait().unwrap();
        assert!(status.success(), "{status}: {}", self.stderr());
        self.stderr()
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        let _ = (self.child.kill(), self.child.wait());
    }
}

/// Acquires and releases a lock, and returns its token.
fn cycle(url: &str, arguments: &str) -> u64 {
    let (run, token) = Run::holding(url, arguments);
    run.finish();
    token
}

/// What a non-blocking run that must fail has logged.
fn refusal(url: &str) -> String {
    let mut run = Run::start(url, "refused --no-wait");
    assert_eq!(run.token(), None, "{}", run.stderr());
    run.stderr()
}
