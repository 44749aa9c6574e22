//! Exclusion where clients carry out the store's part themselves.
//!
//! The store has one value and replaces it on condition. Clients read it and write it back as
//! the shipped `leasehold_core::round` directs. Their clocks show what they like and run at rates
//! of their own. Any time can pass between reading, deciding and writing. Writes and their answers
//! get lost, or arrive when nobody waits for them any more; a client stops at any point, for a
//! while or for good; a free name is removed and made anew.
//!
//! Real time passes in ticks. The clients allow for as much as their clocks run apart, which is a
//! lot here, so that it shows within few ticks.

use leasehold_core::validity::Drift;
use stateright::{Model, Property};

pub use self::{
    change::{Change, Omission},
    failover::Primary,
    state::{Asked, Call, Cell, Client, Stage, State},
};

mod change;
mod client;
mod failover;
mod rounds;
mod state;
mod store;

/// How many clients there are.
pub const CLIENTS: usize = 2;

/// One tick of real time, in milliseconds, unless the TTL is long.
const TICK: u64 = 1_000;

/// At no time do two believe that they hold.
pub const EXCLUSION: &str = "validity never overlaps";

/// Nobody is kept out by a lease that it has watched run out, or that clocks have called over
/// twice.
pub const PROGRESS: &str = "a lock that nobody renews comes free";

/// The store never tells the holder of a valid lease that it has lost it.
pub const KEPT: &str = "a punctual holder keeps its lock";

/// What is broken on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// Nothing.
    None,
    /// Who seems to have a full TTL left is promised it without a write.
    PromisesUnwritten,
    /// What a release hands over counts from the waiter's last attempt, written or not.
    CountsFromLastAttempt,
    /// The store ignores conditions.
    IgnoresConditions,
    /// What clocks say is believed at once.
    BelievesClocks,
    /// A client forgets what it has seen.
    ForgetsExpiries,
    /// A renewal is answered from a hint, without a write.
    TrustsHints,
    /// An acquire ignores the grace period.
    GrantsInGrace,
    /// No lease is written again.
    NeverReclaims,
    /// The grace period ends before a holder has renewed.
    EndsGraceEarly,
}

/// How a waiter gets its full TTL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandOff {
    /// The TTL is so short that every hand-off has it.
    Short,
    /// It renews, and begins with the value that its notification carried.
    Hinted,
}

/// A model: the clocks, and what the demon may do.
#[derive(Clone, Debug)]
pub struct Register {
    /// What the clients allow for.
    pub drift: Drift,
    /// How fast each client's clock runs, in thousandths.
    pub rates: [u64; CLIENTS],
    /// When the model ends, in ticks.
    pub horizon: u8,
    /// How many attempts, renewals and releases each client may begin.
    pub calls: [u8; CLIENTS],
    /// How many locks each may ask for, one after the other.
    pub locks: [u8; CLIENTS],
    /// Nobody waits, and each attempt is a process of its own that knows nothing.
    pub tries: bool,
    /// Each attempt asks for a minimum hold of three TTLs, as a scheduled job does.
    pub min_hold: bool,
    /// How many times all clocks that can be set are set forward at once.
    pub steps: u8,
    /// How a waiter gets its full TTL.
    pub hand_off: HandOff,
    /// A free name is acquired in one round trip.
    pub claims: bool,
    /// Which clients use the edits of SQL. The others are those of the previous release.
    pub edits: [bool; CLIENTS],
    /// A waiter takes a grant that it has only read.
    pub reads_grants: bool,
    /// A renewal or release that follows an unanswered write is a repeat.
    pub repeats: bool,
    /// A standby that lags takes over.
    pub fails_over: bool,
    /// What is broken.
    pub mutant: Mutant,
}

impl Register {
    /// The design: the first client's clock is slow, the second's is fast.
    pub const DESIGN: Self = Self {
        drift: Drift::new(300),
        rates: [850, 1_200],
        horizon: 3,
        calls: [2, 2],
        locks: [1, 1],
        tries: false,
        min_hold: false,
        steps: 0,
        hand_off: HandOff::Short,
        claims: false,
        edits: [false; CLIENTS],
        reads_grants: false,
        repeats: false,
        fails_over: false,
        mutant: Mutant::None,
    };
}

