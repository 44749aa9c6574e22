use super::*;
use crate::FencingToken;
use proptest::prelude::*;
use std::vec::Vec;

const SENT: Instant = Instant::from_nanos(1_000_000_000_000);

fn ttl(millis: u64) -> Ttl {
    Ttl::from_millis(millis).expect("in range")
}

fn at(millis: u64) -> Instant {
    SENT.after(Duration::from_millis(millis))
}

fn granted(had: Instant, grant: Grant, renew: Renew) -> Lease {
    Lease::granted(SENT, had, grant, Drift::DEFAULT, renew, 0)
}

fn grant(millis: u64) -> Grant {
    Grant::new(FencingToken::new(1).expect("in range"), ttl(millis))
}

fn lease(renew: Renew) -> Lease {
    granted(SENT, grant(3_000), renew)
}

#[test]
fn the_deadline_counts_from_before_the_attempt_was_sent() {
    let mut lease = lease(Renew::Never);
    assert_eq!(lease.deadline(), at(2_968));
    assert_eq!(lease.observe(at(2_967)), State::Held);
    assert_eq!(lease.observe(at(2_968)), State::Lost(Loss::Expired));
}

#[test]
fn b08_a_failed_renewal_is_tried_again_within_the_deadline() {
    let mut lease = lease(Renew::UntilReleased);
    let due = lease.wake_at().expect("held");
    assert!(due <= at(1_100));
    assert_eq!(lease.begin_renewal(at(0)), None);
    assert_eq!(lease.begin_renewal(due), Some(ttl(3_000)));
    assert_eq!(lease.begin_renewal(due), None, "one at a time");
    let failed_at = due.after(Duration::from_millis(300));
    assert_eq!(
        lease.renewed(failed_at, due, Outcome::Failed, 0),
        State::Suspect { since: due }
    );
    let retry = lease.wake_at().expect("still held");
    assert!(
        retry - failed_at <= Duration::from_millis(165),
        "soon, not at the next tick"
    );
    assert!(lease.begin_renewal(retry).is_some());
    let good = Outcome::Answered(Renewed::Renewed(ttl(3_000)));
    assert_eq!(lease.renewed(retry, retry, good, 0), State::Held);
    assert_eq!(
        lease.deadline(),
        validity::deadline(retry, ttl(3_000), Drift::DEFAULT)
    );
}

#[test]
fn b02_an_answer_after_the_deadline_brings_nothing_back() {
    let mut lease = lease(Renew::UntilReleased);
    let due = lease.wake_at().expect("held");
    lease.begin_renewal(due);
    let good = Outcome::Answered(Renewed::Renewed(ttl(3_000)));
    assert_eq!(
        lease.renewed(at(2_968), due, good, 0),
        State::Lost(Loss::Expired)
    );
    assert_eq!(lease.wake_at(), None);
    lease.lose(Loss::Revoked);
    assert_eq!(
        lease.observe(at(9_000)),
        State::Lost(Loss::Expired),
        "the first reason stands"
    );
}

#[test]
fn b09_nothing_is_renewed_after_a_release() {
    let mut lease = lease(Renew::UntilReleased);
    assert_eq!(lease.release(at(1)), State::Held);
    assert_eq!(lease.begin_renewal(at(2_000)), None);
    assert_eq!(
        lease.renewed(at(2_000), at(0), Outcome::Answered(Renewed::NotOurs), 0),
        State::Released,
        "not ours after the release is no loss"
    );
    assert_eq!(lease.release(at(3)), State::Released);
}

#[test]
fn a_cap_ends_the_lease_and_is_not_asked_beyond() {
    let mut lease = lease(Renew::AtMost(Duration::from_millis(3_500)));
    let due = lease.wake_at().expect("held");
    let asked = lease.begin_renewal(due).expect("due");
    assert!(due.after(asked.get()) <= at(3_500).after(Duration::from_millis(1)));
    lease.renewed(due, due, Outcome::Answered(Renewed::Renewed(asked)), 0);
    assert!(lease.deadline() <= at(3_500));
    assert_eq!(lease.observe(at(3_500)), State::Lost(Loss::Expired));
}

