//! A client: what a driver and the register store do with the shipped round.

use std::{sync::Arc, time::Duration};

use leasehold_core::{
    Attempt, ClientId, FencingToken, Instant, Label, Mode, Name, Owner, Renewal, Request, Ttl,
    Wait,
    register::{Answer, Command, LocalClocks, Moment},
    round::{Conditions, NameState, Round, Step},
};

use super::{Call, Change, Client, Edits, Extra, Kind, Omission, Stage, State, unique};

const PATIENCE: Duration = Duration::from_secs(9);

pub(super) fn owner(at: usize) -> Owner {
    Owner::new(1, &ClientId::new(at as u64), "", 1, &Label::default())
}

impl Client {
    pub(super) fn now(&self) -> Instant {
        Instant::from_nanos(1 << 40).after(Duration::from_secs(self.waited.into()))
    }

    pub(super) fn clocks(&self, write: u64) -> LocalClocks {
        LocalClocks {
            now: self.now(),
            moment: Moment::default(),
            write,
            is_polled: false,
            grace: None,
        }
    }

    pub(super) fn forget_the_needless(&mut self) {
        if !matches!(self.stage, Stage::Waiting(_)) {
            self.grant = None;
        }
        if self.stage == Stage::Done {
            *self = Self::default();
            self.stage = Stage::Done;
        }
    }
}

impl Edits {
    /// Begins the call that is due, or else an `extra` one.
    pub(super) fn call(&self, state: &mut State, at: usize, extra: Option<Extra>) -> Option<()> {
        let (client, (_, mode)) = (&mut state.clients[at], self.clients[at]);
        let name = Name::new("x").expect("a name");
        let acquire = |ticket| {
            let mut request = Request::new(name.clone(), owner(at), mode, Ttl::DEFAULT);
            request.wait = Some(Wait::new(client.calls.into(), ticket, PATIENCE));
            (Stage::Waiting(ticket), Command::Acquire(request))
        };
        let (stage, command) = match (client.stage, extra) {
            (Stage::New, None) => acquire(None),
            (Stage::Waiting(ticket), None) if client.is_due => acquire(ticket),
            (Stage::Waiting(ticket), Some(Extra::Heartbeat)) => acquire(ticket),
            (Stage::Holding(token) | Stage::Ousted(token), Some(Extra::Renewal)) => {
                let renewal = Renewal::new(name, owner(at), mode, token, Ttl::DEFAULT);
                (client.stage, Command::Renew(renewal))
            }
            (Stage::Waiting(_), Some(Extra::Withdrawal))
            | (Stage::Holding(_) | Stage::Ousted(_) | Stage::Leaving, None) => {
                (Stage::Leaving, Command::Release(owner(at), None))
            }
            _ => return None,
        };
        (client.stage, client.is_due, client.calls) = (stage, false, client.calls + 1);
        let mut round = Round::new([command].into(), Instant::ORIGIN, None);
        let conditions = self.conditions(client, at);
        let wants_hint = round.wants_hint(&client.name, &conditions);
        let hint = client
            .hint
            .take_if(|_| wants_hint)
            .map(Arc::unwrap_or_clone);
        let step = round.begin(Arc::make_mut(&mut client.name), &conditions, hint);
        self.advance(state, at, round, step);
        Some(())
    }

