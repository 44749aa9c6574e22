//! The SQL stores through failovers and restores: what must hold, and what must be found.

use super::{Effort, Report, explore};
use crate::epoch::{
    Design, Epoch,
    Fault::{Failover, Restart, Restore, Rollback},
    GAP, RISING,
    Store::{self, Mysql, Postgres},
};

/// Any two faults that lose no jump, with clocks that differ by most of the gap. The rest of it
/// covers the draws that are lost.
const fn skewed(store: Store, calls: u8) -> Epoch {
    Epoch {
        store,
        design: Design::Epoch,
        faults: &[Restart, Failover, Restore],
        fault_limit: 2,
        calls,
        shares: true,
        skew: GAP * 3 / 4,
        lost_jumps: 0,
    }
}

/// A lost jump uses up the whole gap, so clocks must agree.
const fn lost_jump(store: Store, calls: u8) -> Epoch {
    Epoch {
        faults: &[Failover, Restore],
        fault_limit: 3,
        shares: false,
        skew: 0,
        lost_jumps: 1,
        ..skewed(store, calls)
    }
}

/// The design, which must hold, as far as `effort` allows.
pub fn hold(effort: Effort) -> Vec<Report> {
    let calls = if effort == Effort::Quick { 3 } else { 4 };
    let models = [
        ("epoch: PostgreSQL, skewed clocks", skewed(Postgres, calls)),
        ("epoch: MySQL, skewed clocks", skewed(Mysql, calls)),
        ("epoch: PostgreSQL, a lost jump", lost_jump(Postgres, calls)),
        ("epoch: MySQL, a lost jump", lost_jump(Mysql, calls)),
    ];
    let check = |(name, model)| explore(name, model, &[], effort);
    models.map(check).into()
}

/// Relying on the clock fails even with correct clocks, and so does removing a rule or assumption.
pub fn found_broken(effort: Effort) -> Vec<Report> {
    let clock_only = |store, faults, fault_limit, shares| Epoch {
        design: Design::ClockOnly,
        faults,
        fault_limit,
        shares,
        skew: 0,
        ..skewed(store, 3)
    };
    let restart = clock_only(Postgres, &[Restart, Failover], 2, false);
    let shared = clock_only(Postgres, &[Failover], 1, true);
    let restore = clock_only(Postgres, &[Restore], 1, false);
    let mut models = vec![
        ("clock only: a restart puts the sequence ahead", restart),
        ("clock only: a restored lock passes on its token", shared),
        ("clock only: a restore under a connected client", restore),
        ("clock only: MySQL", clock_only(Mysql, &[Failover], 1, true)),
    ];
    for store in [Postgres, Mysql] {
        let (mut no_base, mut too_skewed) = (skewed(store, 3), skewed(store, 3));
        let (mut no_slew, mut two_lost) = (lost_jump(store, 3), lost_jump(store, 3));
        no_base.design = Design::BaseNotPassed;
        too_skewed.skew = 2 * GAP;
        no_slew.design = Design::NoSlew;
        two_lost.lost_jumps = 2;
        let mut unseen = lost_jump(store, 3);
        unseen.faults = &[Failover, Rollback];
        models.extend([
            ("the core does not know the base", no_base),
            ("clocks differ by more than the gap", too_skewed),
            ("time stands still after a jump", no_slew),
            ("two jumps are lost", two_lost),
            (
                "a jump is rolled back, and the server seems the same",
                unseen,
            ),
        ]);
    }
    let check = |(name, model)| explore(name, model, &[RISING], effort);
    models.into_iter().map(check).collect()
}
