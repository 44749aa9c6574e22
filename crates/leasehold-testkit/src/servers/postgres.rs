//! A PostgreSQL server, and a connection pool in front of it.

use std::{
    fs::{self, Permissions},
    net::{SocketAddr, TcpStream},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

use super::{
    Identity, Port,
    account::{Account, run},
    member::Member,
    require,
};

/// A server of this test's own, with one database `postgres` and no password.
#[derive(Debug)]
pub struct PostgresServer {
    process: Member,
    port: Port,
}

impl PostgresServer {
    /// Starts a server. Under root it runs as the user `postgres`, as the server insists.
    #[must_use]
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// The same with settings that override the usual ones, such as `fsync=on`.
    #[must_use]
    pub fn start_with(settings: &[&str]) -> Self {
        let (process, account) = Self::initialised();
        let settings: Vec<String> = settings.iter().map(|&it| it.into()).collect();
        Self::launch(process, &account, &settings)
    }

    /// Runs `sql` as the superuser and returns what it prints.
    ///
    /// # Panics
    ///
    /// It fails.
    pub fn sql(&self, sql: &str) -> String {
        run(Command::new(program("psql")).args(["-XAtq", "-c", sql, &self.url()]))
    }

    /// A server as from [`start`](Self::start) that speaks TLS too, with this certificate.
    ///
    /// # Panics
    ///
    /// Its files are not there.
    #[must_use]
    pub fn with_tls(identity: &Identity) -> Self {
        let (process, account) = Self::initialised();
        let mut settings = vec!["ssl=on".to_owned()];
        for (file, name, setting) in [
            (&identity.cert, "server.pem", "ssl_cert_file"),
            (&identity.key, "server.key", "ssl_key_file"),
        ] {
            let own = private_copy(file, process.folder(), name);
            settings.push(format!("{setting}={}", own.display()));
        }
        Self::launch(process, &account, &settings)
    }

    /// Turns TLS on or switches its files, for new connections. Client certificates must come from
    /// `client_ca`.
    pub fn use_certificate(&self, identity: &Identity, client_ca: &Path) {
        let data = self.process.folder().join("data");
        private_copy(&identity.cert, &data, "server.crt");
        private_copy(&identity.key, &data, "server.key");
        private_copy(client_ca, &data, "root.crt");
        self.sql("ALTER SYSTEM SET ssl_ca_file = 'root.crt'");
        self.sql("ALTER SYSTEM SET ssl = on");
        self.sql("SELECT pg_reload_conf()");
    }

    /// Replaces the lines of `pg_hba.conf`. The superuser keeps its access.
    ///
    /// # Panics
    ///
    /// The file cannot be written.
    pub fn set_access(&self, lines: &str) {
        let lines = format!("host all,replication postgres all trust\n{lines}\n");
        fs::write(self.process.folder().join("data/pg_hba.conf"), lines).expect("a file of ours");
        self.sql("SELECT pg_reload_conf()");
    }

    /// Ends all connections of `user`, and waits for that.
    pub fn disconnect(&self, user: &str) {
        self.sql(&format!(
            "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = '{user}'"
        ));
    }

    /// A logical backup, for [`PostgresServer::restore`].
    #[must_use]
    pub fn dump(&self) -> String {
        run(Command::new(program("pg_dump")).args(["--clean", &self.url()]))
    }

    /// Drops and recreates what is in `dump`, in one transaction.
    ///
    /// # Panics
    ///
    /// It fails.
    pub fn restore(&self, dump: &str) {
        let file = self.process.folder().join("dump");
        fs::write(&file, dump).expect("a folder of ours");
        let options = ["-X1", "--set=ON_ERROR_STOP=1", &self.url(), "--file"];
        run(Command::new(program("psql")).args(options).arg(file));
    }

    /// Starts a standby that follows this server.
    ///
    /// # Panics
    ///
    /// Its data cannot be copied.
    #[must_use]
    pub fn standby(&self) -> Self {
        let process = Member::new("standby-", false);
        let account = Account::of("postgres", process.folder());
        let port = self.port.number().to_string();
        let copy = [
            "--host=127.0.0.1",
            "--username=postgres",
            "--write-recovery-conf",
        ];
        let mut command = account.command(&program("pg_basebackup"));
        command
            .args(copy)
            .args(["--checkpoint=fast", "--port", &port, "--pgdata"]);
        run(command.arg(process.folder().join("data")));
        Self::launch(process, &account, &[])
    }

    /// Lets a standby take over.
    ///
    /// # Panics
    ///
    /// It does not.
    pub fn promote(&self) {
        let account = Account::of("postgres", self.process.folder());
        let mut command = account.command(&program("pg_ctl"));
        run(command
            .args(["promote", "--pgdata"])
            .arg(self.process.folder().join("data")));
    }

    /// Data of a new server.
    fn initialised() -> (Member, Account) {
        let process = Member::new("postgres-", false);
        let account = Account::of("postgres", process.folder());
        let mut command = account.command(&program("initdb"));
        let plain = ["--no-sync", "--encoding=UTF8", "--locale=C", "--pgdata"];
        command
            .args(["--auth=trust", "--username=postgres"])
            .args(plain);
        run(command.arg(process.folder().join("data")));
        (process, account)
    }

    fn launch(mut process: Member, account: &Account, settings: &[String]) -> Self {
        let data = process.folder().join("data");
        let port = Port::reserve();
        let mut words = account.prefix(&program("postgres"));
        words.extend(["-D".into(), data.display().to_string()]);
        let usual = [
            &format!("port={}", port.number()),
            "listen_addresses=127.0.0.1",
            "unix_socket_directories=",
            "fsync=off",
            "max_connections=100",
            // In the data directory: a killed server would leave its files in /dev/shm.
            "dynamic_shared_memory_type=mmap",
        ];
        for setting in usual.into_iter().chain(settings.iter().map(String::as_str)) {
            words.extend(["-c".into(), setting.into()]);
        }
        process.set_words(words);
        let mut server = Self { process, port };
        assert!(server.try_restart(), "postgres does not start");
        server
    }

    /// Where to connect to, as a URL.
    #[must_use]
    pub fn url(&self) -> String {
        self.url_at(self.address())
    }

    /// The same by another way, such as a proxy.
    #[must_use]
    pub fn url_at(&self, address: SocketAddr) -> String {
        format!("postgres://postgres@{address}/postgres")
    }

    /// Where it listens.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.port.address()
    }

    /// Kills the server and everything that it was about; the data stays.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Starts it again after [`PostgresServer::kill`].
    ///
    /// # Panics
    ///
    /// It does not start.
    pub fn restart(&mut self) {
        // The processes that served connections notice the end of the first only after a while, and
        // no other starts before they have left.
        let started = (0..100).any(|_| self.try_restart());
        assert!(started, "postgres does not start again");
    }

    /// Stops the server, copies its folder `from` over `to`, and starts it on the folder `data`.
    pub fn copy_and_restart(&mut self, from: &str, to: &str) {
        let account = Account::of("postgres", self.process.folder());
        let mut command = account.command(&program("pg_ctl"));
        run(command
            .args(["stop", "--pgdata"])
            .arg(self.process.folder().join("data")));
        self.process.kill();
        self.process.copy(from, to);
        self.restart();
    }

    fn try_restart(&mut self) -> bool {
        self.process.launch();
        let data = self.process.folder().join("data");
        let started = self.process.wait_until(program_answers(self.port.number()));
        if started && let Some(id) = segment_id(&data) {
            // A killed server would leak it. The kernel removes it when its last process exits.
            let _ = Command::new("ipcrm").args(["-m", &id]).status();
        }
        started
    }
}

