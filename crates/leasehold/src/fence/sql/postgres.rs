//! PostgreSQL's statements for a mark. Each sets its timeouts itself, as `SET LOCAL` would, which
//! saves round trips.

use std::time::Duration;

use leasehold_core::FencingToken;

use super::{IdleTimeout, POSTGRES, Stop, Value, millis};
use crate::fence::pass;

const STALE: &str = "stale fencing token, seen ";

const IDLE: &str = "idle_in_transaction_session_timeout";

/// Gives the database's own `lock_timeout` back, once the statement has its row.
const RESTORE: &str =
    "set_config('lock_timeout', current_setting('leasehold.lock_timeout'), true) AS restored";

/// The timeouts that a statement sets.
#[derive(Clone, Copy)]
pub(super) struct Timeouts {
    /// For the rest of the transaction.
    pub(super) idle: Option<IdleTimeout>,
    /// For this statement's wait for its row.
    pub(super) lock: Option<Duration>,
}

impl Timeouts {
    /// Raises a mark. A stale token fails a cast, which reports the mark and aborts the transaction.
    /// So that cannot commit, even if the caller ignores the error.
    pub(super) fn claim(self, mut values: Vec<Value>) -> (String, Vec<Value>) {
        let aborting = format!(
            "CASE WHEN fences.fence > excluded.fence \
             THEN CAST('{STALE}' || fences.fence AS boolean) ELSE true END"
        );
        let mut claim =
            (POSTGRES.claim).replace("coalesce(fences.fence, 0) <= excluded.fence", &aborting);
        let calls = self.calls(&mut values);
        if !calls.is_empty() {
            claim = claim.replace("VALUES ($1, $2)", &format!("SELECT $1, $2 FROM {calls}"));
        }
        if self.lock.is_some() {
            claim = format!("{claim}, {RESTORE}");
        }
        (claim, values)
    }

    /// Reads a mark under a shared row lock. It needs a lock timeout.
    pub(super) fn share(self, resource: Value) -> (String, Vec<Value>) {
        let mut values = Vec::new();
        let calls = self.calls(&mut values);
        values.push(resource);
        let last = values.len();
        let locked = format!(
            "SELECT fence FROM fences, {calls} WHERE resource = ${last} FOR SHARE OF fences"
        );
        let share = format!("SELECT fence, {RESTORE} FROM ({locked}) AS mark");
        (share, values)
    }

    /// Adds a mark of zero unless there is one. It needs a lock timeout, and does not restore it.
    pub(super) fn add(self, resource: Value) -> (String, Vec<Value>) {
        let mut values = vec![resource];
        let calls = self.calls(&mut values);
        let add = format!(
            "INSERT INTO fences (resource, fence) SELECT $1, 0 FROM {calls} ON CONFLICT DO NOTHING"
        );
        (add, values)
    }

    /// The calls that set the timeouts, for a `FROM` clause. It appends their parameters to `values`.
    fn calls(self, values: &mut Vec<Value>) -> String {
        let mut parameter = |span| {
            values.push(Value::Text(millis(span).to_string()));
            format!("${}", values.len())
        };
        let idle = self.idle.map(|timeout| {
            let value = match timeout {
                IdleTimeout::Exactly(span) => parameter(span),
                IdleTimeout::AtMost(span) => at_most(IDLE, "idle_timeout", &parameter(span)),
            };
            format!("set_config('{IDLE}', {value}, true) AS idle")
        });
        let lock = self.lock.map(|span| {
            let value = at_most("lock_timeout", "lock_timeout", &parameter(span));
            format!("set_config('lock_timeout', {value}, true) AS wait")
        });
        Vec::from_iter(idle.into_iter().chain(lock)).join(", ")
    }
}

/// The stricter of `parameter` and the database's own `setting`. That is kept in `leasehold.{saved}`,
/// so that the transaction's next statement does not take ours for the database's.
fn at_most(setting: &str, saved: &str, parameter: &str) -> String {
    let saved = format!("'leasehold.{saved}'");
    let own = format!(
        "set_config({saved}, \
         coalesce(nullif(current_setting({saved}, true), ''), current_setting('{setting}')), true)"
    );
    let millis = format!("CAST(1000 * extract(epoch FROM CAST({own} AS interval)) AS bigint)");
    format!("CAST(least(nullif({millis}, 0), CAST(CAST({parameter} AS text) AS bigint)) AS text)")
}

/// The mark in the error of a stale [`Timeouts::claim`]. An ORM may also quote the statement.
pub(super) fn reported_mark(stop: &Stop<String>) -> Option<FencingToken> {
    let Stop::Failed(error) = stop else {
        return None;
    };
    error.split(STALE).skip(1).find_map(|rest| {
        let digits = rest.split(|it: char| !it.is_ascii_digit()).next()?;
        pass::parse(digits).ok()
    })
}
