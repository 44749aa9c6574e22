//! First come, first served, by the tickets the store gave.

use std::ptr;

use leasehold_core::store::ordered_queue::holders;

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
            let waits_at = |time| {
                other.settled.is_none_or(|at| at > time)
                    && other.withdrawn.is_none_or(|at| at > time)
            };
            let is_admitted = || are_together(op, other) || missed_phase(ops, op, other, grant.at);
            earlier < ticket
                // Where clocks differ, tickets only order those who wait together.
                && since < queued
                && waits_at(grant.at)
                && (waits_at(grant.at + TOGETHER) || !is_admitted())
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
    is_one_phase && one.manner.mode().joins(other.manner.mode())
}

/// Whether `other` had room beside `one` and all holders at `at`, but found their phase ended.
/// On etcd and ZooKeeper, each admitted waiter joins the phase itself, and the token of a phase is
/// the ticket of its first entry.
fn missed_phase(ops: &[&Op], one: &Op, other: &Op, at: u64) -> bool {
    let holds = |op: &Op| (op.grant.as_ref()).is_some_and(|it| (it.at..it.end()).contains(&at));
    let sharing = (ops.iter()).filter(|op| ptr::eq(**op, one) || ptr::eq(**op, other) || holds(op));
    let modes: Vec<_> = sharing.map(|op| op.manner.mode()).collect();
    let token = other.grant.as_ref().map(|it| it.token);
    token <= other.ticket.map(|it| it.0) && holders(&modes) == modes.len()
}
