//! The scripts and the specification must answer alike.
//!
//! Random operations are given to the memory store, which runs `leasehold_core::entry`, and to a
//! server that runs the scripts. All answers and all events must be the same, except that each
//! store has fencing tokens of its own: those must rise together.

// Part of tests: panics are how it tells.
#![allow(
    clippy::unwrap_used,
    clippy::missing_panics_doc,
    clippy::disallowed_methods
)]

use std::{collections::BTreeMap, time::Duration};

use leasehold::{
    backend::{
        Attempt, Backend, Busy, CallContext, ClientHandle, ClientId, Events, FencingToken, Mode,
        Name, Owner, Renewal, Renewed, Request, Ttl, Wait,
        memory::Memory,
        redis::{Config, Redis},
    },
    random::Random,
};
use leasehold_core::Label;
use tokio::time::{Instant, sleep};

mod changes;
mod observations;

const NAMES: [&str; 3] = ["a", "b{x}", "c d"];
const CLIENTS: usize = 3;
/// For what is only done to make a client listen.
const LONG: Duration = Duration::from_secs(3600);

/// How much time there is.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs)] // written by tests
pub struct Pace {
    /// What TTLs, patience and minimum holds are counted in.
    unit: Duration,
    /// The longest pause between two operations, in seconds; without pauses nothing ends.
    longest_pause: u64,
}

impl Pace {
    /// Nothing expires: for a server that has its own clock.
    pub const SLOW: Self = Self {
        unit: Duration::from_secs(3600),
        longest_pause: 0,
    };
    /// Leases, places and minimum holds end all the time.
    pub const FAST: Self = Self {
        unit: Duration::from_secs(10),
        longest_pause: 7,
    };

    const fn has_ends(self) -> bool {
        self.longest_pause > 0
    }
}

/// Gives the same random operations to both. Panics when they answer differently.
pub async fn answers(config: Config, pace: Pace, seed: u64, steps: usize) {
    Pair::new(config, pace, seed).await.run(steps).await;
}

/// Makes the client listen, which the first wait does.
async fn listen(redis: &Redis, client: &ClientId) {
    let owner = Owner::new(1, client, "host", 1, &Label::default());
    let name = Name::new("warm-up").unwrap();
    let ttl = Ttl::new(LONG).unwrap();
    let mut request = Request::new(name.clone(), owner.clone(), Mode::Exclusive, ttl);
    request.wait = Some(Wait::new(0, None, LONG));
    redis.acquire(CallContext::NORMAL, &request).await.unwrap();
    redis
        .release(CallContext::NORMAL, &name, &owner, None)
        .await
        .unwrap();
}

/// One acquisition, on both sides.
#[derive(Clone)]
struct Acquisition {
    request: Request,
    seq: u32,
    /// The tickets that the memory store and the server gave.
    tickets: (Option<u64>, Option<u64>),
    /// How it was last granted, and the fencing token in the memory store's counting.
    held: Option<(Mode, FencingToken)>,
    /// How it last waited.
    waited: Mode,
}

struct Pair {
    begun: Instant,
    pace: Pace,
    seed: u64,
    random: Random,
    memory: Memory,
    redis: Redis,
    clients: Vec<(ClientId, Events, Events)>,
    acquisitions: Vec<Acquisition>,
    /// Fencing tokens of the memory store and what the server gave instead, for each name.
    tokens: BTreeMap<Name, BTreeMap<FencingToken, FencingToken>>,
    history: Vec<String>,
}

impl Pair {
    async fn new(config: Config, pace: Pace, seed: u64) -> Self {
        let redis = Redis::connect(config).await.unwrap();
        let memory = Memory::new();
        let clients = (0..CLIENTS).map(|index| {
            let client = ClientId::new(seed << 8 | index as u64);
            let (one, other) = (
                memory.attach(ClientHandle::new(client.clone())).events,
                redis.attach(ClientHandle::new(client.clone())).events,
            );
            (client, one, other)
        });
        let clients: Vec<_> = clients.collect();
        for (client, ..) in &clients {
            listen(&redis, client).await;
        }
        Self {
            begun: Instant::now(),
            pace,
            seed,
            random: Random::seeded(seed),
            clients,
            memory,
            redis,
            acquisitions: Vec::new(),
            tokens: BTreeMap::new(),
            history: Vec::new(),
        }
    }

