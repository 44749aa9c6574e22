//! Edits a row's text, in one request. The statements compare bytes, whatever the column's collation is.

use std::time::Duration;

use leasehold_core::Instant;

use super::{rows::query, schema, server::Server, statement::literal, table::Table};
use crate::backend::{
    CallContext, ClientId, Failure,
    register::{Edit, Edited, Register, with_token},
};

const BYTES: &str = "CAST(entry AS BINARY)";
const NOW: &str = "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))";

/// How long a read's floor may be used for a new token. A failover and a failback take longer, because
/// the other server grants nothing in its grace period.
const FRESH: Duration = Duration::from_secs(1);

/// The last read from a server whose epoch was current.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub(super) salt: i64,
    pub(super) is_semi_sync: bool,
    pub(super) floor: u64,
    /// The server's clock in microseconds, and the client's a little later.
    pub(super) clocks: (u64, Instant),
}

impl Table {
    /// As [`Register::edit`], on the server of the last [`Reading`].
    pub(super) async fn make_edit(
        &self,
        cx: &CallContext,
        key: &str,
        edit: &Edit,
    ) -> Result<Edited<i64>, Failure> {
        let (memory, reading) = (self.epoch.memory(), *self.epoch.reading.lock());
        let (sent, version) = (self.link.config().clock.now(), self.new_version());
        // The period is known before the reading that it applies to.
        let reading = reading.filter(|_| !self.grace_period().is_some_and(|it| it.lasts(sent)));
        let writes = |server: &Server| {
            let reading = reading.filter(|it| it.salt == server.salt);
            reading.map_or_else(Vec::new, |it| {
                it.statements(key, edit, version ^ server.salt)
            })
        };
        // An acquire of the same round may inherit a token from this row, so it checks for a restore.
        let select = query(key, true, None);
        let send = || Box::pin(self.link.edit(cx, writes, &select));
        let (mut is_made, mut found) = (false, None);
        if let Some((has_changed, reply)) = schema::with_tables(cx, &self.link, send).await? {
            (is_made, found) = (
                has_changed,
                self.returned(cx, &reply, memory, Some(sent)).await,
            );
        }
        (found.iter()).for_each(|it| self.notifications.observe(&it.text, sent));
        Ok(Edited {
            is_made,
            token: reading.map_or(0, |it| it.token(edit)),
            found,
        })
    }
}

impl Reading {
    /// The last token after a prefix swap.
    fn token(&self, edit: &Edit) -> u64 {
        match *edit {
            Edit::Prefix {
                last_token,
                mints: true,
                ..
            } => last_token.max(self.floor + 1),
            Edit::Prefix { last_token, .. } => last_token,
            _ => 0,
        }
    }

    /// The statements of one transaction that makes `edit`, and stores this `version`. They change
    /// no row if it is refused.
    fn statements(&self, key: &str, edit: &Edit, version: i64) -> Vec<String> {
        let row = format!("name = {}", literal(key));
        let update = |set: &str, condition: &str| {
            format!(
                "UPDATE leasehold_locks SET version = {version}, {set} WHERE {row} AND {condition}"
            )
        };
        let place = |text: &str| format!("INSTR({BYTES}, {})", literal(text));
        let is_held = format!("{} > 0", place(Edit::HELD));
        match edit {
            Edit::Append {
                lines,
                owners,
                max_age,
                max_lines,
                deadline,
            } => {
                let are_new =
                    String::from_iter(owners.iter().map(|it| format!(" AND {} = 0", place(it))));
                let condition = format!(
                    "{is_held}{are_new} AND written > UTC_TIMESTAMP(6) - INTERVAL {} MICROSECOND \
                     AND LENGTH(entry) - LENGTH(REPLACE(entry, '\n', '')) <= {max_lines} + 1 \
                     AND {NOW} < {}",
                    max_age.as_micros(),
                    self.server_time(*deadline),
                );
                vec![update(
                    &format!("entry = CONCAT(entry, {})", literal(lines)),
                    &condition,
                )]
            }
            Edit::Cut(starts) => Vec::from_iter(starts.iter().map(|start| {
                let at = place(&format!("\n{start}"));
                let left =
                    format!("INSERT({BYTES}, {at}, LOCATE('\n', {BYTES}, {at} + 1) - {at}, '')");
                let set = format!("entry = CONVERT({left} USING utf8mb4)");
                update(&set, &format!("{is_held} AND {at} > 0"))
            })),
            Edit::Prefix {
                old,
                new,
                mints,
                notifications,
                ..
            } => {
                let token = self.token(edit);
                let set = format!(
                    "written = UTC_TIMESTAMP(6), token = {token}, \
                     entry = CONCAT({}, SUBSTRING(entry, {} + 1))",
                    literal(&with_token(new, token)),
                    old.chars().count(),
                );
                let mut condition = format!("LEFT({BYTES}, {}) = {}", old.len(), literal(old));
                if *mints {
                    condition += &format!(" AND {NOW} < {} + {}", self.clocks.0, FRESH.as_micros());
                }
                // The commit follows at once, so no rollback could take these back.
                let notify = |(client, message): &(ClientId, String)| {
                    format!(
                        "INSERT INTO leasehold_news (client, written, message) \
                         SELECT {}, UTC_TIMESTAMP(6), {} FROM leasehold_locks \
                         WHERE {row} AND version = {version}",
                        literal(client.as_str()),
                        literal(&with_token(message, token)),
                    )
                };
                let mut statements = vec![update(&set, &condition)];
                statements.extend(notifications.iter().map(notify));
                statements
            }
        }
    }

    /// A time that the server's clock has reached by `instant`, allowing 1 % of drift.
    fn server_time(&self, instant: Instant) -> u128 {
        let elapsed = (instant - self.clocks.1).as_micros();
        u128::from(self.clocks.0) + elapsed - elapsed / 100
    }
}
