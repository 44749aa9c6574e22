//! The SQLSTATE codes of PostgreSQL.

use sqlx::{Error, error::DatabaseError};

use crate::{
    backend::{
        Failure, Sent,
        common::sql::{self, Class},
    },
    error::ErrorKind,
};

/// What a failed statement calls for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Remedy {
    /// Another connection, perhaps to another server behind the same name.
    Reconnect,
    /// Nothing: the transaction was rolled back, and the connection works.
    None,
}

/// The failure behind an error of a request that was `sent` or not, and what to do about it.
pub(super) fn from(error: Error, sent: Sent) -> (Failure, Remedy) {
    let remedy = error
        .as_database_error()
        .map_or(Remedy::Reconnect, |it| judge(it).1);
    (sql::failure(error, sent, classify), remedy)
}

pub(super) fn classify(error: &dyn DatabaseError) -> Class {
    judge(error).0
}

fn judge(error: &dyn DatabaseError) -> (Class, Remedy) {
    use ErrorKind::{Denied, Invalid, Unavailable};
    let code = error.code().unwrap_or_default();
    match (code.get(..2).unwrap_or_default(), &*code) {
        // Serialization failure, deadlock.
        (_, "40001" | "40P01") => (Class::Conflict, Remedy::None),
        // Read-only, idle timeouts, out of connections, starting or stopping.
        (_, "25006" | "25P03" | "57P05" | "53300" | "57P03") => {
            (Class::Refused(Unavailable), Remedy::Reconnect)
        }
        // A limit such as a full NOTIFY queue, lock timeout, statement timeout.
        (_, "54000" | "55P03" | "57014") => (Class::Refused(Unavailable), Remedy::None),
        ("28", _) | (_, "42501") => (Class::Refused(Denied), Remedy::None),
        // Unsupported; a bad value; a constraint; no such database, schema or table; too complex.
        ("0A" | "21" | "22" | "23" | "3D" | "3F" | "42" | "54", _) => {
            (Class::Refused(Invalid), Remedy::None)
        }
        // Shutdowns, a full disk and a pooler's errors can also interrupt a commit.
        _ => (Class::Unknown, Remedy::Reconnect),
    }
}
