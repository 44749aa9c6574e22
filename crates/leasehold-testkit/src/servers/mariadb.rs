//! A MariaDB or MySQL server.

use std::{env, fs, net::SocketAddr, path::PathBuf, process::Command};

use super::{
    Port,
    account::{Account, run},
    member::Member,
    require,
};

const INSTALL: (&str, &[&str]) = (
    "mariadb-install-db",
    &["--auth-root-authentication-method=normal", "--skip-test-db"],
);

/// A server of this test's own, with one database `test` and no password.
#[derive(Debug)]
pub struct MariadbServer {
    process: Member,
    port: Port,
}

impl MariadbServer {
    /// Starts a server that checks no permissions and does not flush commits. Under root it runs as
    /// the user `mysql`. It is MariaDB, unless `LEASEHOLD_MYSQL` names a MySQL server.
    #[must_use]
    pub fn start() -> Self {
        if env::var_os("LEASEHOLD_MYSQL").is_some() {
            return Self::mysql(&["--skip-log-bin", "--innodb-flush-log-at-trx-commit=2"]);
        }
        Self::start_with(&[
            "--skip-grant-tables",
            "--skip-networking=0",
            "--innodb-flush-log-at-trx-commit=2",
            "--innodb-buffer-pool-size=32M",
        ])
    }

    /// Starts MariaDB with its shipped defaults and `options` such as `--log-bin`.
    #[must_use]
    pub fn start_with(options: &[&str]) -> Self {
        Self::launch(INSTALL, ("mariadbd", options), None)
    }

    /// The same with `hosts` in place of `/etc/hosts`. The server counts connection errors only for
    /// addresses that it can resolve.
    #[must_use]
    pub fn with_hosts(hosts: &str, options: &[&str]) -> Self {
        Self::launch(INSTALL, ("mariadbd", options), Some(hosts))
    }

    /// Starts MySQL 8.4, or the server that `LEASEHOLD_MYSQL` names, with its shipped defaults and
    /// `options`.
    ///
    /// # Panics
    ///
    /// It does not start.
    #[must_use]
    pub fn mysql(options: &[&str]) -> Self {
        let program = env::var("LEASEHOLD_MYSQL").unwrap_or_else(|_| "mysqld-8.4".into());
        // The server would look for plugins beside the link that starts it.
        let path = require(&program)
            .canonicalize()
            .expect("an installed server");
        let plugins = format!(
            "--plugin-dir={}",
            path.with_file_name("../lib/plugin").display()
        );
        let options = [&["--loose-mysqlx=OFF", &plugins], options].concat();
        Self::launch(
            (&program, &["--initialize-insecure"]),
            (&program, &options),
            None,
        )
    }

    /// Each of the two is a program and its options.
    fn launch(install: (&str, &[&str]), serve: (&str, &[&str]), hosts: Option<&str>) -> Self {
        let mut process = Member::new("mariadb-", false);
        let account = Account::of("mysql", process.folder());
        let folder = process.folder().display().to_string();
        let places = [
            "--no-defaults".into(),
            format!("--datadir={folder}/data"),
            // In a shared one, a server that starts removes the temporary tables of the others.
            format!("--tmpdir={folder}"),
        ];
        run(account
            .command(&require(install.0))
            .args(&places)
            .args(install.1));
        let port = Port::reserve();
        let mut words = account.prefix(&require(serve.0));
        if let Some(hosts) = hosts {
            fs::write(format!("{folder}/hosts"), hosts).expect("a file of ours");
            let variables = [
                "env".into(),
                format!("LD_PRELOAD={}", require("libnss_wrapper.so").display()),
                format!("NSS_WRAPPER_HOSTS={folder}/hosts"),
            ];
            words.splice(..0, variables);
        }
        words.extend(places);
        words.extend([
            format!("--socket={folder}/socket"),
            format!("--pid-file={folder}/pid"),
            format!("--port={}", port.number()),
            "--bind-address=127.0.0.1".into(),
        ]);
        words.extend(serve.1.iter().map(|&it| it.into()));
        process.set_words(words);
        let mut server = Self { process, port };
        assert!(server.try_start(), "{} does not start", serve.0);
        server
    }

