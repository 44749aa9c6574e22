//! Server settings that can cost a lock.

use super::{failure::Error, link::Link, statement::Row};
use crate::backend::{
    CallContext,
    common::sql::lock_table,
    health::{Check, Finding},
};

const COMMITS: Check = Check::new(
    "commits",
    "a crash can lose committed locks, which allows two holders",
    "set innodb_flush_log_at_trx_commit = 1 and, with a binary log, sync_binlog = 1",
);
const VERSION: Check = Check::new(
    "version",
    "end-of-life versions get no bug fixes",
    "upgrade the server",
);

/// How servers that only speak the protocol name themselves, in lower case.
const IMITATIONS: [&str; 6] = [
    "dolt",
    "oceanbase",
    "planetscale",
    "singlestore",
    "tidb",
    "vitess",
];

pub(super) const IDENTITY: &str = "SELECT @@version, @@version_comment";
pub(super) const SETTINGS: &str = "SELECT @@global.innodb_flush_log_at_trx_commit, \
    IF(@@global.log_bin, @@global.sync_binlog, NULL)";

/// Reports the server's settings, and what is risky about the client's.
pub(super) async fn examine(cx: &CallContext, link: &Link) -> Result<Vec<Finding>, Error> {
    Ok([server(cx, link).await?, link.config().warnings.clone()].concat())
}

/// Asks for each part alone, because the server may decline it.
pub(super) async fn server(cx: &CallContext, link: &Link) -> Result<Vec<Finding>, Error> {
    let identity = link
        .query(cx, IDENTITY)
        .await
        .and_then(|it| identity(&it.rows));
    let settings = link
        .query(cx, SETTINGS)
        .await
        .and_then(|it| settings(&it.rows));
    Ok([
        or_unknown(identity, VERSION)?,
        or_unknown(settings, COMMITS)?,
    ]
    .concat())
}

/// What a query has `found`, or that `check` is unknown if the server has declined it.
pub(super) fn or_unknown(
    found: Result<Vec<Finding>, Error>,
    check: Check,
) -> Result<Vec<Finding>, Error> {
    match found {
        Err(error) if error.is_declined() => Ok(vec![check.unknown(error.failure.message())]),
        found => found,
    }
}

/// Judges the result of [`IDENTITY`].
pub(super) fn identity(rows: &[Row]) -> Result<Vec<Finding>, Error> {
    let [version, comment] = [0, 1].map(|at| rows.first()?.text(at));
    let version = version.ok_or_else(missing_row)?;
    let banner = format!("{version} {}", comment.unwrap_or_default());
    let mut findings = vec![VERSION.good(version)];
    if IMITATIONS
        .iter()
        .any(|it| banner.to_lowercase().contains(it))
    {
        findings.push(lock_table::imitation(&banner));
    }
    Ok(findings)
}

/// Judges the result of [`SETTINGS`].
pub(super) fn settings(rows: &[Row]) -> Result<Vec<Finding>, Error> {
    let row = rows.first().ok_or_else(missing_row)?;
    Ok(vec![match row.get(0) {
        Ok(flush) => commits(flush, row.get(1).ok()),
        Err(_) => COMMITS.unknown("innodb_flush_log_at_trx_commit is not a number"),
    }])
}

fn missing_row() -> Error {
    Error::protocol("a row is missing")
}

/// `sync_binlog` is `None` without a binary log. With one, InnoDB flushes only the prepare phase
/// and recovery rolls back what the binary log lacks. MariaDB's 3 flushes the commit too.
fn commits(flush: i64, sync_binlog: Option<i64>) -> Finding {
    let binlog = sync_binlog.map_or("no binary log".into(), |it| format!("sync_binlog is {it}"));
    let seen = format!("innodb_flush_log_at_trx_commit is {flush}, {binlog}");
    match (flush, sync_binlog) {
        (1, None | Some(1)) | (3, _) => COMMITS.good(seen),
        _ => COMMITS.danger(seen),
    }
}
