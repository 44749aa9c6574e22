//! PostgreSQL's acquire in one round trip: what must hold, and what must be found.

use super::{Effort, Report, explore};
use crate::claim::{Claim, EXCLUSIVE, Mutant, RISING, WITHDRAWN};

/// The design, which must hold, as far as `effort` allows.
pub fn hold(effort: Effort) -> Vec<Report> {
    let attempts = if effort == Effort::Quick { 3 } else { 4 };
    let (name, mutant) = ("claim: late requests and a failover", Mutant::None);
    vec![explore(name, Claim { attempts, mutant }, &[], effort)]
}

/// Removing any rule gives a counterexample.
pub fn found_broken(effort: Effort) -> Vec<Report> {
    let mutants = [
        ("a claim in one statement", Mutant::SingleStatement, RISING),
        ("a claim takes any row", Mutant::AnyRow, EXCLUSIVE),
        ("a claim has no deadline", Mutant::NoDeadline, WITHDRAWN),
        ("an early withdrawal", Mutant::NoWait, WITHDRAWN),
        ("a withdrawal without insert", Mutant::PlainRead, WITHDRAWN),
        ("a claim runs on any server", Mutant::NoSalt, RISING),
    ];
    let attempts = 2;
    let check =
        |(name, mutant, broken)| explore(name, Claim { attempts, mutant }, &[broken], effort);
    mutants.map(check).into()
}
