//! The errors of MySQL and MariaDB, and what they say about the statement.

use std::{fmt, io};

use crate::{
    backend::{
        Cause, Failure, Sent,
        common::{connection::tls, text::one_line},
    },
    error::ErrorKind,
};

/// A subquery returned more than one row.
pub(super) const SEVERAL_ROWS: u16 = 1242;
/// For a row lock or a table lock.
pub(super) const LOCK_WAIT_TIMEOUT: u16 = 1205;
pub(super) const UNKNOWN_VARIABLE: u16 = 1193;
pub(super) const NO_SUCH_TABLE: u16 = 1146;
pub(super) const TABLE_ACCESS_DENIED: u16 = 1142;

/// A request that failed.
#[derive(Debug)]
pub(super) struct Error {
    /// Whether it was sent is left to [`Self::after`].
    pub(super) failure: Failure,
    /// The server's error number; `None` if the error is not its reply.
    pub(super) number: Option<u16>,
    pub(super) class: Class,
    /// How many statements of the request had succeeded.
    pub(super) completed: usize,
}

/// What an error says about its statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    /// Rolled back in favour of another transaction: a lost compare-and-swap.
    Conflict,
    /// Certainly not executed.
    Refused,
    /// A write may have been committed.
    Unknown,
}

impl Error {
    /// An error reply of the server.
    pub(super) fn server(number: u16, message: &str) -> Self {
        let message = &one_line(message);
        let (class, kind) = classify(number, message);
        let lacks_grant = matches!(number, 1044 | TABLE_ACCESS_DENIED);
        let cause = lacks_grant.then_some(Cause::MissingPermission);
        let mut failure = Failure::new(kind, Sent::No, message).with_cause(cause);
        if let Some(hint) = hint(number, message) {
            failure = failure.with_hint(hint);
        }
        Self {
            number: Some(number),
            class,
            ..failure.into()
        }
    }

    /// A reply that makes no sense.
    pub(super) fn protocol(message: impl fmt::Display) -> Self {
        let message = one_line(&message.to_string());
        Self::unknown(Failure::new(ErrorKind::Protocol, Sent::No, message))
    }

    pub(super) fn timed_out() -> Self {
        Self::unknown(Failure::unavailable("timed out"))
    }

    /// The server offers no TLS, and the SSL mode requires it.
    pub(super) fn no_tls() -> Self {
        let failure = Failure::new(ErrorKind::Denied, Sent::No, "the server offers no TLS");
        let hint = "set ssl_cert and ssl_key on the server, or use ssl-mode=PREFERRED without \
            ssl-ca; for a token through a local proxy, also add enable-cleartext-plugin=true";
        failure.with_hint(hint).into()
    }

    pub(super) fn unknown(failure: Failure) -> Self {
        Self {
            class: Class::Unknown,
            ..failure.into()
        }
    }

    /// Whether the server does not know a statement. Vitess has only a generic number for that.
    pub(super) fn is_unsupported(&self) -> bool {
        let says = |text| self.failure.message().contains(text);
        match self.number {
            Some(1105) => says("syntax error") || says("unsupported"),
            number => matches!(number, Some(1064 | 1235 | 1295)),
        }
    }

    /// Whether the server has declined an optional query, and may still carry locks.
    pub(super) fn is_declined(&self) -> bool {
        // The first statement of a request is the guard, and a login comes before that.
        self.is_unsupported() || self.completed > 0 && !self.failure.is_transient()
    }

    /// The same for a request that was `sent` or not.
    pub(super) fn after(mut self, sent: Sent) -> Self {
        if sent == Sent::Maybe && self.class == Class::Unknown {
            self.failure = self.failure.maybe_sent();
        }
        self
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        Self {
            failure,
            number: None,
            class: Class::Refused,
            completed: 0,
        }
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        let outage = |error: io::Error| {
            let message = match error.kind() {
                io::ErrorKind::UnexpectedEof => "the server closed the connection".into(),
                _ => one_line(&error.to_string()),
            };
            Failure::unavailable(message).with_source(error)
        };
        Self::unknown(tls::refusal(&error).unwrap_or_else(|| outage(error)))
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        error.failure
    }
}

