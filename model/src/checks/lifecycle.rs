//! The lifecycle of an owner. Its broken variants are entries of `tests/breaks.txt`.

use super::{Effort, Report, explore};
use crate::lifecycle::Lifecycles;

/// The shipped state machine, with as many calls on a lease as `effort` allows.
pub fn hold(effort: Effort) -> Vec<Report> {
    let calls = if effort == Effort::Deep { 4 } else { 3 };
    vec![explore("lifecycle", Lifecycles::new(calls), &[], effort)]
}
