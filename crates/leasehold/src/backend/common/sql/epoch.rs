//! What a process knows of the latest epoch of a SQL database: its grace period, and the failover
//! that began it.

use std::time::Duration;

use leasehold_core::{Instant, register::GracePeriod};

use super::skew::TOLERANCE;
use crate::{backend::register::Failover, sync::Mutex};

#[derive(Debug, Default)]
pub(crate) struct LatestEpoch(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    /// The greatest that this process has seen.
    base: u64,
    /// How old that base was, and when.
    age: Option<(Duration, Instant)>,
    period: Option<GracePeriod>,
    /// The server that has answered last, and when.
    server: Option<(String, Instant)>,
    /// When the server before it answered last.
    former_reply: Option<Instant>,
}

impl LatestEpoch {
    /// Takes in a `base` that the server had set `age` microseconds before a reply that has arrived by
    /// `now`. Its grace period is as long as `grace`. An epoch without an age has none.
    pub(crate) fn observe(&self, base: u64, age: Option<i64>, grace: Duration, now: Instant) {
        let mut latest = self.0.lock();
        if base > latest.base {
            // A query can see a row that is newer than its own start. A row from the far future
            // shows a step of the clock, which must not delay every new client.
            let age = age.filter(|it| *it > -TOLERANCE.cast_signed());
            let age = age.map(|it| Duration::from_micros(it.max(0).cast_unsigned()));
            (latest.base, latest.age) = (base, age.map(|it| (it, now)));
            latest.period = age.map(|it| GracePeriod::new(grace, it, now));
        }
    }

    /// Notes that `server` has answered as the primary `at` this time.
    pub(crate) fn hear(&self, server: &str, at: Instant) {
        let mut latest = self.0.lock();
        match &mut latest.server {
            Some((last, reply)) if last == server => *reply = at,
            last => latest.former_reply = last.replace((server.into(), at)).map(|it| it.1),
        }
    }

    pub(crate) fn grace_period(&self) -> Option<GracePeriod> {
        self.0.lock().period.clone()
    }

    pub(crate) fn failover(&self, now: Instant) -> Option<Failover> {
        let latest = self.0.lock();
        (latest.age.is_some() || latest.former_reply.is_some()).then(|| Failover {
            since_first_use: latest.age.map(|(age, at)| age + (now - at)),
            since_former_reply: latest.former_reply.map(|at| now - at),
        })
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
