//! Clients that do the store's part: what must hold, and what must be found.

use leasehold_core::validity::Drift;

use super::{Effort, Report, explore};
use crate::register::{EXCLUSION, HandOff, KEPT, Mutant, PROGRESS, Register};

/// One-shot processes that try, a store with a clock, and one step of all clocks.
const TRIES: Register = Register {
    tries: true,
    steps: 1,
    calls: [1, 2],
    horizon: 4,
    locks: [1, 2],
    ..Register::DESIGN
};

/// The same with a minimum hold, which wall clocks may cut short.
const JOBS: Register = Register {
    min_hold: true,
    ..TRIES
};

/// The first releases, and then is one of those that look when the other's lease ends.
const HAND_OVER: Register = Register {
    rates: [1_200, 850],
    calls: [3, 2],
    locks: [2, 1],
    horizon: 2,
    ..Register::DESIGN
};

/// The same with a long TTL, which the waiter gets by a renewal.
const HINTED: Register = Register {
    hand_off: HandOff::Hinted,
    ..HAND_OVER
};

/// A free name is claimed, as on PostgreSQL. [`crate::claim`] checks its token and its withdrawal.
const CLAIMS: Register = Register {
    claims: true,
    horizon: 2,
    ..Register::DESIGN
};

/// The holder repeats a renewal that may still arrive. Here the original round has ended, so only
/// the simulation has both retry side by side.
const REPEATS: Register = Register {
    repeats: true,
    calls: [3, 2],
    horizon: 2,
    ..Register::DESIGN
};

/// The first holds and renews or hands over, and the standby lacks any part of that.
const FAILOVER: Register = Register {
    fails_over: true,
    claims: true,
    calls: [2, 2],
    horizon: 1,
    ..Register::DESIGN
};

/// A waiter appends itself, the holder renews or hands over by a prefix swap, and a read shows the grant.
const EDITS: Register = Register {
    edits: [true; 2],
    reads_grants: true,
    ..HINTED
};

/// The waiter is a client of the previous release.
const MIXED: Register = Register {
    edits: [true, false],
    ..HAND_OVER
};

/// The standby lacks any of the edits.
const EDITS_FAIL_OVER: Register = Register {
    edits: [true; 2],
    reads_grants: true,
    ..FAILOVER
};

/// The design, which must hold, as far as `effort` allows.
pub fn hold(effort: Effort) -> Vec<Report> {
    let mut models = vec![
        ("register: one waits for another", Register::DESIGN),
        ("register: a release hands over", HAND_OVER),
        ("register: a waiter renews from a hint", HINTED),
        ("register: a free name is claimed", CLAIMS),
        ("register: a repeat passes an unanswered write", REPEATS),
        ("register: a standby that lags takes over", FAILOVER),
        ("register: edits hand over", EDITS),
        ("register: edits beside compare-and-swaps", MIXED),
        ("register: a standby lacks edits", EDITS_FAIL_OVER),
        ("register: clocks are set while processes try", TRIES),
        ("register: clocks are set under a minimum hold", JOBS),
    ];
    if effort >= Effort::Full {
        let renews = Register {
            calls: [2, 2],
            ..TRIES
        };
        let job = Register {
            min_hold: true,
            ..renews
        };
        let repeats = Register {
            repeats: true,
            claims: false,
            calls: [3, 2],
            ..FAILOVER
        };
        let swaps = Register {
            edits: [true; 2],
            ..REPEATS
        };
        models.push(("register: a failover among repeats", repeats));
        models.push(("register: a repeat swaps a prefix", swaps));
        models.push(("register: a renewal under a minimum hold", job));
        models.push(("register: clocks are set, and the holder renews", renews));
    }
    let explored = models.into_iter();
    explored
        .map(|(name, model)| explore(name, model, &[], effort))
        .collect()
}

/// Each rule and assumption taken away: found out.
pub fn found_broken(effort: Effort) -> Vec<Report> {
    let broken = |mutant, of| Register { mutant, ..of };
    let models = [
        (
            "a full TTL is promised without a write",
            broken(Mutant::PromisesUnwritten, Register::DESIGN),
            EXCLUSION,
        ),
        (
            "a hand-over counts from the last attempt",
            broken(Mutant::CountsFromLastAttempt, HAND_OVER),
            EXCLUSION,
        ),
        (
            "a hint is believed without a write",
            broken(Mutant::TrustsHints, HINTED),
            EXCLUSION,
        ),
        (
            "a store that ignores conditions",
            broken(Mutant::IgnoresConditions, Register::DESIGN),
            EXCLUSION,
        ),
        (
            "clients allow for no drift",
            Register {
                drift: Drift::new(0),
                ..Register::DESIGN
            },
            EXCLUSION,
        ),
        (
            "clocks that were set are believed at once",
            broken(Mutant::BelievesClocks, TRIES),
            EXCLUSION,
        ),
        (
            "clocks are set twice",
            Register { steps: 2, ..TRIES },
            EXCLUSION,
        ),
        (
            "who watches forgets what it has seen",
            broken(Mutant::ForgetsExpiries, Register::DESIGN),
            PROGRESS,
        ),
    ];
    let explored = models.into_iter().chain(broken_failovers());
    explored
        .map(|(name, model, property)| explore(name, model, &[property], effort))
        .collect()
}

fn broken_failovers() -> [(&'static str, Register, &'static str); 3] {
    let broken = |mutant| Register { mutant, ..FAILOVER };
    [
        (
            "an acquire ignores the grace period",
            broken(Mutant::GrantsInGrace),
            EXCLUSION,
        ),
        (
            "a holder renews after the grace period",
            broken(Mutant::EndsGraceEarly),
            EXCLUSION,
        ),
        ("no lease is reclaimed", broken(Mutant::NeverReclaims), KEPT),
    ]
}