#[test]
fn a_holder_that_hangs_is_not_renewed() {
    let often = Duration::from_millis(500);
    let mut lease = lease(Renew::WhileProgress(often));
    let due = lease.wake_at().expect("held");
    assert_eq!(
        lease.begin_renewal(due),
        None,
        "no progress since the grant"
    );
    assert_eq!(lease.wake_at(), Some(lease.deadline()));
    lease.progressed(at(2_000));
    assert_eq!(lease.wake_at(), Some(at(2_000)));
    assert!(lease.begin_renewal(at(2_000)).is_some());
    let good = Outcome::Answered(Renewed::Renewed(ttl(3_000)));
    lease.renewed(at(2_001), at(2_000), good, 0);
    assert_eq!(lease.begin_renewal(at(3_300)), None, "hung again");
    let end = lease.deadline();
    assert_eq!(lease.observe(end), State::Lost(Loss::Expired));
    lease.progressed(end);
    assert_eq!(lease.wake_at(), None, "progress brings nothing back");
}

#[test]
fn an_extension_never_shortens() {
    let mut lease = lease(Renew::Never);
    lease.extended(at(100), at(50), Renewed::Renewed(ttl(1_000)));
    assert_eq!(lease.deadline(), at(2_968));
    lease.extended(at(100), at(50), Renewed::Renewed(ttl(10_000)));
    assert_eq!(lease.deadline(), at(50 + 9_898));
}

#[derive(Clone, Debug)]
enum Event {
    Pass(u64),
    Begin,
    Answer(u8),
    Extend(u64, u8),
    Verify,
    Release,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        prop_oneof![0..5_000_u64, Just(u64::MAX / 2_000_000)].prop_map(Event::Pass),
        Just(Event::Begin),
        (0..4_u8).prop_map(Event::Answer),
        (100..86_400_000_u64, 0..3_u8).prop_map(|(ttl, answer)| Event::Extend(ttl, answer)),
        Just(Event::Verify),
        Just(Event::Release),
    ]
}

fn answer(kind: u8, ttl: Ttl) -> Outcome {
    match kind {
        0 => Outcome::Answered(Renewed::Renewed(ttl)),
        1 => Outcome::Answered(Renewed::NotOurs),
        2 => Outcome::Answered(Renewed::Missing),
        _ => Outcome::Failed,
    }
}

proptest! {
    /// Every order of events, with clocks that stand still or leap.
    #[test]
    fn the_end_is_final_and_validity_is_earned(
        millis in 100_u64..=86_400_000,
        events in proptest::collection::vec(event(), 0..60),
        dice: u64,
    ) {
        let (grant, renew) = (grant(millis), Renew::UntilReleased);
        let mut lease = Lease::granted(SENT, SENT, grant, Drift::DEFAULT, renew, dice);
        let (mut now, mut under_way) = (SENT, None);
        let mut earned: Vec<Instant> = std::vec![lease.deadline()];
        let mut over = None;
        for event in events {
            match event {
                Event::Pass(millis) => now = now.after(Duration::from_millis(millis)),
                Event::Begin => if let Some(asked) = lease.begin_renewal(now) {
                    prop_assert!(under_way.is_none(), "two renewals at once");
                    prop_assert!(over.is_none(), "renewed after the end");
                    under_way = Some((now, asked));
                },
                Event::Answer(kind) => if let Some((sent, asked)) = under_way.take() {
                    earned.push(validity::deadline(sent, asked, Drift::DEFAULT));
                    lease.renewed(now, sent, answer(kind, asked), dice);
                },
                Event::Extend(millis, kind) => {
                    let asked = Ttl::from_millis(millis).expect("in range");
                    earned.push(validity::deadline(now, asked, Drift::DEFAULT));
                    if let Outcome::Answered(answer) = answer(kind, asked) {
                        lease.extended(now, now, answer);
                    }
                }
                Event::Verify => lease.verify(now),
                Event::Release => { lease.release(now); }
            }
            let state = lease.observe(now);
            prop_assert!(earned.contains(&lease.deadline()), "a deadline nobody answered for");
            prop_assert!(!state.is_held() || now < lease.deadline());
            prop_assert!(over.is_none_or(|end| end == state), "the end is final");
            if state.is_held() {
                let wake = lease.wake_at().expect("a held lease has something to wait for");
                prop_assert!(wake <= lease.deadline());
            } else {
                over = Some(state);
            }
        }
    }
}

#[test]
fn a_cap_counts_from_when_the_lock_is_had() {
    let cap = Renew::AtMost(Duration::from_secs(1));
    let lease = granted(at(1_400), grant(3_000), cap);
    assert_eq!(lease.deadline(), at(2_400));
}

