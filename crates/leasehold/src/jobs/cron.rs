//! Cron expressions, and the occurrences that they have in a time zone.

use std::{
    fmt, fs, iter,
    sync::Arc,
    time::{Duration, SystemTime},
};

use jiff::{
    Timestamp, ZonedDateTime,
    tz::{self, TimeZone, TimeZoneDatabase},
};

pub(super) use super::span;
use super::{holder::enclosing_owners, skip::JobSkip};
use crate::error::{Error, ErrorKind, Result};

mod syntax;

const DEFAULT_DEADLINE: Duration = Duration::from_secs(3600);

/// With the skew, it must fit into the longest minimum hold.
const MAX_DEADLINE: Duration = Duration::from_secs(365 * 24 * 3600);

pub(crate) const MAX_SKEW: Duration = Duration::from_secs(300);

/// A call this early belongs to the coming occurrence. It is less than the least tolerated skew,
/// so the previous occurrence is past its deadline.
const EARLY: Duration = Duration::from_secs(10);

/// A scheduler calls within the scheduled minute.
const PUNCTUAL: Duration = Duration::from_secs(60);

/// The rules of the host's own time zone.
const LOCALTIME: &str = "/etc/localtime";

/// Waiting ends this long before the deadline, so that the last attempt can still start the run.
const LAST_ATTEMPT: Duration = Duration::from_secs(2);

/// How many occurrences two schedules must share to count as the same.
const COMPARED: usize = 64;

/// A cron schedule in a time zone, for [`Lock::cron`](crate::Lock::cron).
///
/// The expression means what it does in a crontab, also on the nights of daylight saving;
/// `docs/job-rules.md` has the details.
///
/// ```
/// use std::time::{Duration, UNIX_EPOCH};
///
/// let weekdays = leasehold::Cron::new("0 6 * * mon-fri", "Europe/Berlin")?;
/// let saturday = UNIX_EPOCH + Duration::from_secs(1_767_441_600);
/// let next = weekdays.next_after(saturday)?;
/// assert_eq!(weekdays.local_time(next.at), "Mon 2026-01-05 06:00:00 +01:00");
/// # Ok::<_, leasehold::Error>(())
/// ```
#[derive(Clone)]
pub struct Cron {
    calendar: Arc<Calendar>,
    deadline: Option<Duration>,
}

#[derive(Clone)]
struct Calendar {
    expression: String,
    pattern: croner::Cron,
    zone: TimeZone,
}

/// One scheduled time of a [`Cron`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Occurrence {
    /// When the job is due.
    pub at: SystemTime,
    /// The latest time at which a scheduled call starts it.
    pub deadline: SystemTime,
    /// When the job is due again.
    pub next: SystemTime,
    /// By how much the hosts' clocks may differ: a quarter of the time to the nearest other
    /// occurrence, and at most five minutes.
    pub skew: Duration,
}

/// Whether a scheduled call needs the store. See [`Cron::store_access`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "its users must handle every case")]
pub enum StoreAccess {
    /// The call fails without the store, and may wait this long for it.
    Required(Duration),
    /// The call runs nothing, but the store can reveal a mistake, for which it fails.
    Optional,
    /// The call is skipped.
    Unneeded,
}

impl Occurrence {
    /// Whether a scheduled call at `time` is too late to start it.
    #[must_use]
    pub fn is_past_deadline(&self, time: SystemTime) -> bool {
        time > self.deadline
    }

    /// How much of `wait` the deadline leaves to a call at `time`.
    pub(super) fn wait_limit(&self, time: SystemTime, wait: Duration) -> Duration {
        wait.min(span(time, self.deadline).saturating_sub(LAST_ATTEMPT))
    }

    /// How late its run may be by default. A late call is no miss, so the job is overdue only when no
    /// host can start it any more.
    pub(super) fn grace(&self) -> Duration {
        span(self.at, self.deadline) + self.skew
    }
}

impl Cron {
    /// Parses five fields or an alias such as `@daily`, in an IANA time zone such as
    /// `Europe/Berlin` or `UTC`. The zone's rules come from the system, or else from a built-in copy.
    ///
    /// # Errors
    ///
    /// `Invalid` for a malformed expression, one that never fires, or an unknown zone.
    pub fn new(expression: &str, timezone: &str) -> Result<Self> {
        let fields: Vec<_> = expression.split_whitespace().collect();
        let calendar = Calendar {
            expression: fields.join(" "),
            pattern: syntax::parse(&fields)?,
            zone: find_zone(timezone)?,
        };
        let cron = Self {
            calendar: Arc::new(calendar),
            deadline: None,
        };
        cron.next_after(SystemTime::UNIX_EPOCH)?;
        Ok(cron)
    }

