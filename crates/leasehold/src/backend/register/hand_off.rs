//! What shortens a hand-off: the written value for a waiter that renews, and advance notice or a
//! shorter interval for waiters that poll.

use std::time::Duration;

use leasehold_core::{
    ClientId, Owner,
    entry::NoticeKind,
    register::{Draft, Known},
};

use super::{interface::Register, store::Shared};
use crate::backend::Name;

/// Tells a client that one of its waiters is about to get the lock.
pub(crate) const NEXT_UP: &str = "leasehold1 next";

/// How many waiters are told so: in a fast queue, one poll interval passes before the last one's turn.
const FRONT: usize = 3;

/// After a longer hold, beyond its own round trips, the poll interval is a small part of a waiter's time.
const BRIEF_HOLD: Duration = Duration::from_millis(100);

/// An older hint is ignored, because it does not say how much of each lease has passed.
const HINT_LIFETIME: Duration = Duration::from_secs(1);

impl<R: Register> Shared<R> {
    /// Takes the value that came with a recent hand-off, and its text.
    pub(super) fn hint(&self, name: &Name) -> Option<(Known<R::Version>, String)> {
        let found = self.register.take_hint(&self.key(name))?;
        let text = found.text.clone();
        let known = self.parse(Some(found)).ok()?;
        let written = known.value.moment.wall_micros;
        let age = Duration::from_micros(self.clock.wall_micros().abs_diff(written));
        (age <= HINT_LIFETIME).then_some((known, text))
    }

    /// Notes how long the holds of `name` last, if its waiters poll in proportion to that.
    pub(super) fn observe_holds(&self, name: &Name, known: &Known<R::Version>) {
        if self.properties.has_cheap_reads && self.silence.is_there() {
            let now = self.now();
            let is_own = |it: &Owner| self.listeners.knows(it);
            (self.names).at(name, |it| it.holds.observe(known, now, is_own));
        }
    }

    /// How long the waiter at `place` sleeps at most, if it gets no notifications.
    pub(super) fn poll_interval(&self, name: &Name, place: u32) -> Duration {
        let usual = self.properties.pace.look_every;
        let latency = self.latency.get();
        let interval = (self.names).known(name, |it| it.holds.poll_interval(place, latency));
        interval.flatten().map_or(usual, |it| it.min(usual))
    }

    /// Whom to tell [`NEXT_UP`]: the first waiters if `draft` hands the lock off after a brief hold.
    /// The former holder counts as the last, because it often comes back.
    pub(super) fn next_up(&self, draft: &Draft<R::Version>) -> Vec<ClientId> {
        let hands_off =
            (draft.notices.iter()).any(|it| matches!(it.kind, NoticeKind::Granted { .. }));
        if !hands_off || !self.properties.polls {
            return Vec::new();
        }
        let now = self.now();
        let holders = &draft.entry.members;
        let mut former = draft.before.members.iter();
        let former = former.find(|old| holders.iter().all(|it| it.owner != old.owner));
        let Some(former) =
            former.filter(|it| now - it.granted < BRIEF_HOLD + 3 * self.latency.get())
        else {
            return Vec::new();
        };
        let queue = draft.entry.queue.iter().map(|it| &it.owner);
        let front = queue.chain([&former.owner]).take(FRONT);
        // A holder of this process tells its waiters directly.
        let is_local = |owner: &Owner| self.listeners.knows(owner);
        let stays_here = holders.iter().all(|it| is_local(&it.owner));
        let front = front.filter(|it| !(stays_here && is_local(it)));
        let mut clients = Vec::from_iter(front.map(Owner::client));
        clients.sort();
        clients.dedup();
        clients
    }
}
