//! The address and login of each server, from a URL or a `sqlx` pool.

use std::{fmt, net::IpAddr, path::PathBuf};

use sqlx::{ConnectOptions, postgres::PgConnectOptions};

use super::{Security, pgpass};
use crate::backend::{
    Failure,
    common::{
        address::{entries, host_and_port},
        files::Retained,
        net,
        url::{Url, decoded, invalid_host},
    },
};

/// How to connect to one server.
#[derive(Clone)]
pub(crate) struct Server {
    /// A name, an IP address, or the directory of a Unix socket.
    pub(super) host: String,
    /// Dialed in place of `host`.
    pub(super) address: Option<IpAddr>,
    pub(super) port: u16,
    pub(crate) user: String,
    /// `None`: it is in the password file.
    password: Option<String>,
    pub(super) files: Retained,
    pub(crate) database: Option<String>,
    pub(super) application_name: Option<String>,
    pub(super) options: Option<String>,
    pub(crate) security: Security,
}

impl Server {
    /// The settings of a pool.
    pub(crate) fn from_pool(options: &PgConnectOptions) -> Self {
        let mut server = Self::from_options(options);
        server.password.get_or_insert_default();
        server
    }

    fn from_options(options: &PgConnectOptions) -> Self {
        // Several settings have no getter, and `to_url_lossy` panics on unusual hosts and users.
        let url = options.clone().socket("/s").username("u").to_url_lossy();
        let option = |name| Some(url.query_pairs().find(|it| it.0 == name)?.1);
        // Without the prefix it is the PEM text itself.
        let file = |name| option(name).map(|it| PathBuf::from(it.trim_start_matches("file: ")));
        let files = ["sslrootcert", "sslcert", "sslkey"].map(file);
        let socket = options.get_socket().map(|it| {
            let absolute = std::path::absolute(it);
            absolute.as_ref().unwrap_or(it).display().to_string()
        });
        Self {
            host: socket.unwrap_or_else(|| options.get_host().into()),
            address: option("hostaddr").and_then(|it| it.parse().ok()),
            port: options.get_port(),
            user: options.get_username().into(),
            password: url.password().and_then(|it| decoded(it).ok()),
            files: Retained::default(),
            database: options.get_database().map(Into::into),
            application_name: options.get_application_name().map(Into::into),
            options: options.get_options().map(Into::into),
            security: Security::from_pool(options.get_ssl_mode(), files),
        }
    }

    /// One for each host of `url`. What it leaves out comes from the environment.
    pub(crate) fn from_url(url: &mut Url<'_>) -> Result<Vec<Self>, Failure> {
        let shared = Self::without_host(url)?;
        let named = host_option(url)?;
        let addresses = url.take("hostaddr")?.unwrap_or_default();
        let ports = url.take("port")?.unwrap_or_default();
        let lists = [url.parts.nodes[0].hosts, &named, &addresses, &ports];
        let mut lists = lists.map(|list| entries(list).collect::<Vec<_>>());
        // As in libpq, an empty entry leaves that server at its default.
        let hosts = lists[0].len().max(lists[1].len());
        for (list, text) in [(2, &addresses), (3, &ports)] {
            if text.split(',').count() == hosts {
                lists[list] = text.split(',').map(str::trim).collect();
            }
        }
        let server = |index: usize| {
            // A list has one entry for all servers, or one for each.
            let entry = |list: usize| {
                let at = if lists[list].len() == 1 { 0 } else { index };
                lists[list].get(at).copied()
            };
            (shared.clone()).at([entry(0)?, entry(1)?, entry(2)?, entry(3)?])
        };
        let count = lists.iter().map(Vec::len).max().unwrap_or(1);
        (0..count)
            .map(|index| server(index).ok_or_else(invalid_host))
            .collect()
    }

    fn without_host(url: &mut Url<'_>) -> Result<Self, Failure> {
        let security = Security::from_url(url)?;
        let mut this = Self::from_options(&PgConnectOptions::new_without_pgpass());
        let given = |value: Option<String>| value.filter(|it| !it.is_empty());
        let (user, password) = url.login()?;
        let path = decoded(url.path().trim_start_matches('/'))?;
        this.user = given(user).unwrap_or(this.user);
        this.password = given(password).or(this.password);
        let database = given(url.take("dbname")?).or(given(Some(path)));
        this.database = database.or(this.database);
        let text = |it: &str| decoded(&it.replace('+', " "));
        if let Some(name) = url.take_all("application_name").pop() {
            this.application_name = Some(text(name)?);
        }
        for more in url.take_all("options") {
            let before = this.options.map_or_else(String::new, |it| it + " ");
            this.options = Some(before + &text(more)?);
        }
        Ok(Self { security, ..this })
    }

    /// With these entries of the URL's host list and of its `host`, `hostaddr` and `port`.
    fn at(mut self, [listed, named, address, port]: [&str; 4]) -> Option<Self> {
        let (host, listed_port) = host_and_port(listed)?;
        let (named, named_port) = host_and_port(named)
            .filter(|_| !named.starts_with('/'))
            .unwrap_or((named, None));
        let host = decoded(host).ok()?;
        let is_odd = |c: char| c.is_whitespace() || "${}<>".contains(c);
        if !host.starts_with('/') && host.contains(is_odd) {
            return None;
        }
        if !address.is_empty() {
            self.address = Some(address.parse().ok()?);
        }
        // Without a host the default may be a local socket, which `hostaddr` overrides.
        let unnamed = std::env::var_os("PGHOST").map_or(address, |_| "");
        let socket = [named, &host].into_iter().find(|it| it.starts_with('/'));
        let name = [named, &host, unnamed]
            .into_iter()
            .find(|it| !it.is_empty());
        self.host = socket.or(name).map_or(self.host, Into::into);
        self.port = match port {
            "" => named_port.or(listed_port).unwrap_or(self.port),
            port => port.parse().ok()?,
        };
        if self.is_socket() {
            self.security.excuse_unused_ca();
        }
        Some(self)
    }

    pub(super) fn is_socket(&self) -> bool {
        self.host.starts_with('/')
    }

    /// The current password; empty if there is none.
    pub(super) async fn password(&self) -> Result<String, Failure> {
        if let Some(password) = &self.password {
            return Ok(password.clone());
        }
        let server = self.clone();
        net::off_runtime(move || Ok(pgpass::lookup(&server).unwrap_or_default())).await
    }
}

/// The list in `host`. SQLAlchemy repeats `host=HOST:PORT`; otherwise the last one counts.
fn host_option(url: &mut Url<'_>) -> Result<String, Failure> {
    let mut named = url.take_all("host");
    let has_port =
        |it: String| !it.starts_with('/') && host_and_port(&it).is_some_and(|it| it.1.is_some());
    if !named.iter().any(|it| decoded(it).is_ok_and(has_port)) {
        named.drain(..named.len().saturating_sub(1));
    }
    decoded(&named.join(","))
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.is_socket() {
            true => f.write_str(&self.host),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}
