//! A mutex or a semaphore in a store that crashes, and returns with older data or with none. Holders
//! restore their leases in a grace period.
//!
//! Each client acquires once. The clients are the core's [`Lifecycle`], and the store is its
//! [`Entry`]. A new server process is *cold*: it lacks the acquire scripts, and the first client that
//! reads its epoch begins the period. That lasts until every holder has reconnected, which is the
//! assumption that the manual states.

use std::time::Duration;

use leasehold_core::{
    Attempt, ClientId, Counter, FencingToken, Grant, Instant, Label, Mode, Name, Owner, Released,
    Renewal, Request, Ttl, Wait,
    entry::{Crowd, Entry, NoticeKind, Turn, Waiter},
    lease::{Outcome, Renew},
    lifecycle::{Event, Lifecycle, Phase, Terms},
    validity::Drift,
};
use stateright::{Model, Property};

/// No more guards are valid at once than the lock admits.
pub const EXCLUSIVE: &str = "one holder";
/// No holder loses its lock, and no release finds it lost.
pub const KEPT: &str = "a punctual holder keeps its lock";
/// Each grant of a mutex has a greater token than the last.
pub const RISING: &str = "tokens rise";

/// No lease ends by itself while the model runs.
const TTL: Ttl = Ttl::DEFAULT;

/// A rule that the clients leave out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Omitted {
    /// A cold server has a grace period, even if nothing else shows that it has replaced another.
    ColdPeriod,
    /// A client that a proxy has moved to a cold server reads the epoch before it loads the scripts.
    EpochBeforeScripts,
    /// The acquire scripts are loaded only after the period.
    LateScripts,
    /// No acquire is sent in the grace period.
    Pause,
    /// A renewal reclaims its lease.
    Reclaim,
    /// So does a release.
    ReclaimAtRelease,
    /// A release serves no waiter in the grace period.
    QuietRelease,
}

/// The model.
#[derive(Clone, Copy, Debug)]
pub struct Crashes {
    /// How many clients there are.
    pub clients: usize,
    /// What they all ask for.
    pub mode: Mode,
    /// How often the store crashes.
    pub crashes: u8,
    /// What is broken on purpose.
    pub omitted: Option<Omitted>,
}

/// Everything.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    /// In microseconds, on all clocks. Only a new token or a crash moves it.
    time: u64,
    data: Data,
    /// `None` until the first save, so that the server returns empty.
    snapshot: Option<Data>,
    crashes: u8,
    /// The server process has the acquire scripts.
    is_warm: bool,
    /// The process has had its grace period, or is the first one.
    had_grace: bool,
    /// When the grace period began, while it lasts.
    grace: Option<u64>,
    mode: Mode,
    clients: Vec<Client>,
    last_token: u64,
    broken: Option<&'static str>,
}

/// The entry, and the last token.
type Data = (Entry, u64);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Client {
    lifecycle: Lifecycle,
    /// It has renewed its lease since the last crash.
    is_checked: bool,
    /// It has read the epoch since the last crash.
    knows_epoch: bool,
}

/// One step of the store, or of the client with this number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Step {
    ReadEpoch(usize),
    Acquire(usize),
    Renew(usize),
    Release(usize),
    /// A lease ends that no valid guard relies on.
    Expire,
    Save,
    Crash,
    EndGrace,
}

/// Whether waiters are served.
#[derive(Debug)]
struct Serves(bool);

impl Crowd for Serves {
    fn is_gone(&mut self, _: &str) -> bool {
        false
    }

    fn can_hear(&mut self, _: &Waiter) -> bool {
        self.0
    }
}

fn owner(client: usize) -> Owner {
    Owner::new(
        client as u128,
        &ClientId::new(1),
        "host",
        1,
        &Label::default(),
    )
}

fn name() -> Name {
    Name::new("a").expect("a valid name")
}

impl State {
    const fn now(&self) -> Instant {
        Instant::from_nanos(self.time * 1000)
    }

    fn apply(&mut self, client: usize, event: Event) {
        let now = self.now();
        self.clients[client].lifecycle.apply(now, event);
    }

