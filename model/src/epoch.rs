//! Fencing tokens of the SQL stores through restarts, failovers and restores.
//!
//! Each call is one step here; [`sequence`](crate::sequence) and [`claim`](crate::claim) interleave
//! statements. Tokens are chosen by the core's [`Entry`], and epochs by its [`tokens`]. Leases are
//! left out: the holders of the one name can vanish at any time. One client lives throughout, and
//! any call can come from a new process, which remembers nothing.

use leasehold_core::{
    Attempt, ClientId, Counter, FencingToken, Instant, Label, Mode, Name, Owner, Request, Ttl,
    entry::{Entry, Member, Turn},
    register::Everyone,
    store::tokens::{self, Margins},
};
use stateright::{Model, Property};

/// Each grant has a greater token than all before it, including lost ones. Readers may share one.
pub const RISING: &str = "fencing tokens rise";

/// The sequence's increment.
const INCREMENT: u64 = 2;
/// The time between calls. The sequence advances at less than half the speed of the clock.
const TICK: u64 = 16;
/// The size of a jump, 2^32 in the stores.
pub const GAP: u64 = 256;
/// At this scale, the stores' tolerance of a second rounds to zero.
const MARGINS: Margins = Margins {
    gap: GAP,
    tolerance: 0,
};
/// What [`Design::ClockOnly`] skips when the server has changed, 1000 draws in the store.
const SKIP: u64 = 64;

/// Where tokens come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Store {
    /// A sequence, which clients advance when they connect.
    Postgres,
    /// The server's clock.
    Mysql,
}

/// How clients react to a server that may have lost commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Design {
    /// As shipped: a new server continues from the later of its clock and the client's, and tokens
    /// jump only if they are ahead of both.
    Epoch,
    /// They rely on the server's clock.
    ClockOnly,
    /// Tokens jump on every new server.
    AlwaysJump,
    /// After every start, tokens continue from the server's clock plus the gap.
    JumpAtStart,
    /// As shipped, but without the client's clock and without jumps.
    NoMargin,
    /// As shipped, but the core does not know the base.
    BaseNotPassed,
    /// As shipped, but a start does not raise the base.
    StartIgnored,
    /// As shipped, but until the clock has overtaken the base, time does not raise tokens.
    NoSlew,
}

/// What can happen to the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// It loses its connections and no data.
    Restart,
    /// The copy becomes a new server.
    Failover,
    /// The copy replaces the tables, and connections stay open.
    Restore,
    /// The copy is started as the server that it was taken from.
    Rollback,
    /// The copy is a former primary that kept running, and clients return to it.
    Failback,
}

/// One store and what befalls it.
#[derive(Clone, Debug)]
pub struct Epoch {
    /// Which store.
    pub store: Store,
    /// How its clients work.
    pub design: Design,
    /// The faults that can happen.
    pub faults: &'static [Fault],
    /// How many happen in total.
    pub fault_limit: u8,
    /// How many calls are made in total.
    pub calls: u8,
    /// Whether there are shared locks and hand-offs.
    pub shares: bool,
    /// How far the clocks of two servers can differ.
    pub skew: u64,
    /// How far the clients' clock is ahead of the slowest server's.
    pub client_offset: u64,
    /// How many calls every copy includes.
    pub copied_calls: u8,
    /// Whether tokens have jumped just before the first call.
    pub has_jumped: bool,
}

/// The servers and the long-lived client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    data: Data,
    /// A lagging replica or a backup.
    copy: Option<Data>,
    /// Changes with a failover or a restore.
    identity: u8,
    /// Changes when connections are lost.
    start: u8,
    /// How far the server's clock is ahead.
    offset: u64,
    client: Client,
    calls: u8,
    faults: u8,
    /// The greatest token so far, and whether readers have it.
    greatest: (u64, bool),
    regressed: bool,
}

/// What is replicated and backed up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Data {
    sequence: u64,
    identity: u8,
    base: u64,
    /// When the base was set, by the server's clock.
    since: u64,
    /// When the server with this data started, by its clock.
    started: u64,
    last_token: u64,
    members: Vec<(Call, u64)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Client {
    /// Of the server that it is connected to.
    start: Option<u8>,
    identity: u8,
    floor: u64,
    base: u64,
}

