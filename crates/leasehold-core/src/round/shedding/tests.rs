#![allow(clippy::unwrap_used)]

use super::*;
use crate::{
    Attempt, ClientId, Label, Mode, Request, Ttl, Wait,
    register::{Answer, Known, LocalClocks, NameCache},
    round::{
        NameState,
        tests::{NOW, POSTGRES, clocks, request},
    },
};

const SECOND: Duration = Duration::from_secs(1);
const WRITE: Duration = Duration::from_millis(10);

#[test]
fn a_waiter_stays_out_only_if_every_condition_holds() {
    let slow = Outlook {
        hand_offs: 40,
        has_several_clients: true,
        pace: 5 * WRITE,
        front_pace: Duration::ZERO,
        longest_timeout: 10 * SECOND,
    };
    let sheds = |left, change: fn(&mut Outlook)| {
        let mut outlook = slow;
        change(&mut outlook);
        outlook.sheds(left)
    };
    assert!(sheds(2 * SECOND - WRITE, |_| {}));
    assert!(!sheds(2 * SECOND, |_| {}), "it has the time");
    assert!(!sheds(WRITE, |it| it.has_several_clients = false));
    assert!(!sheds(WRITE, |it| it.hand_offs = 7), "the queue is short");
    assert!(sheds(WRITE, |it| it.hand_offs = 8));
    assert!(sheds(WRITE, |it| (it.hand_offs, it.front_pace) = (2, WRITE)));
    assert!(!sheds(2 * WRITE, |it| (it.hand_offs, it.front_pace) = (2, WRITE)));
    assert!(!sheds(SECOND, |it| it.longest_timeout = SECOND / 2));
}

/// A waiter with a client of its own.
fn rival(number: u128, mode: Mode, patience: Duration) -> Command {
    let mut rival = request(number);
    rival.owner = Owner::new(
        number,
        &ClientId::new(number as u64),
        "host",
        2,
        &Label::default(),
    );
    (rival.mode, rival.wait) = (mode, Some(Wait::new(0, None, patience)));
    Command::Acquire(rival)
}

fn waiter(number: u128, mode: Mode, give_up: Instant) -> Command {
    let mut wait = Wait::new(0, None, 99 * SECOND);
    wait.give_up = give_up;
    let wait = Some(wait);
    Command::Acquire(Request {
        mode,
        wait,
        ..request(number)
    })
}

/// A process, and a lock that owner 0 holds while 20 rivals wait.
struct Scene {
    name: NameState<u64>,
    stored: Known<u64>,
    now: Instant,
}

impl Scene {
    fn new(mode: Mode, patience: Duration) -> Self {
        let mut holder = request(0);
        holder.ttl = Ttl::clamped(999 * SECOND);
        let mut commands = Vec::from([Command::Acquire(holder)]);
        commands.extend((100..120).map(|it| rival(it, mode, patience)));
        let mut stored = Known::absent();
        stored.value = (NameCache::default().draft(stored.clone(), &commands, clocks())).value;
        let (name, now) = (NameState::default(), NOW);
        Self { name, stored, now }
    }

    /// One wait of the process has timed out after a second, in which only others have given up.
    fn after_a_timeout(mode: Mode, patience: Duration) -> Self {
        let mut scene = Self::new(mode, patience);
        scene.give_up(1..2, SECOND, SECOND);
        scene
    }

    /// These `owners` join with a wait of `limit`, and leave once they have `waited` so long.
    fn give_up(&mut self, owners: Range<u128>, limit: Duration, waited: Duration) {
        let others = waited.div_duration_f64(WRITE * SLOWEST_HAND_OFF).round();
        self.give_up_behind(others as u128, owners, limit, waited);
    }

    /// The same behind so many `others`, who give up just before.
    fn give_up_behind(
        &mut self,
        others: u128,
        owners: Range<u128>,
        limit: Duration,
        waited: Duration,
    ) {
        let rivals = (200..200 + others).map(|it| rival(it, Mode::Exclusive, 99 * SECOND));
        let rivals = Vec::from_iter(rivals);
        let clocks = LocalClocks {
            now: self.now,
            ..clocks()
        };
        self.stored.value = (self.name.cache.draft(self.stored.clone(), &rivals, clocks)).value;
        let join = |it| waiter(it, Mode::Exclusive, self.now.after(limit));
        assert!(!self.sheds(&Vec::from_iter(owners.clone().map(join))));
        self.now = self.now.after(waited);
        let stays = |it: &Waiter| rivals.iter().all(|rival| rival.owner() != Some(&it.owner));
        self.stored.value.entry.queue.retain(stays);
        let leave = |it| Command::Release(request(it).owner, None);
        self.sheds(&Vec::from_iter(owners.map(leave)));
    }

