//! The driver over the register store, on machines without a common clock.

use leasehold_testkit::{
    checker::Check,
    sim::{self, Mutant, Outcome, Plan},
};
use leasehold_tests::{
    schedules::Simulated::Register,
    sim_register::{Profile, play},
};

use super::seeds;

mod distant;
mod failover;
mod overdue;
mod scene;

/// The deep tier divides its additional schedules among the three shipped profiles.
fn passes(profile: Profile) {
    let store = Register(profile);
    let count = seeds(store).end;
    store.passes(0..count.min(store.few() + count / 3));
}

#[test]
fn schedules_pass() {
    let store = Register(Profile::Plain);
    store.passes(seeds(store));
}

#[test]
fn schedules_pass_with_the_postgres_profile() {
    passes(Profile::Postgres);
}

#[test]
fn schedules_pass_with_the_mysql_profile() {
    passes(Profile::MySql);
}

#[test]
fn schedules_pass_with_the_bucket_profile() {
    passes(Profile::Bucket);
}

#[test]
fn a_seed_replays() {
    for profile in [
        Profile::Plain,
        Profile::Postgres,
        Profile::MySql,
        Profile::Bucket,
    ] {
        Register(profile).replays();
    }
}

/// A waiter asks again, and only finds that it waits. Then it hears of a grant that was made
/// before. Counted from when it asked last, the lease would end too late; the first renewal sets
/// that right, so it takes one whose renewals fail.
#[test]
fn b22_a_hand_over_that_counts_from_a_later_look_is_caught() {
    let plan = |seed| {
        let mut plan = Plan::new(seed);
        plan.ttls = vec![1000];
        plan.names = vec!["a"];
        plan.events.clear();
        plan.faults.event_late = (700, 900);
        plan.faults.refused = 300;
        plan
    };
    let by_check = |outcome: &Outcome| {
        let mut found = outcome.violations.iter();
        found.any(|it| it.check == Check::Overlap)
    };
    let broken = |seed| play(plan(seed), Some(Mutant::PushesAreFresh));
    let found = sim::find(0..3_000, broken, by_check).expect("it is not caught");
    let seed = found.plan.seed;
    eprintln!("caught in schedule {seed}");
    let sound = play(plan(seed), None);
    assert!(!by_check(&sound), "{}", sound.report());
}
