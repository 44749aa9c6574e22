//! The driver and the Redis backend over a simulated server that runs the shipped scripts.

use std::{collections::BTreeSet, sync::Mutex, time::Duration};

use leasehold::backend::{Attempt, Backend as _, CallContext, redis};
use leasehold_core::{ClientId, Label, Mode, Name, Owner, Request, Ttl};
use leasehold_testkit::{
    checker::Check,
    sim::{self, Event, Faults, Mutant, Outcome, Plan},
};
use leasehold_tests::{
    differential::{self, Pace},
    schedules::Simulated::Redis,
    simulated::{
        Breakage::{self, Lacks},
        HEARS_OF_EARLIER_CHANGE, LEAST_BUDGET, Setup, Turn, calm_server, evicting_server, rules,
    },
};

use super::seeds;

#[test]
fn schedules_pass() {
    Redis.passes(seeds(Redis));
}

#[test]
#[ignore = "soak"]
fn schedules_pass_if_a_call_judges_only_one_waiter() {
    let fails = |outcome: &Outcome| !outcome.violations.is_empty();
    let play = |seed| server(Lacks(LEAST_BUDGET)).play(Plan::new(seed));
    if let Some(failed) = sim::find(0..Redis.few(), play, fails) {
        panic!("{}", failed.report());
    }
}

#[test]
fn a_seed_replays() {
    Redis.replays();
}

/// The schedules reach what they are for.
#[test]
fn schedules_reach_the_rare_turns() {
    let wanted = [
        Turn::NoScript,
        Turn::HandedOver,
        Turn::Unheard,
        Turn::PushLost,
        Turn::CutOff,
        Turn::CutOffInTime,
        Turn::LivedOn,
        Turn::Ghost,
        Turn::RequestLost,
        Turn::ReplyLost,
        Turn::Refused,
        Turn::Loading,
    ];
    let missing = Mutex::new(BTreeSet::from(wanted));
    let explore = |seed| {
        let (outcome, turns) = Setup::default().explore(Plan::new(seed));
        let mut missing = missing.lock().unwrap();
        missing.retain(|turn| !turns.contains(turn));
        outcome
    };
    let _ = sim::find(0..400, explore, |_| missing.lock().unwrap().is_empty());
    let missing = missing.into_inner().unwrap();
    assert!(missing.is_empty(), "never: {missing:?}");
}

/// What is broken in this way is caught by this check, in schedules with more of what it takes.
fn caught(setup: &Setup, slant: fn(&mut Plan), check: Check) {
    let by_check = |outcome: &Outcome| outcome.violations.iter().any(|found| found.check == check);
    let found = sim::find(0..1_000, |seed| setup.play(plan(seed, slant)), by_check);
    let found = found.unwrap_or_else(|| panic!("{setup:?} is not caught by {check:?}"));
    let seed = found.plan.seed;
    eprintln!("{setup:?} is caught by {check:?} in schedule {seed}");
}

fn plan(seed: u64, slant: fn(&mut Plan)) -> Plan {
    let mut plan = Plan::new(seed);
    slant(&mut plan);
    plan
}

fn server(breakage: Breakage) -> Setup {
    Setup {
        breakage: Some(breakage),
        ..Setup::default()
    }
}

fn driver(mutant: Mutant) -> Setup {
    Setup {
        mutant: Some(mutant),
        ..Setup::default()
    }
}

const fn as_it_is(_: &mut Plan) {}

/// The store forgets who holds a name, more often than usual.
fn forgetful(plan: &mut Plan) {
    for part in [4, 8] {
        let vanish = Event::Vanish(plan.names[0]);
        plan.events.push((plan.faults_end / part, vanish));
    }
    plan.events.sort_by_key(|(at, _)| *at);
}

#[test]
fn b01_a_release_that_does_not_compare_the_owner_is_caught() {
    caught(
        &server(Lacks("a release compares the owner, also when others wait")),
        as_it_is,
        Check::Overlap,
    );
}

#[test]
fn b02_a_renewal_that_brings_a_lock_back_is_caught() {
    let setup = server(Lacks("a renewal does not bring a lock back"));
    caught(&setup, forgetful, Check::Outlived);
}

#[test]
fn b02_a_renewal_that_does_not_compare_the_owner_is_caught() {
    caught(
        &server(Lacks("a renewal compares the owner")),
        forgetful,
        Check::Outlived,
    );
}

#[test]
fn b02_a_loss_that_is_ignored_is_caught() {
    caught(&driver(Mutant::IgnoresLoss), forgetful, Check::Outlived);
}

