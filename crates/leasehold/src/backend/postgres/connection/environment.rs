//! The variables of libpq that say where and how to connect. Each is read only if the URL leaves
//! its setting out. An invalid one is refused by name if ignoring it could select another server.

use std::{
    env::{self, VarError},
    net::IpAddr,
    num::NonZeroU16,
    path::Path,
    time::Duration,
};

use crate::backend::{
    Failure,
    common::{
        settings::address::{Parts, is_in, options, trimmed},
        warnings,
    },
};

const DEFAULT_PORT: u16 = 5432;

/// Where the builds of libpq for Debian and macOS, and its default build, look for a socket.
const SOCKET_DIRECTORIES: [&str; 3] = ["/var/run/postgresql", "/private/tmp", "/tmp"];

/// One server's position in lists that have one entry for all servers, or one for each.
#[derive(Clone, Copy)]
pub(super) struct Position {
    pub(super) index: usize,
    pub(super) count: usize,
}

impl Position {
    pub(super) fn host(self) -> Result<Option<String>, Failure> {
        let expected = "a host name, an IP address or the absolute path of a directory";
        self.entry("PGHOST", expected, |it| {
            // A leading `@` would name an abstract socket.
            (is_valid_host(it) && !it.starts_with('@')).then(|| it.to_owned())
        })
    }

    pub(super) fn address(self) -> Result<Option<IpAddr>, Failure> {
        self.entry("PGHOSTADDR", "an IP address", |it| it.parse().ok())
    }

    pub(super) fn port(self) -> Result<u16, Failure> {
        let port = self.entry("PGPORT", "a port from 1 to 65535", |it| it.parse().ok())?;
        Ok(port.map_or(DEFAULT_PORT, NonZeroU16::get))
    }

    /// The directory of the local server's socket, or else `localhost`.
    pub(super) fn default_host(self) -> String {
        let socket = format!(".s.PGSQL.{}", self.port().unwrap_or(DEFAULT_PORT));
        let mut directories = SOCKET_DIRECTORIES.into_iter();
        let found = directories.find(|it| Path::new(it).join(&socket).exists());
        found.unwrap_or("localhost").into()
    }

    /// `None` if the entry is empty.
    fn entry<T>(
        self,
        name: &str,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, Failure> {
        let list = text(name)?.unwrap_or_default();
        let entries: Vec<&str> = trimmed(&list).split(',').map(str::trim).collect();
        let entry = match entries.len() {
            // One address for several hosts would lead them all to one server.
            1 if name != "PGHOSTADDR" || entries[0].is_empty() => entries[0],
            count if count == self.count => entries[self.index],
            _ => return Err(invalid(name, "one entry for each host")),
        };
        let parsed =
            (!entry.is_empty()).then(|| parse(entry).ok_or_else(|| invalid(name, expected)));
        parsed.transpose()
    }
}

/// Whether `host` is free of white space and of a template's placeholders.
pub(super) fn is_valid_host(host: &str) -> bool {
    host.starts_with('/') || !host.contains(|c: char| c.is_whitespace() || "${}<>".contains(c))
}

/// How many entries a variable lists; one if it is unset.
pub(super) fn count(name: &str) -> Result<usize, Failure> {
    Ok(text(name)?.map_or(1, |it| it.split(',').count()))
}

/// The URL's value, or else the variable's. An empty one means the default.
pub(super) fn unless_given(given: Option<String>, name: &str) -> Result<Option<String>, Failure> {
    given.map_or_else(|| text(name), |it| Ok(Some(it).filter(|it| !it.is_empty())))
}

/// `None` unless it is positive.
pub(crate) fn connect_timeout() -> Option<Duration> {
    const NAME: &str = "PGCONNECT_TIMEOUT";
    let parse = |it: String| (trimmed(&it).parse()).map_err(|_| invalid(NAME, "whole seconds"));
    let seconds: i32 = or_ignored(text(NAME).and_then(|it| it.map(parse).transpose()))?;
    (seconds > 0).then(|| Duration::from_secs(seconds.unsigned_abs().into()))
}

/// The schema of the lock table, for a URL that an application shares.
pub(crate) fn schema() -> Option<String> {
    let value = env::var_os(SCHEMA).filter(|it| !it.is_empty())?;
    Some(value.to_string_lossy().into_owned())
}

const SCHEMA: &str = "LEASEHOLD_SCHEMA";

/// The value of a variable that can be ignored safely if it is invalid.
pub(super) fn or_ignored<T>(value: Result<Option<T>, Failure>) -> Option<T> {
    value.unwrap_or_else(|failure| {
        let hint = failure.hint().unwrap_or_default();
        warnings::advise(format!("ignoring the {failure}: {hint}"));
        None
    })
}

/// How much a variable matters for a URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Influence {
    /// It is not read.
    None,
    /// Another value leads to the same server, with the same security.
    Minor,
    /// It can select the server, the login or the security.
    Decisive,
}

