//! Chooses each next step at random, among those that the model's state allows.

use std::iter::{repeat_n, repeat_with};

use super::{
    model::{CLIENTS, Model},
    sequence::{Call, Kind, Ms, Policy, Step},
};
use crate::sim::dice::Dice;

/// Each call with its weight.
const CALLS: [(Call, usize); 28] = [
    (Call::Acquire, 14),
    (Call::Abort, 4),
    (Call::Extend, 14),
    (Call::Proclaim, 12),
    (Call::Progress, 6),
    (Call::Downgrade, 8),
    (Call::HandOver, 8),
    (Call::IntoLease, 6),
    (Call::Release, 8),
    (Call::ReleaseShared, 1),
    (Call::Run, 2),
    (Call::Drop, 3),
    (Call::Adopt, 30),
    (Call::Renew, 10),
    (Call::ReleaseLease, 5),
    (Call::ForceRelease, 4),
    (Call::AskToRelease, 3),
    (Call::Inspect, 1),
    (Call::List, 1),
    (Call::Leader, 1),
    (Call::Observe, 1),
    (Call::Shutdown, 1),
    (Call::Crash, 1),
    (Call::Outage, 4),
    (Call::Faults, 5),
    (Call::Full, 1),
    (Call::Suspend, 1),
    (Call::Sleep, 8),
];

/// The durations to choose from. TTLs lie on both sides of the nine seconds of a hand-off.
struct Durations {
    ttls: &'static [Ms],
    /// For guards that are never renewed.
    fixed_ttls: &'static [Ms],
    waits: &'static [Ms],
    holds: &'static [Ms],
    spans: &'static [Ms],
}

const VIRTUAL: Durations = Durations {
    ttls: &[2_000, 6_000, 12_000, 30_000, 90_000],
    fixed_ttls: &[2_000, 12_000, 30_000],
    waits: &[0, 0, 300, 20_000, 200_000, 200_000],
    holds: &[3_000, 20_000, 100_000],
    spans: &[100, 1_000, 4_000, 7_000, 12_000, 35_000],
};

/// Sleeps are short, and a busy machine can keep every renewed lease.
const REAL: Durations = Durations {
    ttls: &[8_000, 45_000, 55_000],
    fixed_ttls: &[2_000, 45_000],
    waits: &[0, 0, 300, 200_000, 200_000, 200_000],
    holds: &[2_000, 50_000],
    spans: &[100, 300, 1_000, 2_500],
};

/// Each sequence leaves out some calls and lock types and favours others, so that they meet often.
pub(super) struct Generator {
    dice: Dice,
    calls: Vec<Call>,
    kinds: Vec<Kind>,
    names: &'static [&'static str],
    /// Per thousand.
    cancel_odds: u32,
    overlap_odds: u32,
    linger_odds: u32,
    /// The steps that follow, the next one last.
    planned: Vec<Step>,
    left: u64,
    last_lock: usize,
    last_client: usize,
}

impl Generator {
    pub(super) fn new(seed: u64) -> Self {
        let dice = Dice::new(seed);
        let has_faults = dice.chance(600);
        let factor = |call: Call| match call {
            Call::Acquire | Call::Release | Call::Sleep => 1,
            _ if call.is_fault() && !has_faults => 0,
            _ => dice.pick(&[0, 1, 1, 4]),
        };
        let calls = CALLS.into_iter();
        let calls = calls.flat_map(|(call, weight)| repeat_n(call, weight * factor(call)));
        let shared = [Kind::Read, Kind::Permit];
        let others = [Kind::Leader, Kind::Job, Kind::RetriedJob];
        let mut kinds = vec![Kind::Mutex; 2];
        kinds.extend(shared.iter().chain(&others).filter(|_| dice.chance(350)));
        if dice.chance(250) {
            // Only a leader has a value to lose.
            kinds.extend([Kind::Leader; 8]);
        }
        Self {
            calls: calls.collect(),
            kinds,
            names: dice.pick(&[&["a"][..], &["a"], &["a", "b"], &["a", "b", "a,b"]]),
            cancel_odds: dice.pick(&[0, 100, 300]),
            overlap_odds: dice.pick(&[0, 200, 500]),
            linger_odds: dice.pick(&[0, 1000]),
            planned: Vec::new(),
            left: 15 + dice.below(25),
            last_lock: 0,
            last_client: 1,
            dice,
        }
    }