    /// Applies `commands`, and returns whether the last is shed.
    fn sheds(&mut self, commands: &[Command]) -> bool {
        let now = self.now;
        let conditions = Conditions {
            now,
            write_latency: WRITE,
            ..POSTGRES
        };
        let clocks = LocalClocks { now, ..clocks() };
        let draft = (self.name).draft(self.stored.clone(), commands, 0, &conditions, clocks);
        self.stored.value = draft.value;
        let is_shed =
            matches!(draft.answers.last(), Some(Answer::Attempt(Attempt::Busy(it))) if it.is_shed);
        assert!(!is_shed || !draft.matters, "a shed call writes nothing");
        is_shed
    }

    fn hurried(&self, mode: Mode) -> Command {
        waiter(2, mode, self.now.after(SECOND / 2))
    }
}

#[test]
fn only_the_hand_offs_to_live_waiters_count() {
    for (mode, patience, is_shed) in [
        (Mode::Exclusive, 9 * SECOND, true),
        (Mode::permits(2, 1).unwrap(), 9 * SECOND, true),
        (Mode::Read, 9 * SECOND, false),
        (Mode::Exclusive, 2 * SECOND, false),
    ] {
        let mut scene = Scene::after_a_timeout(mode, patience);
        scene.now = NOW.after(3 * SECOND);
        let commands = [scene.hurried(Mode::Exclusive)];
        assert_eq!(scene.sheds(&commands), is_shed, "{mode:?}, {patience:?}");
    }
}

#[test]
fn a_call_that_is_granted_at_once_is_not_shed() {
    let permit = Mode::permits(50, 1).unwrap();
    let mut scene = Scene::after_a_timeout(permit, 9 * SECOND);
    let release = Command::Release(request(0).owner, None);
    assert!(scene.sheds(&[scene.hurried(permit)]));
    assert!(!scene.sheds(&[release, scene.hurried(permit)]));
    assert_eq!(scene.stored.value.entry.members.len(), 21);
}

#[test]
fn a_wait_without_a_limit_and_a_waiter_that_has_joined_are_not_shed() {
    let mut scene = Scene::after_a_timeout(Mode::Exclusive, 9 * SECOND);
    assert!(scene.sheds(&[scene.hurried(Mode::Exclusive)]));
    assert!(!scene.sheds(&[waiter(2, Mode::Exclusive, Instant::MAX)]));
    assert!(!scene.sheds(&[scene.hurried(Mode::Exclusive)]));
}

#[test]
fn a_waiter_with_the_time_of_ten_writes_for_each_hand_off_joins_however_slow_they_are() {
    let mut scene = Scene::after_a_timeout(Mode::Exclusive, 9 * SECOND);
    scene.give_up(3..4, 3 * SECOND, 3 * SECOND);
    scene.now = scene.now.after(SECOND);
    let needed = 20 * 10 * WRITE;
    assert!(scene.sheds(&[waiter(4, Mode::Exclusive, scene.now.after(needed - WRITE))]));
    assert!(!scene.sheds(&[waiter(5, Mode::Exclusive, scene.now.after(needed))]));
}

#[test]
fn only_shed_waits_like_the_one_that_timed_out_prolong_the_shedding() {
    for (wait, is_prolonged) in [(SECOND, true), (SECOND / 2, false)] {
        let mut scene = Scene::after_a_timeout(Mode::Exclusive, 99 * SECOND);
        for is_shed in [true, is_prolonged] {
            scene.now = scene.now.after(MEMORY - SECOND);
            let commands = [waiter(2, Mode::Exclusive, scene.now.after(wait))];
            assert_eq!(scene.sheds(&commands), is_shed, "{wait:?}");
        }
    }
}

#[test]
fn a_timeout_in_a_queue_that_has_stood_still_sheds_no_call() {
    for (others, is_shed) in [(10, true), (0, false)] {
        let mut scene = Scene::new(Mode::Exclusive, 9 * SECOND);
        scene.give_up_behind(others, 1..2, SECOND, SECOND);
        assert_eq!(scene.sheds(&[scene.hurried(Mode::Exclusive)]), is_shed);
    }
}

#[test]
fn an_empty_queue_ends_the_shedding() {
    let mut scene = Scene::after_a_timeout(Mode::Exclusive, 9 * SECOND);
    let queue = core::mem::take(&mut scene.stored.value.entry.queue);
    scene.sheds(&[]);
    scene.stored.value.entry.queue = queue;
    scene.sheds(&[]);
    scene.now = scene.now.after(SECOND);
    assert!(!scene.sheds(&[scene.hurried(Mode::Exclusive)]));
}

#[test]
fn a_full_round_of_timeouts_starts_the_shedding_but_cancelled_waits_do_not() {
    for (waited, is_shed) in [(5 * SECOND, true), (4 * SECOND, false)] {
        let mut scene = Scene::new(Mode::Exclusive, 9 * SECOND);
        scene.give_up(3..66, 5 * SECOND, waited);
        scene.now = scene.now.after(3 * SECOND);
        assert_eq!(scene.sheds(&[scene.hurried(Mode::Exclusive)]), is_shed);
    }
}
