//! Bounds the backends that clients leave behind.
//!
//! A backend that waits does not notice that its client has timed out, so each retry would occupy
//! another connection. Cancelling or terminating it would expose a commit that no standby has.
//! Instead, clients look for such backends and add no more.

use std::time::Duration;

use super::{
    connection::{Connection, LABEL, last},
    failure::{Error, Remedy},
};
use crate::backend::Failure;

/// How many unanswered queries of one client may still be running.
const LIMIT: u32 = 2;

/// Whether commits of any client are stuck waiting for a standby. Fails if too many queries of this
/// client are stuck for any reason.
pub(super) async fn is_stalled(connection: &mut Connection) -> Result<bool, Error> {
    // The view shows details only to the role that has logged in.
    let sql = format!(
        "SET LOCAL role = none; SELECT bool_or(wait_event = 'SyncRep' \
         AND query_start < clock_timestamp() - interval '{} ms'), \
         count(*) FILTER (WHERE starts_with(query, '{}')) FROM pg_stat_activity \
         WHERE state = 'active' AND pid <> pg_backend_pid() AND starts_with(query, '{LABEL}')",
        connection.timeout.as_millis().min(3_600_000) / 2,
        connection.comment,
    );
    let rows = match connection.query(&sql).await {
        Err(error) if error.is_unsupported() => return Ok(false),
        rows => rows?,
    };
    let row = last(&rows)?;
    if !row.is(0) && row.number::<u32>(1)? >= LIMIT {
        let failure = Failure::unavailable("the server is still running queries that timed out");
        let hint = "see in pg_stat_activity what they wait for";
        return Err(failure.with_hint(hint).into());
    }
    Ok(row.is(0))
}

/// Whether the server is working on the query that this session sent `age` ago on another
/// connection. The margin is for the transit of this one.
pub(super) async fn is_running(connection: &mut Connection, age: Duration) -> Result<bool, Error> {
    let sql = format!(
        "SET LOCAL role = none; SELECT count(*) > 0 FROM pg_stat_activity \
         WHERE state = 'active' AND pid <> pg_backend_pid() AND starts_with(query, '{}') \
         AND query_start > statement_timestamp() - interval '{} ms'",
        connection.comment,
        age.as_millis().min(3_600_000) * 3 / 2,
    );
    match connection.query(&sql).await {
        Err(error) if error.is_unsupported() => Ok(false),
        rows => Ok(last(&rows?)?.is(0)),
    }
}

/// The error of a write that is not sent.
pub(super) fn stalled() -> Error {
    let failure =
        Failure::unavailable("commits wait for a synchronous standby that does not answer");
    let hint = "start the standby, or remove it from synchronous_standby_names";
    Error::calling_for(Remedy::None, failure.with_hint(hint))
}
