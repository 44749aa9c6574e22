//! One owner in one client, under every order of calls, replies, cancellations and notifications.
//!
//! The model does what the driver does: it reports events to the shipped [`Lifecycle`], and performs
//! the actions. Around it are the callers, and a store that may execute a request whose reply is
//! lost. A lease that is handed over can be adopted again.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::{Debug, Write},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use leasehold_core::{
    FencingToken, Grant, Instant, Mode, Renewed, Ttl,
    lease::{Outcome, Renew},
    lifecycle::{Conversion, Event, Lifecycle, Notification, Phase, Terms},
    validity::Drift,
};
use stateright::{Model, Property};

use self::rules::{RULES, Rule};

mod rules;

const MIN_HOLD: Option<Duration> = Some(Duration::from_secs(5));
/// Shorter than the TTL.
const MAX_HOLD: Duration = Duration::from_secs(10);

/// The model. It records the transitions between phases that it comes across.
#[derive(Clone, Debug, Default)]
pub struct Lifecycles {
    /// How many calls may begin on the lease after its hand-over.
    pub lease_calls: u8,
    transitions: Arc<Mutex<Transitions>>,
}

/// The events that lead from one phase to another.
type Transitions = BTreeMap<(String, String), BTreeSet<String>>;

/// Everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::struct_excessive_bools)] // independent facts
pub struct State {
    /// Time passes once, beyond every deadline so far.
    is_late: bool,
    is_closed: bool,
    /// The policy of every guard.
    renew: Renew,
    /// The store may have the owner's lease or its place in the queue.
    is_stored: bool,
    /// A hand-over has returned the lease's text.
    has_text: bool,
    /// Nobody here has claimed the lease since then.
    is_handed_over: bool,
    lease_calls: u8,
    /// Which of `owners` the registry has.
    registered: Option<usize>,
    owners: Vec<Owner>,
    broken: Option<Rule>,
}

/// One lifecycle, and what works on it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::struct_excessive_bools)] // independent facts
struct Owner {
    lifecycle: Lifecycle,
    caller: Option<Caller>,
    /// The mode of the renewal in flight.
    renewal: Option<Mode>,
    has_background_release: bool,
    was_delivered: bool,
    /// The store has said that the lease is over, in a notification or in a reply.
    was_revoked: bool,
    was_missing: bool,
    /// It was notified after its last attempt was sent.
    was_overtaken: bool,
}

/// What a caller is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Caller {
    Waits,
    /// Whether the store may have had the owner before this request.
    Attempts(bool),
    Adopts,
    /// A release of the lease began during its adoption.
    Overtaken,
    HasGuard,
    Converts(Conversion),
    Releases,
}

/// One step of anybody.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The deadlines pass.
    Tick,
    /// The client shuts down.
    Shutdown,
    /// A call begins on the text of the lease.
    Begin(Event),
    /// The watchdog sends the renewal that is due.
    Renew(usize),
    /// The store answers the background release.
    Reaped(usize),
    /// Anything else happens to an owner.
    Event(usize, Event),
}

fn token(number: u64) -> FencingToken {
    FencingToken::new(number).expect("not zero")
}

/// The name of an enum's variant.
fn variant(value: impl Debug) -> String {
    let text = format!("{value:?}");
    text.chars().take_while(char::is_ascii_alphabetic).collect()
}

impl Owner {
    fn new(renew: Renew) -> Self {
        Self {
            lifecycle: Lifecycle::new(Terms {
                mode: Mode::Exclusive,
                ttl: Ttl::DEFAULT,
                renew,
                min_hold: MIN_HOLD,
                drift: Drift::DEFAULT,
            }),
            caller: None,
            renewal: None,
            has_background_release: false,
            was_delivered: false,
            was_revoked: false,
            was_missing: false,
            was_overtaken: false,
        }
    }

    fn releases(&self) -> usize {
        usize::from(self.has_background_release)
            + usize::from(self.caller == Some(Caller::Releases))
    }

    /// Notes what `event` says about the lease, which was as in `before`.
    fn hear(&mut self, event: Event, before: &Lifecycle) {
        const MISSING: Outcome = Outcome::Answered(Renewed::Missing);
        match event {
            Event::Notified(Notification::Granted { token: it, .. }) if it == token(2) => {}
            Event::Notified(_) if matches!(before.phase(), Phase::Acquiring(_)) => {
                self.was_overtaken = true
            }
            Event::Notified(Notification::Reconnected) => {}
            Event::Notified(_) => self.was_revoked |= before.lease().state().is_held(),
            Event::Renewed { mode, .. } if mode != before.terms().mode => {}
            Event::Renewed {
                outcome: MISSING, ..
            }
            | Event::Extended { .. } => {
                self.was_missing |= before.phase().has_guard();
            }
            Event::Converted {
                outcome: MISSING, ..
            } => self.was_revoked = true,
            _ => {}
        }
    }

