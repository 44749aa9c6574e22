//! The address and login of each server, from a URL.

use std::{env, fmt, net::IpAddr};

use super::{
    Security,
    environment::{self, Position, is_valid_host, or_ignored, unless_given},
    jdbc, pgpass,
};
use crate::backend::{
    Failure,
    common::{
        connection::net,
        login::files::Retained,
        settings::{
            address::{entries, host_and_port},
            url::{Url, decoded, empty_host, form_decoded, invalid_host},
        },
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
    pub(super) password: Option<String>,
    pub(super) files: Retained,
    pub(crate) database: Option<String>,
    pub(super) application_name: Option<String>,
    pub(crate) options: Option<String>,
    pub(crate) security: Security,
}

impl Server {
    /// One for each host of `url`. What it leaves out comes from the environment.
    pub(crate) fn from_url(url: &mut Url<'_>) -> Result<Vec<Self>, Failure> {
        url.ignore(jdbc::IGNORED);
        if url.parts.is_jdbc() {
            return jdbc::servers(url);
        }
        let security = Security::from_url(url)?;
        let given = |value: Option<String>| value.filter(|it| !it.is_empty());
        let (user, password) = url.login()?;
        let path = decoded(url.path().trim_start_matches('/'))?;
        let database = given(url.take("dbname")?).or(given(Some(path)));
        let name = url
            .take_all("application_name ApplicationName")
            .pop()
            .map(form_decoded);
        let options = Some(url.take_all("options")).filter(|it| !it.is_empty());
        let options = options.map(|it| form_decoded(&it.join(" ")));
        // As in libpq, `postgres:///shop` means the local server, but an empty host is a slip.
        let is_local = url.parts.nodes[0].hosts.is_empty()
            && !url.options.iter().any(|it| it.0.starts_with("host"))
            && env::var_os("PGHOST").is_none();
        let endpoints = Endpoint::from_url(url)?;
        let has_hosts = (endpoints.iter()).all(|it| it.host.is_some() || it.address.is_some());
        if !has_hosts && environment::keyword("PGSERVICE")?.is_some() {
            return Err(environment::unread_service());
        }
        let system_user = || whoami::username().unwrap_or_else(|_| "unknown".into());
        let shared = Self {
            host: String::new(),
            address: None,
            port: 0,
            user: unless_given(given(user), "PGUSER")?.unwrap_or_else(system_user),
            password: or_ignored(unless_given(given(password), "PGPASSWORD")),
            files: Retained::default(),
            database: unless_given(database, "PGDATABASE")?,
            application_name: or_ignored(unless_given(name.transpose()?, "PGAPPNAME")),
            options: unless_given(options.transpose()?, "PGOPTIONS")?,
            security,
        };
        let count = endpoints.len();
        let server = |(index, it)| shared.clone().at(it, Position { index, count }, is_local);
        endpoints.into_iter().enumerate().map(server).collect()
    }

    /// At `endpoint`, which the environment completes. `is_local`: nothing tries to name a host.
    fn at(
        mut self,
        endpoint: Endpoint,
        position: Position,
        is_local: bool,
    ) -> Result<Self, Failure> {
        let is_socket = |host: &String| host.starts_with('/');
        self.port = endpoint.port.map_or_else(|| position.port(), Ok)?;
        self.address = match endpoint.address {
            None if endpoint.host.is_none() => position.address()?,
            None if !endpoint.host.as_ref().is_some_and(is_socket) => {
                or_ignored(position.address())
            }
            address => address,
        };
        let host = match endpoint.host {
            None => position.host()?,
            host => host,
        };
        self.host = match self.address {
            Some(address) => {
                (host.filter(|it| !is_socket(it))).unwrap_or_else(|| address.to_string())
            }
            None if is_local => position.default_host(),
            None => host.ok_or_else(|| {
                empty_host()
                    .with_hint("check the URL and PGHOST for an unset variable, or write localhost")
            })?,
        };
        Ok(self)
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

/// What a URL says about the address of one server.
struct Endpoint {
    host: Option<String>,
    address: Option<IpAddr>,
    port: Option<u16>,
}

impl Endpoint {
    /// One for each host of `url`, or else for each of the environment.
    fn from_url(url: &mut Url<'_>) -> Result<Vec<Self>, Failure> {
        let named = host_option(url)?;
        let addresses = url.take("hostaddr")?.unwrap_or_default();
        let ports = url.take("port")?.unwrap_or_default();
        let lists = [url.parts.nodes[0].hosts, &named, &addresses, &ports];
        let mut lists = lists.map(|list| entries(list).collect::<Vec<_>>());
        let first = Self::parse(lists.each_ref().map(|it| it[0])).ok_or_else(invalid_host)?;
        let hosts = match lists[0].len().max(lists[1].len()) {
            1 if first.host.is_none() && first.address.is_none() => {
                environment::count("PGHOST")?.max(environment::count("PGHOSTADDR")?)
            }
            count => count,
        };
        // As in libpq, an empty entry leaves that server at its default.
        for (list, text) in [(2, &addresses), (3, &ports)] {
            if text.split(',').count() == hosts {
                lists[list] = text.split(',').map(str::trim).collect();
            }
        }
        let endpoint = |index: usize| {
            // A list has one entry for all servers, or one for each.
            let entry = |list: usize| {
                let at = if lists[list].len() == 1 { 0 } else { index };
                lists[list].get(at).copied()
            };
            Self::parse([entry(0)?, entry(1)?, entry(2)?, entry(3)?])
        };
        (0..lists.iter().map(Vec::len).fold(hosts, usize::max))
            .map(|index| endpoint(index).ok_or_else(invalid_host))
            .collect()
    }

    /// From these entries of the URL's host list and of its `host`, `hostaddr` and `port`.
    fn parse([listed, named, address, port]: [&str; 4]) -> Option<Self> {
        let (listed, listed_port) = host_and_port(listed)?;
        let (named, named_port) = host_and_port(named)
            .filter(|_| !named.starts_with('/'))
            .unwrap_or((named, None));
        let listed = decoded(listed).ok().filter(|it| is_valid_host(it))?;
        let socket = [named, &listed].into_iter().find(|it| it.starts_with('/'));
        let name = [named, &listed].into_iter().find(|it| !it.is_empty());
        Some(Self {
            host: socket.or(name).map(Into::into),
            address: match address {
                "" => None,
                address => Some(address.parse().ok()?),
            },
            port: match port {
                "" => named_port.or(listed_port),
                port => Some(port.parse().ok()?),
            },
        })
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
