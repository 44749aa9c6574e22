use super::*;
use crate::{Busy, Queued};
use std::vec::Vec;

const START: Instant = Instant::from_nanos(1_000_000_000_000);

fn at(millis: u64) -> Instant {
    START.after(Duration::from_millis(millis))
}

fn acquisition(waits: bool, ttl: u64, give_up: u64) -> Acquisition {
    let ttl = Ttl::from_millis(ttl).expect("in range");
    Acquisition::new(Terms {
        ttl,
        drift: Drift::DEFAULT,
        waits,
        give_up: at(give_up),
        backoff_deadline: at(give_up / 4),
        renews: true,
        starts_early: true,
        fresh_owners: false,
    })
}

fn fencing(value: u64) -> FencingToken {
    FencingToken::new(value).expect("in range")
}

fn granted(ttl: u64) -> Attempt {
    Attempt::Granted(Grant::new(
        fencing(7),
        Ttl::from_millis(ttl).expect("in range"),
    ))
}

fn queued(place: u32, change_in: u64) -> Attempt {
    Attempt::Queued(Queued::new(
        place,
        5,
        Duration::from_millis(change_in),
        None,
    ))
}

#[test]
fn b07_a_lock_that_comes_too_late_is_given_back() {
    let mut slow = acquisition(true, 300, 5_000);
    slow.call(at(0));
    std::assert_matches!(slow.answered(at(400), &granted(300), 0), Next::StartOver(_));
    let mut once = acquisition(false, 300, 5_000);
    once.call(at(0));
    assert_eq!(
        once.answered(at(280), &granted(300), 0),
        Next::Stop(Stop::TooSlow)
    );
}

#[test]
fn b16_grants_that_keep_coming_too_late_are_asked_for_less_and_less_often() {
    let mut slow = acquisition(true, 100, 60_000);
    let mut now = at(0);
    let pauses: Vec<_> = (0..6)
        .map(|_| {
            slow.call(now);
            let late = now.after(Duration::from_millis(150));
            let next = slow.answered(late, &granted(100), u64::from(u16::MAX));
            let Next::StartOver(until) = next else {
                panic!("{next:?}")
            };
            now = until;
            until - late
        })
        .collect();
    assert!(
        pauses.is_sorted() && pauses[5] >= Duration::from_millis(900),
        "{pauses:?}"
    );
}

#[test]
fn b07_validity_counts_from_the_attempt_that_succeeded_not_from_the_first() {
    let mut patient = acquisition(true, 1_000, 5_000);
    patient.call(at(0));
    std::assert_matches!(
        patient.answered(at(1), &queued(0, 1_200), 0),
        Next::Sleep(_)
    );
    patient.call(at(1_200));
    let next = patient.answered(at(1_201), &granted(1_000), 0);
    std::assert_matches!(next, Next::Hold { sent, .. } if sent == at(1_200));
}

#[test]
fn a_push_counts_from_the_attempt_it_names() {
    let mut waiter = acquisition(true, 3_000, 60_000);
    waiter.call(at(0));
    waiter.answered(at(1), &queued(0, 60_000), 0);
    waiter.call(at(1_000));
    let next = waiter.pushed(at(1_001), fencing(9), 0);
    std::assert_matches!(next, Next::Hold { sent, .. } if sent == at(0));
    assert_eq!(
        waiter.pushed(at(1_800), fencing(9), 0),
        Next::Confirm(fencing(9))
    );
    assert_eq!(
        waiter.pushed(at(1_800), fencing(9), 77),
        Next::Confirm(fencing(9))
    );
}

/// A waiter for a TTL of ten minutes that has asked at 0 and at 1 s, and the lease that it is handed.
fn queued_waiter() -> (Acquisition, Grant) {
    let mut waiter = acquisition(true, 600_000, 900_000);
    waiter.call(at(0));
    waiter.answered(at(1), &queued(0, 60_000), 0);
    waiter.call(at(1_000));
    let short = Ttl::from_millis(9_000).expect("in range");
    let grant = Grant::new(fencing(9), waiter.terms.ttl).with_first(short);
    (waiter, grant)
}

#[test]
fn after_a_brief_wait_the_work_starts_on_the_short_lease() {
    let (mut waiter, grant) = queued_waiter();
    let hold = |millis| Next::Hold {
        grant,
        sent: at(millis),
    };
    assert_eq!(waiter.pushed(at(2_999), fencing(9), 0), hold(0));
    assert_eq!(waiter.pushed(at(2_999), fencing(9), 1), hold(1_000));
    let answer = Attempt::Granted(grant);
    assert_eq!(waiter.answered(at(2_999), &answer, 0), hold(1_000));
}

