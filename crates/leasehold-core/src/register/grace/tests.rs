#![allow(clippy::unwrap_used)]

use super::*;
use crate::{
    FencingToken, Mode, Released, Renewal, Renewed, Request, Ttl, Wait,
    register::{
        Answer, Draft, Known, NameCache,
        tests::{HERE, at, owner, request, seconds},
    },
};

/// Tokens up to this are from the former server.
const BASE: u64 = 100;
const PERMIT: Mode = match Mode::permits(2, 1) {
    Ok(mode) => mode,
    Err(_) => unreachable!(),
};

fn lease(mode: Mode, token: u64) -> Reclaim {
    Reclaim {
        mode,
        token: FencingToken::new(token).unwrap(),
        ttl: Ttl::DEFAULT,
        granted: None,
        confirmed: HERE.before(seconds(1)),
    }
}

fn renew(number: u128, lease: Reclaim) -> Command {
    let Request { name, owner, .. } = request(number);
    let Reclaim { mode, token, .. } = lease;
    Command::Renew(Renewal::new(name, owner, mode, token, lease.ttl))
}

fn join(number: u128, mode: Mode) -> Command {
    let wait = Some(Wait::new(0, None, seconds(9)));
    Command::Acquire(Request {
        mode,
        wait,
        ..request(number)
    })
}

/// A name on the new server.
struct Row(Known<u64>);

impl Row {
    /// It has what `commands` did while the last token was `floor`.
    fn new(floor: u64, commands: &[Command]) -> Self {
        let mut known = Known::absent();
        known.floor = floor;
        known.value = (NameCache::default().draft(known.clone(), commands, at(HERE, 1))).value;
        (known.version, known.floor) = (Some(1), 2 * BASE);
        Self(known)
    }

    /// Runs `command` in the grace period, for a guard with this `lease`.
    fn run(&mut self, command: Command, lease: Option<Reclaim>) -> Draft<u64> {
        let (commands, mut clocks) = ([command], at(HERE, 2));
        let period = GracePeriod::new(GracePeriod::LENGTH, Duration::ZERO, HERE);
        clocks.moment.wall_micros = 9 * BASE;
        clocks.grace = period.at(HERE, &commands, |_, _| lease);
        let draft = NameCache::default().draft_above(BASE, self.0.clone(), &commands, clocks);
        self.0.value = draft.value.clone();
        draft
    }

    fn keeps(&mut self, number: u128, lease: Reclaim) -> bool {
        let draft = self.run(renew(number, lease), Some(lease));
        draft.answers == [Answer::Renewed(Renewed::Renewed(lease.ttl))]
    }

    fn holders(&self) -> Vec<Owner> {
        let members = self.0.value.entry.members.iter();
        members.map(|it| it.owner.clone()).collect()
    }
}

#[test]
fn an_acquire_is_refused_and_writes_nothing() {
    let draft = Row::new(6, &[]).run(join(1, Mode::Exclusive), None);
    assert_eq!(draft.answers, [Answer::InGrace(HERE.after(seconds(3)))]);
    assert!(!draft.matters);
}

#[test]
fn a_release_wakes_the_first_waiter_once_and_grants_nothing() {
    let mut row = Row::new(6, &[1, 2].map(|it| join(it, Mode::Exclusive)));
    let notices = row.run(Command::Release(owner(1), None), None).notices;
    let notices = Vec::from_iter(notices.into_iter().map(|it| (it.owner, it.kind)));
    assert_eq!(notices, [(owner(2), NoticeKind::Again)]);
    assert_eq!(row.holders(), []);
    assert!(!row.run(join(2, Mode::Exclusive), None).matters);
}

#[test]
fn a_holder_replaces_an_earlier_one_and_leaves_the_queue() {
    let mut row = Row::new(6, &[1, 2].map(|it| join(it, Mode::Exclusive)));
    // A rival's attempt does not look like a grant.
    row.run(join(3, Mode::Exclusive), None);
    assert!(row.keeps(2, lease(Mode::Exclusive, 8)));
    assert!(!row.keeps(1, lease(Mode::Exclusive, 7)));
    assert_eq!(row.holders(), [owner(2)]);
    assert_eq!(row.0.value.entry.queue, []);
}