    /// Runs one operation of the store, and delivers its hand-offs.
    fn call<T>(&mut self, serves: bool, run: impl FnOnce(&mut Entry, &mut Turn<'_>) -> T) -> T {
        let mut counter = Counter::new(self.data.1);
        let mut turn = Turn {
            // Leases do not age, which keeps equal states equal.
            now: Instant::ORIGIN,
            wall_micros: self.time + 1,
            counter: &mut counter,
            crowd: &mut Serves(serves),
            notices: Vec::new(),
        };
        let answer = run(&mut self.data.0, &mut turn);
        let notices = turn.notices;
        self.data.1 = counter.last();
        for notice in notices {
            let client = (0..self.clients.len()).find(|it| owner(*it) == notice.owner);
            // In the grace period, a pushed grant only makes its waiter ask again.
            if let (NoticeKind::Granted { token, .. }, Some(client), None) =
                (notice.kind, client, self.grace)
            {
                self.grant(client, token);
            }
        }
        self.time = self.time.max(self.data.1);
        answer
    }

    fn grant(&mut self, client: usize, token: FencingToken) {
        if !matches!(self.clients[client].lifecycle.phase(), Phase::Acquiring(_)) {
            return;
        }
        if self.mode == Mode::Exclusive && token.get() <= self.last_token {
            self.broken = Some(RISING);
        }
        self.last_token = token.get();
        let (grant, sent) = (Grant::new(token, TTL), self.now());
        self.apply(
            client,
            Event::Granted {
                grant,
                sent,
                dice: 0,
            },
        );
        self.apply(client, Event::Deliver);
    }

    fn reclaim(&mut self, client: usize, is_release: bool) {
        let lease = self.clients[client]
            .lifecycle
            .reclaim(self.now(), is_release);
        if let (Some(lease), Some(start)) = (lease, self.grace) {
            self.call(false, |it, turn| {
                it.reclaim(&owner(client), &lease, start..u64::MAX, turn)
            });
        }
    }

    fn is_relied_on(&self, member: &Owner) -> bool {
        self.holders().any(|at| owner(at) == *member)
    }

    fn holders(&self) -> impl Iterator<Item = usize> {
        (0..self.clients.len()).filter(|it| self.clients[*it].lifecycle.is_held())
    }
}

impl Crashes {
    fn has(&self, rule: Omitted) -> bool {
        self.omitted != Some(rule)
    }

    fn read_epoch(&self, state: &mut State, client: usize) {
        let knew_another = state.clients[client].lifecycle.phase() != Phase::New;
        let is_cold = !state.is_warm && self.has(Omitted::ColdPeriod);
        if !state.had_grace && (is_cold || knew_another || state.snapshot.is_some()) {
            state.had_grace = true;
            state.grace = Some(state.time);
        }
        state.is_warm |= !self.has(Omitted::LateScripts);
        state.clients[client].knows_epoch = true;
    }

    fn may_acquire(&self, state: &State, client: &Client) -> bool {
        if client.knows_epoch {
            state.grace.is_none() || !self.has(Omitted::Pause)
        } else {
            // A proxy has moved its connection, so only the missing scripts can stop it.
            state.is_warm || !self.has(Omitted::EpochBeforeScripts)
        }
    }

    fn acquire(state: &mut State, client: usize) {
        state.is_warm = true;
        let mut request = Request::new(name(), owner(client), state.mode, TTL);
        request.wait = Some(Wait::new(0, None, Duration::from_secs(9)));
        state.apply(client, Event::Acquire);
        state.apply(client, Event::Send);
        let attempt = state.call(true, |it, turn| it.acquire(&request, None, turn));
        if let Attempt::Granted(grant) = attempt {
            state.grant(client, grant.token);
        }
    }