    /// The events that its caller can cause or receive.
    fn caller_events(&self, sent: Instant) -> Vec<Event> {
        let (grant, dice) = (Grant::new(token(2), Ttl::DEFAULT), 0);
        let granted = Event::Granted { grant, sent, dice };
        let converted = |outcome| Event::Converted {
            sent,
            outcome,
            dice,
        };
        let answer = Renewed::NotOurs;
        let mut events = match self.caller {
            None => return Vec::new(),
            Some(Caller::Waits) => vec![Event::Send, Event::Release],
            Some(Caller::Attempts(_)) => {
                vec![Event::Send, Event::Release, Event::Rejected, granted]
            }
            Some(Caller::Adopts | Caller::Overtaken) => vec![granted],
            Some(Caller::HasGuard) if !self.was_delivered => vec![Event::Deliver, Event::Release],
            Some(Caller::HasGuard) => vec![
                Event::Release,
                Event::Extend(Ttl::DEFAULT),
                Event::Extended { sent, answer },
                Event::Convert(Conversion::HandOver),
                Event::Convert(Conversion::Downgrade),
            ],
            Some(Caller::Converts(_)) => OUTCOMES.map(converted).into(),
            Some(Caller::Releases) => vec![Event::Released],
        };
        if self.was_delivered && !matches!(self.caller, Some(Caller::HasGuard | Caller::Overtaken))
        {
            // Another task shares the guard.
            events.extend([Event::Release, Event::Convert(Conversion::HandOver)]);
        }
        events.extend([Event::CallerGone, Event::Check]);
        events
    }
}

const OUTCOMES: [Outcome; 3] = [
    Outcome::Answered(Renewed::Renewed(Ttl::DEFAULT)),
    Outcome::Answered(Renewed::Missing),
    Outcome::Failed,
];

impl State {
    fn now(&self) -> Instant {
        Instant::ORIGIN.after(Duration::from_secs(if self.is_late { 100 } else { 1 }))
    }

    /// What `event` means for the caller and the store. `is_accepted` unless it was refused.
    fn follow(&mut self, at: usize, event: Event, is_accepted: bool, before: Phase) {
        let owner = &mut self.owners[at];
        owner.caller = match (event, owner.caller, is_accepted) {
            (Event::Acquire, _, true) => Some(Caller::Waits),
            (Event::Reserve, _, true) => Some(Caller::Adopts),
            (Event::Send, ..) => Some(Caller::Attempts(std::mem::replace(
                &mut self.is_stored,
                true,
            ))),
            (Event::Rejected, Some(Caller::Attempts(was_stored)), _) => {
                self.is_stored = was_stored;
                Some(Caller::Waits)
            }
            (Event::ReleaseLease, Some(Caller::Adopts), true) => Some(Caller::Overtaken),
            (Event::Granted { .. }, Some(Caller::Overtaken), false) => Some(Caller::Overtaken),
            (Event::Granted { .. }, ..) => Some(Caller::HasGuard),
            (Event::Convert(conversion), _, true) => Some(Caller::Converts(conversion)),
            (Event::Converted { outcome, .. }, Some(Caller::Converts(conversion)), _) => {
                if is_accepted && outcome != Outcome::Failed && conversion == Conversion::HandOver {
                    (self.has_text, self.is_handed_over) = (true, true);
                }
                Some(Caller::HasGuard)
            }
            (Event::Release, _, true) => Some(Caller::Releases),
            (Event::Release, Some(Caller::Waits), false)
            | (Event::Released, Some(Caller::Releases), _)
            | (Event::CallerGone, ..) => None,
            (_, caller, _) => caller,
        };
        match event {
            // A pushed grant that is still unread can be taken instead of the reply.
            Event::Send => owner.was_overtaken &= owner.lifecycle.inbox().grant.is_some(),
            Event::Deliver => {
                owner.was_delivered = before.has_guard();
                self.is_handed_over &= !owner.was_delivered;
            }
            Event::ReleaseLease if is_accepted => {
                (owner.was_delivered, self.is_handed_over) = (true, false);
            }
            Event::Released => self.is_stored = false,
            _ => {}
        }
    }
}

impl Lifecycles {
    /// The model with so many calls on the lease's text.
    pub fn new(lease_calls: u8) -> Self {
        Self {
            lease_calls,
            ..Self::default()
        }
    }

    /// The transitions that have been explored, as a Mermaid state diagram.
    pub fn diagram(&self) -> String {
        let mut diagram = String::from("stateDiagram-v2\n");
        let name = |phase: &String| match phase.as_str() {
            "New" | "Done" => "[*]".to_owned(),
            _ => phase.clone(),
        };
        for ((from, to), events) in &*self
            .transitions
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
        {
            let events = events.iter().cloned().collect::<Vec<_>>().join(", ");
            let _ = writeln!(diagram, "    {} --> {}: {events}", name(from), name(to));
        }
        diagram
    }