#[test]
fn a_found_grant_counts_from_the_first_attempt_however_many_polls_followed() {
    let (mut waiter, grant) = queued_waiter();
    for poll in 0..100 {
        waiter.call(at(1_001 + poll));
    }
    let found = Attempt::Granted(Grant::found(grant.token, grant.ttl));
    let Next::Hold { grant: held, sent } = waiter.answered(at(2_000), &found, 0) else {
        panic!("it does not start")
    };
    assert_eq!((held.first, sent), (grant.first, at(0)));
}

#[test]
fn any_other_short_lease_is_confirmed() {
    let late = |_: &mut Acquisition| at(3_000);
    let forbidden = |waiter: &mut Acquisition| {
        waiter.terms.starts_early = false;
        at(1_001)
    };
    let unrenewed = |waiter: &mut Acquisition| {
        waiter.terms.renews = false;
        at(1_001)
    };
    for prepare in [late, forbidden, unrenewed] {
        let (mut waiter, grant) = queued_waiter();
        let now = prepare(&mut waiter);
        let confirm = Next::Confirm(grant.token);
        assert_eq!(waiter.pushed(now, grant.token, 1), confirm);
        for grant in [grant, Grant::found(grant.token, grant.ttl)] {
            assert_eq!(waiter.answered(now, &Attempt::Granted(grant), 0), confirm);
        }
    }
}

#[test]
fn a_waiter_whose_attempts_are_slow_does_not_start_early() {
    let confirm = Next::Confirm(fencing(9));
    let (mut waiter, _) = queued_waiter();
    waiter.answered(at(1_250), &queued(0, 60_000), 0);
    waiter.call(at(1_300));
    waiter.answered(at(1_301), &queued(0, 60_000), 0);
    assert_eq!(waiter.pushed(at(1_302), fencing(9), 2), confirm);
    let mut joining = acquisition(true, 600_000, 900_000);
    joining.call(at(0));
    std::assert_matches!(joining.pushed(at(249), fencing(9), 0), Next::Hold { .. });
    assert_eq!(joining.pushed(at(250), fencing(9), 0), confirm);
}

#[test]
fn a_call_that_has_not_queued_gets_its_full_ttl() {
    let mut caller = acquisition(true, 600_000, 900_000);
    caller.call(at(0));
    let short = Attempt::Granted(queued_waiter().1);
    assert_eq!(caller.answered(at(1), &short, 0), Next::Confirm(fencing(9)));
}

#[test]
fn a_holder_that_does_not_renew_confirms_every_hand_off() {
    let mut waiter = acquisition(true, 3_000, 60_000);
    waiter.terms.renews = false;
    waiter.call(at(0));
    assert_eq!(
        waiter.pushed(at(1_000), fencing(9), 0),
        Next::Confirm(fencing(9))
    );
}

#[test]
fn a_grant_that_is_not_confirmed_is_never_held() {
    let mut waiter = acquisition(true, 3_000, 60_000);
    waiter.call(at(0));
    let mut confirm = |answer| waiter.confirmed(at(2_000), at(1_990), fencing(9), answer, 0);
    std::assert_matches!(confirm(Some(Renewed::NotOurs)), Next::StartOver(_));
    std::assert_matches!(confirm(Some(Renewed::Missing)), Next::StartOver(_));
    std::assert_matches!(confirm(None), Next::Sleep(_));
    std::assert_matches!(
        confirm(Some(Renewed::Renewed(Ttl::DEFAULT))),
        Next::Hold { .. }
    );
}

#[test]
fn b16_only_the_first_few_watch_the_expiry() {
    let mut waiter = acquisition(true, 30_000, 60_000);
    waiter.call(at(0));
    let first = waiter.answered(at(0), &queued(0, 200), 0);
    assert_eq!(first, Next::Sleep(at(200)));
    assert_eq!(
        waiter.answered(at(0), &queued(3, 200), 0),
        Next::Sleep(at(209))
    );
    let Next::Sleep(later) = waiter.answered(at(0), &queued(4, 200), 0) else {
        panic!()
    };
    assert!(later >= at(2_700));
}

#[test]
fn where_an_owner_asks_once_each_attempt_has_a_new_one() {
    let mut waiter = acquisition(true, 30_000, 60_000);
    waiter.terms.fresh_owners = true;
    assert_eq!(waiter.woke(at(0)), Next::Call);
    waiter.call(at(0));
    assert_eq!(
        waiter.answered(at(1), &queued(0, 200), 0),
        Next::Sleep(at(201))
    );
    assert_eq!(waiter.woke(at(201)), Next::StartOver(at(201)));
    waiter.renew_owner();
    assert_eq!(waiter.woke(at(201)), Next::Call);
    assert_eq!(waiter.call(at(201)).and_then(|wait| wait.ticket), Some(5));
    assert_eq!(waiter.give_up(), at(60_000));
    assert_eq!(waiter.woke(at(60_000)), Next::Stop(Stop::TimedOut));
}

