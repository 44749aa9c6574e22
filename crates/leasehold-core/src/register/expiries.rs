//! When leases end, by the clock of one process.

use alloc::collections::BTreeMap;

use super::{Age, Value, WRITTEN};
use crate::{Instant, Owner, entry::Entry};

/// What this process knows about the lines of a name, by its own clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct ObservedExpiries(BTreeMap<Owner, ObservedExpiry>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct ObservedExpiry {
    /// Which write set the end.
    write: u64,
    until: Instant,
    /// Under which fencing token it holds, and since when; zero for one that waits.
    token: u64,
    granted: Instant,
}

impl ObservedExpiries {
    /// What `value` says, on this process's clock. It had arrived before `now`, and was written at
    /// least `age` earlier.
    ///
    /// A line whose end nobody has set since it was first seen keeps the end that it had then. A
    /// waiter that became a holder is a new line, even if it has kept the waiter's stamp.
    pub(super) fn observe(&self, value: &Value, now: Instant, age: Age) -> Entry {
        let mut entry = value.entry.clone();
        let end = |owner: &Owner, token: u64, end: Instant, age: Age| {
            let write = value.stamps.get(owner).map(|it| it.write);
            let is_same = |it: &&ObservedExpiry| Some(it.write) == write && it.token == token;
            let expiry = self.0.get(owner).filter(is_same);
            let known = expiry.map_or(Instant::MAX, |it| it.until);
            now.after((end - WRITTEN).saturating_sub(age.certain))
                .min(known)
        };
        for it in &mut entry.members {
            let age = if value.may_live(it, age) {
                age
            } else {
                age.taken_at_its_word()
            };
            // Wall clocks may end a minimum hold. Only what the holder relies on needs confirming.
            if let Some(promise) = it.longest_promise
                && it.expires - WRITTEN <= age.claimed
            {
                it.expires = it.expires.min(WRITTEN.after(promise.get()));
            }
            it.expires = end(&it.owner, it.token.get(), it.expires, age);
            it.granted = now.before(WRITTEN - it.granted).before(age.certain);
            let expiry = self.0.get(&it.owner);
            if let Some(expiry) = expiry.filter(|expiry| expiry.token == it.token.get()) {
                it.granted = it.granted.min(expiry.granted);
            }
            it.hold_until = it.granted;
        }
        let mut next_ticket = 0;
        for it in &mut entry.queue {
            // An appended waiter has not seen the tickets ahead of it.
            it.ticket = it.ticket.max(next_ticket);
            next_ticket = it.ticket.saturating_add(1);
            // One that is passed over wrongly comes back with its ticket.
            it.alive_until = end(&it.owner, 0, it.alive_until, age.taken_at_its_word());
        }
        entry
    }

    /// Takes in `value`, which on this process's clock is `entry`.
    pub(super) fn remember(&mut self, value: &Value, entry: &Entry) {
        let write = |owner: &Owner| value.stamps.get(owner).map_or(value.write, |it| it.write);
        let members = entry.members.iter().map(|it| {
            let expiry = ObservedExpiry {
                write: write(&it.owner),
                until: it.expires,
                token: it.token.get(),
                granted: it.granted,
            };
            (it.owner.clone(), expiry)
        });
        let queue = entry.queue.iter().map(|it| {
            let expiry = ObservedExpiry {
                write: write(&it.owner),
                until: it.alive_until,
                token: 0,
                granted: Instant::MAX,
            };
            (it.owner.clone(), expiry)
        });
        self.0 = members.chain(queue).collect();
    }

    /// Whether nobody held or waited when the name was last seen.
    pub(super) fn are_none(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether all that held or waited is over.
    pub(super) fn are_over(&self, now: Instant) -> bool {
        self.0.values().all(|expiry| expiry.until <= now)
    }
}
