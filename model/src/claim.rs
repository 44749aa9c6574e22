//! PostgreSQL's acquire in one round trip, beside the one in two.
//!
//! A claim is one transaction: it inserts an empty row, and then grants that row to its client with
//! a token that it draws. Its connection can be lost at any time, and it can arrive arbitrarily
//! late. The client then withdraws it. Once, the server fails over behind a pooler and loses
//! everything.

use stateright::{Model, Property};

/// Each grant has a greater fencing token than all before it, including lost ones.
pub const RISING: &str = "fencing tokens rise";
/// No client loses the row while it holds the lock, except to the failover.
pub const EXCLUSIVE: &str = "a holder keeps its row";
/// A claim that was withdrawn never holds the name afterwards.
pub const WITHDRAWN: &str = "a withdrawn claim holds nothing";

const INCREMENT: u8 = 2;
/// More than all draws together.
const GAP: u8 = 100;

/// The rule that is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// None.
    None,
    /// One `INSERT` does it all, so it draws before its conflict check.
    SingleStatement,
    /// The claim also takes a row that it has not inserted.
    AnyRow,
    /// The claim does not check its deadline.
    NoDeadline,
    /// The client withdraws before the deadline.
    NoWait,
    /// The withdrawal reads without an insert, so it does not wait for an uncommitted claim.
    PlainRead,
    /// The claim does not check that it runs on the server that its client knows.
    NoSalt,
}

/// Two clients and one name.
#[derive(Clone, Debug)]
pub struct Claim {
    /// How many attempts they begin in total.
    pub attempts: u8,
    /// What is broken.
    pub mutant: Mutant,
}