/// PgBouncer in front of a server, which gives each transaction another connection.
#[derive(Debug)]
pub struct PgBouncer {
    process: Member,
    port: Port,
}

impl PgBouncer {
    /// Starts one in front of `server`.
    ///
    /// # Panics
    ///
    /// It does not start.
    #[must_use]
    pub fn start(server: &PostgresServer) -> Self {
        Self::start_as("postgres", server)
    }

    /// The same, logging in to the server as `user`.
    ///
    /// # Panics
    ///
    /// It does not start.
    #[must_use]
    pub fn start_as(user: &str, server: &PostgresServer) -> Self {
        Self::start_with(user, server, "")
    }

    /// The same with `lines` that override its settings.
    ///
    /// # Panics
    ///
    /// It does not start.
    #[must_use]
    pub fn start_with(user: &str, server: &PostgresServer, lines: &str) -> Self {
        let program = require("pgbouncer");
        let mut process = Member::new("pgbouncer-", false);
        let account = Account::of("postgres", process.folder());
        let settings = process.folder().join("settings");
        let port = Port::reserve();
        let text = format!(
            "[databases]\n* = host=127.0.0.1 port={} user={user}\n\
             [pgbouncer]\npool_mode = transaction\nadmin_users = admin\n\
             listen_addr = 127.0.0.1\nlisten_port = {}\nunix_socket_dir =\nauth_type = any\n\
             {lines}\n",
            server.port.number(),
            port.number()
        );
        fs::write(&settings, text).expect("a folder of ours");
        let mut words = account.prefix(&program);
        words.push(settings.display().to_string());
        process.set_words(words);
        process.launch();
        let listens = || TcpStream::connect(port.address()).is_ok();
        assert!(process.wait_until(listens), "pgbouncer does not start");
        Self { process, port }
    }