#[test]
fn a_lease_lasts_as_given_until_its_first_renewal() {
    for (first, renewed_by) in [(9_000, 3_000), (90_000, 10_000)] {
        let grant = grant(30_000).with_first(ttl(first));
        let lease = granted(SENT, grant, Renew::UntilReleased);
        let deadline = validity::deadline(SENT, ttl(first), Drift::DEFAULT);
        assert_eq!(lease.deadline(), deadline);
        assert!(lease.wake_at().is_some_and(|due| due <= at(renewed_by)));
        let longest = ttl(first.max(30_000));
        assert_eq!((lease.ttl(), lease.longest()), (ttl(30_000), longest));
    }
}

#[test]
fn a_renewal_without_an_answer_moves_no_deadline() {
    let mut lease = lease(Renew::UntilReleased);
    let (deadline, sent) = (lease.deadline(), SENT.after(Duration::from_secs(1)));
    lease.renewed(sent, sent, Outcome::Failed, 0);
    assert_eq!(lease.deadline(), deadline);
}

#[test]
fn a_lifted_limit_moves_the_deadline_only_through_a_renewal() {
    let second = Duration::from_secs(1);
    for limit in [
        Renew::Never,
        Renew::AtMost(2 * second),
        Renew::WhileProgress(second / 10),
    ] {
        let mut lease = lease(limit);
        if lease.begin_renewal(at(1_000)).is_some() {
            lease.renewed(at(1_000), at(1_000), Outcome::Failed, 0);
        }
        let deadline = lease.deadline();
        lease.set_renew(at(1_500), Renew::UntilReleased);
        assert_eq!(lease.deadline(), deadline, "{limit:?}");
        let due = lease.wake_at().expect("held").max(at(1_500));
        assert!(due < deadline, "{limit:?}");
        assert_eq!(lease.begin_renewal(due), Some(ttl(3_000)), "{limit:?}");
        let good = Outcome::Answered(Renewed::Renewed(ttl(3_000)));
        lease.renewed(due, due, good, 0);
        assert_eq!(lease.observe(at(4_000)), State::Held, "{limit:?}");
    }
}

#[test]
fn a_new_limit_counts_from_the_change_of_policy() {
    let mut lease = lease(Renew::UntilReleased);
    lease.set_renew(at(500), Renew::AtMost(Duration::from_millis(200)));
    assert_eq!(lease.observe(at(699)), State::Held);
    assert_eq!(lease.observe(at(700)), State::Lost(Loss::Expired));
    assert!(lease.has_reached_cap());
}

#[test]
fn repeated_changes_of_policy_do_not_put_a_renewal_off() {
    let mut lease = lease(Renew::UntilReleased);
    for millis in (0..1_100).step_by(10) {
        lease.set_renew(at(millis), Renew::UntilReleased);
    }
    assert_eq!(lease.begin_renewal(at(1_100)), Some(ttl(3_000)));
}

/// A lease of an hour whose holder has started early, a second after the attempt that earned it.
fn short(renew: Renew) -> Lease {
    granted(at(1_000), grant(3_600_000).with_first(ttl(9_000)), renew)
}

#[test]
fn a_short_lease_is_extended_soon_and_then_renewed_as_any_other() {
    let mut lease = short(Renew::UntilReleased);
    assert_eq!(lease.wake_at(), Some(at(1_100)));
    assert_eq!(lease.begin_renewal(at(1_100)), Some(ttl(3_600_000)));
    lease.renewed(at(1_100), at(1_100), Outcome::Failed, 0);
    assert!(lease.wake_at() <= Some(at(1_600)), "paced by its 9 s");
    assert_eq!(lease.deadline(), at(8_908));
    lease.begin_renewal(at(1_600));
    let good = Outcome::Answered(Renewed::Renewed(ttl(3_600_000)));
    lease.renewed(at(1_600), at(1_600), good, 0);
    assert!(lease.wake_at() > Some(at(1_000_000)));
}

#[test]
fn a_short_lease_is_extended_as_far_as_its_policy_allows() {
    let millis = Duration::from_millis;
    for (renew, asked) in [
        (Renew::WhileProgress(millis(1)), Some(ttl(3_599_900))),
        (Renew::AtMost(millis(20_000)), Some(ttl(19_900))),
    ] {
        assert_eq!(short(renew).begin_renewal(at(1_100)), asked, "{renew:?}");
    }
    let brief = short(Renew::AtMost(millis(1_000)));
    assert_eq!(brief.wake_at(), Some(brief.deadline()), "it has enough");
    let mut stopped = short(Renew::UntilReleased);
    stopped.set_renew(at(1_050), Renew::Never);
    stopped.renew_once(at(1_060));
    assert!(stopped.begin_renewal(at(1_060)) < Some(ttl(9_000)));
}
