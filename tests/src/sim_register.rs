//! The seeded simulation over a register in memory: the driver and the register store as they ship,
//! on machines whose clocks have nothing in common.

// Part of tests: panics when it is asked for what it is not made for.
#![allow(clippy::unwrap_used, clippy::missing_panics_doc)]

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use leasehold::{
    backend::{
        Attempt, Backend as _, CallContext, ClientId, Failure,
        register::{Found, Listener, Pace, RegisterStore, Settings, TOKENS_A_WRITE},
    },
    clock::Clock,
    random::Random,
};
use leasehold_core::{Label, Mode, Name, Owner, Request, Ttl, Wait};
use leasehold_testkit::{
    checker::Expect,
    scan_all,
    sim::{self, Event, Faults, Lives, Mutant, Outcome, Plan, Setting, Stage, Weather, dice::Dice},
};
use tokio::{sync::oneshot, task::JoinSet, time::sleep};

pub use self::{profile::Profile, scenario::Scenario, standby::Standby};
use self::{session::Session, standby::Epoch};

mod profile;
mod requests;
mod scenario;
mod session;
mod standby;

/// How long a waiter counts as alive that is not heard from.
const LONGEST_PATIENCE: Duration = Duration::from_secs(9);

/// Plays `plan` on a driver as it is or one that is broken on purpose.
#[must_use]
pub fn play(mut plan: Plan, mutant: Option<Mutant>) -> Outcome {
    let expect = adapt(&mut plan);
    sim::run_on(plan, &expect, mutant, Archive::plain)
}

/// Fits `plan` to a register, and returns what the checker may expect.
fn adapt(plan: &mut Plan) -> Expect {
    // Whoever measures how long others have held needs a clock that runs evenly: one that leaps
    // alone is broken, while all leap when the machine sleeps that they run on.
    plan.events
        .retain(|(_, event)| !matches!(event, Event::Leap(..)));
    // A call is a read and a write, and others may be faster several times. What is expected in
    // calm weather is meant for calls of one message there and back.
    let slowest = plan.call_timeout.as_millis() as u64 / 20;
    let slowest = if plan.is_calm() { 2 } else { slowest };
    plan.faults.latency = plan.faults.latency.min(slowest);
    let mut expect = plan.expect();
    let more = plan.call_timeout * 4 + Duration::from_secs(1);
    expect.idle = expect.idle.map(|idle| idle + more);
    expect
}

/// How the server differs from a plain register.
#[derive(Clone, Copy, Debug, Default)]
struct Server {
    profile: Profile,
    /// Requests are batched, and each row takes this long.
    batches: Option<Duration>,
    loses_commits: bool,
    /// The waiters of a crashed process fill the first name's queue.
    starts_full: bool,
}

/// The values, and the ways of the clients to them.
#[derive(Clone, Debug)]
pub struct Archive {
    shelf: Arc<Shelf>,
    setting: Setting,
}

#[derive(Debug)]
struct Shelf {
    server: Server,
    pace: Pace,
    clock: Clock,
    /// Whether a read says how old a value is.
    has_clock: bool,
    /// Whether some clients make no edits.
    is_mixed: bool,
    values: Mutex<Values>,
    /// For each client that is told: its own way, and those of clients that adopted its leases.
    listeners: Mutex<BTreeMap<(ClientId, usize), (Way, Listener)>>,
}

#[derive(Debug, Default)]
struct Values {
    /// Each with the number of its write, and when that was.
    values: BTreeMap<String, (u64, String, leasehold_core::Instant)>,
    number: u64,
    /// The current number serves all rows.
    in_batch: bool,
    /// Drawn after the last failover.
    floor: u64,
    /// When an operator last deleted a value, in microseconds of the wall clock.
    deleted_at: u64,
}

/// A key and its value, as a notification carries them.
type Hint = (String, Found<u64>);

/// One client's way to the values.
#[derive(Clone, Debug)]
pub struct Way {
    client: usize,
    shelf: Arc<Shelf>,
    weather: Arc<Weather>,
    lives: Arc<Lives>,
    dice: Dice,
    patience: Duration,
    session: Arc<Session>,
    clock: Clock,
    /// The values that came with hand-offs, by key.
    hints: Arc<Mutex<BTreeMap<String, Found<u64>>>>,
    epoch: Arc<Mutex<Epoch>>,
}

