//! A mutex in a store that crashes and returns with older data. Holders restore their leases in a
//! grace period.
//!
//! Each client acquires once. The clients are the core's [`Lifecycle`], and the store is its
//! [`Entry`]. The grace period lasts until every holder has reconnected, which is the assumption that
//! the manual states.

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

/// Two guards are never valid at once.
pub const EXCLUSIVE: &str = "one holder";
/// No holder loses its lock, and no release finds it lost.
pub const KEPT: &str = "a punctual holder keeps its lock";
/// Each grant has a greater token than the last.
pub const RISING: &str = "tokens rise";

/// No lease ends by itself while the model runs.
const TTL: Ttl = Ttl::DEFAULT;

/// A rule that the clients leave out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Omitted {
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
    snapshot: Data,
    crashes: u8,
    /// When the grace period began, while it lasts.
    grace: Option<u64>,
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
}

/// One step of the store, or of the client with this number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Step {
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
        if token.get() <= self.last_token {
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

    fn holders(&self) -> impl Iterator<Item = usize> {
        (0..self.clients.len()).filter(|it| self.clients[*it].lifecycle.is_held())
    }
}

impl Crashes {
    fn has(&self, rule: Omitted) -> bool {
        self.omitted != Some(rule)
    }

    fn acquire(state: &mut State, client: usize) {
        let mut request = Request::new(name(), owner(client), Mode::Exclusive, TTL);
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
        let (mode, token) = (Mode::Exclusive, state.clients[client].lifecycle.token());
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
            mode: Mode::Exclusive,
            ttl: TTL,
            renew: Renew::UntilReleased,
            min_hold: None,
            drift: Drift::DEFAULT,
        });
        let client = Client {
            lifecycle,
            is_checked: true,
        };
        vec![State {
            time: 0,
            data: Data::default(),
            snapshot: Data::default(),
            crashes: 0,
            grace: None,
            clients: vec![client; self.clients],
            last_token: 0,
            broken: None,
        }]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        let may_acquire = state.grace.is_none() || !self.has(Omitted::Pause);
        for (at, client) in state.clients.iter().enumerate() {
            match client.lifecycle.phase() {
                // The clients are alike, so they begin in order.
                Phase::New => {
                    steps.extend(may_acquire.then_some(Step::Acquire(at)));
                    break;
                }
                Phase::Acquiring(_) => {
                    steps.extend(may_acquire.then_some(Step::Acquire(at)));
                    steps.push(Step::Release(at));
                }
                Phase::Held => steps.extend([Step::Renew(at), Step::Release(at)]),
                _ => {}
            }
        }
        let is_relied_on = |it: &Owner| state.holders().any(|at| owner(at) == *it);
        if state
            .data
            .0
            .members
            .iter()
            .any(|it| !is_relied_on(&it.owner))
        {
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
            Step::Acquire(client) => Self::acquire(&mut state, client),
            Step::Renew(client) => self.renew(&mut state, client),
            Step::Release(client) => self.release(&mut state, client),
            Step::Expire => state.data.0.members.clear(),
            Step::Save => state.snapshot = state.data.clone(),
            Step::Crash => {
                (state.data, state.crashes) = (state.snapshot.clone(), state.crashes + 1);
                state.time += 1;
                state.grace = Some(state.time);
                state
                    .clients
                    .iter_mut()
                    .for_each(|it| it.is_checked = false);
            }
            Step::EndGrace => state.grace = None,
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(EXCLUSIVE, |_, it: &State| it.holders().count() <= 1),
            Property::always(KEPT, |_, it: &State| it.broken != Some(KEPT)),
            Property::always(RISING, |_, it: &State| it.broken != Some(RISING)),
        ]
    }
}