    fn try_start(&mut self) -> bool {
        self.process.launch();
        let mut create = self.client("CREATE DATABASE IF NOT EXISTS test");
        self.process
            .wait_until(|| create.output().is_ok_and(|it| it.status.success()))
    }

    /// Stops the process. The kernel still accepts connections.
    pub fn pause(&self) {
        self.process.pause();
    }

    /// Continues after [`pause`](Self::pause).
    pub fn resume(&self) {
        self.process.resume();
    }

    /// Kills the server and starts it again on its data.
    ///
    /// # Panics
    ///
    /// It does not start.
    pub fn crash_and_restart(&mut self) {
        self.process.kill();
        assert!(self.try_start(), "the server does not restart");
    }

    /// Kills the server, copies its folder `from` over `to`, and starts it on the folder `data`.
    pub fn copy_and_restart(&mut self, from: &str, to: &str) {
        self.process.kill();
        self.process.copy(from, to);
        self.crash_and_restart();
    }

    /// Runs `sql` as root and returns what it prints.
    ///
    /// # Panics
    ///
    /// It fails.
    pub fn sql(&self, sql: &str) -> String {
        run(self.client(sql).arg("test"))
    }

    /// Makes this MariaDB a replica of `source`, which needs a binary log, and waits until it has
    /// caught up.
    pub fn follow(&self, source: &Self) {
        let (id, port) = (self.port.number(), source.port.number());
        self.sql(&format!(
            "SET GLOBAL server_id = {id}; CHANGE MASTER TO master_host = '127.0.0.1', \
             master_port = {port}, master_user = 'root', master_use_gtid = slave_pos; START SLAVE"
        ));
        self.catch_up(source);
    }

    /// Waits until this replica is connected and has all that `source` has committed.
    ///
    /// # Panics
    ///
    /// It takes too long.
    pub fn catch_up(&self, source: &Self) {
        let position = source.sql("SELECT @@gtid_binlog_pos");
        let waited = self.sql(&format!("SELECT MASTER_GTID_WAIT('{position}', 60)"));
        let is_connected = || self.sql("SHOW STATUS LIKE 'Slave_running'").ends_with("ON");
        assert!(waited == "0" && self.process.wait_until(is_connected));
    }

    /// Stops replicating, and accepts writes.
    pub fn promote(&self) {
        self.sql("STOP SLAVE; RESET SLAVE ALL; SET GLOBAL read_only = 0");
    }

    /// A dump of the database `test`.
    #[must_use]
    pub fn dump(&self) -> String {
        let mut dump = Command::new(require("mariadb-dump"));
        dump.args(["--no-defaults", "--user=root", "--single-transaction"]);
        run(dump.arg("--socket").arg(self.socket()).arg("test"))
    }

    /// Loads a [`dump`](Self::dump), in a later second than the tables were created in.
    pub fn restore(&self, dump: &str) {
        // Its first line can be a command that the client takes only from a file.
        let statements = dump.lines().filter(|it| !it.contains("sandbox mode"));
        let statements = statements.collect::<Vec<_>>().join("\n");
        self.sql(&format!("DO SLEEP(1);\n{statements}"));
    }

    /// The path of its Unix socket.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.process.folder().join("socket")
    }

    /// The command that runs `sql` as root, to be given the database's name.
    #[must_use]
    pub fn client(&self, sql: &str) -> Command {
        let mut client = Command::new(require("mariadb"));
        client.args([
            "--no-defaults",
            "--user=root",
            "--skip-column-names",
            "--execute",
            sql,
        ]);
        client.arg("--socket").arg(self.socket());
        client
    }

    /// Where to connect to, as a URL.
    #[must_use]
    pub fn url(&self) -> String {
        self.url_at(self.address())
    }

    /// The same by another way, such as a proxy.
    #[must_use]
    pub fn url_at(&self, address: SocketAddr) -> String {
        format!("mysql://root@{address}/test")
    }

    /// Where it listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.port.address()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_starts_and_stops() {
        let server = MariadbServer::start();
        let url = server.url();
        assert!(url.contains("127.0.0.1"), "{url}");
    }
}
