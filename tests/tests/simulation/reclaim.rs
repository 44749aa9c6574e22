//! Restoring leases after a rollback of Redis: the script against its specification, and whole
//! schedules under the history checker.

use std::time::Duration;

use leasehold::backend::redis::{Keys, Prefix, scripts};
use leasehold_core::{
    ClientId, Counter, FencingToken, Instant, Label, Mode, Name, Owner, Reclaim, Ttl,
    entry::{Crowd, Entry, Member, Turn, Waiter},
};
use leasehold_testkit::{
    checker::Check,
    sim::{self, Outcome, Plan, dice::Dice},
};
use leasehold_tests::simulated::{Data, MARK_MS, Reply, Server, Setup, Store};

const NOW_MS: u64 = 1_780_000_000_000;
const NOW: u64 = NOW_MS * 1000;

/// Every client can reconnect in time, so a rollback admits no second holder.
#[test]
fn schedules_with_a_rollback_have_no_overlap() {
    assert_no_overlap(Setup::default());
}

#[test]
fn schedules_whose_server_returns_empty_have_no_overlap() {
    assert_no_overlap(Setup {
        returns_empty: true,
        ..Setup::default()
    });
}

/// No client can tell the new process from the old one, except by its scripts.
#[test]
fn schedules_whose_server_tells_no_run_id_have_no_overlap() {
    for returns_empty in [false, true] {
        assert_no_overlap(Setup {
            returns_empty,
            hides_run_id: true,
            ..Setup::default()
        });
    }
}

fn assert_no_overlap(mut setup: Setup) {
    setup.rolls_back = true;
    let calm = Vec::from_iter((0..300).map(Plan::new).filter(Plan::is_calm));
    let play = |at: u64| setup.play(calm[usize::try_from(at).unwrap()].clone());
    // What the rollback has restored stays until it expires.
    let fails = |it: &Outcome| it.violations.iter().any(|it| it.check != Check::Leftover);
    if let Some(failed) = sim::find(0..calm.len() as u64, play, fails) {
        panic!("{setup:?}: {}", failed.report());
    }
}

#[test]
fn the_reclaim_script_follows_its_specification() {
    let mut server = Server::new();
    let script = scripts().into_iter().find(|it| it.name() == "reclaim");
    let keys = Keys::new(&Prefix::default(), &Name::new("a").unwrap());
    let mut restored = 0;
    for seed in 0..4000 {
        let mut case = Case::new(seed);
        *server.store() = case.stored(&keys);
        let (names, words) = (keys.all().map(String::from), case.arguments());
        let reply = server.eval(script.unwrap().text(), &names, &words);
        let is_restored = case.reclaim();
        restored += u32::from(is_restored);
        assert_eq!(reply, Reply::Int(is_restored.into()), "seed {seed}");
        let (found, wanted) = (server.store(), case.stored(&keys));
        for key in [keys.lock(), keys.fence(), keys.held(), keys.queue()] {
            let [found, wanted] = [&*found, &wanted].map(|it| it.get(key.as_bytes()));
            assert_eq!(found, wanted, "{key}, seed {seed}");
        }
    }
    assert!((400..3600).contains(&restored), "{restored}");
}

/// A name after a rollback, and the lease of `owner(0)` that is reclaimed there.
struct Case {
    entry: Entry,
    counter: Counter,
    lease: Reclaim,
    grace: std::ops::Range<u64>,
}

