//! Server settings that can cost a lock.

use sqlx::{FromRow, postgres::PgRow};

use crate::backend::{
    Failure,
    common::sql,
    health::{Check, Finding},
};

const COMMITS: Check = Check::new(
    "commits",
    "a crash can lose committed locks, which allows two holders",
    "set fsync = on",
);
const STANDBYS: Check = Check::new(
    "standbys",
    "a failover to an asynchronous standby can lose committed locks, which allows two holders",
    "list the standby in synchronous_standby_names",
);
const VERSION: Check = Check::new(
    "version",
    "end-of-life versions get no bug fixes",
    "upgrade the server",
);

/// The columns that [`read`] reads. Every write sets `synchronous_commit` for itself.
pub(super) const COLUMNS: &str = "current_setting('server_version'), \
    current_setting('fsync')::bool, (SELECT count(*) FROM pg_stat_replication), \
    current_setting('synchronous_standby_names') <> ''";

/// Judges a row of a tag and the [`COLUMNS`].
pub(super) fn read(row: &PgRow) -> Result<Vec<Finding>, Failure> {
    let (_, version, fsync, standbys, are_awaited): (i64, &str, bool, i64, bool) =
        FromRow::from_row(row).map_err(sql::malformed)?;
    let standbys = match (standbys, are_awaited) {
        (0, false) => STANDBYS.good("none"),
        (0, true) => STANDBYS.unknown("none connected, but commits wait for a synchronous one"),
        (count, true) => STANDBYS.good(format!("{count}, with synchronous replication")),
        (count, false) => STANDBYS.risk(format!("{count}, all asynchronous")),
    };
    Ok(vec![
        VERSION.good(format!("PostgreSQL {version}")),
        commits(fsync),
        standbys,
    ])
}

/// Whether commits survive a crash.
pub(super) fn commits(fsync: bool) -> Finding {
    if fsync {
        COMMITS.good("fsync is on, and locks are committed synchronously")
    } else {
        COMMITS.danger("fsync is off")
    }
}
