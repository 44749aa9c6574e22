//! Where the command gets the time: the library's clock, which runs through suspend.

use std::{
    fmt,
    time::{Duration, SystemTime},
};

use humantime::format_rfc3339_millis;
pub(crate) use leasehold::Instant;
use leasehold::clock::Clock;

/// The clock that deadlines of leases are read on.
pub(crate) const CLOCK: Clock = Clock::system();

/// The wall clock, for people.
pub(crate) fn wall() -> Wall {
    Wall(Duration::from_micros(CLOCK.wall_micros()).min(LAST))
}

/// The wall clock, for schedules.
pub(crate) fn now() -> SystemTime {
    SystemTime::UNIX_EPOCH + wall().0
}

/// The last moment that has a written form, at the end of the year 9999.
const LAST: Duration = Duration::from_secs(253_402_300_799);

/// A moment as people write it: RFC 3339 in UTC, to the millisecond.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Wall(Duration);

impl Wall {
    /// The moment `span` later, if that can be written.
    pub(crate) fn after(self, span: Duration) -> Option<Self> {
        let later = self.0.checked_add(span)?;
        (later <= LAST).then_some(Self(later))
    }

    /// The moment `span` earlier.
    pub(crate) fn before(self, span: Duration) -> Option<Self> {
        self.0.checked_sub(span).map(Self)
    }

    /// RFC 3339, to the second.
    pub(crate) fn to_seconds(self) -> String {
        format!("{}Z", &self.to_string()[..19])
    }

    /// The time of day, to the second.
    pub(crate) fn time_of_day(self) -> String {
        let shown = self.to_string();
        format!("{}Z", &shown[11..19])
    }
}

impl From<SystemTime> for Wall {
    fn from(time: SystemTime) -> Self {
        let since = time.duration_since(SystemTime::UNIX_EPOCH);
        Self(since.unwrap_or_default().min(LAST))
    }
}

impl fmt::Display for Wall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        format_rfc3339_millis(SystemTime::UNIX_EPOCH + self.0).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_are_written_in_utc() {
        let wall = Wall(Duration::from_millis(1_518_567_013_133));
        assert_eq!(wall.to_string(), "2018-02-14T00:10:13.133Z");
        assert_eq!(wall.time_of_day(), "00:10:13Z");
        let earlier = wall.before(Duration::from_secs(614)).expect("after 1970");
        assert_eq!(earlier.time_of_day(), "23:59:59Z");
    }

    #[test]
    fn moments_that_cannot_be_written_are_none() {
        let wall = Wall(Duration::from_secs(1));
        assert_eq!(wall.after(Duration::MAX), None);
        assert_eq!(wall.after(Duration::from_secs(1 << 40)), None);
        assert_eq!(wall.before(Duration::from_secs(2)), None);
    }
}
