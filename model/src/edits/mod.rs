//! A queue on a SQL store, whose clients edit the row beside clients that only compare and swap.
//!
//! Each client acquires once, by the shipped `leasehold_core::round`. No time passes, so nothing
//! expires and no timer hides a lost wake-up. [`crate::register`] has clocks and failovers, but only
//! two clients.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

use leasehold_core::{
    FencingToken, Mode,
    register::{Known, Value},
    round::{NameState, Round},
};
use stateright::{Model, Property};

use crate::register::{Change, Omission};

mod client;
mod store;

/// An exclusive holder is alone, and has a greater token than all before it.
pub const EXCLUSION: &str = "holders follow each other with rising tokens";
/// A value has one line for each owner.
pub const ONE_LINE: &str = "no owner has two lines";
/// Once nothing is left to do, nobody waits.
pub const SERVED: &str = "every waiter is served";
/// Nor is anybody left in the value.
pub const CLEAN: &str = "no line outlives its withdrawal";

/// How a client writes, and learns of its grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It edits, and is notified.
    Notified,
    /// It edits, and polls.
    Polling,
    /// It only compares and swaps, as the previous release does.
    Swapping,
}

/// What may happen besides joins and releases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Extra {
    /// A waiter asks again.
    Heartbeat,
    /// A holder renews.
    Renewal,
    /// A waiter gives up.
    Withdrawal,
    /// An operator ends a lease.
    Force,
    /// A request gets no reply, and arrives later.
    Unanswered,
    /// A request arrives a second time.
    Duplicate,
}

/// A model.
#[derive(Clone, Debug)]
pub struct Edits {
    /// The clients.
    pub clients: &'static [(Kind, Mode)],
    /// Each happens at most once.
    pub extras: &'static [Extra],
    /// What is broken.
    pub omits: Option<Omission>,
}

/// Everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    /// The version and the value.
    row: Option<(u64, Arc<Value>)>,
    /// The greatest token that was written.
    floor: u64,
    clients: Vec<Client>,
    /// A request that nobody waits for, and its sender.
    late: Option<(usize, Arc<Change>)>,
    /// The extras that have yet to happen.
    extras: Vec<Extra>,
    /// The greatest token that a client has held.
    last_held: u64,
    has_collided: bool,
    has_duplicated: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Client {
    name: Arc<NameState<u64>>,
    stage: Stage,
    call: Option<Call>,
    calls: u8,
    /// How many seconds it has waited for the deadlines of its appends.
    waited: u8,
    /// It has to repeat its last call, or was told to ask again.
    is_due: bool,
    grant: Option<FencingToken>,
    hint: Option<Arc<Known<u64>>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Stage {
    #[default]
    New,
    /// With its ticket, once it has one.
    Waiting(Option<u64>),
    Holding(FencingToken),
    /// It was force-released, and does not know.
    Ousted(FencingToken),
    Leaving,
    Done,
}

/// A round, and its next request. Without a change, that is a read.
#[derive(Clone, Debug)]
struct Call(Arc<Round<u64>>, Option<Arc<Change>>);

// The stage implies the command, and a round's retry counters only choose between pauses and edits.
impl PartialEq for Call {
    fn eq(&self, other: &Self) -> bool {
        self.1 == other.1 && self.0.source() == other.0.source()
    }
}

impl Eq for Call {}

impl Hash for Call {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.1.hash(state);
    }
}

/// One step of anybody.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// A client begins the call that is due, or an extra one. Its first request has that fault.
    Call(usize, Option<Extra>, Option<Extra>),
    /// Its next request has that fault.
    Request(usize, Option<Extra>),
    /// It hears of its grant.
    Hear(usize),
    /// It is force-released.
    Force(usize),
    /// The late request arrives.
    Late,
}

impl State {
    /// Uses up `extra`.
    fn spend(&mut self, extra: Option<Extra>) -> Option<()> {
        if let Some(extra) = extra {
            let at = self.extras.iter().position(|it| *it == extra)?;
            self.extras.remove(at);
        }
        Some(())
    }

