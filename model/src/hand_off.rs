//! A waiter that starts its work on the short lease of a hand-off.
//!
//! The waiter runs the shipped [`Acquisition`] and [`Lease`]. The holder drafts its release at any
//! time after the waiter has joined, and commits it at any later time. The lease that it hands on
//! ages from the draft, as on a compare-and-swap store. The waiter hears of it or finds it by a poll.
//! Requests, replies and pushes are late or lost, and a push may announce a grant that nobody made.
//!
//! All clocks agree here: [`crate::register`] has those that do not.

use std::time::Duration;

use leasehold_core::{
    Attempt, FencingToken, Grant, Instant, Queued, Renewed, Ttl,
    acquisition::{Acquisition, DOUBTED, Next, Terms, handed_over},
    lease::{Lease, Outcome, Renew},
    validity::Drift,
};
use stateright::{Model, Property};

/// Otherwise a rival could get the lock.
pub const COVERED: &str = "a valid guard has a lease in the store";

/// One tick fits into a brief wait, and the short lease ends between two ticks.
const TICK: Duration = Duration::from_secs(2);
const TTL: Duration = Duration::from_secs(13);
const HORIZON: u32 = 8;

/// What is broken on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// Nothing.
    None,
    /// A grant that a poll has found counts from that poll.
    CountsFromPoll,
    /// A push counts from the last attempt, and not from the one that it names.
    CountsFromLast,
    /// The guard begins with the full TTL.
    TakesFullTtl,
    /// An extension without a reply counts as made.
    AssumesExtension,
    /// A push that the store doubts is taken like any other.
    BelievesDoubted,
}

/// A model.
#[derive(Clone, Copy, Debug)]
pub struct HandOff {
    /// How many requests the waiter may send.
    pub requests: u32,
    /// What is broken.
    pub mutant: Mutant,
}

/// Everything.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    ticks: u32,
    waiter: Waiter,
    requests: u32,
    /// The request in flight: when it was sent, and its reply if it was executed.
    request: Option<(Instant, Option<Reply>)>,
    row: Row,
    /// The release that is not committed yet: the attempt that it has seen, and when it was drafted.
    draft: Option<(u32, Instant)>,
    /// The attempt that a push names.
    push: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Waiter {
    Asking(Acquisition),
    Confirming(Acquisition),
    Holding(Lease),
    Gone,
}

/// What the store has of the waiter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Row {
    Absent,
    /// With the last attempt that was written.
    Waits(u32),
    HoldsUntil(Instant),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Reply {
    Attempt(Attempt),
    Renewed(Renewed),
}

/// One step of anybody.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Time passes.
    Tick,
    /// The waiter sends an attempt, a confirmation or a renewal.
    Send,
    /// The store executes that. A poll is written only if it serves as a heartbeat.
    Execute {
        /// Whether it does.
        is_heartbeat: bool,
    },
    /// The waiter gets the reply.
    Receive,
    /// The request or its reply is lost.
    Fail,
    /// The holder drafts its release.
    Draft,
    /// That is committed, and the waiter is notified.
    Commit,
    /// A stranger or a former primary announces a grant.
    Forge,
    /// The waiter gets the push.
    Hear,
}

fn ttl() -> Ttl {
    Ttl::clamped(TTL)
}

fn token() -> FencingToken {
    FencingToken::new(1).expect("in range")
}

impl State {
    fn now(&self) -> Instant {
        Instant::ORIGIN.after(TICK * self.ticks)
    }

    fn has_lease(&self) -> bool {
        matches!(self.row, Row::HoldsUntil(end) if self.now() < end)
    }

    fn guard(&self) -> Option<&Lease> {
        match &self.waiter {
            Waiter::Holding(lease) if self.now() < lease.deadline() => Some(lease),
            _ => None,
        }
    }
}

impl HandOff {
    fn send(self, state: &mut State) -> Option<()> {
        if state.request.is_some() || state.requests == self.requests {
            return None;
        }
        let now = state.now();
        match &mut state.waiter {
            Waiter::Asking(acquisition) => _ = acquisition.call(now),
            Waiter::Confirming(_) => {}
            Waiter::Holding(lease) => _ = lease.begin_renewal(now)?,
            Waiter::Gone => return None,
        }
        state.requests += 1;
        state.request = Some((now, None));
        Some(())
    }

    fn execute(self, state: &mut State, is_heartbeat: bool) -> Option<()> {
        let (sent, None) = state.request.take()? else {
            return None;
        };
        let reply = match (&state.waiter, state.row) {
            (Waiter::Asking(_), Row::HoldsUntil(_)) => {
                let found = state.has_lease().then(|| Grant::found(token(), ttl()))?;
                Reply::Attempt(Attempt::Granted(match self.mutant {
                    Mutant::CountsFromPoll => Grant::new(token(), ttl()).with_first(found.first),
                    _ => found,
                }))
            }
            (Waiter::Asking(_), row) => {
                if is_heartbeat || row == Row::Absent {
                    // No confirmation comes before an attempt, so the two counts agree.
                    state.row = Row::Waits(state.requests - 1);
                }
                Reply::Attempt(Attempt::Queued(Queued::new(0, 1, TTL, None)))
            }
            _ if state.has_lease() => {
                state.row = Row::HoldsUntil(state.now().after(TTL));
                Reply::Renewed(Renewed::Renewed(ttl()))
            }
            _ => Reply::Renewed(Renewed::NotOurs),
        };
        state.request = Some((sent, Some(reply)));
        Some(())
    }

