use leasehold_core::{Busy, ClientId, FencingToken, Grant, Label, Queued};

use super::*;
use crate::backend::Sent;

const SECOND: Duration = Duration::from_secs(1);
const STORE: &str = "redis://store";

/// What has happened to a call before it stops.
#[derive(Clone, Copy, Debug)]
enum Event {
    Granted,
    /// The store has answered that `rival` holds the lock.
    Refused,
    QueuedBehindRival,
    /// Redlock has refused the call, and named no holder.
    Undecided,
    /// A compare-and-swap store has told the call to back off.
    BackedOff,
    /// The holder is the call's own first owner, whose attempt it has withdrawn.
    OwnGrant,
    /// The call has made a second attempt under a new owner.
    Retried,
    Throttled,
    Denied,
    CutOff,
    /// An unfinished join has read that `reader` holds the lock.
    Read,
}

/// The events, why the call stops, its withdrawal, and the kind and a part of the message of its error.
type Row = (&'static [Event], Stop, Withdrawal, ErrorKind, &'static str);

#[rustfmt::skip]
const ROWS: &[Row] = {
    use {ErrorKind as Kind, Event::*, Withdrawal::*};
    &[
        // The store has answered.
        (&[Refused],                      Stop::Busy,        Needless,  Kind::Busy,        "on rival"),
        (&[QueuedBehindRival],            Stop::TimedOut,    Confirmed, Kind::Busy,        "on rival"),
        (&[QueuedBehindRival],            Stop::TimedOut,    Failed,    Kind::Busy,        "on rival"),
        (&[Throttled, Refused],           Stop::TimedOut,    Confirmed, Kind::Busy,        "on rival"),
        (&[Refused, Undecided],           Stop::TimedOut,    Needless,  Kind::Busy,        "held by another owner"),
        (&[Granted],                      Stop::TooSlow,     Confirmed, Kind::Unavailable, "granted too late: 2s of a TTL of 30s"),
        (&[],                             Stop::Conflict(0), Needless,  Kind::Conflict,    "in use as a read lock"),
        (&[],                             Stop::Conflict(3), Needless,  Kind::Conflict,    "3 permits instead of 2, and the limits must match"),

        // The last attempt has failed.
        (&[Throttled],                    Stop::Failed,      Needless,  Kind::Unavailable, "throttled"),
        (&[Refused, Throttled],           Stop::Failed,      Confirmed, Kind::Unavailable, "throttled"),
        (&[Throttled, Denied],            Stop::Failed,      Needless,  Kind::Denied,      "wrong password"),

        // The wait has ended during a request.
        (&[CutOff],                       Stop::Failed,      Confirmed, Kind::Ambiguous,   "no response within 2s"),
        (&[CutOff],                       Stop::Failed,      Failed,    Kind::Ambiguous,   "no response within 2s"),
        (&[Throttled, CutOff],            Stop::Failed,      Confirmed, Kind::Unavailable, "throttled"),
        (&[Throttled, CutOff],            Stop::Failed,      Failed,    Kind::Ambiguous,   "gave up after 2s: throttled"),
        (&[Refused, CutOff],              Stop::TimedOut,    Confirmed, Kind::Busy,        "on rival"),
        (&[Refused, CutOff],              Stop::TimedOut,    Pending,   Kind::Busy,        "on rival"),
        (&[Refused, CutOff],              Stop::TimedOut,    Failed,    Kind::Ambiguous,   "no response within 2s"),
        (&[Refused, Throttled, CutOff],   Stop::Failed,      Pending,   Kind::Ambiguous,   "gave up after 2s: throttled"),
        (&[Refused, Granted, CutOff],     Stop::TimedOut,    Pending,   Kind::Ambiguous,   "no response within 2s"),
        (&[Granted, CutOff],              Stop::TimedOut,    Confirmed, Kind::Busy,        "held by another owner"),

        // The call has lost its writes, and has met no holder.
        (&[BackedOff],                    Stop::TimedOut,    Needless,  Kind::Contended,   "is contended"),
        (&[BackedOff, CutOff],            Stop::TimedOut,    Confirmed, Kind::Contended,   "is contended"),
        (&[BackedOff, Throttled, CutOff], Stop::TimedOut,    Confirmed, Kind::Unavailable, "throttled"),
        (&[BackedOff, CutOff],            Stop::TimedOut,    Pending,   Kind::Ambiguous,   "no response within 2s"),
        (&[BackedOff, Refused],           Stop::TimedOut,    Confirmed, Kind::Busy,        "on rival"),
        (&[BackedOff],                    Stop::Busy,        Needless,  Kind::Busy,        "held by another owner"),

        // The first attempt has read a holder, but had no time to join the queue.
        (&[CutOff, Read],                 Stop::Failed,      Confirmed, Kind::Busy,        "on reader"),
        (&[CutOff, Read],                 Stop::Failed,      Pending,   Kind::Busy,        "on reader"),
        (&[Throttled, Read],              Stop::Failed,      Confirmed, Kind::Busy,        "on reader"),
        (&[CutOff, Read],                 Stop::Failed,      Failed,    Kind::Ambiguous,   "no response within 2s"),

        // A call without a wait has made a second attempt.
        (&[Throttled, Retried, Refused],  Stop::Busy,        Needless,  Kind::Busy,        "on rival"),
        (&[Throttled, Retried, OwnGrant], Stop::Busy,        Needless,  Kind::Ambiguous,   "gave up after 2s: throttled"),
    ]
};

