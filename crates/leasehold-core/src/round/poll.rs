//! How often a waiter reads a name if it gets no notifications, and reads are cheap.
//!
//! It polls in proportion to the hold. A new holder's age says little about that, so the previous
//! hold counts too. Otherwise every long hold would begin with a burst of reads.

use core::time::Duration;

use super::Conditions;
use crate::{
    FencingToken, Instant, Owner,
    acquisition::WATCHFUL,
    register::{Known, WRITTEN},
};

/// What a process has seen of the holds of one name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Holds {
    /// The first holder's token, and since when it has held at least.
    holder: Option<(FencingToken, Instant)>,
    /// Its age when it was last seen.
    age: Duration,
    /// The same for the holder before it.
    previous_age: Duration,
    /// All holders and waiters belong to this process, which notifies its own waiters.
    is_local: bool,
}

impl Holds {
    /// Takes in a value that had arrived before `now`.
    pub fn observe<V>(&mut self, known: &Known<V>, now: Instant, is_own: impl Fn(&Owner) -> bool) {
        let entry = &known.value.entry;
        let holders = entry.members.iter().map(|it| &it.owner);
        let waiters = entry.queue.iter().map(|it| &it.owner);
        self.is_local = holders.chain(waiters).all(is_own);
        let Some(first) = entry.members.first() else {
            self.holder = None;
            return;
        };
        // A wrong clock can only change how often this process reads.
        let written = known.age.unwrap_or_default();
        let written = now.before(written.certain.max(written.claimed));
        let mut since = written.before(WRITTEN - first.granted);
        match self.holder {
            Some((token, before)) if token == first.token => since = since.min(before),
            _ => self.previous_age = self.age,
        }
        (self.holder, self.age) = (Some((first.token, since)), now - since);
    }

    /// How long the waiter at `place` sleeps at most, or `None` if it gains nothing by reading
    /// sooner than usual. Each waiter ahead of it needs one round trip with edits, and two without.
    pub fn poll_interval(&self, place: u32, conditions: &Conditions) -> Option<Duration> {
        // Zero means "ask again at once", which only a young holder justifies.
        const SHORTEST: Duration = Duration::from_millis(1);
        let (hold, latency) = (self.age.max(self.previous_age), conditions.latency);
        // A holder's age includes the round trips in which it learns of its grant and releases it.
        let is_young = conditions.can_edit && hold < latency * 2;
        // Further back, the acquisition scales the interval by the place.
        let interval = match conditions.can_edit {
            true => hold.saturating_sub(latency * 2) / 2 + latency * place.min(WATCHFUL),
            false => hold / 2 + latency * place * 2,
        };
        let interval = if is_young {
            interval
        } else {
            interval.max(SHORTEST)
        };
        (self.holder.is_some() && !self.is_local).then_some(interval)
    }
}
