//! What shortens a hand-off: the value that comes with its notification, and a shorter interval for
//! waiters that poll.

use std::time::Duration;

use leasehold_core::{Owner, register::Known};

use super::{interface::Register, store::Shared};
use crate::backend::Name;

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

    /// Whether waiters read the value to find their grants.
    pub(super) fn waiters_poll(&self) -> bool {
        self.properties.polls || self.silence.is_there()
    }

    /// Notes how long the holds of `name` last, if its waiters poll in proportion to that.
    pub(super) fn observe_holds(&self, name: &Name, known: &Known<R::Version>) {
        if self.properties.has_cheap_reads && self.waiters_poll() {
            let now = self.now();
            let is_own = |it: &Owner| self.listeners.knows(it);
            (self.names).at(name, |it| it.holds.observe(known, now, is_own));
        }
    }

    /// How long the waiter at `place` sleeps at most, unless it can wait for a notification.
    pub(super) fn poll_interval(&self, name: &Name, place: u32) -> Option<Duration> {
        let (usual, conditions) = (self.properties.pace.look_every, self.conditions());
        let interval =
            |place| (self.names).known(name, |it| it.holds.poll_interval(place, &conditions))?;
        if self.silence.is_there() {
            return Some(interval(place).map_or(usual, |it| it.min(usual)));
        }
        // After a longer hold, the listener's poll is soon enough, and serves all names at once.
        (self.properties.polls && interval(0)? < usual).then(|| interval(place))?
    }
}