    /// Sets how long after an occurrence a late call still runs it. It always ends before the next
    /// occurrence, by the tolerated skew. Default: one hour, or half the time to the next
    /// occurrence if that is less.
    ///
    /// # Errors
    ///
    /// `Invalid` below one second, or above 365 days.
    pub fn with_deadline(mut self, deadline: Duration) -> Result<Self> {
        if !(Duration::from_secs(1)..=MAX_DEADLINE).contains(&deadline) {
            let hint = "give how late a run may start, such as 10m; schedulers take some seconds";
            return Err(invalid("a deadline must be from 1s to 365d", hint));
        }
        self.deadline = Some(deadline);
        Ok(self)
    }

    /// The first occurrence after `time`.
    ///
    /// # Errors
    ///
    /// `Invalid` if there is none before the year 5000.
    pub fn next_after(&self, time: SystemTime) -> Result<Occurrence> {
        self.occurrence(self.calendar.after(time)?)
    }

    /// The occurrence that a call at `time` belongs to: the latest one, unless the next is at most
    /// ten seconds away. Its deadline may have passed.
    ///
    /// # Errors
    ///
    /// As [`next_after`](Self::next_after).
    pub fn occurrence_of_call(&self, time: SystemTime) -> Result<Occurrence> {
        self.latest(time.checked_add(EARLY).unwrap_or(time))
    }

    /// The longest TTL with which a run that crashes costs none of the occurrences after `now`: the
    /// tolerated skew or half the deadline, whichever is less for any of them.
    #[doc(hidden)] // for the crontab runner
    #[must_use]
    pub fn tolerated_ttl(&self, now: SystemTime) -> Duration {
        /// Enough to meet the shortest gap between the minutes of an hour.
        const OCCURRENCES: usize = 32;
        let first = self.occurrence_of_call(now).ok();
        let occurrences = iter::successors(first, |it| self.next_after(it.at).ok());
        let limit = |it: Occurrence| it.skew.min(span(it.at, it.deadline) / 2);
        let limits = occurrences.take(OCCURRENCES).map(limit);
        limits.min().unwrap_or_default()
    }

    /// `time` in the schedule's zone, for people: `Mon 2026-01-05 06:00:00 +01:00`.
    #[must_use]
    pub fn local_time(&self, time: SystemTime) -> String {
        let local = self.calendar.local(time);
        local.strftime("%a %F %T %:z").to_string()
    }

    /// A warning if the expression is valid, but probably means something else to its author.
    #[must_use]
    pub fn advice(&self) -> Option<String> {
        syntax::advice(&self.calendar.expression)
    }

    /// Why a scheduled call at `time` is skipped, if it is past the deadline. It needs no store.
    #[must_use]
    pub fn skip_at(&self, time: SystemTime) -> Option<JobSkip> {
        let latest = self.occurrence_of_call(time).ok()?;
        (latest.is_past_deadline(time)).then(|| self.past_deadline(&latest))
    }

    pub(super) fn past_deadline(&self, occurrence: &Occurrence) -> JobSkip {
        let [at, next] = [occurrence.at, occurrence.next].map(|it| self.local_time(it));
        JobSkip::past_deadline(&at, span(occurrence.at, occurrence.deadline), &next)
    }

    /// What a scheduled call at `time` needs, if its job may `wait`. A short-lived process that is
    /// called every minute can ask this before it connects.
    #[must_use]
    pub fn store_access(&self, time: SystemTime, wait: Duration) -> StoreAccess {
        match self.occurrence_of_call(time) {
            Ok(it) if !it.is_past_deadline(time) || !enclosing_owners().is_empty() => {
                StoreAccess::Required(it.wait_limit(time, wait))
            }
            Ok(_) if self.host_zone_of_late_call(time).is_some() => StoreAccess::Optional,
            Ok(_) => StoreAccess::Unneeded,
            Err(_) => StoreAccess::Required(Duration::ZERO),
        }
    }

    /// The host's time zone, if a call at `time` is punctual there, and not in the schedule's. A
    /// program's scheduler follows `TZ`, but cron ignores the `TZ` of a crontab.
    pub(super) fn host_zone_of_late_call(&self, time: SystemTime) -> Option<String> {
        let of_cron = fs::read(LOCALTIME).ok();
        let of_cron = of_cron.and_then(|it| TimeZone::tzif(LOCALTIME, &it).ok());
        let own = self.occurrence_of_call(time).ok()?.at;
        let mut zones = TimeZone::try_system().into_iter().chain(of_cron);
        zones.find_map(|zone| {
            let host = Calendar {
                zone,
                ..Calendar::clone(&self.calendar)
            };
            let at = host.until(time.checked_add(EARLY)?).ok()?;
            (at != own && span(at, time) < PUNCTUAL).then(|| match host.zone.iana_name() {
                Some(name) if name != LOCALTIME => name.into(),
                _ => host.local(time).strftime("%:z").to_string(),
            })
        })
    }

