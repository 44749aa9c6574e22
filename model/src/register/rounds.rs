//! Performs the steps of the shipped [`Round`](leasehold_core::round::Round) on the model's store.

use std::{sync::Arc, time::Duration};

use leasehold_core::{
    Instant,
    entry::Entry,
    register::{Draft, Known, LocalClocks},
    round::{Conditions, Source, Step},
};

use super::{Asked, Call, Change, InjectedFault, Mutant, Register, State};

/// The token that the store chooses for a claim. Only a reclaim needs a greater one.
const TOKEN: u64 = 7;

impl Register {
    /// Starts a round, and stops before the client reads its clock.
    pub(super) fn begin(&self, state: &mut State, at: usize, mut asked: Asked) -> Option<()> {
        let client = &mut state.clients[at];
        let conditions = self.conditions(at, asked.sent);
        let wants_hint = asked.round.wants_hint(&client.name, &conditions);
        let hint = client
            .hint
            .take_if(|_| wants_hint)
            .map(Arc::unwrap_or_clone);
        let step = asked.round.begin(&mut client.name, &conditions, hint);
        self.perform(state, at, asked, step, None)
    }

    /// Continues that round up to its write, which has this `fault`.
    pub(super) fn decide(&self, state: &mut State, at: usize, fault: InjectedFault) -> Option<()> {
        match state.clients[at].call.take()? {
            Call::Read(asked, known, _) => {
                let step = Step::Apply(Arc::unwrap_or_clone(known));
                self.perform(state, at, Arc::unwrap_or_clone(asked), step, Some(fault))
            }
            Call::Claim(asked) => {
                let draft = asked.round.claim(TOKEN, self.clocks(state, at));
                self.send(state, at, asked, Change::Write(draft), fault);
                Some(())
            }
            Call::Sent(..) => None,
        }
    }

    /// The write or claim of `at` arrives, and so does the answer.
    pub(super) fn write(&self, state: &mut State, at: usize) -> Option<()> {
        let Some(Call::Sent(asked, change)) = state.clients[at].call.take() else {
            return None;
        };
        let mut asked = Arc::unwrap_or_clone(asked);
        let (round, mut change) = (&mut asked.round, Arc::unwrap_or_clone(change));
        if self.fails_over && round.source() == Source::Assumed {
            let token = TOKEN.max(state.last_token + 1);
            change = Change::Write(round.claim(token, self.clocks(state, at)));
        }
        let Some(version) = self.replace(state, &mut change) else {
            let winner = self.read(state, at, round.opens());
            let step = if round.source() == Source::Assumed {
                round.read(&mut state.clients[at].name, winner)
            } else {
                // At the round's start time, its retry budget never runs out.
                let winner = (!round.is_repeat()).then_some(winner);
                let name = &mut state.clients[at].name;
                round.lost(
                    name,
                    change.seen(),
                    winner,
                    &self.conditions(at, asked.sent),
                    || 0,
                )
            };
            return self.perform(state, at, asked, step, Some(InjectedFault::Heard));
        };
        let (known, now) = (self.read(state, at, false), self.clock(state, at));
        let name = &mut state.clients[at].name;
        let Some(draft) = change.draft() else {
            let step = round.edited(name, Some(known));
            return self.perform(state, at, asked, step, Some(InjectedFault::Heard));
        };
        match round.source() {
            _ if round.is_repeat() => drop(name.cache.recall()),
            _ if matches!(change, Change::Swap(..)) => name.swapped(draft, Some(known), now),
            Source::Assumed => name.claimed(draft, version?),
            _ => name.wrote(draft, version, false),
        }
        self.answered(state, at, asked.sent, &draft.answers[0]);
        Some(())
    }

    /// Without a `fault`, the client pauses once it has a value.
    fn perform(
        &self,
        state: &mut State,
        at: usize,
        mut asked: Asked,
        step: Step<u64>,
        fault: Option<InjectedFault>,
    ) -> Option<()> {
        match step {
            Step::Claim(_) => state.clients[at].call = Some(Call::Claim(Arc::new(asked))),
            // The same call is explored again at a later tick.
            Step::Read { at: due, .. } if due > Some(self.clock(state, at)) => return None,
            Step::Read { opens, .. } => {
                let grace = self.grace(state, at, &asked.round.commands);
                let known = self.read(state, at, opens || grace.is_some_and(|it| it.reclaims()));
                let step = asked.round.read(&mut state.clients[at].name, known);
                return self.perform(state, at, asked, step, fault);
            }
            // A client has one call at a time, so none joins.
            Step::Pause(until) => {
                let step = asked.round.resume(&[], Instant::ORIGIN, until);
                return self.perform(state, at, asked, step, fault);
            }
            Step::Apply(known) if fault.is_none() => {
                let call = Call::Read(Arc::new(asked), Arc::new(known), state.now);
                state.clients[at].call = Some(call);
            }
            Step::Apply(known) => {
                let step = self.apply(state, at, &mut asked, known);
                return self.perform(state, at, asked, step, fault);
            }
            Step::Done(answers) => self.answered(state, at, asked.sent, &answers[0]),
            Step::Contended(_) | Step::Locked => self.failed(state, at, asked.sent),
            step => {
                let change = Change::of(step).expect("every other step writes");
                self.send(state, at, Arc::new(asked), change, fault?);
            }
        }
        Some(())
    }

