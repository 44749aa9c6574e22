//! Deletes the rows that nobody uses, and finds those whose holders have expired.

use super::{failure::Error, schema, statement::binary, table::Table};
use crate::backend::{
    CallContext, Failure,
    common::sql::lock_table,
    register::{SWEEP_STEP, SweepRange},
};

/// Whether a row's first holder or waiter seems to have expired. It is only a filter, which spares
/// the client reading every long minimum hold.
const SEEMS_OVER: &str = "NOT is_free AND written < UTC_TIMESTAMP(6) - INTERVAL 10 MINUTE \
    AND TIMESTAMPDIFF(MICROSECOND, written, UTC_TIMESTAMP(6)) > SUBSTRING_INDEX(SUBSTRING_INDEX(\
    SUBSTRING_INDEX(SUBSTRING_INDEX(entry, '\n', 2), '\n', -1), ' ', 5), ' ', -1) + 0";

const UNUSED: &str = "SELECT name, version, token FROM leasehold_locks WHERE is_free = TRUE \
    AND written < UTC_TIMESTAMP(6) - INTERVAL 10 MINUTE AND name <> '~removed'";

/// How many free rows one statement deletes. It takes three round trips and two commits.
const PURGE_BATCH: usize = 256;

impl Table {
    /// Deletes the rows of names that have been free for a while. It holds no row lock between
    /// statements, and a row that was written meanwhile stays.
    pub(super) async fn sweep(&self, cx: &CallContext) -> Result<(), Error> {
        let select = format!("{UNUSED} LIMIT {PURGE_BATCH}");
        loop {
            let mut greatest = 0;
            let mut unchanged = Vec::new();
            for row in self.link.query(cx, &select).await?.rows {
                let name = row.bytes(0).unwrap_or_default();
                let version = row.get::<i64>(1)?;
                unchanged.push(format!("name = {} AND version = {version}", binary(name)));
                greatest = row.get::<i64>(2)?.max(greatest);
            }
            if unchanged.is_empty() {
                return Ok(());
            }
            self.link
                .execute(cx, &schema::raise_removed(greatest))
                .await?;
            // Otherwise it would go on deleting rows one by one, as they come of age.
            let is_last = unchanged.len() < PURGE_BATCH;
            let unchanged = unchanged.join(" OR ");
            let delete = format!("DELETE FROM leasehold_locks WHERE {unchanged}");
            if !self.link.commit(cx, |_| vec![delete.clone()]).await? || is_last {
                return Ok(());
            }
        }
    }

    /// The names in the next step of `range` that seem to have expired, and where that step ends.
    pub(super) async fn find_stale(
        &self,
        cx: &CallContext,
        range: &SweepRange,
    ) -> Result<(Vec<String>, Option<String>), Failure> {
        let (remaining, order) = lock_table::sweep_clauses(range, |it| binary(it.as_bytes()));
        let rows = format!("SELECT name FROM leasehold_locks WHERE {remaining}");
        let last = format!("{rows} {order} LIMIT {}, 1", SWEEP_STEP - 1);
        let last = self.names(cx, &last).await?.pop();
        let up_to = if range.is_descending { ">=" } else { "<=" };
        let bound = |last: &String| format!("AND name {up_to} {}", binary(last.as_bytes()));
        let bound = last.as_ref().map(bound).unwrap_or_default();
        let over = format!("{rows} {bound} AND ({SEEMS_OVER}) IS TRUE LIMIT {SWEEP_STEP}");
        Ok((self.names(cx, &over).await?, last))
    }

    async fn names(&self, cx: &CallContext, select: &str) -> Result<Vec<String>, Failure> {
        let reply = schema::with_tables(cx, &self.link, || self.link.query(cx, select)).await?;
        let names = reply.rows.iter().filter_map(|it| it.text(0));
        Ok(names.map(Into::into).collect())
    }
}