fn owner(host: &str) -> Owner {
    Owner::new(7, &ClientId::new(9), host, 3, &Label::default())
}

fn error_after(events: &[Event], stop: Stop, withdrawal: Withdrawal) -> Error {
    let token = FencingToken::new(1).unwrap();
    let holder = |host| Some(Holder::new(&owner(host), Mode::Exclusive, token, SECOND));
    let refusal = |host| Attempt::Busy(Busy::new(SECOND, holder(host)));
    let (mut responses, mut first_owner, mut read_holder) = (Responses::default(), None, None);
    for event in events {
        match event {
            Event::Granted => {
                responses.answered(&Attempt::Granted(Grant::new(token, Ttl::DEFAULT)), false)
            }
            Event::Refused => responses.answered(&refusal("rival"), false),
            Event::QueuedBehindRival => {
                responses.answered(
                    &Attempt::Queued(Queued::new(0, 1, SECOND, holder("rival"))),
                    false,
                );
            }
            Event::Undecided => responses.answered(&Attempt::Undecided(SECOND), true),
            Event::BackedOff => responses.answered(&Attempt::Undecided(SECOND), false),
            Event::OwnGrant => responses.answered(&refusal("first"), false),
            Event::Retried => first_owner = Some(owner("first")),
            Event::Throttled => {
                responses.last_failure =
                    Some(Failure::unavailable("throttled").with_hint("slow down"))
            }
            Event::Denied => {
                let denial = Failure::new(ErrorKind::Denied, Sent::No, "wrong password");
                responses.last_failure = Some(denial);
            }
            Event::CutOff => responses.is_cut_off = true,
            Event::Read => read_holder = holder("reader"),
        }
    }
    let store = Arc::from(STORE);
    let context = ErrorContext {
        mode: Mode::permits(2, 1).unwrap(),
        ttl: Ttl::DEFAULT,
        store: Some(&store),
        elapsed: 2 * SECOND,
        first_owner: first_owner.as_ref(),
        read_holder,
    };
    responses.into_error(stop, withdrawal, context)
}

#[test]
fn each_ending_has_its_error() {
    for row @ &(events, stop, withdrawal, kind, text) in ROWS {
        let error = error_after(events, stop, withdrawal);
        let is_expected = error.kind() == kind && error.to_string().contains(text);
        assert!(is_expected, "{row:?} gave {error:?}");
        let is_about_the_store = !matches!(stop, Stop::Conflict(_) | Stop::TooSlow);
        assert_eq!(
            error.store(),
            is_about_the_store.then_some(STORE),
            "{row:?}"
        );
        let keeps_hint = error.hint() == Some("slow down");
        assert_eq!(keeps_hint, text.contains("throttled"), "{row:?}");
    }
}

#[test]
fn denials_are_retried_for_30_seconds_after_an_answer() {
    use AfterDenial::{Fail, Retry, RetryWithLogin};

    let at = |seconds| Instant::ORIGIN.after(SECOND * seconds);
    let mut responses = Responses::default();
    assert_eq!(responses.denied(at(0)), Fail);
    for start in [10, 100] {
        responses.answered(&Attempt::Undecided(SECOND), false);
        let denials = [0, 29, 30, 31].map(|it| responses.denied(at(start + it)));
        assert_eq!(denials, [Retry, Retry, RetryWithLogin, Fail]);
    }
}
