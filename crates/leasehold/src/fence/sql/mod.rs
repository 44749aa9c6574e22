//! The statements, for any language and driver. `leasehold fence sql` prints them.
//!
//! They belong into the transaction of the work, before anything is read in it: the row stays
//! locked until the transaction ends, so that two holders pass one after the other.
//! [`check_claim`] interprets their result.

use std::{collections::BTreeMap, time::Duration};

use leasehold_core::FencingToken;

#[doc(hidden)] // public only for the packages, which run the claim on their users' connections
pub use self::{
    claim::{Hints, IdleTimeout, Request},
    dialect::Dialect,
    steps::{Row, Statement, Steps, Stop, Value},
    transaction::LockedTransaction,
};
use super::{Error, Pass, Result};

mod claim;
mod dialect;
mod postgres;
mod steps;
mod transaction;

/// What one database needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Statements {
    /// Creates the table unless it is there.
    pub table: &'static str,
    /// Begins the transaction without an idle timeout; see [`begin`](Self::begin).
    begin: &'static str,
    /// Has the server end a silent transaction, once a span is added, in this many milliseconds.
    limit: Option<(&'static str, u64)>,
    /// Lifts that limit where it outlasts the transaction. Goes to the server in one message with
    /// `COMMIT` or `ROLLBACK`, and behind it.
    pub lift: Option<&'static str>,
    /// Claims: takes the resource's name and the fencing token.
    pub claim: &'static str,
    /// Whether [`claim`](Self::claim) itself answers a row when the claim is accepted, and none
    /// when it is refused. Otherwise [`seen`](Self::seen) tells.
    pub claim_answers: bool,
    /// The largest fencing token seen: takes the resource's name. More than one's own: roll back.
    pub seen: &'static str,
}

impl Statements {
    /// Begins a transaction that the server ends when it hears nothing for `idle_timeout`, which
    /// [`Pass::idle_timeout`] gives. SQLite has no server that could.
    #[must_use]
    pub fn begin(&self, idle_timeout: Option<Duration>) -> String {
        let begin = self.begin;
        match (self.limit, idle_timeout) {
            (Some((limit, unit)), Some(timeout)) => {
                let span = millis(timeout).div_ceil(unit.into());
                format!("{begin}; {limit} = {span}")
            }
            _ => begin.to_owned(),
        }
    }
}

/// An idle timeout in milliseconds, up to the most that PostgreSQL takes.
fn millis(timeout: Duration) -> u128 {
    timeout.as_nanos().div_ceil(1_000_000).min(i32::MAX as u128)
}

/// PostgreSQL.
///
/// Under `REPEATABLE READ` and `SERIALIZABLE` a claim that had to wait for another fails with
/// SQLSTATE 40001: begin the transaction again.
pub const POSTGRES: Statements = Statements {
    table: "\
CREATE TABLE IF NOT EXISTS fences (
  resource text PRIMARY KEY,
  fence bigint NOT NULL
)",
    begin: "BEGIN",
    limit: Some(("SET LOCAL idle_in_transaction_session_timeout", 1)),
    lift: None,
    claim: "\
INSERT INTO fences (resource, fence) VALUES ($1, $2)
ON CONFLICT (resource) DO UPDATE SET fence = excluded.fence
  WHERE coalesce(fences.fence, 0) <= excluded.fence
RETURNING fence",
    claim_answers: true,
    seen: "SELECT fence FROM fences WHERE resource = $1",
};

/// SQLite 3.35 or newer.
pub const SQLITE: Statements = Statements {
    table: "\
CREATE TABLE IF NOT EXISTS fences (
  resource TEXT PRIMARY KEY,
  fence INTEGER NOT NULL
) WITHOUT ROWID",
    begin: "BEGIN IMMEDIATE",
    limit: None,
    lift: None,
    claim: "\
INSERT INTO fences (resource, fence) VALUES (?1, ?2)
ON CONFLICT (resource) DO UPDATE SET fence = excluded.fence
  WHERE coalesce(fences.fence, 0) <= excluded.fence
RETURNING fence",
    claim_answers: true,
    seen: "SELECT fence FROM fences WHERE resource = ?1",
};

