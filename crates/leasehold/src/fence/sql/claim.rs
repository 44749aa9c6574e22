//! The SQL claim of every language: which statements it runs, and what their outcomes mean.

use std::{collections::BTreeMap, time::Duration};

use leasehold_core::FencingToken;

use super::{
    Dialect, Steps, Stop, Value, check_claim,
    postgres::{Timeouts, reported_mark},
    steps::Session,
};
use crate::fence::{Error, Pass};

pub(super) type Result<T = ()> = std::result::Result<T, Stop<String>>;

/// A claim of one or more resources in a transaction.
#[derive(Debug)]
#[allow(clippy::exhaustive_structs)] // each package fills in every field
pub struct Request {
    /// The connection's database.
    pub dialect: Dialect,
    /// They are claimed in this order, so that two multi-locks cannot deadlock.
    pub tokens: BTreeMap<String, FencingToken>,
    /// Only PostgreSQL can limit a single transaction, so the others ignore it.
    pub idle_timeout: Option<IdleTimeout>,
    /// The library has just begun the transaction, so it needs no check.
    pub is_fresh: bool,
    /// If false, the user guarantees that a MySQL transaction has read nothing yet.
    pub check_isolation: bool,
    /// The wording for the user's language.
    pub hints: &'static Hints,
}

/// How long a claimed transaction may send nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum IdleTimeout {
    /// The user has chosen it.
    Exactly(Duration),
    /// The default, which gives way to a stricter setting of the database.
    AtMost(Duration),
}

/// The parts of a refusal that differ between the languages.
#[derive(Debug)]
#[allow(clippy::exhaustive_structs)] // each package fills in every field
pub struct Hints {
    /// The call that creates the table.
    pub create_table: &'static str,
    /// How to claim in a transaction.
    pub begin: &'static str,
    /// The option that turns off [`Request::check_isolation`].
    pub skip_isolation_check: &'static str,
}

/// Drivers report a SQLSTATE or a number in different ways, and some only have the message.
const NO_TABLE: &[&str] = &[
    "42P01",
    "42S02",
    "42S03",
    "42S04",
    "(1146,",
    "fences' doesn't exist",
    "fences\" does not exist",
    "no such table: fences",
];

/// MySQL runs the first comment and MariaDB the second.
const MYSQL_SESSION: &str = "SELECT @@autocommit AS autocommit, \
    /*!50720 @@transaction_isolation */ /*M! @@tx_isolation */ AS level";

/// Locks a mark without changing it. A locking read of a missing row would lock the gap around it,
/// and deadlock the first claims of two names.
const MYSQL_LOCK: &str =
    "INSERT INTO fences (resource, fence) VALUES (?, ?) ON DUPLICATE KEY UPDATE fence = fence";

/// The latest mark, and that of the snapshot: `FOR UPDATE` does not apply to a subquery.
const MYSQL_MARKS: &str = "SELECT fence, (SELECT fence FROM fences WHERE resource = ?) AS earlier \
    FROM fences WHERE resource = ? FOR UPDATE";

impl IdleTimeout {
    /// The timeout of a claim with the user's `option`, and with a guard of this `ttl`.
    #[must_use]
    pub fn of(option: Option<Duration>, ttl: Option<Duration>) -> Option<Self> {
        match option {
            Some(span) => (!span.is_zero()).then_some(Self::Exactly(span)),
            None => ttl.map(|ttl| Self::AtMost(ttl.max(Pass::IDLE_TIMEOUT))),
        }
    }

    pub(in crate::fence) const fn span(self) -> Duration {
        let (Self::Exactly(span) | Self::AtMost(span)) = self;
        span
    }
}

impl Request {
    /// The claim's statements. The caller checks its guard afterwards.
    #[must_use]
    pub fn steps(self) -> Steps {
        Steps::new(move |session| async move {
            let claimed = self.claim(&session, None).await;
            claimed.map_err(|stop| self.explain(stop))
        })
    }

    /// Raises the marks. On PostgreSQL, it waits up to `lock_timeout` for each.
    pub(super) async fn claim(&self, session: &Session, lock_timeout: Option<Duration>) -> Result {
        let was_reported = session.in_transaction() == Some(true);
        match self.dialect {
            _ if self.is_fresh => {}
            Dialect::Mysql => {
                let keeps_snapshot = self.check_mysql(session).await?;
                if self.check_isolation && !keeps_snapshot {
                    self.check_snapshot(session).await?;
                }
            }
            _ => self.require_transaction(session).await?,
        }
        for (name, &token) in &self.tokens {
            let mut mark = self.raise(session, name, token, lock_timeout).await?;
            if mark.is_empty() {
                let seen = positional(self.dialect.statements().seen);
                mark = session.run(&seen, vec![self.resource(name)]).await?;
            }
            check_claim(name, token, number(mark.first()))?;
        }
        // asyncpg's report is outdated while a cancelled COMMIT is under way.
        if was_reported {
            self.require_transaction(session).await?;
        }
        Ok(())
    }

    /// PostgreSQL and SQLite need no other check: they refuse a claim from an outdated snapshot.
    async fn require_transaction(&self, session: &Session) -> Result {
        let is_inside = match (session.in_transaction(), self.dialect) {
            (Some(known), _) => known,
            (None, Dialect::Postgres) => {
                // The claim takes this lock anyway. Taking it explicitly fails outside a transaction.
                let lock = "LOCK TABLE fences IN ROW EXCLUSIVE MODE";
                !(session.fails(lock, &["25P01", "transaction blocks"])).await?
            }
            (None, Dialect::Sqlite) => {
                // Python's driver begins its transaction before a write.
                let write = "UPDATE fences SET fence = fence WHERE 0";
                session.run(write, Vec::new()).await?;
                let has_begun = session.fails("BEGIN", &["within a transaction"]).await?;
                if !has_begun {
                    session.run("ROLLBACK", Vec::new()).await?;
                }
                has_begun
            }
            (None, _) => false,
        };
        match is_inside {
            true => Ok(()),
            false => Err(self.no_transaction().into()),
        }
    }

