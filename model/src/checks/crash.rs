//! A store that rolls back: what must hold, and what must be found.

use leasehold_core::Mode;

use super::{Effort, Report, explore};
use crate::crash::{Crashes, EXCLUSIVE, KEPT, Omitted};

const ONE_CRASH: Crashes = Crashes {
    clients: 3,
    mode: Mode::Exclusive,
    crashes: 1,
    omitted: None,
};

const PERMIT: Mode = match Mode::permits(2, 1) {
    Ok(mode) => mode,
    Err(_) => unreachable!(),
};

/// The design, as far as `effort` allows.
pub fn hold(effort: Effort) -> Vec<Report> {
    let clients = if effort == Effort::Quick { 3 } else { 4 };
    let model = Crashes {
        clients,
        ..ONE_CRASH
    };
    vec![
        explore("crash: one rollback", model, &[], effort),
        explore(
            "crash: a semaphore",
            Crashes {
                mode: PERMIT,
                ..model
            },
            &[],
            effort,
        ),
    ]
}

/// Each of the clients' rules is needed.
pub fn found_broken(effort: Effort) -> Vec<Report> {
    let broken = [
        (
            "no period on an emptied server",
            Omitted::ColdPeriod,
            EXCLUSIVE,
        ),
        (
            "scripts before the epoch",
            Omitted::EpochBeforeScripts,
            EXCLUSIVE,
        ),
        (
            "scripts in the grace period",
            Omitted::LateScripts,
            EXCLUSIVE,
        ),
        ("an acquire in the grace period", Omitted::Pause, EXCLUSIVE),
        ("no reclaim", Omitted::Reclaim, KEPT),
        ("no reclaim at a release", Omitted::ReclaimAtRelease, KEPT),
        ("a release serves a waiter", Omitted::QuietRelease, KEPT),
    ];
    let check = |(name, rule, property)| {
        let omitted = Some(rule);
        explore(
            name,
            Crashes {
                omitted,
                ..ONE_CRASH
            },
            &[property],
            effort,
        )
    };
    broken.map(check).into()
}