    fn apply(&self, state: &mut State, at: usize, event: Event) {
        let now = state.now();
        let before = state.owners[at].clone();
        let actions = state.owners[at].lifecycle.apply(now, event);
        // A maximum hold that has passed starts the release before the event counts.
        let mut current = before.lifecycle.clone();
        let _ = current.apply(now, Event::Check);
        state.owners[at].hear(event, &current);
        state.owners[at].has_background_release |= actions.release;
        if actions.forget && state.registered == Some(at) {
            state.registered = None;
        }
        state.follow(
            at,
            event,
            actions.refusal.is_none(),
            before.lifecycle.phase(),
        );
        state.check_step(at, &before, event, actions);
        let (before, after) = (&before.lifecycle, &state.owners[at].lifecycle);
        // A deadline or an earlier shutdown can take effect with any event.
        let is_late = before.lease().state().is_held() && now >= before.lease().deadline();
        if event == Event::Check || event == Event::Shutdown || !is_late && !state.is_closed {
            self.record(before.phase(), event, after.phase());
        }
    }

    fn record(&self, from: Phase, event: Event, to: Phase) {
        if std::mem::discriminant(&from) != std::mem::discriminant(&to) {
            let event = variant(event).replace("Check", "deadline");
            let mut transitions = self
                .transitions
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            let events = transitions.entry((variant(from), variant(to)));
            events.or_default().insert(event);
        }
    }

    /// As the driver's registry does.
    fn begin(&self, state: &mut State, event: Event) {
        if state.registered.is_none() {
            // Their further steps are explored without the new owner, and `Done` is final.
            state
                .owners
                .retain(|it| it.lifecycle.phase() != Phase::Done);
        }
        let at = *state.registered.get_or_insert(state.owners.len());
        if at == state.owners.len() {
            state.owners.push(Owner::new(state.renew));
        }
        self.apply(state, at, event);
    }
}

impl Model for Lifecycles {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let state = |renew| {
            let mut state = State {
                renew,
                ..State::default()
            };
            self.begin(&mut state, Event::Acquire);
            state
        };
        [Renew::UntilReleased, Renew::AtMost(MAX_HOLD)]
            .map(state)
            .into()
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        let (sent, dice, seq) = (state.now(), 0, 0);
        steps.extend([Step::Tick, Step::Shutdown]);
        if state.has_text && !state.is_closed && state.lease_calls < self.lease_calls {
            steps.extend([Event::Reserve, Event::ReleaseLease].map(Step::Begin));
        }
        for (at, owner) in state.owners.iter().enumerate() {
            let mut events = owner.caller_events(sent);
            events.retain(|it| state.is_stored || !matches!(it, Event::Granted { .. }));
            if let Some(mode) = owner.renewal {
                events.push(Event::Overdue(mode));
                events.extend(OUTCOMES.map(|outcome| Event::Renewed {
                    mode,
                    sent,
                    outcome,
                    dice,
                }));
            } else {
                steps.push(Step::Renew(at));
            }
            if state.registered == Some(at) {
                let granted = |number| Notification::Granted {
                    token: token(number),
                    seq,
                };
                let others = [
                    Notification::Revoked,
                    Notification::SessionLost,
                    Notification::Reconnected,
                ];
                events.extend(
                    [2, 3]
                        .map(granted)
                        .into_iter()
                        .chain(others)
                        .map(Event::Notified),
                );
            }
            steps.extend(owner.has_background_release.then_some(Step::Reaped(at)));
            steps.extend(events.into_iter().map(|it| Step::Event(at, it)));
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        match step {
            Step::Tick => next.is_late = true,
            Step::Shutdown => {
                next.is_closed = true;
                if let Some(at) = next.registered {
                    self.apply(&mut next, at, Event::Shutdown);
                }
            }
            Step::Begin(event) => {
                next.lease_calls += 1;
                self.begin(&mut next, event);
            }
            Step::Renew(at) => {
                let owner = &mut next.owners[at];
                owner.lifecycle.begin_renewal(state.now())?;
                owner.renewal = Some(owner.lifecycle.terms().mode);
            }
            Step::Reaped(at) => {
                next.owners[at].has_background_release = false;
                self.apply(&mut next, at, Event::Released);
            }
            Step::Event(at, event) => {
                if let Event::Renewed { .. } = event {
                    next.owners[at].renewal = None;
                }
                self.apply(&mut next, at, event);
            }
        }
        next.check();
        // An owner that nothing refers to cannot act any more.
        while let Some(at) = (0..next.owners.len()).find(|&at| {
            let it = &next.owners[at];
            next.registered != Some(at)
                && it.caller.is_none()
                && it.renewal.is_none()
                && it.releases() == 0
        }) {
            next.owners.remove(at);
            next.registered = next.registered.map(|it| it - usize::from(it > at));
        }
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        fn rule<const AT: usize>() -> Property<Lifecycles> {
            Property::always(RULES[AT], |_, state: &State| {
                state.broken.is_none_or(|rule| rule as usize != AT)
            })
        }
        vec![
            rule::<0>(),
            rule::<1>(),
            rule::<2>(),
            rule::<3>(),
            rule::<4>(),
            rule::<5>(),
            rule::<6>(),
            rule::<7>(),
            rule::<8>(),
            rule::<9>(),
            rule::<10>(),
            Property::sometimes("an adopted lease is downgraded", |_, state: &State| {
                let is_reader =
                    |it: &Owner| it.lifecycle.is_held() && it.lifecycle.terms().mode == Mode::Read;
                state.lease_calls > 0 && state.owners.iter().any(is_reader)
            }),
        ]
    }
}