/// MySQL and MariaDB, on InnoDB.
///
/// The claim raises the mark, and reading it back tells: how many rows count as changed depends on
/// the driver's settings. The resource is binary, since texts there ignore case.
pub const MYSQL: Statements = Statements {
    table: "\
CREATE TABLE IF NOT EXISTS fences (
  resource VARBINARY(512) PRIMARY KEY,
  fence BIGINT NOT NULL
) ENGINE = InnoDB",
    begin: "BEGIN",
    limit: Some(("SET SESSION wait_timeout", 1000)),
    lift: Some("SET SESSION wait_timeout = DEFAULT"),
    claim: "\
INSERT INTO fences (resource, fence) VALUES (?, ?)
ON DUPLICATE KEY UPDATE fence = GREATEST(COALESCE(fence, 0), VALUES(fence))",
    claim_answers: false,
    seen: "SELECT fence FROM fences WHERE resource = ? FOR UPDATE",
};

/// The steps of a claim in a transaction that a fence of this library has just begun.
#[allow(dead_code)] // unless a database's feature is on
pub(super) fn claim(dialect: Dialect, resource: &str, pass: &Pass) -> Steps {
    let tokens = [(resource.into(), pass.fencing_token())];
    request(dialect, tokens.into(), pass).steps()
}

/// Such a claim of several resources, with the idle timeout of `pass`.
pub(super) fn request(
    dialect: Dialect,
    tokens: BTreeMap<String, FencingToken>,
    pass: &Pass,
) -> Request {
    Request {
        dialect,
        tokens,
        idle_timeout: pass.idle_limit(),
        is_fresh: true,
        check_isolation: false,
        hints: &Hints {
            create_table: "prepare()",
            begin: "",
            skip_isolation_check: "",
        },
    }
}

/// The row of a statement that has returned this number.
#[allow(dead_code)] // unless a database's feature is on
pub(super) fn row(number: i64) -> Row {
    vec![Some(number.to_string())]
}

/// How often a claim begins again when the database has ended it for another's sake.
pub(super) const ATTEMPTS: usize = 100;

/// Whether a transaction that failed so has to begin again: another one has changed the mark since
/// it began, which a server finds out under `REPEATABLE READ`, or each waits for the other.
pub(super) fn begins_again(sqlstate: &str) -> bool {
    ["40001", "40P01"].contains(&sqlstate)
}

/// The error after so many attempts.
#[allow(dead_code)] // unless a database's feature is on
pub(super) fn crowded(resource: &str) -> Error {
    Error::store(format!(
        "the database has ended the claim of {resource:?} {ATTEMPTS} times for another's sake"
    ))
}

/// Decides whether a claim that you ran yourself, with the token `shown`, was accepted.
///
/// `kept` is the `fence` column that [`Statements::seen`] returns after [`Statements::claim`], in
/// the same transaction, or `None` if it returns no row. If the claim itself returns a row, you can
/// pass that instead. A refused claim returns none, so run `seen` then.
///
/// ```
/// use leasehold::{FencingToken, fence::sql::check_claim};
///
/// let token = FencingToken::new(34).unwrap();
/// assert!(check_claim("invoices/42", token, Some(34)).is_ok());
/// assert!(check_claim("invoices/42", token, Some(35)).unwrap_err().is_stale());
/// assert!(check_claim("invoices/42", token, None).is_err());
/// ```
///
/// # Errors
///
/// [`Error::Stale`] if a later holder has claimed the resource, and [`Error::Invalid`] if the table
/// did not keep the token. Roll back after either.
pub fn check_claim(resource: &str, shown: FencingToken, kept: Option<i64>) -> Result<()> {
    let number = kept.and_then(|kept| u64::try_from(kept).ok());
    match number.and_then(|number| FencingToken::new(number).ok()) {
        Some(seen) if seen > shown => Err(Error::stale(resource, shown, seen)),
        Some(seen) if seen == shown => Ok(()),
        _ => {
            let found = kept.map_or("no row".into(), |kept| kept.to_string());
            let hint = "check its column types, triggers and row policies, and that the name is not too long";
            Err(Error::invalid(
                format!("table \"fences\" has {found} for {resource:?} after a claim with {shown}"),
                hint,
            ))
        }
    }
}
