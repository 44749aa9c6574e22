//! The validity that clients were promised, and the invariant that the server's state backs it.
//!
//! A guard's deadline never exceeds what its backend has confirmed. So the ledger follows those
//! confirmations, which also cover detached leases and minimum holds.

use std::{collections::BTreeMap, time::Duration};

use leasehold::clock::Clock;
use leasehold_core::{FencingToken, Instant, Name, Owner};
use leasehold_testkit::checker::{Check, Violation};

use super::State;

/// The beginning of a backend call, from which its answer counts.
#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) client: usize,
    pub(super) clock: Clock,
    pub(super) sent: Instant,
    /// The server's revision at that time.
    pub(super) revision: i64,
}

/// A confirmation that an owner holds a lock.
#[derive(Debug)]
pub(super) struct Promise {
    pub(super) name: Name,
    pub(super) owner: Owner,
    pub(super) token: FencingToken,
    pub(super) call: Call,
    pub(super) validity: Duration,
    /// It gives a new exclusive guard or lease. A renewal says nothing about the mode.
    pub(super) is_exclusive: bool,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    promises: Vec<Promise>,
    /// An owner's calls from before this revision promise nothing.
    void_before: BTreeMap<String, i64>,
    /// The highest fencing token of each name, and its first owner.
    tokens: BTreeMap<Name, (FencingToken, Owner)>,
    /// Only the first, because others follow from it.
    pub(super) violation: Option<Violation>,
}

impl Promise {
    /// By its client's clock, which may have leapt.
    fn remaining(&self) -> Duration {
        self.call.sent.after(self.validity) - self.call.clock.now()
    }

    /// What is wrong with its entry.
    fn breach(&self, state: &State) -> Option<String> {
        let queue = state.queue(self.name.as_str());
        let Some(place) = queue
            .entries
            .iter()
            .position(|it| it.value().is_some_and(|value| value.owner == self.owner))
        else {
            return Some("it has no entry".into());
        };
        let entry = &queue.entries[place];
        let lease = state.lease(entry.session).unwrap_or_default().1;
        if place >= queue.holders() {
            Some("its entry is waiting".into())
        } else if self.is_exclusive && entry.mode.is_shared() {
            Some("its entry is not exclusive".into())
        } else {
            (lease < self.remaining()).then(|| format!("its lease ends in {lease:?}"))
        }
    }
}

impl Ledger {
    pub(super) fn add(&mut self, promise: Promise) {
        let void_before = self.void_before.get(promise.owner.as_str());
        if promise.remaining().is_zero() || void_before > Some(&promise.call.revision) {
            return;
        }
        self.check_token(&promise);
        self.promises.push(promise);
    }

    /// Ends the promises to `owner` of all calls from before `revision`.
    pub(super) fn void(&mut self, owner: &str, revision: i64) {
        let before = self.void_before.entry(owner.into()).or_default();
        *before = revision.max(*before);
        self.promises.retain(|it| it.owner.as_str() != owner);
    }

    /// Ends the promises to `owner`, except for the next `hold`.
    pub(super) fn release(&mut self, owner: &Owner, hold: Duration) {
        self.void_before.insert(owner.to_string(), i64::MAX);
        for promise in self.promises.iter_mut().filter(|it| it.owner == *owner) {
            let elapsed = promise.call.clock.now() - promise.call.sent;
            promise.validity = promise.validity.min(elapsed + hold);
        }
    }

    pub(super) fn downgrade(&mut self, owner: &Owner) {
        for promise in self.promises.iter_mut().filter(|it| it.owner == *owner) {
            promise.is_exclusive = false;
        }
    }

    /// Ends the promises to the owners that `client` has used.
    pub(super) fn forget_client(&mut self, client: usize) {
        let own = self.promises.iter().filter(|it| it.call.client == client);
        let owners = Vec::from_iter(own.map(|it| it.owner.clone()));
        self.promises.retain(|it| !owners.contains(&it.owner));
    }

    /// Each valid promise needs an entry that holds, on a lease that lasts at least as long.
    pub(super) fn check(&mut self, state: &State) {
        self.promises.retain(|it| !it.remaining().is_zero());
        let breach = self.promises.iter().find_map(|it| {
            let breach = it.breach(state)?;
            Some(format!(
                "{} holds {} for {:?} more, but {breach}",
                it.owner,
                it.name,
                it.remaining()
            ))
        });
        if let Some(seen) = breach {
            self.report(Check::Outlived, seen);
        }
    }

    /// Those that hold together have one token, and an exclusive holder has a new one.
    fn check_token(&mut self, new: &Promise) {
        let own = (new.token, new.owner.clone());
        let highest = self.tokens.entry(new.name.clone()).or_insert(own.clone());
        let is_stale = new.token < highest.0
            || (new.token == highest.0 && new.is_exclusive && new.owner != highest.1);
        let previous = highest.0;
        if new.token > previous {
            *highest = own;
        }
        let mut peers = self.promises.iter().filter(|it| it.name == new.name);
        if is_stale || peers.any(|it| it.token != new.token && !it.remaining().is_zero()) {
            let seen = format!("{} got token {} after {previous}", new.owner, new.token);
            self.report(Check::TokenOrder, seen);
        }
    }

    fn report(&mut self, check: Check, seen: String) {
        self.violation.get_or_insert(Violation { check, seen });
    }
}
