use core::time::Duration;
use std::string::ToString;

use super::*;
use crate::{
    Attempt, ClientId, Label, Mode, Name, Renewal, Renewed, Request, Ttl,
    acquisition::{handed_over, patience},
    entry::NoticeKind,
};

const TTL: Duration = Duration::from_secs(30);

/// Two processes whose clocks show something else entirely.
pub(super) const HERE: Instant = Instant::from_nanos(1_000_000_000_000);
const THERE: Instant = Instant::from_nanos(77_000_000_000_000);

pub(super) fn owner(number: u128) -> Owner {
    Owner::new(number, &ClientId::new(1), "host", 1, &Label::default())
}

pub(super) fn request(number: u128) -> Request {
    let name = Name::new("x").expect("a name");
    Request::new(name, owner(number), Mode::Exclusive, Ttl::DEFAULT)
}

pub(super) fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

pub(super) fn at(now: Instant, write: u64) -> LocalClocks {
    LocalClocks {
        now,
        moment: Moment::default(),
        write,
        is_polled: false,
        grace: None,
    }
}

/// What another process reads of `draft`, which is that old.
fn read(draft: &Draft<u64>, claimed: Duration) -> Known<u64> {
    Known {
        version: Some(draft.value.write),
        value: draft.value.clone(),
        age: Some(Age {
            certain: Duration::ZERO,
            claimed,
        }),
        floor: 0,
    }
}

fn none() -> Known<u64> {
    Known {
        version: None,
        value: Value::default(),
        age: None,
        floor: 6,
    }
}

/// One that took the lock at [`HERE`].
fn taken() -> (NameCache<u64>, Draft<u64>) {
    let mut cache = NameCache::default();
    let draft = cache.draft(none(), &[Command::Acquire(request(1))], at(HERE, 1));
    cache.wrote(&draft, Some(1));
    (cache, draft)
}

fn is_granted(draft: &Draft<u64>) -> bool {
    matches!(draft.answers[..], [Answer::Attempt(Attempt::Granted(_))])
}

#[test]
fn a_lease_is_over_a_ttl_after_it_was_first_seen_and_not_before() {
    let (_, first) = taken();
    let mut cache = NameCache::default();
    let seen = |cache: &mut NameCache<u64>, now| {
        let draft = cache.draft(
            read(&first, seconds(0)),
            &[Command::Acquire(request(2))],
            at(now, 2),
        );
        is_granted(&draft)
    };
    assert!(!seen(&mut cache, THERE));
    assert!(!seen(&mut cache, THERE.after(TTL - seconds(1))));
    assert!(
        !seen(&mut NameCache::default(), THERE.after(TTL)),
        "a stranger"
    );
    assert!(seen(&mut cache, THERE.after(TTL)));
}

#[test]
fn what_somebody_else_writes_says_how_much_is_left() {
    let (mut cache, _) = taken();
    let known = cache.recall().expect("it was written");
    let mut waits = request(2);
    waits.wait = Some(crate::Wait::new(0, None, TTL));
    let later = cache.draft(
        known,
        &[Command::Acquire(waits)],
        at(HERE.after(seconds(10)), 2),
    );
    let stranger = NameCache::default().observe(&read(&later, seconds(0)), THERE);
    assert_eq!(stranger.members[0].expires, THERE.after(seconds(20)));
}

/// Whoever reads its own line again believes that a whole TTL is left, and others know better.
#[test]
fn a_promise_sets_the_end_anew_though_it_seems_to_be_the_same() {
    let (_, first) = taken();
    let Answer::Attempt(Attempt::Granted(grant)) = &first.answers[0] else {
        panic!("{first:?}")
    };
    let Request {
        name,
        owner,
        mode,
        ttl,
        ..
    } = request(1);
    let renewal = Renewal::new(name, owner.clone(), mode, grant.token, ttl);
    let mut cache = NameCache::default();
    let renewed = cache.draft(
        read(&first, seconds(0)),
        &[Command::Renew(renewal)],
        at(THERE, 2),
    );
    assert_eq!(renewed.answers, [Answer::Renewed(Renewed::Renewed(ttl))]);
    assert_eq!(renewed.before, renewed.entry, "to this process");
    assert!(renewed.matters);
    assert_eq!(renewed.value.stamps[&owner].write, 2);
}

