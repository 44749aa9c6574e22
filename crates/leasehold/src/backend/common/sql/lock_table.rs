//! How the SQL stores report a defect of the lock table, and a server of another make.

use crate::backend::{
    Failure,
    common::text::one_line,
    health::{Check, Finding, Verdict},
    register::SweepRange,
};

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

const ENGINE: Check = Check::new(
    "engine",
    "locks rely on transactions and a clock that are unchecked on this server, and may have two holders",
    "check fencing tokens, or use another store",
);

/// For a server that only speaks the protocol, and calls itself `banner`.
pub(crate) fn imitation(banner: &str) -> Finding {
    ENGINE.risk(one_line(banner))
}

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
            .with_fix(format!("run: {fix}")))
    };
    defects.into_iter().map(judge).collect()
}

/// The condition that selects `range`, and the `ORDER BY` clause of its next step.
pub(crate) fn sweep_clauses(
    range: &SweepRange,
    literal: impl Fn(&str) -> String,
) -> (String, &'static str) {
    let mut condition = format!("name > {}", literal(&range.after));
    condition.extend(
        range
            .before
            .iter()
            .map(|it| format!(" AND name < {}", literal(it))),
    );
    match range.is_descending {
        true => (condition, "ORDER BY name DESC"),
        false => (condition, "ORDER BY name"),
    }
}
