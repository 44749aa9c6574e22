//! The grace period that begins with each epoch of a SQL database.

use std::time::Duration;

use leasehold_core::{Instant, register::GracePeriod};

use super::skew::TOLERANCE;
use crate::sync::Mutex;

/// The greatest base that this process has seen, and its grace period.
#[derive(Debug, Default)]
pub(crate) struct LatestEpoch(Mutex<(u64, Option<GracePeriod>)>);

impl LatestEpoch {
    /// Takes in a `base` that the server had set `age` microseconds before a reply that has arrived by
    /// `now`. Its grace period is as long as `grace`. An epoch without an age has none.
    pub(crate) fn observe(&self, base: u64, age: Option<i64>, grace: Duration, now: Instant) {
        let mut latest = self.0.lock();
        if base > latest.0 {
            // A query can see a row that is newer than its own start. A row from the far future
            // shows a step of the clock, which must not delay every new client.
            let age = age.filter(|it| *it > -TOLERANCE.cast_signed());
            let age = age.map(|it| Duration::from_micros(it.max(0).cast_unsigned()));
            *latest = (base, age.map(|it| GracePeriod::new(grace, it, now)));
        }
    }

    pub(crate) fn grace_period(&self) -> Option<GracePeriod> {
        self.0.lock().1.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_sight_of_a_greater_base_with_an_age_begins_a_grace_period() {
        let (latest, at) = (LatestEpoch::default(), Instant::from_nanos);
        latest.observe(0, Some(0), GracePeriod::LENGTH, at(1));
        latest.observe(5, Some(-60_000_000), GracePeriod::LENGTH, at(2));
        assert_eq!(latest.grace_period(), None);
        for (base, now) in [(7, 3), (7, 4), (6, 5)] {
            latest.observe(base, Some(-1), GracePeriod::LENGTH, at(now));
            let first = GracePeriod::new(GracePeriod::LENGTH, Duration::ZERO, at(3));
            assert_eq!(latest.grace_period(), Some(first));
        }
    }
}
