//! The reference model: what is known of each acquisition, and which steps are possible.
//!
//! Calls overlap and outcomes can be unknown, so the model keeps bounds: until when the store must
//! keep a lease, and by when it must have forgotten it. [`calls`] judges replies, and
//! [`observations`] judges guards and the store.

use std::{collections::BTreeMap, ops::RangeInclusive, time::Duration};

use leasehold::backend::Capabilities;
use serde::Deserialize;

use self::lock::Lock;
use super::sequence::{Call, Kind, Ms, Policy, Snapshot, Step, lock_of};

/// Returns a violation of `rule` by `lock` unless the condition holds.
macro_rules! require {
    ($condition:expr, $rule:ident, $lock:expr, $($text:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err(super::Rule::$rule.broken($lock, format!($($text)+)));
        }
    };
}

mod calls;
mod lock;
mod observations;
mod refusals;

pub(super) const CLIENTS: usize = 3;

/// How long a fault has effects after its end: late messages, timeouts, reconnecting and backoff.
const RECOVERY: Ms = 8_000;

/// In real time, anything slower is an outage.
const SLOW: Ms = 800;

/// What the model demands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[non_exhaustive]
pub enum Rule {
    /// Conflicting leases and minimum holds never overlap.
    Exclusion,
    /// Tokens rise with each grant, concurrent holders share one, and a lease keeps its own.
    TokenOrder,
    /// The store keeps a lease for as long as any guard or reply has promised.
    Backed,
    /// A guard has its full TTL, unless it may start on the short lease of a hand-off. No call
    /// shortens it.
    FullTtl,
    /// Every loss has a cause in the history, and its reason is true.
    LossHasCause,
    /// What was lost, released or force-released stays so. A release, hand-over or downgrade with an
    /// unknown outcome ends its guard too.
    EndIsFinal,
    /// A force-release reaches every live guard.
    Notified,
    /// A lease keeps its mode and its value through a hand-over, adoption or downgrade.
    TermsSurvive,
    /// The name stays taken for the minimum hold of a grant that reached its caller.
    MinimumHold,
    /// A cancelled call, a release, a maximum hold and a shutdown leave nothing else in the store.
    NoLeftover,
    /// A lease that nobody renews ends with its TTL, and a dead waiter within seconds.
    Expiry,
    /// Waiters are served in the order of their arrival.
    Fifo,
    /// Every call returns, and a waiter gets a lock that is free.
    Progress,
    /// A call returns what the state of its lock implies.
    Outcome,
    /// An `extend` or `proclaim` that the store refuses costs no lock that doing nothing would have
    /// kept.
    HarmlessRefusal,
}

impl Rule {
    fn broken(self, lock: usize, text: impl Into<String>) -> Violation {
        let (rule, text) = (self, text.into());
        Violation { rule, lock, text }
    }
}

#[derive(Debug)]
pub(super) struct Violation {
    pub(super) rule: Rule,
    pub(super) lock: usize,
    pub(super) text: String,
}

impl Violation {
    /// The rule and the text without its details, which tell one kind of failure from another.
    pub(super) fn symptom(&self) -> Symptom {
        let text = self.text.split(':').next().unwrap_or_default();
        (self.rule, text.replace(|it: char| it.is_ascii_digit(), ""))
    }
}

pub(super) type Symptom = (Rule, String);

pub(super) type Checked = Result<(), Violation>;

/// How a store differs from the model, beyond its [`Capabilities`]. By default it does not.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Differences {
    /// Each client times an expiry from when it first saw the lease, so they disagree on it.
    pub clients_time_expiry: bool,
    /// Leases are rounded up to whole seconds, and keep the longest TTL that they were given.
    pub coarse_leases: bool,
    /// Leases belong to a session: the longest TTL that it allows, and its timeout. Inspection
    /// does not show their remaining time.
    pub session: Option<(Duration, Duration)>,
    /// A holder cannot tell another process's release of its lease from a force-release.
    pub deletion_is_revoked: bool,
    /// A leader's value expires unless its own guard renews it.
    pub values_expire: bool,
    /// For ten seconds after a client's waiter has given up, its next one polls instead of joining
    /// the queue, while a holder in its way has less than three fifths of its longest TTL left.
    pub waiters_yield: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Environment {
    /// Virtual time with faults.
    Simulated,
    Virtual,
    Real,
    /// Real time, and only the calls that the Python and Node.js packages have.
    Package,
}