    pub(super) fn next(&mut self, model: &Model) -> Option<Step> {
        self.left = self.left.checked_sub(1)?;
        if let Some(step) = self.planned.pop() {
            return Some(step);
        }
        let mut candidates = repeat_with(|| self.any(model));
        let step = candidates.find(|it| model.allows(it) && self.is_worthwhile(it, model))?;
        self.last_lock = if step.lock > 0 {
            step.lock
        } else {
            self.last_lock
        };
        if step.client > 0 {
            self.last_client = step.client;
        }
        let may_linger = model.is_virtual() && step.call.renews() && step.overlap.is_none();
        if may_linger && self.dice.chance(self.linger_odds) {
            self.linger(step);
            return self.planned.pop();
        }
        Some(step)
    }

    /// Plans `step`, perhaps on a full store, and then a long sleep. What a call has done to a lease
    /// shows only one TTL later, and by then random steps have mostly ended it.
    fn linger(&mut self, step: Step) {
        let lasting = |call| Step {
            call,
            span: 35_000,
            ..Step::default()
        };
        self.planned = vec![lasting(Call::Sleep), step];
        self.planned
            .extend(self.dice.chance(500).then(|| lasting(Call::Full)));
    }

    /// Calls that can only fail are tested too, but seldom.
    fn is_worthwhile(&self, step: &Step, model: &Model) -> bool {
        !model.is_futile(step) || self.dice.chance(100)
    }

    fn any(&self, model: &Model) -> Step {
        let dice = &self.dice;
        let durations = if model.is_virtual() { VIRTUAL } else { REAL };
        let call = dice.pick(&self.calls);
        let any_client = 1 + dice.below(CLIENTS as u64) as usize;
        let mut step = Step {
            call,
            ..Step::default()
        };
        match call {
            Call::Acquire => step = self.acquisition(model.locks() + 1, &durations),
            Call::Sleep | Call::Outage | Call::Faults | Call::Full | Call::Suspend => {
                step.span = dice.pick(durations.spans);
            }
            Call::Crash | Call::Shutdown => {}
            _ if call.is_query() => step.name = dice.pick(&["a", "b"]).into(),
            _ if dice.chance(500) => step.lock = self.last_lock,
            _ => step.lock = 1 + dice.below(model.locks() as u64) as usize,
        }
        match call {
            Call::Extend | Call::Renew => step.ttl = dice.pick(durations.ttls),
            Call::Proclaim => step.value = format!("v{}", self.left),
            Call::Adopt => (step.renew, step.span) = self.policy(&durations),
            _ => {}
        }
        if matches!(
            call,
            Call::Sleep | Call::Faults | Call::Full | Call::Suspend
        ) {
            return step;
        }
        if !call.takes_guard() && call != Call::Abort {
            // Calls on one lease collide only within a client.
            let is_same = call.takes_lease() && dice.chance(600);
            step.client = if is_same {
                self.last_client
            } else {
                any_client
            };
        }
        if !call.is_fault() && !call.is_query() && call != Call::Abort {
            if dice.chance(self.cancel_odds) {
                step.cancel = dice.pick(&[1, 1, 2, 3]);
                step.stall = dice.pick(&[0, 0, 5, 200]);
            }
            let gap = dice.pick(&[0, 0, 1, 4, 15]);
            step.overlap = dice.chance(self.overlap_odds).then_some(gap);
        }
        step
    }

    fn acquisition(&self, lock: usize, durations: &Durations) -> Step {
        let dice = &self.dice;
        let (renew, span) = self.policy(durations);
        let mut step = Step {
            call: Call::Acquire,
            lock,
            name: dice.pick(self.names).into(),
            ttl: dice.pick(match renew {
                Policy::Never => durations.fixed_ttls,
                _ => durations.ttls,
            }),
            wait: dice.pick(durations.waits),
            renew,
            span,
            ..Step::default()
        };
        if step.is_multi() && dice.chance(500) {
            return step;
        }
        step.kind = match step.is_multi() {
            true => Kind::Any,
            false => dice.pick(&self.kinds),
        };
        if step.kind == Kind::Permit {
            (step.weight, step.limit) = dice.pick(&[(1, 2), (1, 2), (2, 2), (1, 3)]);
        }
        match step.kind {
            Kind::Mutex | Kind::Any | Kind::Permit if dice.chance(250) => {
                step.hold = dice.pick(durations.holds);
            }
            Kind::Mutex | Kind::Any | Kind::Permit | Kind::Read => {}
            Kind::Leader => step.value = format!("v{}", self.left),
            Kind::Job | Kind::RetriedJob => {
                (step.hold, step.wait) = (dice.pick(durations.holds), 0)
            }
        }
        step
    }

    fn policy(&self, durations: &Durations) -> (Policy, Ms) {
        let span = self.dice.pick(&durations.spans[1..]);
        match self.dice.below(10) {
            0..=2 => (Policy::Never, 0),
            3 => (Policy::AtMost, span),
            4 => (Policy::WhileProgress, span),
            _ => (Policy::UntilReleased, 0),
        }
    }
}