impl Case {
    fn new(seed: u64) -> Self {
        let dice = Dice::new(seed);
        // Few values, so that each comparison meets a smaller, an equal and a greater one.
        let time = || NOW - 3000 + 1000 * dice.below(5);
        let token = || FencingToken::new(time()).unwrap();
        let permits = |count| Mode::permits(3, count).unwrap();
        let mode = || dice.pick(&[Mode::Exclusive, Mode::Read, permits(1), permits(2)]);
        let lease = Reclaim {
            mode: mode(),
            token: token(),
            ttl: Ttl::new(Duration::from_secs(20)).unwrap(),
            granted: None,
            confirmed: Instant::from_nanos(time() * 1000),
        };
        let (phase, token) = (dice.pick(&[lease.mode, mode()]), token());
        let mut entry = Entry::default();
        let room = match phase {
            Mode::Exclusive => 1,
            Mode::Read => 3,
            permits => 3 / permits.weight(),
        };
        let first = dice.below(2);
        for number in first..first + dice.below(u64::from(room) + 1) {
            // An owner holds in one mode only, apart from a downgrade.
            let number = if number == 0 && phase != lease.mode && phase.is_shared() {
                9
            } else {
                number
            };
            let end = at(NOW_MS + dice.pick(&[10_000, 30_000]));
            let member = Member::new(owner(number), phase, token, at(NOW_MS), end);
            entry.members.push(member);
        }
        if dice.chance(300) {
            let waiter = Waiter::new(owner(0), lease.mode, lease.ttl, 1, at(NOW_MS + 9000));
            entry.queue.push(waiter);
        }
        Self {
            entry,
            counter: Counter::new(dice.pick(&[1, time(), time()])),
            lease,
            grace: time()..dice.pick(&[NOW, NOW + 1, NOW + 1, NOW + 1]),
        }
    }

    fn reclaim(&mut self) -> bool {
        let mut turn = Turn {
            now: at(NOW_MS),
            wall_micros: NOW,
            counter: &mut self.counter,
            crowd: &mut Everybody,
            notices: Vec::new(),
        };
        (self.entry).reclaim(&owner(0), &self.lease, self.grace.clone(), &mut turn)
    }

    fn arguments(&self) -> Vec<String> {
        let Reclaim { mode, token, .. } = self.lease;
        let (letter, limit) = match mode {
            Mode::Exclusive => ("x", 0),
            shared => ("s", shared.limit()),
        };
        let numbers = [
            limit.into(),
            mode.weight().into(),
            self.lease.ttl.as_millis(),
            0,
            self.lease.confirmed.as_nanos() / 1000,
            self.grace.start,
            self.grace.end,
        ];
        let first = [owner(0).to_string(), token.to_string(), letter.into()];
        first
            .into_iter()
            .chain(numbers.map(|it| it.to_string()))
            .collect()
    }

    /// The entry in Redis's format.
    fn stored(&self, keys: &Keys) -> Store {
        let (mut store, members) = (Store::default(), &self.entry.members);
        store.now_us = NOW;
        let text = |it: String| Data::Text(it.into_bytes());
        let mut put = |key: &str, data, end| store.put(key.as_bytes(), data, end);
        put(keys.fence(), text(self.counter.last().to_string()), None);
        let end = members.iter().map(|it| it.expires.as_millis()).max();
        match members.first() {
            None => {}
            Some(it) if it.mode == Mode::Exclusive => {
                put(keys.lock(), text(format!("{}{}", it.owner, it.token)), end);
            }
            Some(it) => {
                let phase = format!("~shared:{};{}", it.mode.limit(), it.token);
                put(keys.lock(), text(phase), end);
                let scored = members.iter().map(|it| {
                    let member = format!("{}{}", it.owner, it.mode.weight());
                    (member.into_bytes(), it.expires.as_millis().cast_signed())
                });
                let is_plain = |it: &Member| it.mode.limit() > 0 && it.mode.weight() == 1;
                let mark = MARK_MS * u64::from(members.iter().all(is_plain));
                let end = end.map(|it| it + mark);
                put(keys.held(), Data::Sorted(scored.collect()), end);
            }
        }
        for waiter in &self.entry.queue {
            let scored = [(waiter.owner.to_string().into_bytes(), 1)];
            put(keys.queue(), Data::Sorted(scored.into()), None);
        }
        store
    }
}

#[derive(Debug)]
struct Everybody;

impl Crowd for Everybody {
    fn is_gone(&mut self, _: &str) -> bool {
        false
    }

    fn can_hear(&mut self, _: &Waiter) -> bool {
        true
    }
}

fn at(millis: u64) -> Instant {
    Instant::from_nanos(millis * 1_000_000)
}

fn owner(number: u64) -> Owner {
    Owner::new(
        number.into(),
        &ClientId::new(1),
        "host",
        1,
        &Label::default(),
    )
}
