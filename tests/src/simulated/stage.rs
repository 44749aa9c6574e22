//! The seeded simulation of the testkit on this server: the driver and the Redis backend as they
//! ship, over connections that break.

use std::{
    collections::BTreeSet,
    fmt, io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use leasehold::{
    backend::{
        Backend, CallContext, Mode, Name,
        redis::{Config, Dialed, Keys, Prefix, Redis, Stream},
    },
    clock::Clock,
    random::Random,
};
use leasehold_core::register::GracePeriod;
use leasehold_testkit::{
    checker::Expect,
    sim::{self, Event, Faults, Lives, Mutant, Outcome, Plan, Setting, Stage, Weather, dice::Dice},
};
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    Breakage, Data, MARK_MS, Store, Turn,
    connection::serve,
    host::{Host, Turns},
    mishap::{Mishap, mishaps, rollback},
};

/// Longest time that making a connection takes.
const CONNECT: Duration = Duration::from_secs(2);

/// How schedules are played.
#[derive(Clone, Copy, Debug, Default)]
#[allow(clippy::exhaustive_structs)] // written by tests
pub struct Setup {
    /// With a driver that is broken on purpose.
    pub mutant: Option<Mutant>,
    /// With a server that is broken on purpose.
    pub breakage: Option<Breakage>,
    /// Instead of the usual mishaps, the server crashes once and returns with older data.
    pub rolls_back: bool,
    /// That crash leaves no data at all.
    pub returns_empty: bool,
    /// The server tells no run id, so only its empty script cache shows a new process.
    pub hides_run_id: bool,
}

impl Setup {
    /// Plays `plan`.
    #[must_use]
    pub fn play(&self, plan: Plan) -> Outcome {
        self.explore(plan).0
    }

    /// Plays `plan`; what came of it, and the rare turns it took.
    #[must_use]
    pub fn explore(&self, mut plan: Plan) -> (Outcome, BTreeSet<Turn>) {
        // The connection is given up when an answer takes longer than a call may.
        let slowest = plan.call_timeout.as_millis() as u64 / 5;
        plan.faults.latency = plan.faults.latency.min(slowest);
        let mishaps = match self.rolls_back {
            true => rollback(&plan, self.returns_empty),
            false => mishaps(&plan),
        };
        let (expect, turns) = (expect(&plan, &mishaps), Turns::default());
        let outcome = sim::run_on(plan, &expect, self.mutant, |setting| {
            let mut shore = Shore::new(setting, self.breakage, Arc::clone(&turns));
            shore.mishaps.clone_from(&mishaps);
            if self.hides_run_id {
                shore.host.process().hide_run_id();
            }
            shore.host.process().backdate_first_use();
            shore
        });
        let turns = turns.lock().unwrap().clone();
        (outcome, turns)
    }
}

fn expect(plan: &Plan, mishaps: &[(Duration, Mishap)]) -> Expect {
    let mut expect = plan.expect();
    let forgets = |mishap: &Mishap| matches!(mishap, Mishap::Restart { empty: true, .. });
    expect.exclusion &= !mishaps.iter().any(|(_, mishap)| forgets(mishap));
    expect.calm &= !mishaps.iter().any(|(_, it)| !matches!(it, Mishap::Flush));
    if mishaps.iter().any(|(_, it)| matches!(it, Mishap::Crash(_))) {
        // The rollback restores leases that were released, and waiters that have left.
        let restored = plan.longest() + Duration::from_secs(9);
        expect.idle = expect
            .idle
            .map(|idle| idle + restored + GracePeriod::LENGTH);
    }
    if !plan.is_calm() {
        // A silent end is noticed by a call that is not answered, and again while connecting.
        let more = plan.call_timeout + 2 * CONNECT;
        expect.idle = expect.idle.map(|idle| idle + more);
    }
    expect
}

/// The server, and the water between it and the clients.
#[derive(Clone)]
pub struct Shore {
    host: Host,
    net: Arc<Net>,
    setting: Setting,
    mishaps: Vec<(Duration, Mishap)>,
}

/// What becomes of the bytes on their way.
pub(super) struct Net {
    pub(super) weather: Arc<Weather>,
    pub(super) lives: Arc<Lives>,
    pub(super) dice: Dice,
    /// All clients are there: from now on things go wrong.
    is_open: AtomicBool,
}

impl Net {
    /// Nothing happens to anything on its way.
    fn calm() -> Arc<Self> {
        Arc::new(Self {
            weather: Arc::new(Weather::new(Faults::default())),
            lives: Arc::default(),
            dice: Dice::new(0),
            is_open: AtomicBool::new(false),
        })
    }