/// One step of all clocks at once makes a lease look over that is not. It has to look over for its
/// whole time again, and its holder renews it meanwhile.
#[test]
fn clocks_that_can_be_set_have_to_say_it_twice() {
    let (_, first) = taken();
    let tries = |known, write| {
        let attempt = [Command::Acquire(request(u128::from(write)))];
        NameCache::default().draft(known, &attempt, at(THERE, write))
    };
    let early = tries(read(&first, TTL - seconds(1)), 2);
    assert!(!is_granted(&early) && !early.matters);
    let witness = tries(read(&first, TTL * 99), 3);
    assert!(!is_granted(&witness) && witness.matters);
    let early = tries(read(&witness, TTL - seconds(1)), 4);
    assert!(!is_granted(&early) && !early.matters);
    assert!(is_granted(&tries(read(&witness, TTL), 5)));
}

const HOLD: Duration = Duration::from_secs(1800);

/// The grant of an hourly job, and a renewal of it for `ttl`.
fn hourly_job(ttl: Duration) -> (Draft<u64>, [Command; 1]) {
    let mut job = request(1);
    job.min_hold = Some(HOLD);
    let draft = NameCache::default().draft(none(), &[Command::Acquire(job.clone())], at(HERE, 1));
    let Answer::Attempt(Attempt::Granted(grant)) = draft.answers[0] else {
        panic!("{draft:?}")
    };
    assert_eq!(grant.first.get(), TTL);
    let renewal = Renewal::new(
        job.name,
        job.owner,
        job.mode,
        grant.token,
        Ttl::clamped(ttl),
    );
    (draft, [Command::Renew(renewal)])
}

/// Whether the holder in the way seems expired, and what it has left.
fn obstacle(draft: &Draft<u64>) -> (bool, Duration) {
    let Answer::Attempt(Attempt::Busy(busy)) = &draft.answers[0] else {
        panic!("{draft:?}")
    };
    let holder = busy.holder.as_ref().unwrap();
    (holder.seems_expired, holder.remaining.unwrap())
}

#[test]
fn a_crashed_job_is_confirmed_within_its_ttl_not_its_minimum_hold() {
    let (crashed, renewal) = hourly_job(TTL);
    let attempt = [Command::Acquire(request(2))];
    let early =
        NameCache::default().draft(read(&crashed, HOLD - seconds(1)), &attempt, at(THERE, 2));
    assert_eq!(obstacle(&early), (false, HOLD));

    let mut cache = NameCache::default();
    let noted = cache.draft(read(&crashed, HOLD * 2), &attempt, at(THERE, 2));
    assert_eq!(obstacle(&noted), (true, TTL));
    let again = |value: &Draft<u64>, after| {
        cache
            .clone()
            .draft(read(value, seconds(0)), &attempt, at(THERE.after(after), 4))
    };
    assert_eq!(
        obstacle(&again(&noted, TTL - seconds(1))),
        (true, seconds(1))
    );
    assert!(is_granted(&again(&noted, TTL)));

    // The clocks were set, and the holder is alive.
    let renewed = NameCache::default().draft(read(&noted, seconds(0)), &renewal, at(HERE, 3));
    assert_eq!(obstacle(&again(&renewed, TTL)), (false, TTL));
}

#[test]
fn a_confirmation_lasts_as_long_as_the_longest_renewal() {
    let (mut last, _) = hourly_job(TTL);
    for (write, ttl) in [(2, TTL * 10), (3, TTL)] {
        last = NameCache::default().draft(
            read(&last, seconds(0)),
            &hourly_job(ttl).1,
            at(HERE, write),
        );
    }
    let attempt = [Command::Acquire(request(2))];
    let noted = NameCache::default().draft(read(&last, HOLD * 2), &attempt, at(THERE, 4));
    assert_eq!(obstacle(&noted), (true, TTL * 10));
}

