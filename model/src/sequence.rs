//! Fencing tokens from PostgreSQL's sequence, with set-based statements and lost commits.
//!
//! A statement draws one number for all its rows, so anything can happen between the draw and its
//! work on the one row that is modelled. Leases are left out: any client may grant at any time.
//! Once, the server fails over to an earlier state, behind a pooler that hides it from writes.

use leasehold_core::Counter;
use stateright::{Model, Property};

/// Each grant has a greater fencing token than all before it, including lost ones.
pub const RISING: &str = "fencing tokens rise";

/// The sequence's increment: one more than the tokens that a write uses.
const INCREMENT: u64 = 2;

/// The rule or assumption that is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// None.
    None,
    /// An empty row's floor is the number that its insert drew.
    FloorFromInsert,
    /// Only empty rows have a floor.
    NoSessionFloor,
    /// A hand-off uses the cached row, without a read.
    CachedGrant,
    /// The new server's sequence does not jump past the old one, as [`epoch`](crate::epoch) has it.
    NoJump,
    /// A grant reads before the failover and writes after it.
    PausedGrant,
}

/// Two clients and one row.
#[derive(Clone, Debug)]
pub struct Sequence {
    /// How many grants and renewals they begin in total.
    pub calls: u8,
    /// What is broken.
    pub mutant: Mutant,
}

/// The servers and the clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    primary: Server,
    standby: Option<Server>,
    /// Where the sequence jumps to after the failover.
    base: Option<u64>,
    /// Each with its session's floor, which is zero until it notices the failover.
    clients: [(Stage, u64); 2],
    calls: u8,
    last_grant: u64,
    regressed: bool,
}

/// One step of a client or of the servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// A client begins a grant.
    Grant(usize),
    /// It begins to rewrite its cached row.
    Renew(usize),
    /// It continues, or deletes the row that it has written.
    Continue(usize),
    /// Replication stops.
    Lag,
    /// The standby takes over.
    FailOver,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Server {
    sequence: u64,
    row: Option<Row>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Row {
    version: u64,
    /// Zero in an empty row.
    token: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Stage {
    #[default]
    Idle,
    /// The insert has drawn this number.
    Inserting(u64),
    Inserted,
    /// The select has its snapshot, and has yet to draw.
    Selecting(Row),
    /// The client has the row and a floor.
    Read(Row, u64),
    /// The update has drawn its number: the old row and the new one.
    Updating(Row, Row),
    Cached(Row),
}

impl Server {
    const fn draw(&mut self) -> u64 {
        self.sequence += INCREMENT;
        self.sequence
    }

    fn has(&self, seen: Row) -> bool {
        self.row.is_some_and(|it| it.version == seen.version)
    }
}

impl Sequence {
    fn advance(&self, state: &mut State, at: usize, step: Step) -> Option<Stage> {
        let (server, (stage, floor)) = (&mut state.primary, &mut state.clients[at]);
        Some(match (step, *stage) {
            (Step::Grant(_), Stage::Cached(row)) if self.mutant == Mutant::CachedGrant => {
                Stage::Read(row, 0)
            }
            (Step::Grant(_), Stage::Idle | Stage::Cached(_)) => {
                if let (Some(base), 0) = (state.base, *floor) {
                    server.sequence = server.sequence.max(base);
                    *floor = server.draw();
                }
                match server.row {
                    Some(_) => Stage::Inserted,
                    None => Stage::Inserting(server.draw()),
                }
            }
            (Step::Renew(_), Stage::Cached(row)) => {
                let version = server.draw();
                Stage::Updating(row, Row { version, ..row })
            }
            (Step::Grant(_) | Step::Renew(_), _) | (_, Stage::Idle) => return None,
            (_, Stage::Inserting(version)) => {
                server.row.get_or_insert(Row { version, token: 0 });
                Stage::Inserted
            }
            (_, Stage::Inserted) => server.row.map_or(Stage::Idle, Stage::Selecting),
            (_, Stage::Selecting(row)) => match (row.token, self.mutant) {
                (0, Mutant::FloorFromInsert) => Stage::Read(row, row.version.max(*floor)),
                (0, _) => Stage::Read(row, server.draw()),
                (_, Mutant::NoSessionFloor) => Stage::Read(row, 0),
                _ => Stage::Read(row, *floor),
            },
            (_, Stage::Read(row, floor)) => {
                let token = Counter::new(row.token.max(floor)).mint(0).get();
                let version = server.draw();
                Stage::Updating(row, Row { version, token })
            }
            (_, Stage::Updating(old, _) | Stage::Cached(old)) if !server.has(old) => Stage::Idle,
            (_, Stage::Updating(old, new)) => {
                server.row = Some(new);
                if new.token != old.token {
                    state.regressed |= new.token <= state.last_grant;
                    state.last_grant = new.token;
                }
                Stage::Cached(new)
            }
            (_, Stage::Cached(_)) => {
                server.row = None;
                Stage::Idle
            }
        })
    }
}

impl Model for Sequence {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        for at in 0..state.clients.len() {
            steps.push(Step::Continue(at));
            if state.calls < self.calls {
                steps.extend([Step::Grant(at), Step::Renew(at)]);
            }
        }
        if state.base.is_none() {
            steps.push(state.standby.map_or(Step::Lag, |_| Step::FailOver));
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        match step {
            Step::Grant(at) | Step::Renew(at) | Step::Continue(at) => {
                next.calls += u8::from(step != Step::Continue(at));
                next.clients[at].0 = self.advance(&mut next, at, step)?;
            }
            Step::Lag => next.standby = Some(state.primary),
            Step::FailOver => {
                next.primary = next.standby.take()?;
                let is_behind = self.mutant == Mutant::NoJump;
                next.base = Some(if is_behind { 0 } else { state.primary.sequence });
                for (stage, _) in &mut next.clients {
                    match (*stage, self.mutant) {
                        (Stage::Cached(_), _) | (Stage::Read(..), Mutant::PausedGrant) => {}
                        _ => *stage = Stage::Idle,
                    }
                }
            }
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always(RISING, |_, it: &State| !it.regressed)]
    }
}
