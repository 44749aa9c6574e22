//! Server settings that can cost a lock.

use super::link::Link;
use crate::backend::{
    Failure,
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

/// `read_only` is a number or a word, depending on the version.
const SETTINGS: &str = "SELECT VERSION(), CAST(@@global.read_only AS CHAR), \
    CAST(@@global.innodb_flush_log_at_trx_commit AS SIGNED), \
    CAST(IF(@@global.log_bin, @@global.sync_binlog, NULL) AS SIGNED)";

/// Reports the server's settings. Fails if it is read-only.
pub(super) async fn examine(link: &Link) -> Result<Vec<Finding>, Failure> {
    let mut rows: Vec<(String, String, _, _)> = link.fetch(|| sqlx::query(SETTINGS)).await?;
    match rows.pop() {
        Some((version, read_only, flush, sync_binlog)) if matches!(&*read_only, "0" | "OFF") => {
            Ok(vec![VERSION.good(version), commits(flush, sync_binlog)])
        }
        _ => {
            Err(Failure::unavailable("the server is read-only").with_hint("connect to the primary"))
        }
    }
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
