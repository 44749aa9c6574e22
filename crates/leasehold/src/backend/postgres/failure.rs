//! The errors of the server and the driver, and what each calls for.

use std::error::Error as _;

use tokio_postgres::error::SqlState;

use crate::{
    backend::{Cause, Failure, Sent, common::text::one_line},
    error::ErrorKind,
};

/// A failed request.
#[derive(Clone, Debug)]
pub(super) struct Error {
    pub(super) failure: Failure,
    pub(super) remedy: Remedy,
    pub(super) code: Option<SqlState>,
}

/// What a failed transaction calls for. Unless it is `Reconnect`, the connection still works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Remedy {
    /// Running it again: it was rolled back in favour of another.
    Retry,
    /// Running each of its statements alone: one may be at fault.
    Isolate,
    /// Nothing: each statement alone would fail too.
    None,
    /// Checking the table and advancing the sequence: one of them, or the server, has changed.
    Prepare,
    /// Another connection, perhaps to another server behind the same name.
    Reconnect,
}

impl Error {
    /// For a request that was `sent` or not.
    pub(super) fn new(error: tokio_postgres::Error, sent: Sent) -> Self {
        let code = error.code().cloned();
        let (failure, remedy) = match error.as_db_error() {
            Some(cause) => from_server(cause.code().code(), &one_line(cause.message()), sent),
            None => (from_driver(&error, sent), Remedy::Reconnect),
        };
        Self {
            failure: failure.with_source(error),
            remedy,
            code,
        }
    }

    /// A failure that the client has found itself.
    pub(super) const fn calling_for(remedy: Remedy, failure: Failure) -> Self {
        Self {
            failure,
            remedy,
            code: None,
        }
    }

    /// Whether its SQLSTATE is one of these.
    pub(super) fn is_any(&self, codes: &[&str]) -> bool {
        (self.code.as_ref()).is_some_and(|it| codes.contains(&it.code()))
    }

    /// Whether a system function, view or setting is missing, disabled or not permitted.
    pub(super) fn is_unsupported(&self) -> bool {
        let code = self.code.as_ref().map_or("", SqlState::code);
        let is_disabled = code == "XX000" && self.failure.message().contains("not supported");
        is_disabled || code.starts_with("42") || matches!(code, "0A000" | "55000")
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        Self::calling_for(Remedy::Reconnect, failure)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        error.failure
    }
}

fn from_server(code: &str, message: &str, sent: Sent) -> (Failure, Remedy) {
    use ErrorKind::{Denied, Invalid, Unavailable};
    if let ("08P01" | "XX000", Some(refusal)) = (code, pooler_refusal(message, sent)) {
        return (refusal, Remedy::Reconnect);
    }
    let (kind, remedy) = match (code.get(..2).unwrap_or_default(), code) {
        // Serialization failure, deadlock.
        (_, "40001" | "40P01") => (Unavailable, Remedy::Retry),
        (_, "53300") => {
            let hint = "raise max_connections, use a pooler, or set idle_timeout in the URL";
            let failure = Failure::new(Unavailable, Sent::No, message);
            return (failure.with_hint(hint), Remedy::Reconnect);
        }
        // Read-only, idle timeouts, starting or stopping.
        (_, "25006" | "25P03" | "57P05" | "57P03") => (Unavailable, Remedy::Reconnect),
        // A feature that is switched off, as Aurora's WAL functions are.
        (_, "55000") if message.contains("wal_level") => (Invalid, Remedy::Isolate),
        (_, "55P03") => return (locked(message), Remedy::Isolate),
        // A limit such as a full NOTIFY queue, statement timeout.
        (_, "54000" | "57014") => (Unavailable, Remedy::Isolate),
        ("28", _) | (_, "42501") => (Denied, Remedy::Isolate),
        // No such schema or table.
        (_, "3F000" | "42P01") => (Invalid, Remedy::Prepare),
        // Unsupported; a bad value; a constraint; no such database or column; too complex.
        ("0A" | "21" | "22" | "23" | "3D" | "42" | "54", _) => (Invalid, Remedy::Isolate),
        // Shutdowns, a full disk and a pooler's errors can also interrupt a commit.
        _ => return (Failure::new(Unavailable, sent, message), Remedy::Reconnect),
    };
    (Failure::new(kind, Sent::No, message), remedy)
}

