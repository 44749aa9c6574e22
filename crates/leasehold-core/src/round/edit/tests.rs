#![allow(clippy::unwrap_used)]

use alloc::vec;

use super::*;
use crate::{
    Attempt, FencingToken, Renewal, Request, Ttl, Wait,
    register::{Answer, GracePeriod, LocalClocks, NameCache},
    round::{
        NameState, Round, Step,
        tests::{NOW, POSTGRES, clocks, request},
    },
};

const SQL: Conditions = Conditions {
    can_edit: true,
    reads_grants: true,
    ..POSTGRES
};

const TOKEN: u64 = 7;

fn join(number: u128, mode: Mode) -> Command {
    let wait = Some(Wait::new(0, None, Duration::from_secs(9)));
    Command::Acquire(Request {
        mode,
        wait,
        ..request(number)
    })
}

fn poll(number: u128) -> Command {
    let wait = Some(Wait::new(1, Some(1), Duration::from_secs(9)));
    Command::Acquire(Request {
        wait,
        ..request(number)
    })
}

fn release(number: u128) -> Command {
    Command::Release(request(number).owner, None)
}

fn renew(number: u128, mode: Mode) -> Command {
    let Request { name, owner, .. } = request(number);
    let token = FencingToken::new(TOKEN).unwrap();
    Command::Renew(Renewal::new(name, owner, mode, token, Ttl::DEFAULT))
}

/// A row whose owners 0, 1 and so on have asked in these modes.
fn row(modes: &[Mode]) -> Known<u64> {
    let mut known = Known::absent();
    known.floor = TOKEN - 1;
    let joins = Vec::from_iter((0..).zip(modes).map(|(number, it)| join(number, *it)));
    known.value = NameCache::default()
        .draft(known.clone(), &joins, clocks())
        .value;
    known.version = Some(1);
    known
}

fn decide_with(
    known: Known<u64>,
    commands: &[Command],
    base: u64,
    clocks: LocalClocks,
) -> Step<u64> {
    let mut name = NameState::default();
    let mut round = Round::new(commands.into(), Instant::ORIGIN, None);
    round.read(&mut name, known.clone());
    round.apply(
        &mut name,
        known,
        base,
        &SQL,
        LocalClocks { write: 2, ..clocks },
    )
}

fn decide(modes: &[Mode], commands: &[Command]) -> Step<u64> {
    decide_with(row(modes), commands, 0, clocks())
}

const X: Mode = Mode::Exclusive;
const R: Mode = Mode::Read;

#[test]
fn a_hand_off_compares_up_to_its_waiter_and_a_renewal_only_the_holders() {
    for (modes, command, waiters) in [
        ([X, X, X], release(0), 1),
        ([R, X, R], release(0), 1),
        ([X, X, X], renew(0, X), 0),
        ([R, R, X], renew(0, R), 0),
    ] {
        let Step::Swap(draft, prefix) = decide(&modes, &[command]) else {
            panic!("{modes:?}")
        };
        assert_eq!(prefix.old.entry.members, row(&modes).value.entry.members);
        assert_eq!(prefix.old.entry.queue.len(), waiters);
        assert_eq!(prefix.mints, waiters == 1);
        assert_eq!(draft.value.entry.queue, []);
    }
}

#[test]
fn a_swap_makes_no_room_for_a_waiter_that_it_does_not_see() {
    let permit = Mode::permits(2, 1).unwrap();
    std::assert_matches!(decide(&[X, R], &[release(0)]), Step::Write(_));
    std::assert_matches!(decide(&[permit, permit, X], &[release(0)]), Step::Write(_));
}

#[test]
fn a_swap_adds_no_line() {
    let mut known = row(&[X, X]);
    // The waiter has expired, so the newcomer is served at once.
    known.value.entry.queue[0].alive_until = WRITTEN;
    let step = decide_with(known, &[release(0), join(5, X)], 0, clocks());
    std::assert_matches!(step, Step::Write(it) if it.entry.members[0].owner == request(5).owner);
}

#[test]
fn minimum_holds_heartbeats_readers_and_grace_periods_need_a_compare_and_swap() {
    let keep = Command::Release(request(0).owner, Some(Duration::from_secs(5)));
    for command in [keep, poll(1), join(5, R)] {
        std::assert_matches!(decide(&[X, X], &[command]), Step::Write(_));
    }
    for command in [renew(0, X), release(0), release(1)] {
        let grace =
            GracePeriod::new(Duration::from_secs(3), Duration::ZERO, NOW).at(NOW, &[], |_, _| None);
        let step = decide_with(
            row(&[X, X]),
            &[command],
            0,
            LocalClocks { grace, ..clocks() },
        );
        std::assert_matches!(step, Step::Write(_));
    }
}

