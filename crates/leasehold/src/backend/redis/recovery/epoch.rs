//! When a server's process was first used, and whether it may have lost what another one had.

use std::time::Duration;

use leasehold_core::Instant;
use redis::Value;

use crate::{
    backend::redis::reply::{array, number, string},
    clock::Clock,
};

/// The value of the epoch key, and the server's time when it was read. See `epoch.lua`.
#[derive(Clone, Debug)]
pub(super) struct Epoch {
    pub(super) value: String,
    /// In the server's microseconds, as are the other numbers.
    pub(super) first_use: u64,
    follows: bool,
    lost_before: u64,
    server_time: u64,
    /// When the reply arrived, which is no earlier than `server_time`.
    received: Instant,
}

impl Epoch {
    /// From the replies to `GET` and `TIME`.
    pub(super) fn of_key(key: &Value, time: &Value, received: Instant) -> Option<Self> {
        let [seconds, micros] = array(time)? else {
            return None;
        };
        let time = number(seconds)?
            .checked_mul(1_000_000)?
            .checked_add(number(micros)?)?;
        Self::read(key, time.try_into().ok()?, received)
    }

    /// From the reply of `epoch.lua`, with the run id that the script has seen.
    pub(super) fn of_script(reply: &Value, received: Instant) -> Option<(Self, Option<String>)> {
        let [key, time, run] = array(reply)? else {
            return None;
        };
        let epoch = Self::read(key, number(time)?.try_into().ok()?, received)?;
        let run = string(run).filter(|it| !it.is_empty());
        Some((epoch, run.map(Into::into)))
    }

    fn read(key: &Value, server_time: u64, received: Instant) -> Option<Self> {
        let value = string(key)?;
        let mut numbers = value.split('@').skip(1).map(|it| it.parse::<u64>().ok());
        Some(Self {
            value: value.into(),
            // If the clock was set back, the script corrects the key.
            first_use: numbers.next()?.filter(|it| *it <= server_time)?,
            follows: numbers.next()?? == 1,
            lost_before: numbers.next()??,
            server_time,
            received,
        })
    }

    /// The process that the key describes, unless its writer was told no run id.
    pub(super) fn run(&self) -> Option<&str> {
        self.value.split('@').next().filter(|it| *it != "0")
    }

    /// The time from the first use until the key was read.
    pub(super) const fn age(&self) -> Duration {
        Duration::from_micros(self.server_time - self.first_use)
    }

    /// When a grace period of this `length` has certainly ended, if there is one.
    pub(super) fn grace_end(&self, length: Duration) -> Option<Instant> {
        let left = length.checked_sub(self.age())?;
        self.follows.then(|| self.received.after(left))
    }

    /// A lower bound of the server's time at `instant`.
    pub(super) fn server_time_at(&self, instant: Instant) -> u64 {
        let [at, received] = [instant, self.received].map(|it| it.as_nanos() / 1000);
        self.server_time.saturating_add(at).saturating_sub(received)
    }

    /// Before when a write may have been lost, if one may have been, on the wall `clock` since 1970.
    pub(super) fn lost_before(&self, clock: &Clock) -> Option<Duration> {
        let now = self.server_time_at(clock.now());
        let wall = clock.wall_micros();
        let micros = wall.checked_add(self.lost_before)?.checked_sub(now)?;
        // 0 and 1 are no dates.
        (self.lost_before > 1).then(|| Duration::from_micros(micros))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRACE: Duration = Duration::from_secs(3);

    fn epoch(key: &str, now: u64) -> Option<Epoch> {
        Epoch::read(&Value::BulkString(key.into()), now, Instant::ORIGIN)
    }

    #[test]
    fn the_grace_period_counts_from_the_first_use_of_a_successor() {
        let end = |key, now| epoch(key, now).and_then(|it| it.grace_end(GRACE));
        let in_two_seconds = Instant::ORIGIN.after(Duration::from_secs(2));
        assert_eq!(end("run@5000000@1@0", 6_000_000), Some(in_two_seconds));
        assert_eq!(end("run@5000000@1@0", 9_000_000), None);
        assert_eq!(end("run@5000000@0@0", 6_000_000), None);
    }

    #[test]
    fn a_damaged_key_or_one_from_the_future_is_no_epoch() {
        for key in ["run@7@1@0", "run@1@1", "run@-1@1@0", ""] {
            assert!(epoch(key, 6).is_none(), "{key}");
        }
    }
}