    async fn run(&mut self, steps: usize) {
        for _ in 0..steps {
            match self.dice(100) {
                0..27 => self.start().await,
                27..35 => self.start_all().await,
                35..52 => self.repeat().await,
                52..75 => self.release().await,
                75..82 => self.renew().await,
                82..86 => self.downgrade().await,
                86..90 => self.annotate().await,
                90..93 => self.force_release().await,
                93..97 => self.inspect().await,
                _ => self.list().await,
            }
            self.compare_events().await;
            // Tickets are the time. Nothing ends in the millisecond in which something happens.
            sleep(Duration::from_millis(1)).await;
            if self.pace.has_ends() && self.dice(3) == 0 {
                let pause = 1 + self.dice(self.pace.longest_pause);
                sleep(Duration::from_secs(pause)).await;
                self.settle().await;
                self.compare_events().await;
            }
        }
    }

    /// Serves those who wait for what has ended. On the server, not every operation does that.
    async fn settle(&mut self) {
        let nobody = self.new_acquisition(Name::new("nobody").unwrap());
        for name in NAMES.map(|name| Name::new(name).unwrap()) {
            let owner = &nobody.request.owner;
            let memory = self
                .memory
                .release(CallContext::NORMAL, &name, owner, None)
                .await
                .unwrap();
            let redis = self
                .redis
                .release(CallContext::NORMAL, &name, owner, None)
                .await
                .unwrap();
            self.same(&memory, &redis);
        }
    }

    fn wait(&self, seq: u32, ticket: Option<u64>) -> Wait {
        Wait::new(seq, ticket, self.pace.unit + Duration::from_millis(500))
    }

    fn dice(&self, sides: u64) -> u64 {
        self.random.bits() % sides
    }

    fn note(&mut self, text: String) {
        let at = self.begun.elapsed().as_millis();
        self.history.push(format!("{at} {text}"));
    }

    fn same<T: PartialEq + std::fmt::Debug>(&self, memory: &T, redis: &T) {
        if memory != redis {
            let last = &self.history[self.history.len().saturating_sub(40)..];
            let history = last.join("\n  ");
            panic!(
                "seed {}: the memory store says\n  {memory:?}\nand the server\n  {redis:?}\n\
                 after\n  {history}",
                self.seed
            );
        }
    }

    /// Notes which fencing token stands for which, and that both orders are the same.
    fn pair(&mut self, name: &Name, memory: FencingToken, redis: FencingToken) {
        let tokens = self.tokens.entry(name.clone()).or_default();
        let known = *tokens.entry(memory).or_insert(redis);
        let rising = tokens.values().is_sorted_by(|a, b| a < b);
        self.same(&(known, true), &(redis, rising));
    }

    async fn start(&mut self) {
        let name = Name::new(NAMES[usize::try_from(self.dice(3)).unwrap()]).unwrap();
        let acquisition = self.new_acquisition(name);
        self.acquisitions.push(acquisition);
        self.ask(self.acquisitions.len() - 1).await;
    }

    fn new_acquisition(&self, name: Name) -> Acquisition {
        let client = &self.clients[usize::try_from(self.dice(CLIENTS as u64)).unwrap()].0;
        let owner = Owner::new(self.random.wide(), client, "host", 1, &Label::default());
        let limit = 2 + u32::try_from(self.dice(2)).unwrap();
        let weight = 1 + u32::try_from(self.dice(u64::from(limit))).unwrap();
        let mode = match self.dice(10) {
            0..4 => Mode::Exclusive,
            4..7 => Mode::Read,
            _ => Mode::permits(limit, weight).unwrap(),
        };
        let half = Duration::from_millis(500);
        let ttl = self.pace.unit / 10 * (10 + u32::try_from(self.dice(90)).unwrap()) + half;
        let mut request = Request::new(name, owner, mode, Ttl::new(ttl).unwrap());
        if self.dice(6) == 0 {
            let tenths = 2 + u32::try_from(self.dice(30)).unwrap();
            request.min_hold = Some(self.pace.unit / 10 * tenths + half);
        }
        if self.dice(4) != 0 {
            request.wait = Some(self.wait(0, None));
        }
        Acquisition {
            request,
            seq: 0,
            tickets: (None, None),
            held: None,
            waited: mode,
        }
    }

    /// An index of one of the last acquisitions, whatever became of it.
    fn pick(&self) -> Option<usize> {
        let count = self.acquisitions.len();
        let recent = u64::try_from(count.min(12)).unwrap();
        (recent > 0).then(|| count - 1 - usize::try_from(self.dice(recent)).unwrap())
    }

    async fn repeat(&mut self) {
        let Some(at) = self.pick() else { return };
        // An owner that asks otherwise is refused for as long as it is remembered.
        if !self.pace.has_ends() && self.dice(8) == 0 {
            let other = if self.dice(2) == 0 {
                Mode::Read
            } else {
                Mode::Exclusive
            };
            let before = std::mem::replace(&mut self.acquisitions[at].request.mode, other);
            self.ask(at).await;
            self.acquisitions[at].request.mode = before;
        } else {
            self.ask(at).await;
        }
    }

