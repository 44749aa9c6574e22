//! PostgreSQL's sequence: what must hold, and what must be found.

use super::{Effort, Report, explore};
use crate::sequence::{Mutant, RISING, Sequence};

/// The design, which must hold, as far as `effort` allows.
pub fn hold(effort: Effort) -> Vec<Report> {
    let calls = if effort == Effort::Quick { 4 } else { 6 };
    let (name, mutant) = ("sequence: batches and a failover", Mutant::None);
    vec![explore(name, Sequence { calls, mutant }, &[], effort)]
}

/// Removing any rule or assumption gives a counterexample.
pub fn found_broken(effort: Effort) -> Vec<Report> {
    let mutants = [
        ("the floor is drawn before the row", Mutant::FloorFromInsert),
        ("only empty rows have a floor", Mutant::NoSessionFloor),
        ("a grant from a cached row", Mutant::CachedGrant),
        ("the sequence does not jump", Mutant::NoJump),
        ("a grant spans the failover", Mutant::PausedGrant),
    ];
    let check = |(name, mutant)| explore(name, Sequence { calls: 4, mutant }, &[RISING], effort);
    mutants.map(check).into()
}