#[test]
#[ignore = "soak"]
fn b05_a_connection_that_lives_on_is_caught() {
    // What is on it comes so late that its acquisition was given up on the next connection.
    let slant = |plan: &mut Plan| {
        plan.overrun = false;
        plan.ttls = vec![30_000];
        plan.rounds = 4;
        plan.call_timeout = Duration::from_millis(200);
        plan.names = vec!["a"];
        plan.events.clear();
        plan.faults = Faults::default();
        plan.faults.latency = 5;
        plan.faults.late = (300, 3000);
    };
    caught(&server(Breakage::NobodyIsCutOff), slant, Check::NotServed);
    for seed in 0..50 {
        let sound = Redis.play(plan(seed, slant));
        assert!(sound.violations.is_empty(), "{}", sound.report());
    }
}

#[test]
#[ignore = "soak"]
fn b07_a_deadline_that_counts_from_the_reply_is_caught() {
    caught(&driver(Mutant::DeadlineFromReply), as_it_is, Check::Overlap);
}

#[test]
fn b11_a_release_that_serves_nobody_is_caught() {
    caught(
        &server(Lacks("a release serves the queue")),
        as_it_is,
        Check::NotServed,
    );
}

#[test]
#[ignore = "soak"]
fn b11_a_waiter_that_does_not_hear_of_an_earlier_change_is_caught() {
    let slant = |plan: &mut Plan| {
        plan.names = vec!["a"];
        plan.ttls = vec![30_000];
        plan.overrun = false;
        plan.events.clear();
        plan.faults = Faults::default();
    };
    caught(
        &server(Lacks(HEARS_OF_EARLIER_CHANGE)),
        slant,
        Check::NotServed,
    );
}

#[test]
fn b13_a_server_that_forgets_tickets_is_caught() {
    caught(
        &server(Lacks("a waiter keeps its ticket")),
        as_it_is,
        Check::Overtaken,
    );
}

#[test]
#[ignore = "soak"]
fn b25_a_withdrawal_that_is_not_carried_out_is_caught() {
    // A place in the queue lasts as long as a waiter's patience, which goes by its TTL.
    let slant = |plan: &mut Plan| plan.ttls = vec![30_000];
    let setup = server(Lacks("a release takes the owner out of the queue"));
    caught(&setup, slant, Check::Leftover);
}

#[test]
fn fencing_tokens_that_may_repeat_are_caught() {
    let setup = server(Lacks("fencing tokens rise whatever the clock says"));
    caught(&setup, as_it_is, Check::RepeatedToken);
}

/// Leases, places and minimum holds end all the time.
#[test]
fn the_scripts_answer_as_the_specification_does() {
    for seed in 1..=if leasehold_tests::is_deep() { 40 } else { 10 } {
        assert!(!differs(None, seed), "seed {seed}: see above");
    }
}

/// Whether the server and the specification answer differently.
fn differs(breakage: Option<Breakage>, seed: u64) -> bool {
    let run = move || {
        let runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = { runtime }
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        runtime.block_on(async {
            differential::answers(calm_server(breakage), Pace::FAST, seed, 150).await;
        });
    };
    std::thread::spawn(run).join().is_err()
}

const FORGETS_HOLDERS: &str = "a new phase forgets the holders of the last";

/// Random schedules rarely delete the key of a semaphore that is in use.
#[tokio::test(start_paused = true)]
async fn permits_of_a_deleted_lock_do_not_count_in_the_next_phase() {
    for breakage in [None, Some(Lacks(FORGETS_HOLDERS))] {
        let (config, evict) = evicting_server(breakage);
        let store = redis::Redis::connect(config).await.unwrap();
        let is_granted = async |number| {
            let owner = Owner::new(number, &ClientId::new(1), "host", 1, &Label::default());
            let (name, mode) = (Name::new("pool").unwrap(), Mode::permits(2, 1).unwrap());
            let request = Request::new(name, owner, mode, Ttl::DEFAULT);
            matches!(
                store.acquire(CallContext::NORMAL, &request).await.unwrap(),
                Attempt::Granted(_)
            )
        };
        assert!(is_granted(1).await);
        assert!(evict("lock:pool"));
        assert!(is_granted(2).await);
        assert_eq!(is_granted(3).await, breakage.is_none());
    }
}

#[test]
#[ignore = "soak"]
fn every_rule_of_the_scripts_is_missed() {
    let fails = |outcome: &Outcome| !outcome.violations.is_empty();
    let is_missed = |rule: &'static str| {
        let breakage = Some(Lacks(rule));
        let play = |seed| server(Lacks(rule)).play(Plan::new(seed));
        (1..40).any(|seed| differs(breakage, seed)) || sim::find(0..300, play, fails).is_some()
    };
    let own_schedules = [HEARS_OF_EARLIER_CHANGE, LEAST_BUDGET, FORGETS_HOLDERS];
    let names = rules::all().map(|(name, _)| name);
    let names = names.filter(|name| !own_schedules.contains(name));
    let unnoticed: Vec<&str> = names.filter(|name| !is_missed(name)).collect();
    assert!(unnoticed.is_empty(), "nobody misses {unnoticed:#?}");
}
