use super::*;
use crate::{
    ClientId, FencingToken, Label, Mode, Name, Owner, Renewal, Request, Ttl, Wait, register::Moment,
};

pub(super) const NOW: Instant = Instant::from_nanos(1_000_000_000_000);

pub(super) const POSTGRES: Conditions = Conditions {
    now: NOW,
    latency: Duration::ZERO,
    last_latency: Duration::ZERO,
    write_latency: Duration::ZERO,
    waiters_poll: false,
    can_claim: true,
    can_edit: false,
    reads_grants: false,
    max_value_bytes: usize::MAX,
};

const fn read(at: Option<Instant>, opens: bool) -> Step<u64> {
    Step::Read { at, opens }
}

pub(super) fn clocks() -> LocalClocks {
    LocalClocks {
        now: NOW,
        moment: Moment::default(),
        write: 1,
        is_polled: false,
        grace: None,
    }
}

pub(super) fn request(number: u128) -> Request {
    let owner = Owner::new(number, &ClientId::new(1), "host", 1, &Label::default());
    Request::new(
        Name::new("x").unwrap(),
        owner,
        Mode::Exclusive,
        Ttl::DEFAULT,
    )
}

fn release(number: u128) -> Command {
    Command::Release(request(number).owner, None)
}

fn begin(name: &mut NameState<u64>, command: Command) -> (Round<u64>, Step<u64>) {
    let mut round = Round::new([command].into(), Instant::ORIGIN, None);
    let step = round.begin(name, &POSTGRES, None);
    (round, step)
}

/// A process in which owner 1 holds the lock, and the stored value.
fn holder() -> (NameState<u64>, Known<u64>) {
    let mut name = NameState::default();
    let (round, _) = begin(&mut name, Command::Acquire(request(1)));
    let draft = round.claim(7, clocks());
    name.claimed(&draft, 1);
    let stored = Known {
        version: Some(1),
        value: draft.value,
        ..Known::absent()
    };
    (name, stored)
}

fn apply(round: &mut Round<u64>, name: &mut NameState<u64>, step: Step<u64>) -> Step<u64> {
    let Step::Apply(known) = step else {
        panic!("{step:?}")
    };
    round.apply(name, known, 0, &POSTGRES, clocks())
}

#[test]
fn only_an_unanswered_claim_delays_the_next_round() {
    let deadline = NOW.after(CLAIM_TIMEOUT);
    for maybe_sent in [false, true] {
        let mut name = NameState::default();
        let (round, step) = begin(&mut name, Command::Acquire(request(1)));
        assert_eq!(step, Step::Claim(deadline));
        assert_eq!(round.failed(&mut name, maybe_sent), maybe_sent);
        // A refused read does not settle the claim.
        for _ in 0..2 {
            let (round, step) = begin(&mut name, release(1));
            assert_eq!(step, read(maybe_sent.then_some(deadline), maybe_sent));
            assert!(!round.failed(&mut name, false));
        }
    }
}

#[test]
fn only_a_value_from_the_store_answers_without_a_write() {
    let (mut name, stored) = holder();
    let Request {
        name: lock,
        owner,
        mode,
        ttl,
        ..
    } = request(2);
    let renewal = Renewal::new(lock, owner, mode, FencingToken::MAX, ttl);
    let (mut round, step) = begin(&mut name, Command::Renew(renewal));
    assert_eq!(round.source, Source::Remembered);
    assert_eq!(apply(&mut round, &mut name, step), read(None, false));
    let step = round.read(&mut name, stored);
    std::assert_matches!(apply(&mut round, &mut name, step), Step::Done(_));
}

#[test]
fn a_returned_value_saves_one_read_between_pauses() {
    let (mut name, stored) = holder();
    let (mut round, _) = begin(&mut name, Command::Acquire(request(2)));
    for _ in 0..2 {
        round.read(&mut name, stored.clone());
        let mut lose = || round.lost(&mut name, Some(0), Some(stored.clone()), &POSTGRES, || 0);
        assert_eq!(lose(), Step::Apply(stored.clone()));
        assert_eq!(lose(), Step::Pause(NOW));
    }
}

#[test]
fn a_failure_after_a_lost_write_has_an_unknown_outcome() {
    let (mut name, _) = holder();
    let (mut round, _) = begin(&mut name, release(1));
    assert!(!round.failed(&mut name, false));
    round.lost(&mut name, Some(1), None, &POSTGRES, || 0);
    assert!(round.failed(&mut name, false));
}

#[test]
fn a_repeat_leaves_the_shared_state_alone_and_stops_at_a_locked_row() {
    let (copy, stored) = holder();
    let mut name = NameState::default();
    let mut round = Round::new([release(1)].into(), Instant::ORIGIN, Some(copy));
    assert_eq!(round.begin(&mut name, &POSTGRES, None), read(None, false));
    let step = round.read(&mut name, stored.clone());
    std::assert_matches!(apply(&mut round, &mut name, step), Step::Write(..));
    round.lost(&mut name, Some(1), None, &POSTGRES, || 0);
    assert_eq!(round.read(&mut name, stored), Step::Locked);
    assert_eq!(name, NameState::default());
}

#[test]
fn only_a_value_from_the_store_mints_a_token() {
    for is_hinted in [false, true] {
        let (mut name, stored) = holder();
        let mut waiter = request(2);
        waiter.wait = Some(Wait::new(0, None, Duration::from_secs(9)));
        let queued = name.draft(stored, &[Command::Acquire(waiter)], 0, &POSTGRES, clocks());
        name.wrote(&queued, Some(2), false);
        let stored = Known {
            version: Some(2),
            value: queued.value,
            ..Known::absent()
        };
        let mut round = Round::new([release(1)].into(), Instant::ORIGIN, None);
        let step = round.begin(&mut name, &POSTGRES, is_hinted.then(|| stored.clone()));
        assert_eq!(round.source == Source::Hinted, is_hinted);
        assert_eq!(apply(&mut round, &mut name, step), read(None, false));
        let step = round.read(&mut name, stored);
        std::assert_matches!(apply(&mut round, &mut name, step), Step::Write(..));
    }
}