fn classify(number: u16, message: &str) -> (Class, ErrorKind) {
    match number {
        // Changed record, lock wait timeout, deadlock (also Galera's certification failure),
        // changed table definition, Group Replication's certification failure.
        1020 | 1205 | 1213 | 1412 | 3101 => (Class::Conflict, ErrorKind::Unavailable),
        // A failed COMMIT is a conflict only with the storage engine's code for a deadlock.
        1180 if message.contains(" 149 ") => (Class::Conflict, ErrorKind::Unavailable),
        // Out of connections, quota or space; node not ready, read-only or offline; idle timeout.
        1040 | 1047 | 1114 | 1203 | 1226 | 1290 | 1792 | 1836 | 3032 | 4031 => {
            (Class::Refused, ErrorKind::Unavailable)
        }
        // Login or privilege refused, host blocked, password expired, account locked, TLS required.
        1044 | 1045 | 1129 | 1130 | 1142 | 1143 | 1227 | 1251 | 1698 | 1820 | 1862 | 3118
        | 3159 | 4151 => (Class::Refused, ErrorKind::Denied),
        // An obsolete password hash, a missing authentication plugin, too many failed logins.
        1275 | 1524 | 3955 | 4150 => (Class::Refused, ErrorKind::Denied),
        // No such database, table, column, variable or engine; syntax; a value that does not fit.
        1046 | 1048 | 1049 | 1054 | 1064 | 1071 | 1102 | 1136 | 1146 | 1153 | 1193 | 1235
        | 1264 | 1286 | 1364 | 1366 | 1406 | 1709 => (Class::Refused, ErrorKind::Invalid),
        _ => (Class::Unknown, ErrorKind::Unavailable),
    }
}

/// The remedy for a refusal.
fn hint(number: u16, message: &str) -> Option<String> {
    let hint = match number {
        1044 => {
            // Access denied for user 'USER'@'HOST' to database 'DATABASE'
            let parts: Vec<&str> = message.split('\'').collect();
            let [_, user, _, host, _, database, _] = parts[..] else {
                return None;
            };
            // The server gives the same reply if the database does not exist.
            let grants = grants(database, &format!("{user}@{host}"));
            return Some(format!("check the database's name, or {grants}"));
        }
        1045 if message.contains("password: NO") => {
            "check the user, and put its password in the URL or a password file: MYSQL_PWD and \
             option files are not read; an account with REQUIRE SSL or X509 also needs TLS or a \
             client certificate"
        }
        1698 => {
            "check the user and the password; an account with unix_socket or auth_socket needs \
             ?socket=PATH and the system user of the same name"
        }
        1045 => {
            "check the user and the password; an account with REQUIRE SSL or X509 also needs TLS \
             or a client certificate (ssl-cert, ssl-key)"
        }
        1049 => "check the database's name in the URL, or create it with CREATE DATABASE",
        1040 | 1203 | 1226 => {
            "raise max_connections or the account's resource limits, or set idle_timeout in the URL"
        }
        1129 => "ask an administrator to run TRUNCATE performance_schema.host_cache or FLUSH HOSTS",
        1130 => "create an account for this client's host",
        1820 | 1862 => "set a new password with ALTER USER",
        1275 | 1524 => "give the account a current plugin with ALTER USER ... IDENTIFIED WITH",
        4150 => "correct the password, and ask an administrator to run FLUSH PRIVILEGES",
        3118 | 3955 | 4151 => "unlock it with ALTER USER ... ACCOUNT UNLOCK",
        3159 => "enable TLS with ssl-mode=VERIFY_IDENTITY or ssl-mode=REQUIRED",
        _ => return None,
    };
    Some(hint.into())
}

/// The remedy for missing privileges. `account` is `USER@HOST`.
pub(super) fn grants(database: &str, account: &str) -> String {
    let quote = |name: &str| format!("`{}`", name.replace('`', "``"));
    let (user, host) = account.rsplit_once('@').unwrap_or((account, "%"));
    let (database, user, host) = (quote(database), quote(user), quote(host));
    let grant = |table| {
        format!("GRANT SELECT, INSERT, UPDATE, DELETE ON {database}.{table} TO {user}@{host};")
    };
    let (locks, notifications) = (grant("leasehold_locks"), grant("leasehold_news"));
    format!("ask an administrator to run: {locks} {notifications}")
}