    /// Whether this happens, at such odds in a thousand.
    pub(super) fn roll(&self, odds: u32) -> bool {
        self.is_open() && self.dice.chance(self.weather.odds(odds))
    }

    pub(super) fn latency(&self, client: usize) -> Duration {
        match self.is_open() {
            true => self.weather.transit(&self.dice) + self.weather.distance(client),
            false => self.dice.millis(0),
        }
    }

    pub(super) fn late(&self, (odds, most): (u32, u64)) -> Duration {
        if self.roll(odds) {
            self.dice.millis(most)
        } else {
            Duration::ZERO
        }
    }

    pub(super) fn is_clear(&self) -> bool {
        self.weather.odds(1) == 0
    }

    fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Relaxed)
    }

    /// Whether the client is cut off, and what it sends does not just wait for better weather.
    pub(super) fn is_cut_off(&self, client: usize) -> bool {
        self.is_open() && self.weather.is_cut_off(client) && self.dice.chance(500)
    }

    /// When what the client sends now arrives.
    pub(super) fn due(&self, client: usize) -> Instant {
        let soon = Instant::now() + self.latency(client) + self.late(self.weather.faults().late);
        match self.weather.outage_end(client).filter(|_| self.is_open()) {
            Some(until) => soon.max(until),
            None => soon,
        }
    }

    /// Why scripts are refused, if they are.
    pub(super) fn refusal(&self) -> Option<&'static str> {
        self.roll(self.weather.faults().refused).then(|| {
            self.dice.pick(&[
                "BUSY Redis is busy running a script.",
                "MISCONF Errors writing to the AOF file: No space left on device",
                "READONLY You can't write against a read only replica.",
            ])
        })
    }
}

impl Shore {
    /// A server that never fails, behind connections with the faults of `setting`.
    #[must_use]
    pub fn plain(setting: &Setting) -> Self {
        let shore = Self::new(setting, None, Turns::default());
        shore.net.is_open.store(true, Ordering::Relaxed);
        shore
    }

    /// The server of a schedule.
    fn new(setting: &Setting, breakage: Option<Breakage>, turns: Turns) -> Self {
        let host = Host::new(setting.clocks[0].clone(), breakage, turns);
        host.process().setting = Some(setting.clone());
        Self {
            host,
            net: Arc::new(Net {
                weather: Arc::clone(&setting.weather),
                lives: Arc::clone(&setting.lives),
                dice: Dice::new(setting.plan.seed.rotate_left(17) ^ 0x0cea),
                is_open: AtomicBool::new(false),
            }),
            setting: setting.clone(),
            mishaps: mishaps(&setting.plan),
        }
    }

    /// How a client finds the server.
    fn config(&self, client: usize) -> Config {
        let (host, net) = (self.host.clone(), Arc::clone(&self.net));
        let seed = self.setting.plan.seed;
        // Half of the clients speak RESP2, which takes a second connection for pushes.
        let resp = 2 + (seed / 2 + client as u64) % 2;
        Config::from_url(&format!("redis://simulated?resp={resp}"))
            .unwrap()
            .with_connect_timeout(CONNECT)
            .with_call_timeout(self.setting.plan.call_timeout)
            .with_clock(self.setting.clocks[client].clone())
            .with_random(Random::seeded(seed.rotate_left(7) ^ client as u64))
            .with_dialer(move || dial(client, host.clone(), Arc::clone(&net)))
    }

    /// An operator frees the name by force; whether it was held by one that does not hold on.
    async fn revoke(&self, name: &str) -> bool {
        let calm = Self {
            net: Net::calm(),
            ..self.clone()
        };
        let Ok(operator) = Redis::connect(calm.config(0)).await else {
            return false;
        };
        let name = Name::new(name).unwrap();
        let Ok(status) = operator.inspect(CallContext::NORMAL, &name).await else {
            return false;
        };
        let mut freed = status.holders.len() == 1;
        for holder in status.holders {
            freed &= holder.mode == Mode::Exclusive;
            let done = operator
                .force_release(CallContext::NORMAL, &name, &holder.value)
                .await;
            freed &= done.is_ok_and(|done| done);
        }
        freed
    }
}

impl fmt::Debug for Shore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Shore").field(&self.setting).finish()
    }
}

/// How to reach a server on which all goes well, unless it is broken on purpose.
#[must_use]
pub fn calm_server(breakage: Option<Breakage>) -> Config {
    evicting_server(breakage).0
}