/// A call in flight.
#[derive(Clone, Debug)]
pub(super) struct Begun {
    pub(super) step: Step,
    began: Ms,
    /// Which of the lock's guards it was made on.
    guard: usize,
    /// That guard was neither released nor converted, and its client was not shut down.
    was_open: bool,
    /// The text of the lease that it was given names a writer.
    has_write_lease: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Client {
    shut_down: Option<Ms>,
    has_crashed: bool,
}

struct Fault {
    kind: Call,
    /// Zero is everybody.
    client: usize,
    /// It includes the recovery.
    span: RangeInclusive<Ms>,
}

pub(super) struct Model {
    environment: Environment,
    able: Capabilities,
    differences: Differences,
    locks: BTreeMap<usize, Lock>,
    calls: BTreeMap<usize, Begun>,
    last_call: usize,
    clients: [Client; CLIENTS + 1],
    faults: Vec<Fault>,
    /// Until then the observer's own requests fail.
    blind_until: Ms,
    /// What the observer saw last.
    snapshots: BTreeMap<String, Snapshot>,
}

impl Model {
    pub(super) fn new(environment: Environment, able: Capabilities, unlike: Differences) -> Self {
        Self {
            environment,
            able,
            differences: unlike,
            locks: BTreeMap::new(),
            calls: BTreeMap::new(),
            last_call: 0,
            clients: Default::default(),
            faults: Vec::new(),
            blind_until: 0,
            snapshots: BTreeMap::new(),
        }
    }

    /// Whether a program could take `step` now without misusing the API.
    pub(super) fn allows(&self, step: &Step) -> bool {
        use Call::{Abort, Acquire, Adopt, AskToRelease, Downgrade, ForceRelease, Proclaim};
        let is_rust_only = step.renew == Policy::Never
            && (step.is_job() || step.kind == Kind::Leader)
            || matches!(
                step.call,
                Downgrade | AskToRelease | Call::Drop | Call::HandOver
            )
            || matches!(step.call, Call::ReleaseShared | Call::Run);
        if self.environment == Environment::Package && is_rust_only
            || self.environment != Environment::Simulated && step.call.is_fault()
            || self.clients[step.client].has_crashed
        {
            return false;
        }
        let Some(lock) = self.locks.get(&step.lock) else {
            return step.lock == 0
                && step.call != Abort
                && !step.call.takes_guard()
                && !step.call.takes_lease()
                && !matches!(step.call, ForceRelease | AskToRelease)
                || step.call == Acquire;
        };
        let (terms, guard) = (&lock.terms, lock.guards.last());
        let is_usable = guard.is_some_and(|it| !it.is_moved && !self.has_crashed(it.client));
        let is_first_leader = terms.kind == Kind::Leader && lock.guards.len() == 1;
        let is_plain = !terms.is_multi() && !terms.is_job();
        match step.call {
            Abort => lock.returned.is_none() && !self.has_crashed(terms.client),
            Proclaim => is_usable && is_first_leader,
            Downgrade => is_usable && is_plain && !is_first_leader,
            call if call.converts_guard() => is_usable && is_plain,
            call if call.takes_guard() => is_usable,
            // Only one process may adopt a lease.
            Adopt => {
                let is_rival = |it: &Begun| {
                    let takes = it.step.call == Adopt || it.step.call.converts_guard();
                    takes && it.step.client != step.client
                };
                let is_vacant = guard.is_some_and(|it| !it.is_open || it.client == step.client);
                lock.lease.is_some() && is_vacant && !self.calls_of(step.lock).any(is_rival)
            }
            call if call.takes_lease() => lock.lease.is_some(),
            ForceRelease | AskToRelease => lock.owner.is_some(),
            _ => false,
        }
    }

    /// Whether `step` can only be refused, or has no effect.
    pub(super) fn is_futile(&self, step: &Step) -> bool {
        let lock = self.locks.get(&step.lock);
        let is_closed = |it: &Lock| it.guards.last().is_some_and(|it| !it.is_open);
        self.clients[step.client].shut_down.is_some()
            || !self.supports(step)
            || lock.is_some_and(|it| it.gone.is_some() || step.call.takes_guard() && is_closed(it))
    }

    fn supports(&self, step: &Step) -> bool {
        let able = &self.able;
        match (step.call, step.kind) {
            (Call::Acquire, Kind::Read) => able.shared,
            (Call::Acquire, Kind::Permit) => able.permits && (able.min_hold || step.hold == 0),
            (Call::Acquire, Kind::Leader) => able.notes,
            (Call::Acquire, _) => able.min_hold || step.hold == 0,
            (Call::Downgrade, _) => able.downgrade,
            (Call::HandOver | Call::IntoLease, _) => able.detach,
            _ => true,
        }
    }

