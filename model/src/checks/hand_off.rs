//! A start on the short lease: what must hold, and what must be found.

use super::{Effort, Report, explore};
use crate::hand_off::{COVERED, HandOff, Mutant};

/// The design, which must hold, as far as `effort` allows.
pub fn hold(effort: Effort) -> Vec<Report> {
    let requests = if effort == Effort::Quick { 3 } else { 4 };
    let (name, mutant) = ("hand-off: a waiter starts early", Mutant::None);
    vec![explore(name, HandOff { requests, mutant }, &[], effort)]
}

/// Removing any rule gives a counterexample.
pub fn found_broken(effort: Effort) -> Vec<Report> {
    let mutants = [
        ("a found grant counts from its poll", Mutant::CountsFromPoll),
        ("a push counts from the last poll", Mutant::CountsFromLast),
        ("a short lease passes for a full one", Mutant::TakesFullTtl),
        ("a failed extension counts", Mutant::AssumesExtension),
        ("a doubted push is believed", Mutant::BelievesDoubted),
    ];
    let requests = 3;
    let check = |(name, mutant)| explore(name, HandOff { requests, mutant }, &[COVERED], effort);
    mutants.map(check).into()
}
