//! The driver over the memory store.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use leasehold_testkit::{
    checker::Check,
    history::{Answer, Message, Record, What},
    sim::{self, Mutant, Outcome, Plan},
};
use leasehold_tests::schedules::Simulated::{Memory, OrderedQueue};

use super::seeds;

#[test]
fn schedules_pass() {
    Memory.passes(seeds(Memory));
}

/// An outage that outlasts a short lease begins while the first locks are handed on. The work
/// outlasts that lease too, so a guard that relied on more would overlap with the next.
#[test]
fn schedules_pass_when_an_outage_begins_at_a_hand_off() {
    let short_lease = Duration::from_secs(9);
    let plan = |seed| {
        let mut plan = Plan::new(seed);
        (plan.ttls, plan.overrun) = (vec![30_000], false);
        plan.work = short_lease + Duration::from_secs(2);
        plan.faults_end = 2 * short_lease;
        let begins = Duration::from_millis(20 + seed % 150);
        plan.faults.outages = vec![(1 + seed as usize % plan.clients, begins, plan.faults_end)];
        plan
    };
    let expired = AtomicUsize::new(0);
    let failed = sim::find(
        0..seeds(Memory).end.max(200),
        |seed| Memory.play(plan(seed)),
        |outcome| {
            let began = outcome.records[0].at;
            let short = began + 8_000_000_000..began + 10_000_000_000;
            let is_short = |record: &&Record| matches!(record.what, What::Lost { deadline } if short.contains(&deadline));
            expired.fetch_add(outcome.records.iter().filter(is_short).count(), Relaxed);
            !outcome.violations.is_empty()
        },
    );
    assert_eq!(failed.map(|it| it.report()), None);
    assert!(expired.into_inner() > 0, "no short lease has expired");
}

/// Schedules that failed once.
#[test]
fn kept_seeds_pass() {
    for line in include_str!("../../seeds.txt").lines() {
        let seed = line.split('#').next().unwrap().trim();
        if !seed.is_empty() {
            let seed = seed.parse().unwrap();
            Memory.passes(seed..seed + 1);
            OrderedQueue.passes(seed..seed + 1);
        }
    }
}

/// The schedules reach what they are for: the rare turns of an acquisition and of a lease.
#[test]
fn schedules_reach_the_rare_turns() {
    let turns = BTreeMap::from([
        (
            "confirms a grant by a renewal",
            confirms as fn(&[Record]) -> bool,
        ),
        ("starts over under a new owner", starts_over),
        ("is lost", |records| {
            any(records, |what| matches!(what, What::Lost { .. }))
        }),
        ("is refused", |records| {
            any(records, |what| *what == What::Refused)
        }),
        ("is adopted", |records| {
            any(records, |what| matches!(what, What::Adopted { .. }))
        }),
        ("becomes a reader", |records| {
            any(records, |what| matches!(what, What::Downgraded { .. }))
        }),
    ]);
    let missing = Mutex::new(turns);
    let _ = sim::find(
        0..2_000,
        |seed| Memory.play(Plan::new(seed)),
        |outcome| {
            let mut missing = missing.lock().unwrap();
            missing.retain(|_, reached| !reached(&outcome.records));
            missing.is_empty()
        },
    );
    let missing = missing.into_inner().unwrap();
    assert!(missing.is_empty(), "never: {:?}", missing.keys());
}

fn any(records: &[Record], wanted: fn(&What) -> bool) -> bool {
    records.iter().any(|record| wanted(&record.what))
}

fn confirms(records: &[Record]) -> bool {
    let mut waiting = BTreeSet::new();
    records.iter().any(|record| {
        let key = (&record.process, record.op);
        match &record.what {
            What::Answered {
                answer: Answer::Queued { .. },
                ..
            } => drop(waiting.insert(key)),
            What::Granted { .. } | What::Refused => drop(waiting.remove(&key)),
            What::Sent {
                message: Message::Renew { .. },
                ..
            } => return waiting.contains(&key),
            _ => {}
        }
        false
    })
}

fn starts_over(records: &[Record]) -> bool {
    let mut owners = BTreeMap::new();
    records.iter().any(|record| match &record.what {
        What::Sent {
            message: Message::Acquire { .. },
            owner,
        } => {
            let key = (&record.process, record.op);
            *owners.entry(key).or_insert(owner) != owner
        }
        _ => false,
    })
}

#[test]
fn a_seed_replays() {
    Memory.replays();
}

/// A driver that is broken in this way is caught by this check, within a few hundred schedules.
fn caught(mutant: Mutant, check: Check) {
    caught_among(0..3_000, mutant, check);
}

fn caught_among(seeds: Range<u64>, mutant: Mutant, check: Check) {
    let by_check = |outcome: &Outcome| outcome.violations.iter().any(|found| found.check == check);
    let found = sim::find(
        seeds,
        |seed| sim::run(Plan::new(seed), Some(mutant)),
        by_check,
    );
    let found = found.unwrap_or_else(|| panic!("{mutant:?} is not caught by {check:?}"));
    eprintln!(
        "{mutant:?} is caught by {check:?} in schedule {}",
        found.plan.seed
    );
}

#[test]
fn b01_made_up_fencing_tokens_are_caught() {
    caught(Mutant::TokensOfItsOwn, Check::TokenOrder);
}

#[test]
#[ignore = "soak"]
fn b02_a_loss_that_is_ignored_is_caught() {
    caught(Mutant::IgnoresLoss, Check::Overlap);
}

#[test]
#[ignore = "soak"]
fn b07_a_deadline_that_counts_from_the_reply_is_caught() {
    caught(Mutant::DeadlineFromReply, Check::Overlap);
}

#[test]
fn b08_renewals_that_stopped_are_caught() {
    caught(Mutant::NeverRenews, Check::NeedlessLoss);
}

#[test]
fn b09_a_renewal_after_the_release_is_caught() {
    caught(Mutant::RenewsAfterRelease, Check::AfterRelease);
}

#[test]
fn b13_a_waiter_that_loses_its_place_is_caught() {
    caught(Mutant::LosesItsPlace, Check::Overtaken);
}

#[test]
fn b25_a_withdrawal_that_is_forgotten_is_caught() {
    caught(Mutant::ForgetsToWithdraw, Check::NotServed);
    caught(Mutant::ForgetsToWithdraw, Check::Leftover);
}

#[test]
#[ignore = "soak"]
fn b22_a_push_that_is_believed_without_its_number_is_caught() {
    // It takes a lease whose renewals all fail: the first that succeeds sets the deadline right. Of
    // 20 000 schedules one in these has that; if it moves, look for another.
    caught_among(18_000..20_000, Mutant::PushesAreFresh, Check::Overlap);
}