    pub(super) fn fault(&mut self, step: &Step, now: Ms) {
        if step.call == Call::Suspend {
            // Messages in flight and other faults stand still too.
            let delay = |end: Ms| if end >= now { end + step.span } else { end };
            for Fault { span, .. } in &mut self.faults {
                *span = *span.start()..=delay(*span.end());
            }
            self.blind_until = delay(self.blind_until);
            self.locks
                .values_mut()
                .for_each(|it| it.expires = delay(it.expires));
        }
        self.faults.push(Fault {
            kind: step.call,
            client: step.client,
            span: now..=now + step.span + RECOVERY,
        });
        if self.differences.coarse_leases {
            self.delay_adoptions(step.client, now);
        }
        if step.call == Call::Faults {
            self.blind_until = self.blind_until.max(now + step.span);
        }
        if step.call != Call::Crash {
            return;
        }
        self.clients[step.client].has_crashed = true;
        let own = self
            .calls
            .extract_if(.., |_, it| it.step.client == step.client);
        for call in own.map(|(_, call)| call).collect::<Vec<_>>() {
            self.abandon(&call, now);
        }
        self.close_guards(step.client, now);
    }

    /// A real machine or server that stalls excuses what an outage would.
    pub(super) fn note_latency(&mut self, expected: Ms, now: Ms) {
        if !self.is_virtual() && now > expected + SLOW {
            self.faults.push(Fault {
                kind: Call::Outage,
                client: 0,
                span: expected..=now + RECOVERY,
            });
        }
    }

    fn faults_of(&self, client: usize) -> impl Iterator<Item = &RangeInclusive<Ms>> {
        self.faults_between(client, 0, Ms::MAX).map(|it| &it.span)
    }

    fn faults_between(&self, client: usize, from: Ms, to: Ms) -> impl Iterator<Item = &Fault> {
        let own = move |it: &&Fault| it.client == 0 || it.client == client;
        let overlaps = move |it: &&Fault| *it.span.start() <= to && *it.span.end() >= from;
        self.faults.iter().filter(own).filter(overlaps)
    }

    fn was_faulty(&self, client: usize, from: Ms, to: Ms) -> bool {
        self.faults_between(client, from, to).next().is_some()
    }

    /// Whether faults hit `client` without a break from `from` to `to`.
    fn was_always_faulty(&self, client: usize, from: Ms, to: Ms) -> bool {
        let covering = self.faults_of(client).filter(|it| it.contains(&from));
        let end = covering.map(|it| *it.end()).max();
        end.is_some_and(|end| end >= to || self.was_always_faulty(client, end + 1, to))
    }

    /// When the last injected fault has no more effects.
    pub(super) fn calm_from(&self) -> Ms {
        let ends = self.faults.iter().map(|it| it.span.end() + 1);
        ends.max().filter(|_| self.is_virtual()).unwrap_or(0)
    }

    /// By when something must have happened that has been expected `since`. Faults delay that.
    /// A replay is impatient, because it is expected to fail.
    pub(super) fn deadline(&self, since: Ms, is_replay: bool) -> Ms {
        // More than a waiter's heartbeat.
        let patience = if self.is_virtual() || is_replay {
            4_000
        } else {
            30_000
        };
        let ends = self.faults.iter().map(|it| *it.span.end());
        ends.fold(since, Ms::max).min(since + 120_000) + patience
    }

    /// How long a request can still take effect after its call has ended, without a fault.
    const fn grace(&self) -> Ms {
        if self.is_virtual() { 500 } else { 5_000 }
    }

    /// The longest time between two observations.
    pub(super) const fn tick(&self) -> Ms {
        if self.is_virtual() { 1_000 } else { 200 }
    }

    pub(super) const fn is_virtual(&self) -> bool {
        matches!(
            self.environment,
            Environment::Simulated | Environment::Virtual
        )
    }

    pub(super) fn locks(&self) -> usize {
        self.locks.len()
    }

    /// The names that the observer should inspect.
    pub(super) fn observable(&self, now: Ms) -> Vec<&'static str> {
        let is_used = |name| self.locks.values().any(|it| it.has_name(name));
        let names = ["a", "b"].into_iter().filter(|name| is_used(name));
        names.filter(|_| now >= self.blind_until).collect()
    }

    /// The last snapshot of `name`, for the trace.
    pub(super) fn summary(&self, name: &str) -> String {
        let Snapshot { holders, waiters } = self.snapshots.get(name).cloned().unwrap_or_default();
        let held = |kept| {
            let holders = holders.iter().filter(|it| it.kept == kept);
            holders.map(|it| lock_of(&it.owner)).collect::<Vec<_>>()
        };
        let waiters: Vec<_> = waiters.iter().map(|it| lock_of(it)).collect();
        format!(
            "held {:?}, kept {:?}, waiting {waiters:?}",
            held(false),
            held(true)
        )
    }

    fn calls_of(&self, lock: usize) -> impl Iterator<Item = &Begun> {
        self.calls.values().filter(move |it| it.step.lock == lock)
    }

    fn is_in_flight(&self, lock: usize, call: Call) -> bool {
        self.calls_of(lock).any(|it| it.step.call == call)
    }

    const fn has_crashed(&self, client: usize) -> bool {
        self.clients[client].has_crashed
    }

    fn lock(&mut self, lock: usize) -> &mut Lock {
        self.locks.get_mut(&lock).unwrap()
    }
}