/// The same, with a function that deletes a key.
pub fn evicting_server(breakage: Option<Breakage>) -> (Config, impl Fn(&str) -> bool) {
    let host = Host::new(Clock::virtual_time(), breakage, Turns::default());
    let (net, dialled) = (Net::calm(), host.clone());
    let config = Config::from_url("redis://simulated").unwrap();
    let config = config.with_dialer(move || dial(0, dialled.clone(), Arc::clone(&net)));
    let evict = move |key: &str| host.process().server().store().remove(key.as_bytes());
    (config, evict)
}

/// A connection, as the client library would make one.
fn dial(client: usize, host: Host, net: Arc<Net>) -> Dialed {
    Box::pin(async move {
        sleep(net.latency(client)).await;
        let killed = net.lives.is_killed(client);
        let cut_off = net.is_open() && net.weather.is_cut_off(client);
        if killed || cut_off && net.dice.chance(500) {
            std::future::pending::<()>().await;
        }
        if cut_off || host.process().is_unavailable() || net.roll(net.weather.faults().refused / 4)
        {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let (near, far) = tokio::io::duplex(1 << 20);
        tokio::spawn(serve(far, client, host, net));
        let near: Box<dyn Stream> = Box::new(near);
        Ok(near)
    })
}

impl Stage for Shore {
    type Way = Redis;

    async fn enter(&self, client: usize) -> Redis {
        Redis::connect(self.config(client)).await.unwrap()
    }

    async fn befall(&self, event: &Event) -> Vec<String> {
        let (name, freed) = match event {
            Event::Vanish(name) => {
                let keys = Keys::new(&Prefix::default(), &Name::new(*name).unwrap());
                let mut process = self.host.process();
                process.server().store().remove(keys.lock().as_bytes());
                (name, true)
            }
            Event::Revoke(name) => (name, self.revoke(name).await),
            _ => return Vec::new(),
        };
        freed.then(|| (*name).to_owned()).into_iter().collect()
    }

    async fn trouble(&self) {
        self.net.is_open.store(true, Ordering::Relaxed);
        let began = Instant::now();
        let mut saved = Store::default();
        for (at, mishap) in self.mishaps.clone() {
            sleep_until(began + at).await;
            let mut process = self.host.process();
            match mishap {
                Mishap::Snapshot => saved = process.store().snapshot(),
                Mishap::Crash(away) => {
                    for name in &self.setting.plan.names {
                        let keys = Keys::new(&Prefix::default(), &Name::new(*name).unwrap());
                        let lock = keys.lock().as_bytes();
                        if process.store().text(lock) != saved.text(lock) {
                            self.setting.note_freed(name);
                        }
                    }
                    process.restart(away, Duration::ZERO, false);
                    *process.store() = saved.snapshot();
                }
                Mishap::Flush => process.flush(),
                Mishap::Kill(client) => process.kill_all(client),
                Mishap::Pause(span) => process.pause(span),
                Mishap::Stall(client, span) => process.stall(client, span),
                Mishap::Restart {
                    away,
                    loading,
                    empty,
                } => {
                    process.restart(away, loading, empty);
                    for name in self.setting.plan.names.iter().filter(|_| empty) {
                        self.setting.note_freed(name);
                    }
                }
            }
        }
    }

    fn clear(&self) {
        self.net.weather.clear();
        self.host.process().recover();
    }

    async fn left(&self) -> Vec<(String, String)> {
        let mut process = self.host.process();
        let store = process.store();
        let mut names = store.names();
        names.retain(|name| !name.contains("}~fence"));
        // The mark keeps expired holders after their lock has gone.
        names.retain(|name| match store.get(name.as_bytes()) {
            Some((Data::Sorted(holders), end)) if name.contains("}~held:") => {
                let marked = holders.values().map(|it| *it as u64 + MARK_MS).max();
                marked != *end
            }
            _ => true,
        });
        // What else there is of a lock that somebody deleted is forgotten with its leases.
        let vanishes = |(_, event): &(_, Event)| matches!(event, Event::Vanish(_));
        if self.setting.plan.events.iter().any(vanishes) {
            let ends = |name: &str| {
                store
                    .get(name.as_bytes())
                    .is_some_and(|(_, end)| end.is_some())
            };
            let of_lock = |name: &str| name.contains("}~held:") || name.contains("}~note:");
            names.retain(|name| !(of_lock(name) && ends(name)));
        }
        names.sort();
        let found = names.into_iter();
        found
            .map(|name| {
                let value = store.get(name.as_bytes()).map(|(data, end)| match data {
                    Data::Text(text) => format!("{} {end:?}", String::from_utf8_lossy(text)),
                    other => format!("{other:?} {end:?}"),
                });
                (name, value.unwrap_or_default())
            })
            .collect()
    }
}
