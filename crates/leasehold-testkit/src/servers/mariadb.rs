//! A MariaDB server.

use std::{
    net::{Ipv4Addr, SocketAddr},
    process::Command,
};

use tempfile::TempDir;

use super::{
    account::Account,
    home,
    leash::Leash,
    ready::{free_port, wait_until},
    require,
};

/// A server of this test's own, with one database `test` and no password.
#[derive(Debug)]
pub struct MariadbServer {
    port: u16,
    // In this order: the process ends before its data goes.
    _process: Leash,
    _folder: TempDir,
}

impl MariadbServer {
    /// Starts a server. Under root it runs as the user `mysql`.
    #[must_use]
    pub fn start() -> Self {
        let folder = home::folder("mariadb-");
        let account = Account::of("mysql", folder.path());
        let data = folder.path().join("data");
        // In a shared one, a server that starts removes the temporary tables of the others.
        let tmpdir = format!("--tmpdir={}", folder.path().display());
        let made = account
            .command(&require("mariadb-install-db"))
            .args(["--no-defaults", "--auth-root-authentication-method=normal"])
            .arg(format!("--datadir={}", data.display()))
            .arg(&tmpdir)
            .output()
            .expect("mariadb-install-db can be started");
        assert!(
            made.status.success(),
            "mariadb-install-db: {}",
            String::from_utf8_lossy(&made.stderr)
        );
        for _ in 0..10 {
            // Another process can take the port between this and the start: then try the next.
            let port = free_port();
            let socket = folder.path().join("socket");
            let mut arguments: Vec<String> = account.prefix(&require("mariadbd"));
            arguments.extend([
                "--no-defaults".into(),
                tmpdir.clone(),
                format!("--datadir={}", data.display()),
                format!("--socket={}", socket.display()),
                format!("--pid-file={}", folder.path().join("pid").display()),
                format!("--port={port}"),
                "--bind-address=127.0.0.1".into(),
                "--skip-grant-tables".into(),
                "--skip-networking=0".into(),
                "--innodb-flush-log-at-trx-commit=2".into(),
                "--innodb-buffer-pool-size=32M".into(),
            ]);
            let (program, rest) = arguments.split_first().expect("at least the program");
            let process = Leash::start(program.as_ref(), rest, folder.path());
            let asked = database(&socket);
            if wait_until(|| !process.is_alive() || asked()) && process.is_alive() {
                return Self {
                    port,
                    _process: process,
                    _folder: folder,
                };
            }
        }
        panic!("mariadbd does not start");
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
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.port))
    }
}

/// Creates the database, over this server's own socket, once it answers.
fn database(socket: &std::path::Path) -> impl Fn() -> bool {
    let client = require("mariadb");
    let socket = format!("--socket={}", socket.display());
    move || {
        Command::new(&client)
            .args(["--no-defaults", "--user=root", &socket])
            .arg("--execute=CREATE DATABASE IF NOT EXISTS test")
            .output()
            .is_ok_and(|output| output.status.success())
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