    /// Switches from one server to another. Client connections stay open.
    ///
    /// # Panics
    ///
    /// It does not reload its settings.
    pub fn switch(&self, from: &PostgresServer, to: &PostgresServer) {
        let settings = self.process.folder().join("settings");
        let text = fs::read_to_string(&settings).expect("a file of ours");
        let [from, to] = [from, to].map(|server| format!("port={} ", server.port.number()));
        fs::write(settings, text.replace(&from, &to)).expect("a file of ours");
        let console = format!("postgres://admin@{}/pgbouncer", self.address());
        run(Command::new(program("psql")).args(["-X", "-c", "RELOAD", &console]));
    }

    /// Where it listens.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.port.address()
    }
}

/// A program of the version that `LEASEHOLD_POSTGRES` chooses.
fn program(name: &str) -> PathBuf {
    let Ok(server) = std::env::var("LEASEHOLD_POSTGRES") else {
        return require(name);
    };
    let server = require(&server)
        .canonicalize()
        .expect("an installed server");
    server.with_file_name(name)
}

/// Copies `source` for the server, which takes no key that others can read.
fn private_copy(source: &Path, folder: &Path, name: &str) -> PathBuf {
    let own = folder.join(name);
    fs::copy(source, &own).expect("a certificate");
    fs::set_permissions(&own, Permissions::from_mode(0o600)).expect("a file of ours");
    Account::of("postgres", &own);
    own
}

/// The id of a running server's System V shared memory segment.
fn segment_id(data: &Path) -> Option<String> {
    let status = fs::read_to_string(data.join("postmaster.pid")).ok()?;
    Some(status.lines().nth(6)?.split_whitespace().nth(1)?.into())
}

/// Asks whether the server on `port` answers.
fn program_answers(port: u16) -> impl Fn() -> bool {
    let ready = program("pg_isready");
    move || {
        Command::new(&ready)
            .args(["--quiet", "--host=127.0.0.1", "--port", &port.to_string()])
            .status()
            .is_ok_and(|status| status.success())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::servers::ready::wait_until;

    #[test]
    fn a_server_starts_and_stops() {
        let server = PostgresServer::start();
        let url = server.url();
        assert!(url.contains("127.0.0.1"), "{url}");
    }

    #[test]
    fn a_killed_server_leaks_no_shared_memory() {
        let server = PostgresServer::start();
        let data = server.process.folder().join("data");
        assert_ne!(fs::read_dir(data.join("pg_dynshmem")).unwrap().count(), 0);
        let id = segment_id(&data).unwrap();
        let exists = || {
            crate::platform::require_linux();
            let all = fs::read_to_string("/proc/sysvipc/shm").unwrap();
            all.lines()
                .any(|line| line.split_whitespace().nth(1) == Some(&id))
        };
        assert!(exists());
        drop(server);
        assert!(wait_until(|| !exists()));
    }
}
