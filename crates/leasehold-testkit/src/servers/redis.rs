//! A Redis or Valkey server.

use std::{
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use leasehold::backend::redis::scripts;
use tempfile::TempDir;

use super::{Port, child_guard::ChildGuard, find, home, require, resp};

/// A server of this test's own, with append-only persistence so that a restart can keep the data.
///
/// Its first lock does not wait for a grace period, unless it has been restarted or told `SCRIPT FLUSH`.
#[derive(Debug)]
pub struct RedisServer {
    program: PathBuf,
    /// What precedes the settings, if `program` only launches the server.
    prefix: Vec<String>,
    arguments: Vec<String>,
    folder: TempDir,
    process: Option<ChildGuard>,
    port: Port,
}

/// What a restarted server remembers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)]
pub enum Data {
    /// Everything.
    Kept,
    /// Nothing.
    Lost,
}

impl RedisServer {
    /// Starts a server with the usual settings.
    ///
    /// Which one: `redis-server`, else `valkey-server`; `LEASEHOLD_REDIS` names another program.
    #[must_use]
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a server with further settings as on its command line: `["--maxmemory", "2mb"]`.
    #[must_use]
    pub fn start_with(settings: &[&str]) -> Self {
        Self::start_as(program(), Vec::new(), settings)
    }

    /// Starts a server with `library` in its `LD_PRELOAD`.
    #[doc(hidden)]
    #[must_use]
    pub fn start_preloaded(library: &Path) -> Self {
        let variable = format!("LD_PRELOAD={}", library.display());
        Self::start_under(&["env".into(), variable], &[])
    }

    /// Starts a server through the command `launcher`, such as `valgrind` with its options.
    #[doc(hidden)]
    #[must_use]
    pub fn start_under(launcher: &[String], settings: &[&str]) -> Self {
        let prefix = [&launcher[1..], &[program().display().to_string()]].concat();
        Self::start_as(require(&launcher[0]), prefix, settings)
    }

    fn start_as(program: PathBuf, prefix: Vec<String>, settings: &[&str]) -> Self {
        let is_cluster = settings.contains(&"--cluster-enabled");
        let mut server = Self {
            program,
            prefix,
            arguments: settings.iter().map(|&word| word.into()).collect(),
            folder: home::folder("redis-"),
            process: None,
            port: if is_cluster {
                Port::with_cluster_bus()
            } else {
                Port::reserve()
            },
        };
        assert!(
            server.launch(0),
            "{} does not start",
            server.program.display()
        );
        for script in scripts().into_iter().filter(|it| it.warms()) {
            // A server without this command counts as warm too.
            let _ = server.try_cli(&["SCRIPT", "LOAD", script.text()]);
        }
        server
    }

    /// Where to connect to, as a URL.
    #[must_use]
    pub fn url(&self) -> String {
        format!("redis://{}", self.address())
    }

    /// Where to connect to.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.port.address()
    }

    /// Gives the server a command, on a connection of its own. The reply is as `redis-cli` prints
    /// it into a pipe: one line per element.
    ///
    /// # Errors
    ///
    /// No connection within 10 s, or an error reply.
    pub fn try_cli(&self, words: &[&str]) -> io::Result<String> {
        resp::command(self.address(), words)
    }

    /// As [`RedisServer::try_cli`]; panics on an error.
    #[allow(clippy::must_use_candidate)] // most commands are sent for what they do
    pub fn cli(&self, words: &[&str]) -> String {
        self.try_cli(words)
            .unwrap_or_else(|error| panic!("{words:?}: {error}"))
    }

    /// Stops the server's process where it stands; connections stay open and silent.
    pub fn pause(&self) {
        self.running().pause();
    }

    /// Lets a paused server go on.
    pub fn resume(&self) {
        self.running().resume();
    }

    /// Kills the server at once, as a crash does.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Kills the server and starts it again on the same port.
    pub fn restart(&mut self, data: Data) {
        self.kill();
        self.start_again(data);
    }

    /// Starts a killed server again on the same port.
    pub fn start_again(&mut self, data: Data) {
        if data == Data::Lost {
            let fresh = home::folder("redis-");
            self.folder = fresh;
        }
        assert!(self.launch(0), "the server does not start again");
    }

    /// Starts a killed server again, with its data, and does not wait until it has read that: there
    /// must be enough of it.
    pub fn start_loading(&mut self) {
        assert!(
            self.launch(1),
            "the server does not start again, or has loaded at once"
        );
    }

    fn running(&self) -> &ChildGuard {
        self.process.as_ref().expect("the server was not killed")
    }

    /// Starts the process and waits until it answers, and says that it is `loading` or is not;
    /// `false` if it ended instead.
    fn launch(&mut self, loading: u8) -> bool {
        let mut arguments: Vec<String> = [
            ("port", self.port.number().to_string().as_str()),
            ("bind", "127.0.0.1"),
            ("save", ""),
            ("appendonly", "yes"),
            // Enough to outlive the process, and a slow disk never makes the server wait.
            ("appendfsync", "no"),
            ("logfile", "server.log"),
        ]
        .into_iter()
        .flat_map(|(key, value)| [format!("--{key}"), value.to_owned()])
        .collect();
        arguments.splice(..0, self.prefix.iter().cloned());
        arguments.extend(self.arguments.iter().cloned());
        let process = ChildGuard::start(&self.program, &arguments, self.folder.path());
        let begun = Instant::now();
        while begun.elapsed() < Duration::from_secs(60) && process.is_alive() {
            // It answers before it has read its data.
            let ready = |info: String| info.contains(&format!("\nloading:{loading}\r"));
            let is_removed = |error: io::Error| error.to_string().contains("unknown command");
            if self.try_cli(&["INFO"]).map_or_else(is_removed, ready) {
                self.process = Some(process);
                return true;
            }
            thread::sleep(Duration::from_millis(5));
        }
        process.print_log();
        false
    }
}

/// The program that `LEASEHOLD_REDIS` chooses.
pub(super) fn program() -> PathBuf {
    match std::env::var("LEASEHOLD_REDIS") {
        Ok(name) => require(&name),
        Err(_) => find("redis-server").unwrap_or_else(|| require("valkey-server")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_keeps_or_loses_its_data_over_a_restart() {
        let mut server = RedisServer::start();
        assert_eq!(server.cli(&["SET", "k", "v"]), "OK");
        server.restart(Data::Kept);
        assert_eq!(server.cli(&["GET", "k"]), "v");
        server.restart(Data::Lost);
        assert_eq!(server.cli(&["GET", "k"]), "(nil)");
        server.pause();
        server.resume();
        assert_eq!(server.cli(&["PING"]), "PONG");
        let pid = server.running().pid();
        drop(server);
        assert!(!Path::new(&format!("/proc/{pid}")).exists());
    }
}