/// The server and the clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    sequence: u8,
    /// As committed.
    row: Option<Row>,
    has_failed_over: bool,
    has_jumped: bool,
    clients: [Client; 2],
    attempts: u8,
    last_grant: u8,
    regressed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Row {
    version: u8,
    /// The attempt that holds it, and its token.
    holder: Option<(u8, u8)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Client {
    stage: Stage,
    attempt: u8,
    /// Whether it has caught up with the new server.
    salt: bool,
    /// Its last claim, which can outlive the connection.
    claim: Option<Transaction>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Stage {
    #[default]
    Idle,
    Claiming,
    Unanswered,
    /// The withdrawal's insert is done.
    Withdrawing,
    /// The insert of the two-trip path is done.
    Opened,
    /// It has read an empty row of this version, and a floor.
    Read(u8, u8),
    Holding,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Transaction {
    attempt: u8,
    salt: bool,
    is_past_deadline: bool,
    progress: Progress,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Progress {
    Sent,
    /// The insert has drawn this number.
    Drawn(u8),
    /// It has an uncommitted row of this version.
    Inserted(u8),
    Updated(Row),
}

/// One step of a client, of its claim, or of the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// A client sends a claim.
    Claim(usize),
    /// It begins the two-trip path.
    Open(usize),
    /// It continues, or releases the lock.
    Continue(usize),
    /// The server executes the next part of its claim.
    Execute(usize),
    /// It loses the connection of its claim.
    Disconnect(usize),
    /// Its claim's deadline passes.
    Expire(usize),
    /// An empty standby takes over.
    FailOver,
}

impl Client {
    fn locks_row(&self) -> bool {
        let progress = self.claim.map(|it| it.progress);
        matches!(progress, Some(Progress::Inserted(_) | Progress::Updated(_)))
    }
}

impl State {
    const fn draw(&mut self) -> u8 {
        self.sequence += INCREMENT;
        self.sequence
    }

    /// `None` while it waits for an uncommitted row.
    fn insert(&mut self) -> Option<()> {
        if self.row.is_none() {
            let (version, holder) = (self.draw(), None);
            self.row = Some(Row { version, holder });
        }
        (!self.clients.iter().any(Client::locks_row)).then_some(())
    }

    fn holder(&self) -> Option<u8> {
        Some(self.row?.holder?.0)
    }

    fn hold(&mut self, token: u8) -> Stage {
        self.regressed |= token <= self.last_grant;
        self.last_grant = token;
        Stage::Holding
    }

    fn fail_over(&mut self) {
        (self.has_failed_over, self.sequence, self.row) = (true, 0, None);
        for client in &mut self.clients {
            client.claim = client.claim.filter(|it| it.progress == Progress::Sent);
            client.stage = match client.stage {
                Stage::Claiming if client.claim.is_some() => Stage::Claiming,
                Stage::Claiming | Stage::Unanswered | Stage::Withdrawing => Stage::Unanswered,
                _ => Stage::Idle,
            };
        }
    }
}

impl Claim {
    fn execute(&self, state: &mut State, at: usize) -> Option<()> {
        let mut claim = state.clients[at].claim?;
        claim.progress = match claim.progress {
            Progress::Sent => Progress::Drawn(state.draw()),
            Progress::Drawn(_) if state.clients[1 - at].locks_row() => return None,
            Progress::Drawn(version) if state.row.is_none() || self.mutant == Mutant::AnyRow => {
                Progress::Inserted(version)
            }
            Progress::Inserted(mut version) => {
                if self.mutant != Mutant::SingleStatement {
                    version = state.draw();
                }
                let is_timely = !claim.is_past_deadline || self.mutant == Mutant::NoDeadline;
                let is_known = claim.salt == state.has_failed_over || self.mutant == Mutant::NoSalt;
                let holder = (is_timely && is_known).then_some((claim.attempt, version + 1));
                Progress::Updated(Row { version, holder })
            }
            Progress::Drawn(_) | Progress::Updated(_) => {
                let mut token = None;
                if let Progress::Updated(row) = claim.progress {
                    state.row = Some(row);
                    token = row.holder.map(|it| it.1);
                }
                if state.clients[at].stage == Stage::Claiming {
                    state.clients[at].stage = token.map_or(Stage::Opened, |it| state.hold(it));
                }
                state.clients[at].claim = None;
                return Some(());
            }
        };
        state.clients[at].claim = Some(claim);
        Some(())
    }

    fn advance(&self, state: &mut State, at: usize) -> Option<Stage> {
        let client = state.clients[at];
        Some(match client.stage {
            Stage::Idle | Stage::Claiming => return None,
            Stage::Unanswered => {
                let is_due = client.claim.is_none_or(|it| it.is_past_deadline);
                (is_due || self.mutant == Mutant::NoWait).then_some(())?;
                if self.mutant != Mutant::PlainRead {
                    state.insert()?;
                }
                Stage::Withdrawing
            }
            Stage::Withdrawing | Stage::Holding => {
                if state.holder().is_none_or(|it| it == client.attempt) {
                    state.row = None;
                }
                Stage::Idle
            }
            Stage::Opened => {
                if state.has_failed_over && !state.has_jumped {
                    (state.has_jumped, state.sequence) = (true, state.sequence + GAP);
                }
                state.clients[at].salt = state.has_failed_over;
                let empty = state.row.filter(|it| it.holder.is_none());
                empty.map_or(Stage::Idle, |it| Stage::Read(it.version, state.draw()))
            }
            Stage::Read(seen, floor) if state.row.is_some_and(|it| it.version == seen) => {
                let (version, holder) = (state.draw(), Some((client.attempt, floor + 1)));
                state.row = Some(Row { version, holder });
                state.hold(floor + 1)
            }
            Stage::Read(..) => Stage::Idle,
        })
    }
}

impl Model for Claim {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        for (at, client) in state.clients.iter().enumerate() {
            steps.extend([Step::Continue(at), Step::Execute(at), Step::Expire(at)]);
            if client.stage == Stage::Claiming {
                steps.push(Step::Disconnect(at));
            }
            if client.stage == Stage::Idle && state.attempts < self.attempts {
                steps.push(Step::Open(at));
                steps.extend(client.claim.is_none().then_some(Step::Claim(at)));
            }
        }
        steps.extend((!state.has_failed_over).then_some(Step::FailOver));
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        if let Step::Claim(at) | Step::Open(at) = step {
            next.attempts += 1;
            next.clients[at].attempt = next.attempts;
        }
        match step {
            Step::Claim(at) => {
                next.clients[at].stage = Stage::Claiming;
                next.clients[at].claim = Some(Transaction {
                    attempt: next.attempts,
                    salt: state.clients[at].salt,
                    is_past_deadline: false,
                    progress: Progress::Sent,
                });
            }
            Step::Open(at) => next.clients[at].stage = next.insert().map(|()| Stage::Opened)?,
            Step::Continue(at) => next.clients[at].stage = self.advance(&mut next, at)?,
            Step::Execute(at) => self.execute(&mut next, at)?,
            Step::Disconnect(at) => next.clients[at].stage = Stage::Unanswered,
            Step::Expire(at) => next.clients[at].claim.as_mut()?.is_past_deadline = true,
            Step::FailOver => next.fail_over(),
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(RISING, |_, it: &State| !it.regressed),
            Property::always(EXCLUSIVE, |_, state: &State| {
                let mut holders = state.clients.iter().filter(|it| it.stage == Stage::Holding);
                holders.all(|it| state.holder() == Some(it.attempt))
            }),
            Property::always(WITHDRAWN, |_, state: &State| {
                let mut active = state.clients.iter().filter(|it| it.stage != Stage::Idle);
                (state.holder()).is_none_or(|holder| active.any(|it| it.attempt == holder))
            }),
        ]
    }
}