impl Archive {
    /// A plain register.
    #[must_use]
    pub fn plain(setting: &Setting) -> Self {
        Self::new(setting, Server::default())
    }

    fn new(setting: &Setting, server: Server) -> Self {
        let dice = Dice::new(setting.plan.seed ^ 0xa6c4);
        for clock in &setting.clocks[1..] {
            // All rates are within the allowance for two clocks.
            clock.differ(dice.millis(100_000_000), dice.pick(&[0, 4_000, 9_000]));
        }
        Self {
            shelf: Arc::new(Shelf {
                server,
                pace: server.profile.pace(&setting.plan),
                clock: setting.clocks[0].clone(),
                has_clock: dice.chance(500) || server.profile != Profile::Plain,
                is_mixed: dice.chance(500),
                values: Mutex::default(),
                listeners: Mutex::default(),
            }),
            setting: setting.clone(),
        }
    }

    fn way(&self, client: usize) -> Way {
        Way {
            client,
            shelf: Arc::clone(&self.shelf),
            weather: Arc::clone(&self.setting.weather),
            lives: Arc::clone(&self.setting.lives),
            dice: Dice::new(self.setting.plan.seed.rotate_left(17) ^ client as u64),
            patience: self.setting.plan.call_timeout,
            session: Arc::default(),
            clock: self.setting.clocks[client].clone(),
            hints: Arc::default(),
            epoch: Arc::default(),
        }
    }

    /// Queues waiters until one is turned away. They expire after a second, before their holder.
    async fn fill(&self) {
        let mut way = self.way(0);
        way.weather = Arc::new(Weather::new(Faults::default()));
        let settings = Settings::new().with_clock(self.shelf.clock.clone());
        let settings = settings.with_random(Random::seeded(u64::MAX));
        let store = Arc::new(RegisterStore::new(way, settings.with_machine("crashed")));
        let attempts = (0..258).map(|number| {
            let name = Name::new(self.setting.plan.names[0]).unwrap();
            let owner = Owner::new(number, &ClientId::new(0), "", 1, &Label::default());
            let ttl = Ttl::from_millis(1200).unwrap();
            let mut request = Request::new(name, owner, Mode::Exclusive, ttl);
            request.wait = Some(Wait::new(0, None, Duration::from_secs(1)));
            let store = Arc::clone(&store);
            async move { store.acquire(CallContext::NORMAL, &request).await.unwrap() }
        });
        let answers = attempts.collect::<JoinSet<_>>().join_all().await;
        assert!(answers.iter().any(|it| matches!(it, Attempt::Busy(_))));
    }
}

impl Stage for Archive {
    type Way = RegisterStore<Way>;

    async fn enter(&self, client: usize) -> Self::Way {
        if self.shelf.server.starts_full && client == 1 {
            self.fill().await;
        }
        let seed = self.setting.plan.seed.rotate_left(7) ^ client as u64;
        let settings = Settings::new()
            .with_clock(self.setting.clocks[client].clone())
            .with_random(Random::seeded(seed))
            .with_machine(&format!("machine-{client}"));
        RegisterStore::new(self.way(client), settings)
    }

    async fn befall(&self, event: &Event) -> Vec<String> {
        match event {
            Event::Vanish(name) | Event::Revoke(name) => {
                let mut values = self.shelf.values.lock().unwrap();
                values.values.remove(*name);
                values.deleted_at = self.shelf.clock.wall_micros();
                vec![(*name).to_owned()]
            }
            _ => Vec::new(),
        }
    }

    async fn trouble(&self) {
        let dice = Dice::new(self.setting.plan.seed ^ 0xfa11);
        let end = self.shelf.clock.now().after(self.setting.plan.faults_end);
        while self.shelf.server.loses_commits && self.shelf.clock.now() < end {
            sleep(dice.millis(500)).await;
            self.shelf.fail_over(dice.millis(1000)).await;
        }
    }

    fn clear(&self) {
        self.setting.weather.clear();
    }

    /// What is left of locks, judged by one that saw them for long enough.
    async fn left(&self) -> Vec<(String, String)> {
        let settings = Settings::new().with_clock(self.setting.clocks[0].clone());
        let judge = RegisterStore::new(self.way(0), settings);
        // Its first request may find that the server has changed.
        if self.shelf.server.loses_commits {
            let _ = judge.ping(CallContext::NORMAL).await;
        }
        let look = async || scan_all(&judge, "").await.unwrap();
        look().await;
        sleep(self.setting.plan.longest() + LONGEST_PATIENCE).await;
        let found = look().await.into_iter();
        found
            .map(|it| (it.name, format!("{:?} {:?}", it.holders, it.waiters)))
            .collect()
    }
}

