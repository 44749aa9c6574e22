//! First come, first served, by the tickets the store gave.

use leasehold_core::store::line::holders;

use super::{Check, Violation, hold::Op};

/// How much later than one behind it a waiter may be told that both were served together.
const TOGETHER: u64 = 100_000_000;

pub(super) fn check(ops: &[&Op], found: &mut Vec<Violation>) {
    let waiters: Vec<(&Op, u64, u64)> = ops
        .iter()
        .filter_map(|op| op.ticket.map(|(ticket, since)| (*op, ticket, since)))
        .collect();
    for (op, ticket, queued) in &waiters {
        let Some(grant) = &op.grant else { continue };
        let overtaken = waiters.iter().find(|(other, earlier, since)| {
            let served = if are_together(op, other) {
                grant.at + TOGETHER
            } else {
                grant.at
            };
            earlier < ticket
                // Where clocks differ, tickets only order those who wait together.
                && since < queued
                && other.settled.is_none_or(|at| at > served)
                && other.withdrawn.is_none_or(|at| at > served)
        });
        if let Some((other, ..)) = overtaken {
            let seen = format!("{other} waits in front of {op}");
            found.push(Violation {
                check: Check::Overtaken,
                seen,
            });
        }
    }
}

/// Whether the store may have granted both in one step: they hold in one phase, or the other gave
/// up and perhaps never heard that it held.
fn are_together(one: &Op, other: &Op) -> bool {
    let tokens = [one, other].map(|op| op.grant.as_ref().map(|grant| grant.token));
    let is_one_phase = tokens[1].is_none() || tokens[0] == tokens[1];
    let modes = [other, one].map(|op| op.manner.mode());
    // On etcd and ZooKeeper, each admitted waiter joins the phase itself. If that has ended by
    // then, the next one has the ticket of its first entry as its token.
    let missed_phase = tokens[1] <= other.ticket.map(|it| it.0) && holders(&modes) == 2;
    (is_one_phase || missed_phase) && modes[1].joins(modes[0])
}