    /// The request that was `sent` then has ended, with or without a `reply`.
    fn finish(self, state: &mut State, sent: Instant, reply: Option<Reply>) {
        let now = state.now();
        match (&mut state.waiter, reply) {
            (Waiter::Asking(acquisition), Some(Reply::Attempt(answer))) => {
                let next = acquisition.answered(now, &answer, 0);
                self.go_on(state, next);
            }
            (Waiter::Confirming(acquisition), Some(Reply::Renewed(answer))) => {
                let next = acquisition.confirmed(now, sent, token(), Some(answer), 0);
                self.go_on(state, next);
            }
            (Waiter::Holding(lease), reply) => {
                let outcome = match reply {
                    Some(Reply::Renewed(answer)) => Outcome::Answered(answer),
                    _ if self.mutant == Mutant::AssumesExtension => {
                        Outcome::Answered(Renewed::Renewed(ttl()))
                    }
                    _ => Outcome::Failed,
                };
                lease.renewed(now, sent, outcome, 0);
            }
            _ => {}
        }
    }

    fn hear(self, state: &mut State) -> Option<()> {
        let seq = match (state.push.take()?, self.mutant) {
            (DOUBTED, Mutant::BelievesDoubted) => 0,
            (..DOUBTED, Mutant::CountsFromLast) => state.requests - 1,
            (seq, _) => seq,
        };
        let Waiter::Asking(acquisition) = &state.waiter else {
            return None;
        };
        let next = acquisition.pushed(state.now(), token(), seq);
        // An attempt in flight could only find the lease, so it is left to itself.
        state.request = None;
        self.go_on(state, next);
        Some(())
    }

    fn go_on(self, state: &mut State, next: Next) {
        let now = state.now();
        state.waiter = match (next, &state.waiter) {
            (Next::Hold { mut grant, sent }, _) => {
                if self.mutant == Mutant::TakesFullTtl {
                    grant = grant.with_first(grant.ttl);
                }
                let renew = Renew::UntilReleased;
                Waiter::Holding(Lease::granted(sent, now, grant, Drift::DEFAULT, renew, 0))
            }
            (Next::Confirm(_), Waiter::Asking(asking)) => Waiter::Confirming(asking.clone()),
            (Next::Call | Next::Sleep(_), _) => return,
            _ => Waiter::Gone,
        };
    }
}

impl Model for HandOff {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let mut state = State {
            ticks: 0,
            waiter: Waiter::Asking(Acquisition::new(Terms {
                ttl: ttl(),
                drift: Drift::DEFAULT,
                waits: true,
                give_up: Instant::MAX,
                backoff_deadline: Instant::ORIGIN,
                renews: true,
                starts_early: true,
                fresh_owners: false,
            })),
            requests: 0,
            request: None,
            row: Row::Absent,
            draft: None,
            push: None,
        };
        self.send(&mut state);
        vec![state]
    }

    fn actions(&self, _: &State, steps: &mut Vec<Step>) {
        steps.extend([Step::Tick, Step::Send, Step::Receive, Step::Fail]);
        steps.extend([Step::Draft, Step::Commit, Step::Forge, Step::Hear]);
        steps.extend([false, true].map(|is_heartbeat| Step::Execute { is_heartbeat }));
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        match (step, state.row) {
            (Step::Tick, _) if state.ticks < HORIZON => next.ticks += 1,
            (Step::Send, _) => self.send(&mut next)?,
            (Step::Execute { is_heartbeat }, _) => self.execute(&mut next, is_heartbeat)?,
            (Step::Receive, _) => {
                let (sent, reply) = next.request.take()?;
                self.finish(&mut next, sent, Some(reply?));
            }
            (Step::Fail, _) => {
                let (sent, _) = next.request.take()?;
                self.finish(&mut next, sent, None);
            }
            (Step::Draft, Row::Waits(seq)) if state.draft.is_none() => {
                next.draft = Some((seq, state.now()));
            }
            (Step::Commit, _) => {
                let (seq, drafted) = next.draft.take()?;
                next.row = Row::HoldsUntil(drafted.after(handed_over(ttl()).get()));
                next.push = Some(seq);
            }
            (Step::Forge, Row::Waits(_)) => next.push = Some(DOUBTED),
            (Step::Hear, _) => self.hear(&mut next)?,
            _ => return None,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(COVERED, |_: &Self, state: &State| {
                state.guard().is_none() || state.has_lease()
            }),
            Property::sometimes("a waiter starts early", |_: &Self, state: &State| {
                state.guard().is_some() && state.requests == 1
            }),
            Property::sometimes("a guard outlasts its TTL", |_: &Self, state: &State| {
                let is_extended = |lease: &Lease| lease.deadline() > Instant::ORIGIN.after(TTL);
                state.guard().is_some_and(is_extended)
            }),
        ]
    }
}
