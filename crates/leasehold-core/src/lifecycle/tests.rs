use core::time::Duration;

use super::*;
use crate::{lease::Renew, validity::Drift};

fn at(seconds: u64) -> Instant {
    Instant::ORIGIN.after(Duration::from_secs(seconds))
}

/// A guard that was granted at 0 with a TTL of 30 s.
fn held(renew: Renew, min_hold: Option<Duration>) -> Lifecycle {
    let mut lifecycle = Lifecycle::new(Terms {
        mode: Mode::Exclusive,
        ttl: Ttl::DEFAULT,
        renew,
        min_hold,
        drift: Drift::DEFAULT,
    });
    let (grant, sent) = (Grant::new(FencingToken::MIN, Ttl::DEFAULT), at(0));
    for event in [
        Event::Acquire,
        Event::Granted {
            grant,
            sent,
            dice: 0,
        },
        Event::Deliver,
    ] {
        lifecycle.apply(at(0), event);
    }
    lifecycle
}

fn renewed(sent: Instant, ttl: Ttl) -> Event {
    let (mode, outcome) = (Mode::Exclusive, Outcome::Answered(Renewed::Renewed(ttl)));
    Event::Renewed {
        mode,
        sent,
        outcome,
        dice: 0,
    }
}

#[test]
fn only_its_release_reclaims_a_released_lease() {
    let mut lifecycle = held(Renew::UntilReleased, None);
    assert!(lifecycle.reclaim(at(1), false).is_some());
    lifecycle.apply(at(1), Event::Release);
    assert_eq!(lifecycle.reclaim(at(1), false), None);
    assert!(lifecycle.reclaim(at(1), true).is_some());
    assert_eq!(
        lifecycle.reclaim(at(30), true),
        None,
        "it would have expired"
    );
    lifecycle.apply(at(1), Event::Released);
    assert_eq!(lifecycle.reclaim(at(1), true), None);
}

#[test]
fn a_lost_lease_is_not_reclaimed() {
    let mut lifecycle = held(Renew::UntilReleased, None);
    lifecycle.apply(at(1), Event::Notified(Notification::Revoked));
    assert_eq!(lifecycle.reclaim(at(1), false), None);
    lifecycle.apply(at(1), Event::Release);
    assert_eq!(lifecycle.reclaim(at(1), true), None);
}

#[test]
fn a_reclaim_covers_the_validity_and_the_minimum_hold() {
    let ttl = |min_hold| {
        held(Renew::Never, min_hold)
            .reclaim(at(10), false)
            .map(|it| it.ttl)
    };
    // The guard has 19.698 s left, which is 1 % and 2 ms less.
    assert_eq!(ttl(None).map(Ttl::as_millis), Some(19_898));
    let hold = Some(Duration::from_secs(600));
    assert_eq!(ttl(hold).map(Ttl::as_millis), Some(590_000));
}

#[test]
fn an_earlier_renewal_does_not_replace_the_check_after_a_reconnect() {
    let mut lifecycle = held(Renew::UntilReleased, None);
    let ttl = lifecycle.begin_renewal(at(12)).expect("it is due");
    let answer = Renewed::Renewed(Ttl::clamped(Duration::from_secs(3600)));
    lifecycle.apply(
        at(12),
        Event::Extended {
            sent: at(12),
            answer,
        },
    );
    lifecycle.apply(at(13), Event::Notified(Notification::Reconnected));
    lifecycle.apply(at(13), renewed(at(12), ttl));
    let check = lifecycle.begin_renewal(at(13)).expect("it is due at once");
    assert_eq!(check.get().as_secs(), 3598);
    lifecycle.apply(at(13), renewed(at(13), check));
    assert_eq!(lifecycle.begin_renewal(at(25)), Some(ttl));
}

#[test]
fn an_extension_from_before_a_reconnect_is_checked() {
    let mut lifecycle = held(Renew::Never, None);
    lifecycle.apply(at(2), Event::Notified(Notification::Reconnected));
    let check = lifecycle.begin_renewal(at(2)).expect("it is due at once");
    lifecycle.apply(at(2), renewed(at(2), check));
    assert_eq!(lifecycle.begin_renewal(at(3)), None);
    let answer = Renewed::Renewed(Ttl::clamped(Duration::from_secs(3600)));
    lifecycle.apply(
        at(3),
        Event::Extended {
            sent: at(1),
            answer,
        },
    );
    let check = lifecycle.begin_renewal(at(3)).expect("it is due again");
    assert_eq!(check.get().as_secs(), 3597);
}

#[test]
fn a_waiter_doubts_a_grant_once_it_has_heard_of_a_loss_or_a_reconnect() {
    use Notification::{Flushed, Reconnected, Retry, Revoked, SessionLost};
    let token = FencingToken::MIN;
    let granted = Notification::Granted { token, seq: 0 };
    for other in [Retry, Revoked, Reconnected, Flushed, SessionLost] {
        for order in [[granted, other], [other, granted]] {
            let mut waiter = Lifecycle::new(*held(Renew::UntilReleased, None).terms());
            waiter.apply(at(0), Event::Acquire);
            for notification in order {
                waiter.apply(at(1), Event::Notified(notification));
            }
            let seq = if other == Retry { 0 } else { DOUBTED };
            assert_eq!(waiter.inbox().grant, Some((token, seq)), "{order:?}");
        }
    }
}