/// What a client asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Call {
    /// An exclusive lock.
    Write,
    /// A shared lock.
    Read,
    /// An exclusive lock for a waiter, who does not hear of it.
    HandOff,
    /// That waiter's next attempt.
    Claim,
}

/// One step of a client or of the servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// A call of the long-lived client.
    Old(Call),
    /// A call of a new process.
    New(Call),
    /// All holders release the lock or expire.
    Free,
    /// Replication stops, or a backup is taken.
    Copy,
    /// A fault, after which the server's clock is this far ahead.
    Fault(Fault, u64),
}

impl State {
    fn clock(&self, offset: u64) -> u64 {
        4 * GAP + u64::from(self.calls) * TICK + offset
    }
}

impl Data {
    const fn epoch(&self) -> tokens::Epoch<u64> {
        let (base, since) = (self.base, self.since);
        tokens::Epoch { base, since }
    }

    const fn draw(&mut self) -> u64 {
        self.sequence += INCREMENT;
        self.sequence
    }
}

fn owner(call: Call, place: usize) -> Owner {
    let is_waiter = matches!(call, Call::HandOff | Call::Claim);
    let number = if is_waiter { 0 } else { place as u128 + 1 };
    Owner::new(number, &ClientId::new(0), "h", 1, &Label::default())
}

fn mode(call: Call) -> Mode {
    match call {
        Call::Read => Mode::Read,
        _ => Mode::Exclusive,
    }
}

/// Runs `call` in the core. Returns its token, if it is granted.
fn grant(data: &mut Data, call: Call, mut counter: Counter) -> Option<u64> {
    let mut entry = Entry::default();
    let now = Instant::from_nanos(0);
    for (place, &(call, token)) in data.members.iter().enumerate() {
        let token = FencingToken::new(token).ok()?;
        let member = Member::new(owner(call, place), mode(call), token, now, Instant::MAX);
        entry.members.push(member);
    }
    let (name, owner) = (Name::new("x").ok()?, owner(call, data.members.len()));
    let mut turn = Turn {
        now,
        wall_micros: 0,
        counter: &mut counter,
        crowd: &mut Everyone,
        notices: Vec::new(),
    };
    let request = Request::new(name, owner, mode(call), Ttl::DEFAULT);
    let Attempt::Granted(grant) = entry.acquire(&request, None, &mut turn) else {
        return None;
    };
    data.members.retain(|member| member.0 != Call::HandOff);
    data.members.push((call, grant.token.get()));
    data.last_token = counter.last();
    Some(grant.token.get())
}

impl Epoch {
    /// The token that corresponds to a time of the server's `clock`.
    fn token_time(&self, data: &Data, clock: u64) -> u64 {
        match self.design {
            Design::NoSlew | Design::ClockOnly => clock.max(data.base),
            _ => data.epoch().token_time(clock),
        }
    }

    /// The base of a new epoch, if `client` begins one.
    fn next_base(&self, state: &State, client: &Client) -> Option<u64> {
        let (data, clock) = (&state.data, state.clock(state.offset));
        let time = self.token_time(data, clock);
        let known = data.sequence.max(data.last_token).max(client.floor);
        let here = state.clock(self.client_offset);
        let due = match self.design {
            Design::NoSlew => self.token_time(data, here.clamp(clock, clock + GAP)),
            _ => MARGINS.due(data.epoch(), clock, here),
        };
        let is_same = data.identity == state.identity;
        match self.design {
            Design::JumpAtStart if !is_same || data.started > data.since => {
                Some(known.max(time).max(clock + GAP))
            }
            _ if is_same => None,
            Design::ClockOnly => None,
            Design::AlwaysJump => Some(known.max(time) + GAP),
            Design::NoMargin => Some(known.max(time)),
            _ => Some(MARGINS.next_base(known, due, 0)),
        }
    }

