//! The error numbers of MySQL and MariaDB.

use sqlx::{Error, error::DatabaseError, mysql::MySqlDatabaseError};

use crate::{
    backend::{
        Failure, Sent,
        common::sql::{self, Class},
    },
    error::ErrorKind,
};

/// The failure behind an error of a request that was `sent` or not.
pub(super) fn from(error: Error, sent: Sent) -> Failure {
    sql::failure(error, sent, classify)
}

pub(super) fn number(error: &dyn DatabaseError) -> u16 {
    error
        .try_downcast_ref()
        .map_or(0, MySqlDatabaseError::number)
}

pub(super) fn classify(error: &dyn DatabaseError) -> Class {
    match number(error) {
        // Changed record, lock wait timeout, deadlock (also Galera's certification failure),
        // changed table definition, Group Replication's certification failure.
        1020 | 1205 | 1213 | 1412 | 3101 => Class::Conflict,
        // A failed COMMIT is a conflict only with the storage engine's code for a deadlock.
        1180 if error.message().contains(" 149 ") => Class::Conflict,
        // Out of connections, quota or space; node not ready, read-only or offline; idle timeout.
        1040 | 1047 | 1114 | 1203 | 1226 | 1290 | 1792 | 1836 | 3032 | 4031 => {
            Class::Refused(ErrorKind::Unavailable)
        }
        // Login or privilege refused, password expired, account locked, TLS required.
        1044 | 1045 | 1130 | 1142 | 1143 | 1227 | 1251 | 1698 | 1820 | 1862 | 3118 | 3159
        | 4151 => Class::Refused(ErrorKind::Denied),
        // No such database, table, column, variable or engine; syntax; a value that does not fit.
        1046 | 1048 | 1049 | 1054 | 1064 | 1071 | 1102 | 1136 | 1146 | 1153 | 1193 | 1264
        | 1286 | 1364 | 1366 | 1406 | 1709 => Class::Refused(ErrorKind::Invalid),
        _ => Class::Unknown,
    }
}