/// One step of anybody.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Time passes.
    Tick,
    /// All clocks that can be set are set forward by an hour.
    Set,
    /// The standby falls behind, or takes over, or its grace period ends.
    Failover,
    /// A client reads the value and decides what becomes of it.
    Call(usize, Intent, InjectedFault),
    /// A client reads the value, and is stopped before it has looked at its clock.
    Look(usize, Intent),
    /// It goes on.
    Decide(usize, InjectedFault),
    /// Its write arrives, and the answer is heard.
    Write(usize),
    /// A write arrives that nobody waits for any more.
    WriteLate(usize),
    /// A client hears that a release made it the holder.
    Hear(usize),
}

/// What a client wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    /// The lock.
    Acquire,
    /// More time for it.
    Renew,
    /// To give it up.
    Release,
}

/// What becomes of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedFault {
    /// It arrives sooner or later, and its answer is heard.
    Heard,
    /// It arrives sooner or later, or never, and no answer is heard.
    Unheard,
}

impl Model for Register {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        // Without loss of generality the first client begins, and at the start.
        let has_begun = state.clients[0] != Client::default();
        if has_begun && state.now < self.horizon {
            steps.push(Step::Tick);
        }
        steps.extend(self.failover_step(state));
        if has_begun && state.steps < self.steps {
            steps.push(Step::Set);
        }
        for (at, client) in state
            .clients
            .iter()
            .enumerate()
            .take(1 + usize::from(has_begun))
        {
            match &client.call {
                // Whoever goes on at once might as well not have been stopped.
                Some(Call::Read(_, _, since)) if *since == state.now => {}
                Some(Call::Read(..) | Call::Claim(_)) => {
                    steps.extend(FATES.map(|fault| Step::Decide(at, fault)));
                }
                Some(Call::Sent(..)) => steps.push(Step::Write(at)),
                None if client.calls == self.calls[at] => {}
                None => {
                    for &intent in client.stage.intents() {
                        steps.extend(FATES.map(|fault| Step::Call(at, intent, fault)));
                        steps.push(Step::Look(at, intent));
                    }
                }
            }
            if client.late.is_some() {
                steps.push(Step::WriteLate(at));
            }
            if client.notification.is_some() {
                steps.push(Step::Hear(at));
            }
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        match step {
            Step::Tick => {
                next.now += 1;
                self.observe(&mut next);
            }
            Step::Set => next.steps += 1,
            Step::Failover => next.advance_failover()?,
            Step::Call(at, intent, fault) => {
                self.look(&mut next, at, intent)?;
                self.decide(&mut next, at, fault)?;
            }
            Step::Look(at, intent) => self.look(&mut next, at, intent)?,
            Step::Decide(at, fault) => self.decide(&mut next, at, fault)?,
            Step::Write(at) => self.write(&mut next, at)?,
            Step::WriteLate(at) => {
                let change = next.clients[at].late.take()?;
                self.replace(&mut next, &mut Change::clone(&change))?;
            }
            Step::Hear(at) => self.hear(&mut next, at)?,
        }
        self.settle(&mut next);
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(EXCLUSION, |_: &Self, state: &State| state.holders() <= 1),
            Property::always(PROGRESS, |_: &Self, state: &State| !state.starved),
            Property::always(KEPT, |model: &Self, state: &State| {
                !(model.fails_over && state.stopped)
            }),
            Property::sometimes("a claim is unanswered", |model: &Self, state: &State| {
                !model.claims
                    || state.clients[0].name.claim_deadline.is_some()
                        && state.clients[0].late.is_some()
            }),
            Property::sometimes("a repeat writes", |model: &Self, state: &State| {
                let call = &state.clients[0].call;
                !model.repeats || matches!(call, Some(Call::Sent(it, _)) if it.round.is_repeat())
            }),
            Property::sometimes("a prefix is swapped", |model: &Self, state: &State| {
                let call = &state.clients[0].call;
                !model.edits[0]
                    || matches!(call, Some(Call::Sent(_, it)) if matches!(**it, Change::Swap(..)))
            }),
            Property::sometimes("the second holds", |_: &Self, state: &State| {
                matches!(state.clients[1].stage, Stage::Holding(..))
            }),
        ]
    }
}

const FATES: [InjectedFault; 2] = [InjectedFault::Heard, InjectedFault::Unheard];
