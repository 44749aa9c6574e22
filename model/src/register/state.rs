use std::sync::Arc;

use leasehold_core::{
    FencingToken, Instant,
    acquisition::Acquisition,
    lease::Lease,
    register::{Known, Value},
    round::{NameState, Round},
};

use super::{CLIENTS, Change, Intent, Primary, TICK};

/// What the store has.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Cell {
    /// Which value it is.
    pub version: u64,
    /// The value; the default for an empty one.
    pub value: Arc<Value>,
    /// When it was written, by the store's clock, in microseconds.
    pub written: u64,
}

/// What a client is about to do.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Call {
    /// It has read this for a command at this tick, and has not decided.
    Read(Arc<Asked>, Arc<Known<u64>>, u8),
    /// It is about to claim the name.
    Claim(Arc<Asked>),
    /// It has sent this.
    Sent(Arc<Asked>, Arc<Change>),
}

/// A round, and since when its answer counts.
#[derive(Clone, Debug)]
pub struct Asked {
    /// The machine under test.
    pub round: Round<u64>,
    /// The client's clock when it began.
    pub sent: Instant,
}

// The client's stage implies the command. Retry counters stay out of the state: here a pause takes
// no time, so every way to retry continues with the current value.
impl PartialEq for Asked {
    fn eq(&self, other: &Self) -> bool {
        self.sent == other.sent && self.round.is_repeat() == other.round.is_repeat()
    }
}

impl Eq for Asked {}

impl std::hash::Hash for Asked {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.sent.hash(state);
    }
}

/// Where a client stands.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum Stage {
    /// It wants nothing.
    #[default]
    Idle,
    /// It asks for the lock.
    Asking(Arc<Acquisition>),
    /// It may have the lock, and has to make sure.
    Confirming(Arc<Acquisition>, FencingToken),
    /// It has had the lock, and has not released it.
    Holding(Lease, FencingToken),
    /// It is done.
    Over,
}

impl Stage {
    /// What a client can want here.
    pub(super) const fn intents(&self) -> &'static [Intent] {
        match self {
            Self::Idle | Self::Asking(_) => &[Intent::Acquire],
            Self::Confirming(..) => &[Intent::Renew],
            Self::Holding(..) => &[Intent::Renew, Intent::Release],
            Self::Over => &[],
        }
    }
}

/// One client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Client {
    /// What its rounds share.
    pub name: NameState<u64>,
    /// Where it stands.
    pub stage: Stage,
    /// What it is about to do.
    pub call: Option<Call>,
    /// A write that it has given up, and that may still arrive.
    pub late: Option<Arc<Change>>,
    /// What it was told and has not heard yet: a fencing token, and which attempt earned it.
    pub notification: Option<(FencingToken, u32)>,
    /// The value that came with that.
    pub hint: Option<Arc<Known<u64>>>,
    /// The token of a lease that only the former server has confirmed.
    pub unconfirmed: Option<FencingToken>,
    /// How many calls it has begun.
    pub calls: u8,
    /// How many of them were attempts for this lock.
    pub attempts: u32,
    /// How many locks it has asked for.
    pub locks: u8,
    /// Which write set the end of the lease that it saw last, and the tick at which it saw that
    /// first.
    pub first_look: Option<(u64, u8)>,
}

/// Everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    /// Ticks of real time.
    pub now: u8,
    /// The value; `None` where there is none.
    pub cell: Option<Cell>,
    /// How many times it was made anew.
    pub lives: u64,
    /// The clients.
    pub clients: [Client; CLIENTS],
    /// How many times all clocks were set.
    pub steps: u8,
    /// Somebody was kept out by a lease that was over.
    pub starved: bool,
    /// A valid lease was refused its renewal after a failover.
    pub stopped: bool,
    /// Which server answers.
    pub primary: Primary,
    /// The greatest token that was written, in a model with a failover.
    pub last_token: u64,
}

impl State {
    /// What every clock shows that can be set, in microseconds.
    pub(super) fn wall(&self) -> u64 {
        const HOUR: u64 = 3_600_000_000;
        HOUR + u64::from(self.now) * TICK * 1_000 + u64::from(self.steps) * HOUR
    }

    /// How many believe that they hold.
    pub(super) fn holders(&self) -> usize {
        let believes = |client: &&Client| match &client.stage {
            Stage::Holding(lease, _) => lease.wake_at().is_some(),
            _ => false,
        };
        self.clients.iter().filter(believes).count()
    }
}
