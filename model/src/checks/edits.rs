//! The edits of a SQL row: what must hold, and what must be found.

use leasehold_core::Mode::{self, Exclusive, Read};

use super::{Effort, Report, explore};
use crate::{
    edits::{
        CLEAN, EXCLUSION, Edits,
        Extra::{self, Duplicate, Force, Heartbeat, Renewal, Unanswered, Withdrawal},
        Kind::{self, Notified, Polling, Swapping},
        ONE_LINE, SERVED,
    },
    register::Omission,
};

type Clients = &'static [(Kind, Mode)];

const NEW: Clients = &[(Notified, Exclusive); 3];
const MIXED: Clients = &[
    (Notified, Exclusive),
    (Notified, Exclusive),
    (Swapping, Exclusive),
];
const POLLING: Clients = &[
    (Polling, Exclusive),
    (Polling, Exclusive),
    (Swapping, Exclusive),
];
const READERS: Clients = &[(Notified, Read), (Notified, Exclusive), (Notified, Read)];

const fn model(clients: Clients, extras: &'static [Extra]) -> Edits {
    let omits = None;
    Edits {
        clients,
        extras,
        omits,
    }
}

/// The design, which must hold, as far as `effort` allows.
pub fn hold(effort: Effort) -> Vec<Report> {
    let mut models = vec![
        (
            "edits: a withdrawal follows a lost reply",
            model(NEW, &[Withdrawal, Unanswered]),
        ),
        ("edits: a request arrives twice", model(NEW, &[Duplicate])),
        (
            "edits: an ousted holder renews",
            model(NEW, &[Force, Renewal]),
        ),
        (
            "edits: beside compare-and-swaps",
            model(MIXED, &[Heartbeat, Renewal]),
        ),
        ("edits: waiters poll", model(POLLING, &[Withdrawal])),
        (
            "edits: a writer leaves between readers",
            model(READERS, &[Withdrawal, Renewal]),
        ),
    ];
    if effort >= Effort::Full {
        models.extend([
            (
                "edits: lost replies beside compare-and-swaps",
                model(MIXED, &[Withdrawal, Unanswered]),
            ),
            (
                "edits: a duplicate and a force-release",
                model(MIXED, &[Force, Duplicate]),
            ),
            (
                "edits: lost replies among readers",
                model(READERS, &[Withdrawal, Unanswered]),
            ),
        ]);
    }
    let explored = models.into_iter();
    explored
        .map(|(name, model)| explore(name, model, &[], effort))
        .collect()
}

/// Edits that lack one of these conditions must violate a property.
pub fn found_broken(effort: Effort) -> Vec<Report> {
    let models = [
        (
            "an append keeps the version",
            Omission::NewVersion,
            model(MIXED, &[]),
            SERVED,
        ),
        (
            "an append does not look for its owner",
            Omission::OwnerCheck,
            model(NEW, &[Duplicate]),
            ONE_LINE,
        ),
        (
            "an append has no deadline",
            Omission::Deadline,
            model(NEW, &[Withdrawal, Unanswered]),
            CLEAN,
        ),
        (
            "a prefix swap ignores the first line",
            Omission::FirstLine,
            model(NEW, &[Force, Renewal]),
            EXCLUSION,
        ),
        (
            "a prefix swap ignores the waiters that it serves",
            Omission::ServedWaiters,
            model(NEW, &[Withdrawal]),
            SERVED,
        ),
    ];
    let check = |(name, omission, model, property)| {
        let omits = Some(omission);
        explore(name, Edits { omits, ..model }, &[property], effort)
    };
    models.into_iter().map(check).collect()
}
