//! Server settings that can cost a lock.

use super::{failure::Error, link::Link, statement::Row};
use crate::backend::health::{Check, Finding};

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

pub(super) const SETTINGS: &str = "SELECT VERSION(), @@global.innodb_flush_log_at_trx_commit, \
    IF(@@global.log_bin, @@global.sync_binlog, NULL)";

/// Reports the server's settings, and what is risky about the client's.
pub(super) async fn examine(link: &Link) -> Result<Vec<Finding>, Error> {
    let findings = findings(&link.query(SETTINGS).await?.rows)?;
    Ok([findings, link.config().warnings.clone()].concat())
}

/// Judges the result of [`SETTINGS`].
pub(super) fn findings(rows: &[Row]) -> Result<Vec<Finding>, Error> {
    let row = rows
        .first()
        .ok_or_else(|| Error::protocol("a row is missing"))?;
    let version = VERSION.good(row.get::<String>(0)?);
    Ok(vec![version, commits(row.get(1)?, row.get(2).ok())])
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