    /// REPEATABLE READ keeps the snapshot of its first read, which may predate the claim. Returns
    /// whether the session has that level, and the transaction was checked for it.
    pub(super) async fn check_mysql(&self, session: &Session) -> Result<bool> {
        let row = session.run(MYSQL_SESSION, Vec::new()).await?;
        let [Some(autocommit), Some(level)] = &row[..] else {
            let hint = "if you pass a query callback, it must return an array of rows";
            return Err(Error::invalid("the driver returned no row for a SELECT", hint).into());
        };
        let is_autocommit = autocommit != "0";
        let keeps_snapshot = self.check_isolation && level == "REPEATABLE-READ";
        if is_autocommit || keeps_snapshot {
            let has_begun = match session.in_transaction() {
                Some(known) => known,
                None => is_open_on_mysql(session).await?,
            };
            if !has_begun && is_autocommit {
                return Err(self.no_transaction().into());
            }
            if has_begun && keeps_snapshot {
                let reason =
                    "under REPEATABLE READ, a transaction that has begun may read stale rows";
                let hint = format!(
                    "set the session to READ COMMITTED before the transaction begins; or, if \
                     nothing is read between BEGIN and the claim, pass {}",
                    self.hints.skip_isolation_check
                );
                return Err(Error::invalid(reason, hint).into());
            }
        }
        Ok(keeps_snapshot)
    }

    /// The server does not report a level that was set for one transaction, as ORMs do. But an
    /// outdated snapshot lacks the last holder's mark.
    async fn check_snapshot(&self, session: &Session) -> Result {
        // All first: the next read may take the snapshot, which must follow every wait.
        for (name, &token) in &self.tokens {
            session.run(MYSQL_LOCK, self.values(name, token)).await?;
        }
        for (name, &token) in &self.tokens {
            let values = vec![self.resource(name), self.resource(name)];
            let marks = session.run(MYSQL_MARKS, values).await?;
            let (latest, earlier) = (number(marks.first()), number(marks.get(1)));
            // A stale token is refused as such below.
            if latest != earlier && latest <= Some(token.get().cast_signed()) {
                let reason = format!(
                    "under REPEATABLE READ, this transaction reads rows from before the last \
                     claim of {name:?}"
                );
                let hint = "roll it back; take the locks before the transaction begins and claim \
                            them first, in one call, or use READ COMMITTED";
                return Err(Error::invalid(reason, hint).into());
            }
        }
        Ok(())
    }

    /// Raises a mark unless it is higher. The row has the mark if the database returns it.
    async fn raise(
        &self,
        session: &Session,
        name: &str,
        token: FencingToken,
        lock_timeout: Option<Duration>,
    ) -> Result<super::Row> {
        let values = || self.values(name, token);
        if self.dialect == Dialect::Postgres {
            let (claim, values) = self.timeouts(lock_timeout).claim(values());
            let outcome = session.run(&claim, values).await;
            return outcome.map_err(|stop| match reported_mark(&stop) {
                Some(seen) => Error::stale(name, token, seen).into(),
                None => stop,
            });
        }
        let claim = positional(self.dialect.statements().claim);
        match session.run(&claim, values()).await {
            // H2's MERGE has waited for another transaction's insert, and can now see that row.
            Err(stop) if self.dialect == Dialect::H2 && stop.mentions(&["23505"]) => {
                session.run(&claim, values()).await
            }
            outcome => outcome,
        }
    }

    pub(super) const fn timeouts(&self, lock: Option<Duration>) -> Timeouts {
        let idle = self.idle_timeout;
        Timeouts { idle, lock }
    }

    fn values(&self, name: &str, token: FencingToken) -> Vec<Value> {
        let number = token.get().cast_signed(); // at most 2^53
        vec![self.resource(name), Value::Number(number)]
    }

    pub(super) fn resource(&self, name: &str) -> Value {
        // MySQL's column is binary, so a text would depend on the connection's character set.
        match self.dialect == Dialect::Mysql && !name.is_ascii() {
            true => Value::Bytes(name.into()),
            false => Value::Text(name.into()),
        }
    }

    fn no_transaction(&self) -> Error {
        let reason = "the connection is in autocommit mode and not in a transaction, so the claim \
                      would protect nothing";
        Error::invalid(reason, self.hints.begin)
    }

    /// Replaces the driver's error for a missing table.
    pub(super) fn explain(&self, stop: Stop<String>) -> Stop<String> {
        if !stop.mentions(NO_TABLE) {
            return stop;
        }
        let words: Vec<_> = self.dialect.statements().table.split_whitespace().collect();
        let (call, table) = (self.hints.create_table, words.join(" "));
        Stop::Refused(Error::invalid(
            format!("there is no table \"fences\": create it with {call}, or in a migration"),
            format!("create it with: {table}"),
        ))
    }
}

/// Some SQLite drivers cannot bind a list to numbered placeholders.
fn positional(sql: &str) -> String {
    sql.replace("?1", "?").replace("?2", "?")
}

/// MySQL refuses this statement inside a transaction, and it changes nothing outside one.
pub(super) async fn is_open_on_mysql(session: &Session) -> Result<bool> {
    let in_progress = &["25001", "while a transaction is in progress", "(1568,"];
    (session.fails("SET TRANSACTION READ WRITE", in_progress)).await
}

pub(super) fn number(column: Option<&Option<String>>) -> Option<i64> {
    column?.as_ref()?.parse().ok()
}