    fn apply(
        &self,
        state: &mut State,
        at: usize,
        asked: &mut Asked,
        known: Known<u64>,
    ) -> Step<u64> {
        let mut clocks = self.clocks(state, at);
        clocks.grace = self.grace(state, at, &asked.round.commands);
        let conditions = self.conditions(at, clocks.now);
        let round = &mut asked.round;
        // No client starts to watch a lease by a hint, which anybody may have sent, or in a repeat.
        let is_hint = round.source() == Source::Hinted;
        let is_entitled = !is_hint && !round.is_repeat() && self.is_entitled(state, at, &known);
        let is_held = |entry: &Entry| entry.members.iter().any(|it| it.expires > conditions.now);
        if is_entitled {
            let mut cache = state.clients[at].name.cache.clone();
            state.starved |= is_held(&cache.observe(&known, clocks.now));
        }
        let skips_write = |draft: &Draft<u64>| match self.mutant {
            Mutant::TrustsHints => is_hint,
            Mutant::PromisesUnwritten => draft.before == draft.entry,
            _ => false,
        };
        let (base, name) = (state.base(), &mut state.clients[at].name);
        let step = round.apply(name, known, base, &conditions, clocks);
        state.starved |= is_entitled
            && matches!(&step, Step::Write(it) | Step::Swap(it, _) if is_held(&it.before));
        match step {
            Step::Write(draft) if skips_write(&draft) => Step::Done(draft.answers),
            step => step,
        }
    }

    fn send(
        &self,
        state: &mut State,
        at: usize,
        asked: Arc<Asked>,
        change: Change,
        fault: InjectedFault,
    ) {
        let client = &mut state.clients[at];
        if fault == InjectedFault::Heard {
            client.call = Some(Call::Sent(asked, Arc::new(change)));
            return;
        }
        if asked.round.source() != Source::Assumed && !asked.round.is_repeat() {
            (change.draft()).inspect(|it| client.name.cache.unanswered(it));
        }
        asked.round.failed(&mut client.name, true);
        client.late = Some(Arc::new(change));
        self.failed(state, at, asked.sent);
    }

    /// Whether the lease in `known` must be over for this client: it has watched it for as long as
    /// it can last by its clock, or clocks have called it over twice.
    fn is_entitled(&self, state: &mut State, at: usize, known: &Known<u64>) -> bool {
        let holder = known.value.entry.members.first();
        let stamp = holder.and_then(|it| known.value.stamps.get(&it.owner));
        let Some(stamp) = stamp else {
            return false;
        };
        if self.tries {
            let age = known.age.unwrap_or_default();
            return stamp.seemed_over && age.claimed >= self.ttl().get();
        }
        let first = &mut state.clients[at].first_look;
        let before = first.filter(|(write, _)| *write == stamp.write);
        let (_, since) = *first.insert(before.unwrap_or((stamp.write, state.now)));
        let watched = Duration::from_millis(u64::from(state.now - since) * self.tick());
        watched * self.rates[at] as u32 / 1_000 >= self.ttl().get()
    }

    const fn conditions(&self, at: usize, now: Instant) -> Conditions {
        Conditions {
            now,
            latency: Duration::ZERO,
            last_latency: Duration::ZERO,
            write_latency: Duration::ZERO,
            waiters_poll: false,
            can_claim: self.claims,
            can_edit: self.edits[at],
            reads_grants: self.edits[at] && self.reads_grants,
            max_value_bytes: usize::MAX,
        }
    }

    fn clocks(&self, state: &State, at: usize) -> LocalClocks {
        LocalClocks {
            now: self.clock(state, at),
            moment: self.moment(state, at),
            // No other write of anybody has it.
            write: u64::from(state.clients[at].calls) * 10 + at as u64,
            is_polled: false,
            grace: None,
        }
    }
}