#[test]
fn six_hours_are_beyond_doubt() {
    let (_, first) = taken();
    let attempt = [Command::Acquire(request(2))];
    let known = read(&first, TTL + age::BEYOND_DOUBT);
    assert!(is_granted(&NameCache::default().draft(
        known,
        &attempt,
        at(THERE, 2)
    )));
}

/// A job that is kept from running again for a while: nobody works under that.
#[test]
fn a_minimum_hold_ends_as_soon_as_clocks_say_so() {
    let (mut cache, _) = taken();
    let known = cache.recall().expect("it was written");
    let release = [Command::Release(owner(1), Some(TTL))];
    let kept = cache.draft(known, &release, at(HERE, 2));
    assert_eq!(kept.answers, [Answer::Released(crate::Released::Kept)]);
    for (age, is_free) in [(TTL - seconds(1), false), (TTL, true)] {
        let attempt = [Command::Acquire(request(3))];
        let draft = NameCache::default().draft(read(&kept, age), &attempt, at(THERE, 3));
        assert_eq!(is_granted(&draft), is_free);
    }
}

#[test]
fn a_release_that_finds_nothing_still_overtakes_a_write_in_doubt() {
    let mut cache = NameCache::default();
    let lost = cache.draft(none(), &[Command::Acquire(request(1))], at(HERE, 1));
    cache.unanswered(&lost);
    let release = [Command::Release(owner(1), None)];
    assert!(cache.draft(none(), &release, at(HERE, 2)).matters);
    let other = Known {
        version: Some(7),
        ..none()
    };
    cache.draft(other, &release, at(HERE, 3));
    assert!(
        !cache.draft(none(), &release, at(HERE, 4)).matters,
        "it cannot win any more"
    );
}

#[test]
fn a_waiter_hears_which_of_its_attempts_was_written() {
    let (mut cache, first) = taken();
    let mut waits = request(2);
    waits.wait = Some(crate::Wait::new(7, None, TTL));
    let queued = cache.draft(
        read(&first, seconds(0)),
        &[Command::Acquire(waits)],
        at(HERE, 2),
    );
    let release = [Command::Release(owner(1), None)];
    let released = cache.draft(read(&queued, seconds(0)), &release, at(HERE, 3));
    assert!(
        matches!(released.notices[0].kind, NoticeKind::Granted { seq: 7, .. }),
        "{:?}",
        released.notices
    );
}

#[test]
fn an_age_needs_clocks_that_agree() {
    let moment = |machine: &str, boot: u64, wall: u64| Moment {
        machine: machine.to_string(),
        boot_micros: boot * 1_000_000,
        wall_micros: wall * 1_000_000,
    };
    let written = moment("a", 100, 5000);
    for (now, by_store, certain, claimed) in [
        // On the same machine its boot clock says it.
        (moment("a", 140, 5040), None, 40, 0),
        (moment("a", 140, 5040), Some(9000), 40, 40),
        // Its wall clock was set back; it was started from a snapshot of the other.
        (moment("a", 140, 5010), None, 10, 0),
        (moment("a", 900, 5040), None, 40, 0),
        // The same, and the wall clock of the other one was not right yet.
        (moment("a", 900, 9000), Some(40), 40, 40),
        // Elsewhere nothing is certain, and what one clock says alone counts for nothing.
        (moment("b", 7, 5040), Some(40), 0, 40),
        (moment("b", 7, 5040), Some(9000), 0, 40),
        (moment("b", 7, 9000), Some(40), 0, 40),
        (moment("b", 7, 4000), Some(40), 0, 0),
        (moment("b", 7, 5040), None, 0, 0),
    ] {
        let age = written.age(&now, by_store.map(seconds));
        let expected = (seconds(certain), seconds(claimed));
        assert_eq!((age.certain, age.claimed), expected, "{now:?} {by_store:?}");
    }
}