impl Way {
    /// Lets a request meet its fault: it may get lost, or its answer, or it is late.
    async fn carry<T: Send + 'static>(
        &self,
        request: impl FnOnce(&Shelf) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        if self.lives.is_killed(self.client) {
            return std::future::pending().await;
        }
        let (weather, dice) = (&self.weather, &self.dice);
        let faults = weather.faults();
        let roll = |odds| dice.chance(weather.odds(odds));
        let late = |(odds, most)| {
            if roll(odds) {
                dice.millis(most)
            } else {
                Duration::ZERO
            }
        };
        let is_cut_off = weather.is_cut_off(self.client);
        if roll(faults.refused) {
            return Err(Failure::unavailable("refused by the simulation"));
        }
        let transit = || weather.transit(dice) + weather.distance(self.client);
        let there = transit() + late(faults.late);
        let back = transit();
        let (is_lost, is_unheard) = (
            roll(faults.request_lost) || is_cut_off,
            roll(faults.reply_lost),
        );
        let (sender, answer) = oneshot::channel();
        let shelf = Arc::clone(&self.shelf);
        tokio::spawn(async move {
            sleep(there).await;
            if is_lost {
                return sleep(back).await;
            }
            let answered = request(&shelf);
            sleep(back).await;
            if !is_unheard {
                let _ = sender.send(answered);
            }
        });
        tokio::select! { biased;
            Ok(answer) = answer => Ok(answer),
            () = sleep(self.patience) => Err(Failure::no_answer("lost by the simulation")),
        }
    }
}

impl Way {
    /// Hands a message on, or not, or late, or twice.
    fn hand_on(&self, listener: &Listener, message: &str, hint: Option<&Hint>) {
        let (weather, dice) = (&self.weather, &self.dice);
        let faults = weather.faults();
        let roll = |odds| dice.chance(weather.odds(odds));
        let is_gone = weather.is_cut_off(self.client) || self.lives.is_killed(self.client);
        if roll(faults.event_lost) || is_gone {
            return;
        }
        for _ in 0..if roll(faults.event_repeated) { 2 } else { 1 } {
            let (odds, most) = faults.event_late;
            let late = if roll(odds) {
                dice.millis(most)
            } else {
                Duration::ZERO
            };
            let pause = dice.millis(faults.latency) + late;
            let (listener, message) = (listener.clone(), message.to_owned());
            let hints = Arc::clone(&self.hints);
            let hint = hint.cloned();
            tokio::spawn(async move {
                sleep(pause).await;
                hints.lock().unwrap().extend(hint);
                listener.hear(&message);
            });
        }
    }
}

impl Shelf {
    fn read(&self, key: &str) -> Option<Found<u64>> {
        let mut values = self.values.lock().unwrap();
        let (version, text, written) = values.values.get(key)?.clone();
        let is_bucket = self.server.profile == Profile::Bucket;
        let floor = if is_bucket {
            // The date of the response. A real one cannot order the tokens within the second of a
            // deletion, which is a known limit.
            (self.clock.wall_micros() / 1_000_000 * 1_000_000).max(values.deleted_at)
        } else if text.is_empty() {
            values.next()
        } else {
            values.floor
        };
        let age = match self.clock.now() - written {
            age if is_bucket => Duration::from_secs(age.as_secs()),
            age => age,
        };
        Some(Found {
            version,
            text,
            age: self.has_clock.then_some(age),
            floor,
        })
    }

    fn put(&self, key: &str, text: &str) -> u64 {
        let mut values = self.values.lock().unwrap();
        let number = values.next();
        let value = (number, text.to_owned(), self.clock.now());
        values.values.insert(key.to_owned(), value);
        number
    }

    /// Hands a message on to all that listen.
    fn tell(&self, (client, message): &(ClientId, String), hint: Option<&Hint>) {
        let listeners = self.listeners.lock().unwrap();
        let those = listeners.iter().filter(|((of, _), _)| of == client);
        those.for_each(|(_, (way, listener))| way.hand_on(listener, message, hint));
    }
}

impl Values {
    const fn next(&mut self) -> u64 {
        if !self.in_batch {
            self.number += TOKENS_A_WRITE;
        }
        self.number
    }
}
