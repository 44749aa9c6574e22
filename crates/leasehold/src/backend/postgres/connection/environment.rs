//! The variables of libpq that say where and how to connect. Each is read only if the URL leaves
//! its setting out, and an invalid one is refused by name.

use std::{
    env::{self, VarError},
    net::IpAddr,
    num::NonZeroU16,
    path::Path,
    time::Duration,
};

use crate::backend::{Failure, common::address::trimmed};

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
pub(crate) fn connect_timeout() -> Result<Option<Duration>, Failure> {
    const NAME: &str = "PGCONNECT_TIMEOUT";
    let seconds = text(NAME)?.map_or(Ok(0), |it| trimmed(&it).parse::<i32>());
    let seconds = seconds.map_err(|_| invalid(NAME, "whole seconds"))?;
    Ok((seconds > 0).then(|| Duration::from_secs(seconds.unsigned_abs().into())))
}

/// A value that is trimmed and in lower case.
pub(super) fn keyword(name: &str) -> Result<Option<String>, Failure> {
    let value = text(name)?.map(|it| trimmed(&it).to_ascii_lowercase());
    Ok(value.filter(|it| !it.is_empty()))
}

pub(super) fn invalid(name: &str, expected: &str) -> Failure {
    Failure::invalid(format!("invalid value of {name}")).with_hint(format!("expected {expected}"))
}

fn text(name: &str) -> Result<Option<String>, Failure> {
    match env::var(name) {
        Err(VarError::NotUnicode(_)) => Err(invalid(name, "UTF-8")),
        value => Ok(value.ok().filter(|it| !it.is_empty())),
    }
}
