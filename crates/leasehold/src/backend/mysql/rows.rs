//! The statements that read, insert and replace the rows of locks.

use std::time::Duration;

use super::{
    epoch,
    failure::Error,
    schema,
    server::Server,
    statement::{Row, binary, literal},
};
use crate::backend::register::{Change, Found};

/// The columns that [`found`] reads.
const VALUE: &str =
    "it.version, it.entry, TIMESTAMPDIFF(MICROSECOND, it.written, UTC_TIMESTAMP(6))";

/// The query for the row of `key` and the epoch; with `identifies`, also for the table's identity.
/// A row whose entry begins with the line `unless` is left out.
pub(super) fn query(key: &str, identifies: bool, unless: Option<&str>) -> String {
    let created = if identifies { epoch::CREATED } else { "NULL" };
    let differs = |line: &str| {
        format!(
            " AND LEFT(it.entry, {}) <> {}",
            line.len(),
            binary(line.as_bytes())
        )
    };
    format!(
        "SELECT {}, {VALUE}, it.is_free, ({created}) \
         FROM {} LEFT JOIN leasehold_locks AS it ON it.name = {}{}",
        epoch::COLUMNS,
        epoch::FROM,
        literal(key),
        unless.map(differs).unwrap_or_default(),
    )
}

/// The query for the next rows that are in use and whose names begin with `prefix`.
pub(super) fn page(prefix: &str, after: Option<&str>) -> String {
    let length = prefix.len();
    let prefix = binary(prefix.as_bytes());
    let after = binary(after.unwrap_or("").as_bytes());
    format!(
        "SELECT name, {VALUE} FROM leasehold_locks AS it WHERE NOT is_free AND name > {after} \
         AND name >= {prefix} AND LEFT(name, {length}) = {prefix} ORDER BY name LIMIT 256"
    )
}

/// The [`VALUE`] that begins at `column`.
pub(super) fn found(
    row: &Row,
    column: usize,
    floor: u64,
    server: &Server,
) -> Result<Option<Found<i64>>, Error> {
    if row.bytes(column).is_none() {
        return Ok(None);
    }
    // A clock that was set back gives less than nothing.
    let age = |micros: i64| Duration::from_micros(micros.try_into().unwrap_or(0));
    Ok(Some(Found {
        version: row.get::<i64>(column)? ^ server.salt,
        text: row.get(column + 1)?,
        age: row.get(column + 2).ok().map(age),
        floor,
    }))
}

pub(super) fn update(change: &Change<'_, i64>, seen: i64, version: i64) -> String {
    format!(
        "UPDATE leasehold_locks SET version = {version}, written = UTC_TIMESTAMP(6), token = {}, \
         is_free = {}, entry = {} WHERE name = {} AND version = {seen}",
        change.last_token,
        change.is_free,
        literal(change.text),
        literal(change.key)
    )
}

/// Statements that insert an empty row, unless there is one or a restore has yet to fill the
/// table. That row grants nothing, so the epoch can be judged afterwards.
///
/// An `INSERT` that changes nothing would still lock the row, and with MariaDB's default binary
/// log format wait for the disk and for replicas.
pub(super) fn insert_if_missing(key: &str, version: i64) -> String {
    format!(
        "SELECT IF(EXISTS ({}) AND NOT EXISTS (SELECT 1 FROM leasehold_locks WHERE name = {}), \
         {}, 'DO 0') INTO @leasehold; \
         PREPARE leasehold FROM @leasehold; EXECUTE leasehold; DEALLOCATE PREPARE leasehold",
        schema::HAS_REMOVED,
        literal(key),
        binary(insert_empty(key, version).as_bytes())
    )
}

/// `INSERT IGNORE` would also hide errors, such as a truncated name.
pub(super) fn insert_empty(key: &str, version: i64) -> String {
    format!(
        "INSERT INTO leasehold_locks (name, version, written, token, is_free, entry) \
         VALUES ({}, {version}, UTC_TIMESTAMP(6), 0, TRUE, '') \
         ON DUPLICATE KEY UPDATE version = version",
        literal(key)
    )
}