    async fn ask(&mut self, at: usize) {
        let mut acquisition = self.acquisitions[at].clone();
        let mut requests = (acquisition.request.clone(), acquisition.request.clone());
        if acquisition.request.wait.is_some() {
            let (one, other) = acquisition.tickets;
            requests.0.wait = Some(self.wait(acquisition.seq, one));
            requests.1.wait = Some(self.wait(acquisition.seq, other));
            acquisition.seq += 1;
        }
        let Request {
            name,
            owner,
            mode,
            ttl,
            min_hold,
            wait,
            ..
        } = &requests.0;
        let text = format!("acquire {name:?} {owner:?} {mode:?} {ttl:?} {min_hold:?} {wait:?}");
        self.note(text);
        let memory = self
            .memory
            .acquire(CallContext::NORMAL, &requests.0)
            .await
            .unwrap();
        let redis = self
            .redis
            .acquire(CallContext::NORMAL, &requests.1)
            .await
            .unwrap();
        match (&memory, &redis) {
            (Attempt::Granted(one), Attempt::Granted(other)) => {
                acquisition.held = Some((acquisition.request.mode, one.token));
                self.pair(&acquisition.request.name, one.token, other.token);
                self.same(&one.ttl, &other.ttl);
            }
            (Attempt::Queued(one), Attempt::Queued(other)) => {
                acquisition.waited = acquisition.request.mode;
                acquisition.tickets = (Some(one.ticket), Some(other.ticket));
                // Dead waiters behind a living one count until somebody looks at them, or the
                // queue's time is up.
                if !self.pace.has_ends() {
                    self.same(&one.place, &other.place);
                }
                self.same_span(one.change_in, other.change_in);
            }
            (Attempt::Busy(one), Attempt::Busy(other)) => {
                self.same_span(one.change_in, other.change_in);
                // Which of several holders is named is up to the store.
                let named = |held: &Busy| {
                    let holder = held.holder.as_ref().expect("a holder");
                    let alone = !holder.mode.is_shared();
                    alone.then(|| (holder.value.clone(), holder.kind))
                };
                self.same(&named(one), &named(other));
            }
            _ => self.same(&memory, &redis),
        }
        self.acquisitions[at] = acquisition;
    }

    fn same_span(&self, memory: Duration, redis: Duration) {
        if memory.abs_diff(redis) > self.pace.unit / 200 {
            self.same(&memory, &redis);
        }
    }

    async fn release(&mut self) {
        let Some(at) = self.pick() else { return };
        let Request {
            name,
            owner,
            min_hold,
            ..
        } = self.acquisitions[at].request.clone();
        self.note(format!("release {name:?} {owner:?} {min_hold:?}"));
        let memory = self
            .memory
            .release(CallContext::NORMAL, &name, &owner, min_hold)
            .await
            .unwrap();
        let redis = self
            .redis
            .release(CallContext::NORMAL, &name, &owner, min_hold)
            .await
            .unwrap();
        self.same(&memory, &redis);
    }

    async fn renew(&mut self) {
        let (mut one, mut other) = (Vec::new(), Vec::new());
        for _ in 0..self.dice(6) {
            let Some(at) = self.pick() else { return };
            let Acquisition { request, held, .. } = self.acquisitions[at].clone();
            let Request {
                name, owner, ttl, ..
            } = request;
            let Some((mode, token)) = held else { continue };
            let Some(&counterpart) = self.tokens.get(&name).and_then(|it| it.get(&token)) else {
                continue;
            };
            one.push(Renewal::new(name.clone(), owner.clone(), mode, token, ttl));
            other.push(Renewal::new(name, owner, mode, counterpart, ttl));
        }
        let names: Vec<_> = one.iter().map(|it| (&it.name, &it.owner, it.ttl)).collect();
        self.note(format!("renew {names:?}"));
        let answers = |list: Vec<Result<Renewed, _>>| -> Vec<Renewed> {
            list.into_iter()
                .map(|answer: Result<_, leasehold::backend::Failure>| answer.unwrap())
                .collect()
        };
        let memory = answers(self.memory.renew(CallContext::NORMAL, &one).await.answers);
        let redis = answers(self.redis.renew(CallContext::NORMAL, &other).await.answers);
        self.same(&memory, &redis);
    }

    async fn force_release(&mut self) {
        let Some(at) = self.pick() else { return };
        let Request { name, owner, .. } = self.acquisitions[at].request.clone();
        self.note(format!("force {name:?} {owner:?}"));
        let memory = self
            .memory
            .force_release(CallContext::NORMAL, &name, owner.as_str())
            .await
            .unwrap();
        let redis = self
            .redis
            .force_release(CallContext::NORMAL, &name, owner.as_str())
            .await
            .unwrap();
        self.same(&memory, &redis);
    }
}