    pub(super) fn zone_name(&self) -> &str {
        self.calendar.zone.iana_name().unwrap_or("UTC")
    }

    /// Parses the stored form of a schedule, which has no deadline.
    pub(super) fn from_displayed(displayed: &str) -> Option<Self> {
        let (expression, zone) = displayed.rsplit_once(' ')?;
        Self::new(expression, zone).ok()
    }

    /// Whether the `displayed` schedule has this one's expression, in any zone.
    pub(super) fn has_expression_of(&self, displayed: &str) -> bool {
        (displayed.rsplit_once(' ')).is_some_and(|it| it.0 == self.calendar.expression)
    }

    /// Whether the `displayed` schedule is only another spelling of this one, `from` then on.
    pub(super) fn agrees_with(&self, displayed: &str, mut from: SystemTime) -> bool {
        let Some(other) = Self::from_displayed(displayed) else {
            return false;
        };
        (0..COMPARED).all(|_| match (self.time_after(from), other.time_after(from)) {
            (Ok(own), Ok(other)) => {
                from = own;
                own == other
            }
            _ => false,
        })
    }

    /// The time of the first occurrence after `time`.
    pub(super) fn time_after(&self, time: SystemTime) -> Result<SystemTime> {
        self.calendar.after(time)
    }

    /// The last occurrence at or before `time`.
    pub(crate) fn latest(&self, time: SystemTime) -> Result<Occurrence> {
        self.occurrence(self.calendar.until(time)?)
    }

    fn occurrence(&self, at: SystemTime) -> Result<Occurrence> {
        let previous = self.calendar.until(at - Duration::from_secs(1))?;
        let next = self.calendar.after(at)?;
        let gap = span(at, next);
        let skew = (gap.min(span(previous, at)) / 4).min(MAX_SKEW);
        let deadline = self.deadline.unwrap_or(DEFAULT_DEADLINE.min(gap / 2));
        Ok(Occurrence {
            at,
            deadline: at + deadline.min(gap - skew),
            next,
            skew,
        })
    }
}

/// The expression and the zone.
impl fmt::Display for Cron {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.calendar.expression, self.zone_name())
    }
}

impl fmt::Debug for Cron {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cron")
            .field("schedule", &self.to_string())
            .field("deadline", &self.deadline)
            .finish()
    }
}

impl Calendar {
    fn after(&self, time: SystemTime) -> Result<SystemTime> {
        self.found(self.pattern.find_next_occurrence(&self.local(time), false))
    }

    fn until(&self, time: SystemTime) -> Result<SystemTime> {
        self.found(
            self.pattern
                .find_previous_occurrence(&self.local(time), true),
        )
    }

    fn found(&self, search: Result<ZonedDateTime, croner::CronError>) -> Result<SystemTime> {
        let time = search.ok().and_then(|it| it.timestamp().try_into().ok());
        time.ok_or_else(|| {
            let message = format!("the cron expression {:?} never fires", self.expression);
            invalid(message, "check that the month has that day")
        })
    }

    /// In whole seconds, because the search keeps the fraction that it is given.
    fn local(&self, time: SystemTime) -> ZonedDateTime {
        let second = Timestamp::try_from(time).map(Timestamp::as_second);
        let time = second.and_then(Timestamp::from_second);
        time.unwrap_or(Timestamp::MAX)
            .to_zoned_datetime(self.zone.clone())
    }
}

fn find_zone(name: &str) -> Result<TimeZone> {
    let built_in = TimeZoneDatabase::bundled().get(name);
    // A system also has names such as `localtime`, which differ from host to host.
    let zone = if built_in.is_ok() || name.contains('/') {
        tz::db().get(name).or(built_in)
    } else {
        built_in
    };
    zone.ok().filter(|it| !it.is_unknown()).ok_or_else(|| {
        let hint = "give an IANA name, such as Europe/Berlin, America/New_York or UTC";
        invalid(format!("unknown time zone {name:?}"), hint)
    })
}

fn invalid(message: impl Into<String>, hint: &str) -> Error {
    Error::new(ErrorKind::Invalid, message).with_hint(hint)
}

#[cfg(test)]
mod tests;