/// Runs `command` on a server that has restored `draft`, after grants up to token 100 were lost.
fn after_failover(draft: &Draft<u64>, command: Command) -> Draft<u64> {
    let clocks = at(THERE, draft.value.write + 1);
    NameCache::default().draft_above(100, read(draft, seconds(0)), &[command], clocks)
}

fn tokens(draft: &Draft<u64>) -> Vec<u64> {
    let members = draft.entry.members.iter();
    members.map(|it| it.token.get()).collect()
}

#[test]
fn a_restored_shared_lock_passes_on_no_old_token() {
    let reader = |number| {
        let mut request = request(number);
        request.mode = Mode::Read;
        Command::Acquire(request)
    };
    let first = NameCache::default().draft(none(), &[reader(1)], at(HERE, 1));
    let second = after_failover(&first, reader(2));
    let third = after_failover(&second, reader(3));
    assert_eq!(tokens(&third), [7, 101, 101]);

    let (name, token) = (request(1).name, third.entry.members[0].token);
    let renewal = Renewal::new(name, owner(1), Mode::Read, token, Ttl::DEFAULT);
    let renewed = after_failover(&third, Command::Renew(renewal));
    let answer = Answer::Renewed(Renewed::Renewed(Ttl::DEFAULT));
    assert_eq!(renewed.answers, [answer]);
    assert_eq!(tokens(&renewed), [7, 101, 101]);
    assert_eq!(tokens(&after_failover(&third, reader(1))), [101; 3]);
}

#[test]
fn a_restored_grant_is_claimed_under_a_new_token() {
    let claim = || Command::Acquire(request(1));
    let claimed = after_failover(&taken().1, claim());
    let [Answer::Attempt(Attempt::Granted(grant))] = claimed.answers[..] else {
        panic!("{:?}", claimed.answers);
    };
    assert_eq!(grant.token.get(), 101);
    assert_eq!(tokens(&after_failover(&claimed, claim())), [101]);
}

/// A release that hands the lock to a waiter, and a third process that saw that waiter at
/// [`THERE`]. The releaser reads the waiter's line for the first time, so by its clock the line and
/// the new lease end together.
fn hand_off() -> (Draft<u64>, NameCache<u64>) {
    let mut waits = request(2);
    waits.wait = Some(crate::Wait::new(0, None, patience(Ttl::DEFAULT)));
    let (wait, release) = (Command::Acquire(waits), Command::Release(owner(1), None));
    let queued = NameCache::default().draft(read(&taken().1, seconds(0)), &[wait], at(HERE, 2));
    let mut third = NameCache::default();
    third.observe(&read(&queued, seconds(0)), THERE);
    let released = NameCache::default().draft(read(&queued, seconds(0)), &[release], at(HERE, 3));
    let (waiter, holder) = (&released.before.queue[0], &released.entry.members[0]);
    assert_eq!(waiter.alive_until, holder.expires);
    (released, third)
}

#[test]
fn a_hand_off_gives_the_lease_a_new_stamp() {
    assert_eq!(hand_off().0.value.stamps[&owner(2)].write, 3);
}

#[test]
fn a_waiters_deadline_does_not_end_the_lease_that_it_is_handed() {
    let (mut released, mut third) = hand_off();
    // A stored lease can have the waiter's stamp.
    released.value.stamps.get_mut(&owner(2)).unwrap().write = 2;
    let (seen, ttl) = (THERE.after(seconds(2)), handed_over(Ttl::DEFAULT).get());
    let mut is_free = |now| {
        let attempt = [Command::Acquire(request(3))];
        is_granted(&third.draft(read(&released, seconds(0)), &attempt, at(now, 4)))
    };
    assert!(!is_free(seen));
    assert!(!is_free(seen.after(ttl - seconds(1))));
    assert!(is_free(seen.after(ttl)));
}