#[test]
fn a_rival_that_came_and_went_on_the_new_server_ends_the_lease() {
    let visit = [join(1, Mode::Exclusive), Command::Release(owner(1), None)];
    assert!(!Row::new(BASE, &visit).keeps(2, lease(Mode::Exclusive, 8)));
}

#[test]
fn a_reader_returns_although_the_downgrade_that_let_it_in_was_lost() {
    let mut row = Row::new(6, &[join(1, Mode::Exclusive)]);
    // As the writer's renewals do.
    row.0.value.last_token = BASE - 1;
    assert!(row.keeps(2, lease(Mode::Read, 7)) && row.keeps(1, lease(Mode::Read, 7)));
}

#[test]
fn permits_of_an_earlier_epoch_are_never_evicted() {
    let mut row = Row::new(6, &[join(1, PERMIT)]);
    assert!(row.keeps(2, lease(PERMIT, 50)));
    assert_eq!(row.holders(), [2, 1].map(owner));
    assert!(row.keeps(3, lease(PERMIT, 50)));
    assert_eq!(row.holders(), [2, 3, 1].map(owner));
}

#[test]
fn expired_permits_of_an_earlier_epoch_leave_room_for_a_reclaim() {
    let mut row = Row::new(6, &[1, 2].map(|it| join(it, PERMIT)));
    for member in &mut row.0.value.entry.members {
        member.expires = member.granted;
    }
    assert!(row.keeps(3, lease(PERMIT, 50)));
    assert_eq!(row.holders(), [owner(3)]);
}

#[test]
fn a_lost_row_gets_its_counter_back_whatever_the_clocks_say() {
    let mut row = Row(Known::absent());
    assert!(row.keeps(1, lease(Mode::Exclusive, 3 * BASE)));
    assert_eq!(row.0.value.last_token, 3 * BASE);
}

#[test]
fn a_force_release_works() {
    let mut row = Row::new(6, &[1, 2].map(|it| join(it, Mode::Exclusive)));
    let draft = row.run(Command::Force(owner(1).as_str().into()), None);
    assert_eq!(draft.answers, [Answer::Found(true)]);
    assert_eq!(row.holders(), []);
}

#[test]
fn a_release_finds_its_lease_and_is_written_although_nothing_is_left() {
    let release = Command::Release(owner(1), None);
    let draft = Row::new(6, &[]).run(release, Some(lease(Mode::Exclusive, 8)));
    assert_eq!(draft.answers, [Answer::Released(Released::Released)]);
    assert!(draft.matters && draft.entry.is_empty());
}

#[test]
fn a_repeated_release_leaves_one_minimum_hold() {
    // A permit's counts from its release, and any other from the grant.
    for (mode, left) in [(Mode::Read, 6), (PERMIT, 10)] {
        let (mut row, mut lease) = (Row::new(6, &[]), lease(mode, 8));
        lease.granted = Some(HERE.before(seconds(4)));
        for _ in 0..2 {
            let release = Command::Release(owner(1), Some(seconds(10)));
            let members = row.run(release, Some(lease)).entry.members;
            let ends = Vec::from_iter(members.iter().map(|it| (it.kept, it.expires)));
            assert_eq!(ends, [(true, HERE.after(seconds(left)))]);
        }
    }
}

#[test]
fn a_reclaim_needs_the_period_and_a_lease_from_the_former_server() {
    let period = GracePeriod::new(GracePeriod::LENGTH, seconds(1), HERE.after(seconds(1)));
    let reclaims = |now, confirmed| {
        let mut lease = lease(Mode::Exclusive, 8);
        lease.confirmed = HERE.after(seconds(confirmed));
        let now = HERE.after(seconds(now));
        let grace = period.at(now, &[renew(1, lease)], |_, _| Some(lease));
        grace.map(|it| it.reclaims())
    };
    assert_eq!(reclaims(1, 0), Some(true));
    assert_eq!(reclaims(1, 1), Some(false));
    assert_eq!(reclaims(3, 0), None);
}

#[test]
fn a_late_reclaim_does_not_overfill_a_semaphore_that_has_granted_since() {
    let mut row = Row::new(6, &[1, 3].map(|it| join(it, PERMIT)));
    row.0.value.entry.members[1].token = FencingToken::new(BASE + 1).unwrap();
    row.0.value.last_token = BASE + 1;
    assert!(!row.keeps(2, lease(PERMIT, 7)));
    assert_eq!(row.holders(), [1, 3].map(owner));
}