/// A pooler has one SQLSTATE for its own refusals, those of the server, and outages such as a full
/// pool. Only the text tells them apart. Supavisor begins it with a code of its own.
fn pooler_refusal(message: &str, sent: Sent) -> Option<Failure> {
    const LOGIN: &[&str] = &[
        "authentication failed",
        "empty password",
        "login rejected",
        "no authentication method",
        "no such user",
        "not permitted to log in",
        "password too long",
        "permission denied for database",
        "pg_hba.conf",
        "username too long",
        "wrong password type",
        "(EJITUNAUTHORIZED)",
    ];
    const TENANT: &str = "check the pooler's host, and write the user as USER.PROJECT";
    let says = |texts: &[&str]| texts.iter().any(|it| message.contains(it));
    let lacks = |what| says(&[what]) && says(&["\" does not exist"]);
    let (kind, hint) = if says(LOGIN) || lacks("role \"") {
        (
            ErrorKind::Denied,
            "check the user and the password, also in the pooler's settings",
        )
    } else if says(&["(ENOTFOUND)", "Tenant or user not found"]) {
        (ErrorKind::Denied, TENANT)
    } else if says(&["(ENOIDENTIFIER)", "(EINVALIDUSERINFO)", "(EMULTIPLEUSERS)"]) {
        (ErrorKind::Invalid, TENANT)
    } else if says(&["(EADDRNOTALLOWED)", "(EBANNED)"]) {
        (
            ErrorKind::Denied,
            "check the project's state and its network restrictions",
        )
    } else if says(&[
        "(ESSLREQUIRED)",
        "SSL connection is required",
        "SSL required",
        "TLS connection required",
        "certificate required",
    ]) {
        (
            ErrorKind::Denied,
            "set sslmode=verify-full, and sslcert for a client certificate",
        )
    } else if says(&["no such database"]) || lacks("database \"") {
        (
            ErrorKind::Invalid,
            "check the database's name, also in the pooler's settings",
        )
    } else if says(&["unsupported startup parameter"]) {
        (
            ErrorKind::Invalid,
            "remove it from the URL and PGOPTIONS, or let the pooler ignore it",
        )
    } else {
        return None;
    };
    Some(Failure::new(kind, sent, message).with_hint(hint))
}

/// The driver tells its kinds of errors apart only by their text.
fn from_driver(error: &tokio_postgres::Error, sent: Sent) -> Failure {
    let summary = error.to_string();
    let cause = (error.source()).map_or(summary.clone(), |it| one_line(&it.to_string()));
    if cause.contains("channel binding") {
        let message = "channel_binding=require, but the server did not use channel binding";
        let hint = "it needs TLS and a scram-sha-256 login; or use sslmode=verify-full instead";
        return Failure::new(ErrorKind::Denied, Sent::No, message).with_hint(hint);
    }
    match &*summary {
        "authentication error" => Failure::new(
            ErrorKind::Denied,
            Sent::No,
            format!("cannot log in: {cause}"),
        )
        .with_hint("log in with a password or a client certificate"),
        "error encoding message to server" => Failure::invalid(cause),
        "unexpected message from server" | "error parsing response from server" => {
            Failure::new(ErrorKind::Protocol, sent, summary)
        }
        _ => Failure::new(ErrorKind::Unavailable, sent, cause),
    }
}

fn locked(cause: &str) -> Failure {
    Failure::unavailable(format!("another session locks the lock table ({cause})")).with_hint(
        "find it in pg_locks; keep the table out of LOCK TABLE, VACUUM FULL and long transactions",
    )
}

pub(super) fn timed_out(sent: Sent) -> Failure {
    Failure::new(ErrorKind::Unavailable, sent, "timed out")
}

pub(super) fn closed(sent: Sent) -> Failure {
    Failure::new(ErrorKind::Unavailable, sent, "the connection was closed")
}

/// Refuses the servers that speak the protocol and are known not to carry locks. `parameter` returns
/// what the server has announced at the login.
pub(super) fn check_engine<'a>(parameter: impl Fn(&str) -> Option<&'a str>) -> Result<(), Failure> {
    let engine = if parameter("crdb_version").is_some() {
        "CockroachDB"
    } else if parameter("server_version").is_some_and(|it| it.contains("-YB-")) {
        "YugabyteDB"
    } else {
        return Ok(());
    };
    let message = format!("{engine} lacks features of PostgreSQL that locks need, such as ctid");
    Err(Failure::unsupported(message).with_hint("use PostgreSQL itself, or another store"))
}

pub(super) fn read_only() -> Failure {
    Failure::unavailable("the server is a standby or read-only")
        .with_hint("connect to the primary, with default_transaction_read_only off")
        .with_cause(Cause::ReadOnly)
}

/// The server reports success, but a failover could lose the commit.
pub(super) fn unconfirmed() -> Failure {
    Failure::no_answer("the commit's wait for the synchronous standby was cancelled")
        .with_hint("check the standby in pg_stat_replication")
}