/// For language bindings whose host has its own copy of the environment. `has_password`: the client
/// has a password apart from the URL.
#[must_use]
pub fn influence(name: &str, url: &str, has_password: bool) -> Influence {
    const TLS: &str = "PGSSLCERT PGSSLCERTMODE PGSSLCRL PGSSLCRLDIR PGSSLKEY \
        PGSSLMINPROTOCOLVERSION PGSSLMODE PGSSLROOTCERT PGSSLSNI";
    let parts = Parts::of(url);
    let lacks = |option: &str| options(parts.query).all(|it| it.0 != option);
    let Some(node) = parts.nodes.first() else {
        return Influence::None;
    };
    let (user, password) = node.credentials();
    let lacks_host = node.hosts.is_empty() && lacks("host");
    let (is_read, is_minor) = match name {
        SCHEMA => (lacks("leasehold_schema"), false),
        _ if parts.is_jdbc() => (false, false),
        "PGHOST" | "PGHOSTADDR" => (lacks_host, false),
        "PGSERVICE" => (true, !(lacks_host && lacks("hostaddr") || lacks("sslmode"))),
        "PGPORT" => (!node.hosts.contains(':') && lacks("port"), false),
        "PGDATABASE" => (node.path.len() <= 1 && lacks("dbname"), false),
        "PGUSER" => (user.is_empty() && lacks("user"), false),
        "PGPASSWORD" | "PGPASSFILE" => {
            let is_empty = password.is_none_or(str::is_empty);
            (!has_password && is_empty && lacks("password"), false)
        }
        "PGCHANNELBINDING" => (lacks("channel_binding"), false),
        "PGGSSENCMODE" => (lacks("gssencmode"), false),
        "PGOPTIONS" => (lacks("options"), false),
        "PGREQUIREAUTH" | "PGREQUIREPEER" => (true, false),
        "PGREQUIRESSL" => (lacks("sslmode"), false),
        "PGAPPNAME" => (lacks("application_name"), true),
        "PGCONNECT_TIMEOUT" => (lacks("connect_timeout"), true),
        _ => (
            is_in(TLS, name) && lacks(&name[2..].to_ascii_lowercase()),
            false,
        ),
    };
    match (is_read, is_minor) {
        (false, _) => Influence::None,
        (true, true) => Influence::Minor,
        (true, false) => Influence::Decisive,
    }
}

/// A value that is trimmed and in lower case.
pub(super) fn keyword(name: &str) -> Result<Option<String>, Failure> {
    let value = text(name)?.map(|it| trimmed(&it).to_ascii_lowercase());
    Ok(value.filter(|it| !it.is_empty()))
}

pub(super) fn invalid(name: &str, expected: &str) -> Failure {
    Failure::invalid(format!("invalid value of {name}")).with_hint(format!("expected {expected}"))
}

/// The URL leaves a setting to `PGSERVICE` that selects the server or its security.
pub(super) fn unread_service() -> Failure {
    Failure::invalid("PGSERVICE is set, and service files are not supported")
        .with_hint("unset it, or put the service's host, sslmode and sslrootcert into the URL")
}

fn text(name: &str) -> Result<Option<String>, Failure> {
    match env::var(name) {
        Err(VarError::NotUnicode(_)) => Err(invalid(name, "UTF-8")),
        value => Ok(value.ok().filter(|it| !it.is_empty())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_variable_that_is_read_has_an_influence() {
        let sources = [
            include_str!("environment.rs"),
            include_str!("pgpass.rs"),
            include_str!("security.rs"),
            include_str!("server.rs"),
        ];
        let is_name = |it: &&str| it.starts_with("PG") && !it.contains(' ') && it.len() > 2;
        for name in sources.iter().flat_map(|it| it.split('"')).filter(is_name) {
            let found = influence(name, "postgres://", false);
            assert_ne!(found, Influence::None, "{name}");
        }
    }
}