#[test]
fn an_attempt_carries_the_deadlines_of_its_wait() {
    let wait = acquisition(true, 1_000, 8_000).call(at(0)).unwrap();
    assert_eq!(
        (wait.give_up, wait.backoff_deadline),
        (at(8_000), at(2_000))
    );
}

#[test]
fn also_a_try_asks_anew_until_it_is_decided_who_has_it() {
    let mut once = acquisition(false, 1_000, 2_000);
    let undecided = Attempt::Undecided(Duration::from_millis(3));
    for _ in 0..30 {
        once.call(at(0));
        let next = once.answered(at(1), &undecided, 0);
        assert_eq!(next, Next::StartOver(at(4)));
    }
    assert_eq!(once.answered(at(1), &undecided, 0), Next::Stop(Stop::Busy));
    let mut waiter = acquisition(true, 1_000, 2_000);
    waiter.call(at(0));
    let next = waiter.answered(at(1_999), &undecided, 0);
    assert_eq!(next, Next::StartOver(at(2_000)));
}

#[test]
fn asking_again_at_once_is_bounded() {
    let mut waiter = acquisition(true, 30_000, 60_000);
    let calls = (0..1_000)
        .take_while(|_| {
            waiter.call(at(0));
            waiter.answered(at(0), &queued(0, 0), 0) == Next::Call
        })
        .count();
    assert_eq!(calls, 100);
}

#[test]
fn b30_a_failure_is_never_a_lock_and_the_end_names_its_cause() {
    let mut waiter = acquisition(true, 1_000, 2_000);
    waiter.call(at(0));
    std::assert_matches!(waiter.failed(at(10), true, 0), Next::Sleep(_));
    assert_eq!(waiter.woke(at(2_000)), Next::Stop(Stop::Failed));
    assert_eq!(waiter.failed(at(10), false, 0), Next::Stop(Stop::Failed));
    waiter.answered(at(20), &queued(0, 100), 0);
    assert_eq!(waiter.woke(at(2_000)), Next::Stop(Stop::TimedOut));
    let mut once = acquisition(false, 1_000, 2_000);
    once.call(at(0));
    assert_eq!(once.failed(at(10), true, 0), Next::Stop(Stop::Failed));
    let held = Attempt::Busy(Busy::new(Duration::from_secs(1), None));
    assert_eq!(once.answered(at(10), &held, 0), Next::Stop(Stop::Busy));
}

#[test]
fn the_place_in_the_queue_outlives_the_owner() {
    let mut waiter = acquisition(true, 1_000, 20_000);
    assert_eq!(waiter.call(at(0)).and_then(|wait| wait.ticket), None);
    waiter.answered(at(0), &queued(2, 100), 0);
    waiter.renew_owner();
    let wait = waiter.call(at(50)).expect("it waits");
    assert_eq!((wait.seq, wait.ticket), (0, Some(5)));
}

#[test]
fn who_is_told_to_ask_at_once_does_so_a_hundred_times_in_a_row() {
    let mut waits = acquisition(true, 30_000, 60_000);
    let mut ask = |change_in| {
        waits.call(at(0));
        waits.answered(at(0), &queued(0, change_in), 0)
    };
    assert!((0..60).all(|_| ask(0) == Next::Call));
    std::assert_matches!(ask(50), Next::Sleep(_));
    assert!((0..100).all(|_| ask(0) == Next::Call), "counted anew");
    std::assert_matches!(ask(0), Next::Sleep(_));
}

#[test]
fn a_waiter_far_back_polls_quickly_only_while_the_queue_moves() {
    let (mut waiter, mut now) = (acquisition(true, 30_000, 600_000), at(0));
    let pauses = [8, 8, 8, 8, 8, 8, 6, 4].map(|place| {
        let mut queued = Queued::new(place, 5, Duration::from_millis(100), None);
        queued.must_poll = true;
        waiter.call(now);
        let Next::Sleep(until) = waiter.answered(now, &Attempt::Queued(queued), 0) else {
            panic!("it does not wait")
        };
        (until - core::mem::replace(&mut now, until)).as_millis()
    });
    let heartbeat = jittered(Duration::from_secs(3), 0).as_millis();
    assert_eq!(pauses, [200, 200, 400, 800, 1600, heartbeat, 150, 100]);
}