    /// The server executes the next request of `at`, which then goes on up to the one after that.
    pub(super) fn request(&self, state: &mut State, at: usize, fault: Option<Extra>) -> Option<()> {
        let Call(round, change) = state.clients[at].call.take()?;
        let mut round = Arc::unwrap_or_clone(round);
        state.spend(fault)?;
        let Some(change) = change else {
            let known = state.read(round.opens());
            let step = round.read(name(state, at), known);
            self.advance(state, at, round, step);
            return fault.is_none().then_some(());
        };
        if fault.is_some() && state.late.replace((at, Arc::clone(&change))).is_some() {
            return None;
        }
        state.has_duplicated |= fault == Some(Extra::Duplicate);
        if fault == Some(Extra::Unanswered) {
            (change.draft()).inspect(|it| name(state, at).cache.unanswered(it));
            round.failed(name(state, at), true);
            state.clients[at].is_due = matches!(state.clients[at].stage, Stage::Waiting(_));
            return Some(());
        }
        let mut change = Arc::unwrap_or_clone(change);
        let is_made = self.execute(state, &mut change);
        let known = state.read(matches!(change, Change::Append(..)));
        let conditions = self.conditions(&state.clients[at], at);
        let name = name(state, at);
        let step = match change {
            _ if !is_made => {
                let winner = known.version.is_some().then_some(known);
                round.lost(name, change.seen(), winner, &conditions, || 0)
            }
            Change::Write(draft) => {
                name.wrote(&draft, known.version, false);
                Step::Done(draft.answers)
            }
            Change::Swap(draft, _) => {
                name.swapped(&draft, Some(known), conditions.now);
                Step::Done(draft.answers)
            }
            Change::Append(..) | Change::Cut(..) => round.edited(name, Some(known)),
        };
        self.advance(state, at, round, step);
        Some(())
    }

    /// Performs the steps that need no request.
    fn advance(&self, state: &mut State, at: usize, mut round: Round<u64>, mut step: Step<u64>) {
        let change = loop {
            let client = &mut state.clients[at];
            step = match step {
                Step::Apply(known) => {
                    let conditions = self.conditions(client, at);
                    let mut clocks = client.clocks(unique((at, client.calls, known.version)));
                    clocks.is_polled = conditions.waiters_poll;
                    round.apply(name(state, at), known, 0, &conditions, clocks)
                }
                Step::Pause(until) => round.resume(&[], Instant::ORIGIN, until),
                Step::Done(answers) => return self.answered(state, at, &answers[0]),
                Step::Read { at: due, .. } => {
                    if due > Some(client.now()) {
                        client.waited += 1;
                        let has_deadline = self.omits != Some(Omission::Deadline);
                        (state.late)
                            .take_if(|it| has_deadline && it.0 == at && it.1.draft().is_none());
                    }
                    break None;
                }
                step => break Some(Change::of(step).expect("no claim, and no time limit")),
            };
        };
        let name = name(state, at);
        (name.overtaken_at, name.losses, name.last_read) = (None, 0, None);
        state.clients[at].call = Some(Call(Arc::new(round), change.map(Arc::new)));
    }

    fn answered(&self, state: &mut State, at: usize, answer: &Answer) {
        let name = name(state, at);
        (name.overtaken_at, name.losses, name.last_read) = (None, 0, None);
        let client = &mut state.clients[at];
        match answer {
            Answer::Attempt(Attempt::Granted(grant)) => self.hold(state, at, grant.token),
            Answer::Attempt(Attempt::Queued(it)) => client.stage = Stage::Waiting(Some(it.ticket)),
            Answer::Released(_) => client.stage = Stage::Done,
            Answer::Renewed(_) => {}
            answer => unreachable!("{answer:?}"),
        }
    }

    pub(super) fn hold(&self, state: &mut State, at: usize, token: FencingToken) {
        let is_exclusive = |at: usize| self.clients[at].1 == Mode::Exclusive;
        let collides = |(other, it): (usize, &Client)| {
            matches!(it.stage, Stage::Holding(_)) && (is_exclusive(at) || is_exclusive(other))
        };
        state.has_collided |= state.clients.iter().enumerate().any(collides);
        state.has_collided |= token.get() < state.last_held + u64::from(is_exclusive(at));
        state.last_held = token.get();
        (state.clients[at].stage, state.clients[at].is_due) = (Stage::Holding(token), false);
    }

    fn conditions(&self, client: &Client, at: usize) -> Conditions {
        let kind = self.clients[at].0;
        Conditions {
            now: client.now(),
            latency: Duration::ZERO,
            last_latency: Duration::ZERO,
            write_latency: Duration::ZERO,
            waiters_poll: kind == Kind::Polling,
            can_claim: false,
            can_edit: kind != Kind::Swapping,
            reads_grants: kind == Kind::Polling,
            max_value_bytes: usize::MAX,
        }
    }
}

fn name(state: &mut State, at: usize) -> &mut NameState<u64> {
    Arc::make_mut(&mut state.clients[at].name)
}
