//! What the SQL stores share: how errors are classified and retried, and how a defect of the lock
//! table is reported.

use sqlx::{Error, error::DatabaseError};

use super::text::one_line;
use crate::{
    backend::{
        Failure, Sent,
        health::{Check, Finding, Verdict},
    },
    error::ErrorKind,
};

/// The error of what has taken longer than it may.
pub(crate) const TIMED_OUT: Error = Error::PoolTimedOut;

/// What an error code of the server says about the statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// Rolled back in favour of another transaction: a lost compare-and-swap.
    Conflict,
    /// Certainly not executed.
    Refused(ErrorKind),
    /// Anything else is transient, and a write may have been committed.
    Unknown,
}

/// A store's table of error codes.
pub(crate) type Classify = fn(&dyn DatabaseError) -> Class;

/// The failure behind an error of a request that was `sent` or not.
pub(crate) fn failure(error: Error, sent: Sent, classify: Classify) -> Failure {
    use ErrorKind::{Protocol, Unavailable};
    let (kind, sent, reason) = match &error {
        Error::Database(cause) => match classify(&**cause) {
            Class::Conflict => (Unavailable, Sent::No, cause.message().into()),
            Class::Refused(kind) => (kind, Sent::No, cause.message().into()),
            Class::Unknown => (Unavailable, sent, cause.message().into()),
        },
        Error::Io(cause) => (Unavailable, sent, cause.to_string()),
        Error::Tls(cause) => (Unavailable, sent, cause.to_string()),
        Error::PoolTimedOut => (Unavailable, sent, "timed out".into()),
        other => (Protocol, sent, other.to_string()),
    };
    Failure::new(kind, sent, one_line(&reason)).with_source(error)
}

/// The failure behind a row that cannot be decoded.
pub(crate) fn malformed(error: Error) -> Failure {
    failure(error, Sent::No, |_| Class::Unknown)
        .with_hint("check the lock table with `leasehold doctor`")
}

/// Whether the server rolled the statement back in favour of another transaction.
pub(crate) fn is_conflict(failure: &Failure, classify: Classify) -> bool {
    let source = std::error::Error::source(failure).and_then(|it| it.downcast_ref::<Error>());
    source.and_then(Error::as_database_error).map(classify) == Some(Class::Conflict)
}

/// Runs an idempotent request, and retries it after conflicts.
pub(crate) async fn retrying<T, F>(
    classify: Classify,
    request: impl Fn() -> F,
) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Failure>>,
{
    const RETRIES: u32 = 8;
    for _ in 0..RETRIES {
        match request().await {
            Err(failure) if is_conflict(&failure, classify) => {}
            answer => return answer,
        }
    }
    request().await
}

/// How much a [`Defect`] matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Severity {
    /// Locks cannot work: clients refuse to connect.
    Fatal,
    /// Locks work until the server crashes.
    Danger,
    /// Some locks misbehave.
    Risk,
}

/// A difference between an existing lock table and the one that a client would create.
#[derive(Debug)]
pub(crate) struct Defect {
    pub(crate) severity: Severity,
    pub(crate) problem: String,
    /// The statement that fixes it.
    pub(crate) fix: String,
}

const TABLE: Check = Check::new(
    "table",
    "a lock table with another definition can lose or confuse locks",
    "restore its definition",
);

/// Fails on a fatal defect; reports the others.
pub(crate) fn table_findings(defects: Vec<Defect>) -> Result<Vec<Finding>, Failure> {
    if defects.is_empty() {
        return Ok(vec![TABLE.good("has the expected definition")]);
    }
    let judge = |Defect {
                     severity,
                     problem,
                     fix,
                 }| {
        let verdict = match severity {
            Severity::Risk => Verdict::Risk,
            Severity::Danger => Verdict::Danger,
            Severity::Fatal => {
                let hint = format!(
                    "if it belongs to another application, use another schema; otherwise run: {fix}"
                );
                return Err(Failure::invalid(problem).with_hint(hint));
            }
        };
        Ok(TABLE
            .found(verdict, problem)
            .with_mend(format!("run: {fix}")))
    };
    defects.into_iter().map(judge).collect()
}