    /// Whether nothing has to happen any more. A duplicate can leave a line behind, which expires.
    fn is_over(&self) -> bool {
        let rests = |it: &Client| {
            let has_news = it.is_due || it.grant.is_some() || it.call.is_some();
            matches!(it.stage, Stage::Waiting(_) | Stage::Done) && !has_news
        };
        self.late.is_none() && !self.has_duplicated && self.clients.iter().all(rests)
    }

    fn has_one_line_each(&self) -> bool {
        let lines = |it: &Value| it.entry.members.len() + it.entry.queue.len();
        (self.row.as_ref()).is_none_or(|(_, it)| lines(it) == it.stamps.len())
    }
}

impl Model for Edits {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            clients: vec![Client::default(); self.clients.len()],
            extras: self.extras.to_vec(),
            ..State::default()
        }]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        let left = |all: &[Extra]| {
            let left = all.iter().filter(|it| state.extras.contains(it));
            Vec::from_iter(left.copied().map(Some).chain([None]))
        };
        let faults = left(&[Extra::Unanswered, Extra::Duplicate]);
        let calls = left(&[Extra::Heartbeat, Extra::Renewal, Extra::Withdrawal]);
        for (at, client) in state.clients.iter().enumerate() {
            // Of two clients that are alike, the first begins first.
            let twin = (0..at).rfind(|it| self.clients[*it] == self.clients[at]);
            if twin.is_some_and(|it| state.clients[it].stage == Stage::New) {
                continue;
            }
            for &fault in &faults {
                match client.call {
                    Some(_) => steps.push(Step::Request(at, fault)),
                    None => steps.extend(calls.iter().map(|it| Step::Call(at, *it, fault))),
                }
            }
            if client.call.is_none() && client.grant.is_some() {
                steps.push(Step::Hear(at));
            }
            if state.extras.contains(&Extra::Force) {
                steps.push(Step::Force(at));
            }
        }
        steps.extend(state.late.is_some().then_some(Step::Late));
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        match step {
            Step::Call(at, extra, fault) => {
                next.spend(extra)?;
                self.call(&mut next, at, extra)?;
                self.request(&mut next, at, fault)?;
            }
            Step::Request(at, fault) => self.request(&mut next, at, fault)?,
            Step::Hear(at) => {
                let token = next.clients[at].grant?;
                self.hold(&mut next, at, token);
            }
            Step::Force(at) => self.force(&mut next, at)?,
            Step::Late => {
                let (_, change) = next.late.take()?;
                self.execute(&mut next, &mut Arc::unwrap_or_clone(change));
            }
        }
        next.clients
            .iter_mut()
            .for_each(Client::forget_the_needless);
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(EXCLUSION, |_, it: &State| !it.has_collided),
            Property::always(ONE_LINE, |_, it: &State| it.has_one_line_each()),
            Property::always(SERVED, |_, state: &State| {
                !state.is_over() || state.clients.iter().all(|it| it.stage == Stage::Done)
            }),
            Property::always(CLEAN, |_, state: &State| {
                let is_done = state.clients.iter().all(|it| it.stage == Stage::Done);
                let is_free = (state.row.as_ref()).is_none_or(|it| it.1.entry.is_empty());
                !state.is_over() || !is_done || is_free
            }),
            Property::sometimes("a waiter is appended", |_, state: &State| {
                state.sends(|it| matches!(it, Change::Append(..)))
            }),
            Property::sometimes("a prefix is swapped", |_, state: &State| {
                state.sends(|it| matches!(it, Change::Swap(..)))
            }),
        ]
    }
}

impl State {
    fn sends(&self, is_it: fn(&Change) -> bool) -> bool {
        let mut changes = (self.clients.iter()).filter_map(|it| it.call.as_ref()?.1.as_deref());
        changes.any(is_it)
    }
}

/// A number that only these inputs have. Unlike a counter, it does not depend on the way here.
fn unique(inputs: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    inputs.hash(&mut hasher);
    hasher.finish()
}
