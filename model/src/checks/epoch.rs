//! The SQL stores through failovers and restores: what must hold, and what must be found.

use super::{Effort, Report, explore};
use crate::epoch::{
    Design::{self, *},
    Epoch as Model,
    Fault::{Failback, Failover, Restart, Restore, Rollback},
    GAP, RISING,
    Store::{self, Mysql, Postgres},
};

/// Correct clocks, shared locks, and any two faults that a client can detect.
const fn shared(store: Store, calls: u8, design: Design) -> Model {
    Model {
        store,
        design,
        faults: &[Restart, Failover, Restore, Rollback],
        fault_limit: 2,
        calls,
        shares: true,
        skew: 0,
        client_offset: 0,
        copied_calls: 0,
        has_jumped: false,
    }
}

/// Correct clocks, exclusive locks, and any three faults.
const fn undone(store: Store, calls: u8, design: Design) -> Model {
    Model {
        faults: &[Failover, Restore, Rollback, Failback],
        fault_limit: 3,
        shares: false,
        ..shared(store, calls, design)
    }
}

/// A new server's clock may be behind by most of the gap.
const fn behind(store: Store, calls: u8, design: Design) -> Model {
    Model {
        faults: &[Restart, Failover, Restore],
        skew: GAP * 3 / 4,
        client_offset: GAP * 3 / 4,
        ..shared(store, calls, design)
    }
}

/// The old server's clock was ahead, and one of its tokens has been replicated.
const fn ahead(store: Store, calls: u8, design: Design) -> Model {
    Model {
        fault_limit: 1,
        client_offset: 0,
        copied_calls: 1,
        ..behind(store, calls, design)
    }
}

/// Every copy includes a recent jump.
const fn after_jump(store: Store, calls: u8, design: Design) -> Model {
    Model {
        has_jumped: true,
        ..undone(store, calls, design)
    }
}

fn with(mut model: Model, change: fn(&mut Model)) -> Model {
    change(&mut model);
    model
}

fn check<const N: usize>(
    models: impl Fn(Store) -> [(&'static str, Model); N],
    broken: &[&'static str],
    effort: Effort,
) -> Vec<Report> {
    let models = [Postgres, Mysql].into_iter().flat_map(models);
    let check = |(name, model)| explore(name, model, broken, effort);
    models.map(check).collect()
}

/// The design, which must hold on both stores, as far as `effort` allows.
#[rustfmt::skip]
pub fn hold(effort: Effort) -> Vec<Report> {
    let calls = if effort == Effort::Quick { 3 } else { 4 };
    let models = |store| [
        ("epoch: shared locks", shared(store, calls, Epoch)),
        ("epoch: failovers are undone", undone(store, calls, Epoch)),
        ("epoch: a clock is behind", behind(store, calls, Epoch)),
        ("epoch: a clock was ahead", ahead(store, calls, Epoch)),
        ("epoch: after a jump", after_jump(store, calls, Epoch)),
        ("epoch: a clock is behind after a jump", with(behind(store, calls, Epoch), |it| {
            (it.has_jumped, it.fault_limit) = (true, 1);
        })),
    ];
    check(models, &[], effort)
}

/// The other designs fail, and so does removing a rule or an assumption.
#[rustfmt::skip]
pub fn found_broken(effort: Effort) -> Vec<Report> {
    let models = |store| [
        ("clock only: a restored lock passes on its token", shared(store, 3, ClockOnly)),
        ("a jump on each new server is rolled back", shared(store, 3, AlwaysJump)),
        ("a jump at each start misses a failback", undone(store, 3, JumpAtStart)),
        ("a jump at each start uses up its margin", behind(store, 3, JumpAtStart)),
        ("no margin: a clock is behind", behind(store, 3, NoMargin)),
        ("no margin: a clock was ahead", ahead(store, 3, NoMargin)),
        ("the core does not know the base", shared(store, 3, BaseNotPassed)),
        ("a start does not raise the base", shared(store, 3, StartIgnored)),
        ("time stands still after a jump", after_jump(store, 3, NoSlew)),
        ("a clock is behind by more than the gap", with(behind(store, 3, Epoch), |it| {
            (it.skew, it.client_offset) = (2 * GAP, 2 * GAP);
        })),
        ("no token shows that a clock was ahead", with(ahead(store, 3, Epoch), |it| it.copied_calls = 0)),
        ("a client's clock is ahead", with(undone(store, 3, Epoch), |it| it.client_offset = GAP)),
        ("a failback revives a shared lock", with(undone(store, 3, Epoch), |it| it.shares = true)),
    ];
    let mut reports = check(models, &[RISING], effort);
    for (name, faults) in [
        ("clock only: a restart puts the sequence ahead", &[Restart, Failover][..]),
        ("clock only: a restore under a connected client", &[Restore]),
    ] {
        let model = Model { faults, ..undone(Postgres, 3, ClockOnly) };
        reports.push(explore(name, model, &[RISING], effort));
    }
    reports
}