    /// Prepares `client` for a read, and returns the floor that it reads.
    fn catch_up(&self, state: &mut State, client: &mut Client) -> u64 {
        let (clock, base) = (state.clock(state.offset), self.next_base(state, client));
        let data = &mut state.data;
        if let Some(base) = base {
            (data.base, data.identity, data.since) = (base, state.identity, clock);
        }
        let time = |data: &Data| self.token_time(data, clock);
        let is_new = client.start != Some(state.start)
            || self.design != Design::ClockOnly && client.identity != state.identity;
        if self.store == Store::Mysql {
            client.floor = time(data);
        } else if is_new {
            let skips = client.start.is_some() || data.sequence > clock + TICK;
            data.sequence = data.sequence.max(time(data));
            if skips && self.design == Design::ClockOnly {
                data.sequence += SKIP;
            }
            client.floor = data.draw();
        }
        (client.start, client.identity) = (Some(state.start), state.identity);
        client.base = match self.design {
            Design::ClockOnly | Design::AlwaysJump | Design::StartIgnored => data.base,
            _ => self.token_time(data, data.started),
        };
        if self.store == Store::Postgres && data.members.is_empty() {
            return data.draw().max(client.floor);
        }
        client.floor
    }

    fn call(&self, state: &mut State, client: &mut Client, call: Call) -> Option<()> {
        let is_offered = state.data.members.iter().any(|it| it.0 == Call::HandOff);
        let is_taken = !state.data.members.is_empty();
        if is_offered != (call == Call::Claim) || call == Call::HandOff && is_taken {
            return None;
        }
        state.calls += 1;
        let floor = self.catch_up(state, client);
        let data = &mut state.data;
        let mut counter = Counter::new(data.last_token.max(floor));
        if self.design != Design::BaseNotPassed {
            counter = counter.with_base(client.base);
        }
        let token = grant(data, call, counter)?;
        if self.store == Store::Postgres {
            data.draw();
        }
        if call != Call::HandOff {
            let is_shared = call == Call::Read;
            let joins = is_shared && state.greatest == (token, true);
            state.regressed |= token <= state.greatest.0 && !joins;
            state.greatest = (token, is_shared);
        }
        Some(())
    }
}

fn suffer(state: &mut State, fault: Fault, offset: u64) -> Option<()> {
    state.faults += 1;
    state.start += u8::from(fault != Fault::Restore);
    if fault != Fault::Restart {
        state.data = state.copy.clone()?;
        (state.identity, state.offset) = (state.faults, offset);
    }
    if matches!(fault, Fault::Rollback | Fault::Failback) {
        state.identity = state.data.identity;
    }
    state.data.started = match fault {
        Fault::Restart | Fault::Rollback => state.clock(state.offset) + TICK - 1,
        Fault::Failover | Fault::Restore => 0,
        Fault::Failback => state.data.started,
    };
    Some(())
}

impl Model for Epoch {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let mut state = State {
            offset: self.skew,
            ..State::default()
        };
        if self.has_jumped {
            let clock = state.clock(self.skew);
            (state.data.base, state.data.since) = (clock + GAP, clock);
        }
        vec![state]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        if state.calls == self.calls {
            return;
        }
        let calls = [Call::Write, Call::Read, Call::HandOff, Call::Claim];
        for call in calls.into_iter().take(if self.shares { 4 } else { 1 }) {
            steps.extend([Step::Old(call), Step::New(call)]);
        }
        steps.push(Step::Free);
        if state.faults < self.fault_limit && state.calls >= self.copied_calls {
            steps.push(Step::Copy);
            for &fault in self.faults {
                steps.extend([Step::Fault(fault, 0), Step::Fault(fault, self.skew)]);
            }
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        match step {
            Step::Old(call) => {
                let mut client = state.client;
                self.call(&mut next, &mut client, call)?;
                next.client = client;
            }
            Step::New(call) => self.call(&mut next, &mut Client::default(), call)?,
            Step::Free => {
                next.data.members.clear();
                if self.store == Store::Postgres {
                    next.data.last_token = 0;
                }
            }
            Step::Copy => next.copy = Some(state.data.clone()),
            Step::Fault(fault, offset) => suffer(&mut next, fault, offset)?,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always(RISING, |_, it: &State| !it.regressed)]
    }
}
