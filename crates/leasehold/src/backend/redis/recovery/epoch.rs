//! When a server's process was first used, and whether it may have lost what another one had.

use std::time::Duration;

use leasehold_core::Instant;
use redis::Value;

use crate::{
    backend::redis::reply::{array, number, string},
    clock::Clock,
};

/// The value of the epoch key, and the server's time when it was read. See `epoch.lua`.
#[derive(Clone, Copy, Debug)]
pub(in crate::backend::redis) struct Epoch {
    /// In the server's microseconds, as are the other numbers.
    pub(super) first_use: u64,
    follows: bool,
    lost_before: u64,
    server_time: u64,
    /// When the reply arrived, which is no earlier than `server_time`.
    received: Instant,
}

impl Epoch {
    /// From the replies to `GET` and `TIME`, if the key is about the process `run`.
    pub(in crate::backend::redis) fn of_key(
        key: &Value,
        time: &Value,
        run: &str,
        received: Instant,
    ) -> Option<Self> {
        let [seconds, micros] = array(time)? else {
            return None;
        };
        let time = number(seconds)?
            .checked_mul(1_000_000)?
            .checked_add(number(micros)?)?;
        Self::read(key, time.try_into().ok()?, run, received)
    }

    /// From the reply of `epoch.lua`.
    pub(super) fn of_script(reply: &Value, run: &str, received: Instant) -> Option<Self> {
        let [key, time] = array(reply)? else {
            return None;
        };
        Self::read(key, number(time)?.try_into().ok()?, run, received)
    }

    fn read(key: &Value, server_time: u64, run: &str, received: Instant) -> Option<Self> {
        let fields = string(key)?.strip_prefix(run)?.strip_prefix('@')?;
        let mut numbers = fields.split('@').map(|it| it.parse::<u64>().ok());
        Some(Self {
            // If the clock was set back, the script corrects the key.
            first_use: numbers.next()?.filter(|it| *it <= server_time)?,
            follows: numbers.next()?? == 1,
            lost_before: numbers.next()??,
            server_time,
            received,
        })
    }

    /// When a grace period of this `length` has certainly ended, if there is one.
    pub(super) fn grace_end(&self, length: Duration) -> Option<Instant> {
        let left = length.checked_sub(Duration::from_micros(self.server_time - self.first_use))?;
        self.follows.then(|| self.received.after(left))
    }

    /// A lower bound of the server's time at `instant`.
    pub(super) fn server_time_at(&self, instant: Instant) -> u64 {
        let [at, received] = [instant, self.received].map(|it| it.as_nanos() / 1000);
        self.server_time.saturating_add(at).saturating_sub(received)
    }

    /// Before when a write may have been lost, if one may have been, in microseconds on the wall `clock`.
    pub(super) fn lost_before(&self, clock: &Clock) -> Option<u64> {
        let now = self.server_time_at(clock.now());
        let wall = clock.wall_micros();
        let micros = wall.checked_add(self.lost_before)?.checked_sub(now)?;
        (self.lost_before > 0).then_some(micros)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRACE: Duration = Duration::from_secs(3);

    fn epoch(key: &str, now: u64) -> Option<Epoch> {
        Epoch::read(&Value::BulkString(key.into()), now, "run", Instant::ORIGIN)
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
    fn a_key_of_another_process_or_from_the_future_is_no_epoch() {
        for key in [
            "other@1@1@0",
            "run2@1@1@0",
            "run@7@1@0",
            "run@1@1",
            "run@-1@1@0",
            "",
        ] {
            assert!(epoch(key, 6).is_none(), "{key}");
        }
    }
}