#[test]
fn a_join_is_appended_only_to_a_young_row_with_room() {
    std::assert_matches!(decide(&[X], &[join(5, X)]), Step::Append(..));
    let mut old = row(&[X]);
    old.age.as_mut().unwrap().claimed = Duration::from_secs(2);
    std::assert_matches!(decide_with(old, &[join(5, X)], 0, clocks()), Step::Write(_));
    std::assert_matches!(decide(&[X; QUEUE_LIMIT], &[join(999, X)]), Step::Append(..));
    std::assert_matches!(
        decide(&[X; QUEUE_LIMIT + 1], &[join(999, X)]),
        Step::Done(_)
    );
}

#[test]
fn behind_a_long_hold_a_join_is_a_compare_and_swap_that_stores_its_length() {
    const LONG: Duration = Duration::from_millis(200);
    let mut known = row(&[X]);
    known.age.as_mut().unwrap().claimed = LONG;
    for number in [5, 6] {
        let Step::Write(draft) = decide_with(known.clone(), &[join(number, X)], 0, clocks()) else {
            panic!("{number} is appended")
        };
        known = Known {
            value: draft.value,
            ..row(&[X])
        };
    }
    std::assert_matches!(
        decide_with(known, &[release(5)], 0, clocks()),
        Step::Cut(..)
    );
}

#[test]
fn an_edit_that_one_version_refuses_twice_becomes_a_compare_and_swap() {
    let (mut name, known) = (NameState::default(), row(&[X, X]));
    let mut round = Round::new([renew(0, X)].into(), Instant::ORIGIN, None);
    let is_swap = [(); 3].map(|()| {
        let step = round.apply(&mut name, known.clone(), 0, &SQL, clocks());
        round.lost(&mut name, known.version, Some(known.clone()), &SQL, || 0);
        matches!(step, Step::Swap(..))
    });
    assert_eq!(is_swap, [true, true, false]);
}

#[test]
fn a_cut_near_the_front_wakes_the_first_waiter_if_the_holder_ends_before_its_heartbeat() {
    for (number, left, wakes) in [(1, 2, true), (1, 4, false), (5, 2, false)] {
        let (mut name, mut known) = (NameState::default(), row(&[X; 6]));
        known.value.entry.members[0].expires = WRITTEN.after(Duration::from_secs(left));
        let mut round = Round::new([release(number)].into(), Instant::ORIGIN, None);
        let step = round.apply(&mut name, known.clone(), 0, &SQL, clocks());
        assert_eq!(step, Step::Cut(vec![request(number).owner], known.version));
        known.value.entry.queue.remove(number as usize - 1);
        round.edited(&mut name, Some(known.clone()));
        match round.apply(&mut name, known, 0, &SQL, clocks()) {
            Step::Swap(draft, _) if wakes => assert_eq!(draft.notices[0].kind, NoticeKind::Again),
            step => assert!(!wakes && matches!(step, Step::Done(_)), "{step:?}"),
        }
    }
}

#[test]
fn a_withdrawal_outwaits_an_unanswered_append_and_then_writes() {
    let (mut name, known) = (NameState::default(), row(&[X]));
    let mut join = Round::new([join(5, X)].into(), Instant::ORIGIN, None);
    let Step::Append(append, _) = join.apply(&mut name, known.clone(), 0, &SQL, clocks()) else {
        panic!("it does not append")
    };
    // The second repeat runs after the first round has cleared the name's deadline.
    for copy in [Some(name.clone()), None, Some(name.clone())] {
        let mut round = Round::new([release(5)].into(), Instant::ORIGIN, copy);
        let mut apply = || round.apply(&mut name, known.clone(), 0, &SQL, clocks());
        std::assert_matches!(apply(), Step::Read { at, .. } if at == Some(append.deadline));
        std::assert_matches!(apply(), Step::Write(_));
    }
}

#[test]
fn a_swap_answers_no_attempt_with_a_token_that_was_read() {
    // Without a ticket, the attempt is one whose first reply was lost.
    std::assert_matches!(decide(&[X, X], &[join(0, X)]), Step::Write(_));
}

#[test]
fn a_stranger_that_serves_an_old_queue_ages_its_waiters() {
    let mut known = row(&[X, X, X]);
    known.value.entry.members[0].expires = WRITTEN;
    let try_lock = [Command::Acquire(request(5))];
    std::assert_matches!(
        decide_with(known.clone(), &try_lock, 0, clocks()),
        Step::Swap(..)
    );
    known.age.as_mut().unwrap().certain = Duration::from_secs(2);
    std::assert_matches!(decide_with(known, &try_lock, 0, clocks()), Step::Write(_));
}

#[test]
fn a_read_shows_no_grant_whose_token_a_failover_may_have_passed() {
    let Step::Done(answers) = decide(&[X], &[poll(0)]) else {
        panic!("it writes")
    };
    std::assert_matches!(answers[..], [Answer::Attempt(Attempt::Granted(it))] if it.is_found);
    let Step::Swap(draft, prefix) = decide_with(row(&[X]), &[poll(0)], TOKEN, clocks()) else {
        panic!("it keeps its token")
    };
    assert!(prefix.mints && draft.value.last_token > TOKEN);
}