    fn renew(&self, state: &mut State, client: usize) {
        if self.has(Omitted::Reclaim) {
            state.reclaim(client, false);
        }
        let (mode, token) = (state.mode, state.clients[client].lifecycle.token());
        let renewal = Renewal::new(name(), owner(client), mode, token, TTL);
        let outcome =
            Outcome::Answered(state.call(false, |it, turn| it.renew(&renewal, None, turn)));
        let sent = state.now();
        state.apply(
            client,
            Event::Renewed {
                mode,
                sent,
                outcome,
                dice: 0,
            },
        );
        state.clients[client].is_checked = true;
        if !state.clients[client].lifecycle.is_held() {
            state.broken = Some(KEPT);
        }
    }

    fn release(&self, state: &mut State, client: usize) {
        let was_held = state.clients[client].lifecycle.is_held();
        state.apply(client, Event::Release);
        if self.has(Omitted::ReclaimAtRelease) {
            state.reclaim(client, true);
        }
        let serves = state.grace.is_none() || !self.has(Omitted::QuietRelease);
        let released = state.call(serves, |it, turn| it.release(&owner(client), None, turn));
        state.apply(client, Event::Released);
        if was_held && released == Released::NotOurs {
            state.broken = Some(KEPT);
        }
    }
}

impl Model for Crashes {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let lifecycle = Lifecycle::new(Terms {
            mode: self.mode,
            ttl: TTL,
            renew: Renew::UntilReleased,
            min_hold: None,
            drift: Drift::DEFAULT,
        });
        let client = Client {
            lifecycle,
            is_checked: true,
            knows_epoch: true,
        };
        vec![State {
            time: 0,
            data: Data::default(),
            snapshot: None,
            crashes: 0,
            is_warm: true,
            had_grace: true,
            grace: None,
            mode: self.mode,
            clients: vec![client; self.clients],
            last_token: 0,
            broken: None,
        }]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        for (at, client) in state.clients.iter().enumerate() {
            let may_acquire = self.may_acquire(state, client);
            let is_active = matches!(
                client.lifecycle.phase(),
                Phase::New | Phase::Acquiring(_) | Phase::Held
            );
            steps.extend((is_active && !client.knows_epoch).then_some(Step::ReadEpoch(at)));
            match client.lifecycle.phase() {
                // The clients are alike, so they begin in order.
                Phase::New => {
                    steps.extend(may_acquire.then_some(Step::Acquire(at)));
                    break;
                }
                Phase::Acquiring(_) => {
                    steps.extend(may_acquire.then_some(Step::Acquire(at)));
                    steps.extend(client.knows_epoch.then_some(Step::Release(at)));
                }
                Phase::Held if client.knows_epoch => {
                    steps.extend([Step::Renew(at), Step::Release(at)])
                }
                _ => {}
            }
        }
        if !(state.data.0.members.iter()).all(|it| state.is_relied_on(&it.owner)) {
            steps.push(Step::Expire);
        }
        if state.grace.is_some() && state.holders().all(|at| state.clients[at].is_checked) {
            steps.push(Step::EndGrace);
        }
        if state.crashes < self.crashes {
            steps.extend([Step::Save, Step::Crash]);
        }
    }

    fn next_state(&self, before: &State, step: Step) -> Option<State> {
        let mut state = before.clone();
        match step {
            Step::ReadEpoch(client) => self.read_epoch(&mut state, client),
            Step::Acquire(client) => Self::acquire(&mut state, client),
            Step::Renew(client) => self.renew(&mut state, client),
            Step::Release(client) => self.release(&mut state, client),
            Step::Expire => (state.data.0.members).retain(|it| before.is_relied_on(&it.owner)),
            Step::Save => state.snapshot = Some(state.data.clone()),
            Step::Crash => {
                state.data = state.snapshot.clone().unwrap_or_default();
                state.crashes += 1;
                state.time += 1;
                state.is_warm = false;
                state.had_grace = false;
                state.grace = None;
                for client in &mut state.clients {
                    client.is_checked = false;
                    client.knows_epoch = false;
                }
            }
            Step::EndGrace => state.grace = None,
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(EXCLUSIVE, |_, it: &State| {
                it.holders().count() <= it.mode.limit().max(1) as usize
            }),
            Property::always(KEPT, |_, it: &State| it.broken != Some(KEPT)),
            Property::always(RISING, |_, it: &State| it.broken != Some(RISING)),
        ]
    }
}
