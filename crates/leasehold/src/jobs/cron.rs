//! Cron expressions, and the occurrences that they have in a time zone.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, SystemTime},
};

use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use jiff::{
    Timestamp, ZonedDateTime,
    tz::{self, TimeZone, TimeZoneDatabase},
};

use crate::error::{Error, ErrorKind, Result};

const DEFAULT_DEADLINE: Duration = Duration::from_secs(3600);

/// With the skew, it must fit into the longest minimum hold.
const MAX_DEADLINE: Duration = Duration::from_secs(365 * 24 * 3600);

pub(crate) const MAX_SKEW: Duration = Duration::from_secs(300);

/// A call this early belongs to the coming occurrence. It is less than the least tolerated skew,
/// so the previous occurrence is past its deadline.
const EARLY: Duration = Duration::from_secs(10);

const FIELDS: &str = "give minute, hour, day of month, month and weekday, as in \"0 6 * * 1-5\", or \
                      @hourly, @daily, @weekly, @monthly or @yearly";

/// A cron schedule in a time zone, for [`Lock::cron`](crate::Lock::cron).
///
/// The expression means what it does in a crontab, also on the nights of daylight saving;
/// `docs/scheduled-jobs.md` has the details.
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
            pattern: parse(&fields)?,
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

    /// `time` in the schedule's zone, for people: `Mon 2026-01-05 06:00:00 +01:00`.
    #[must_use]
    pub fn local_time(&self, time: SystemTime) -> String {
        let local = self.calendar.local(time);
        local.strftime("%a %F %T %:z").to_string()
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
        let zone = self.calendar.zone.iana_name().unwrap_or("UTC");
        write!(f, "{} {zone}", self.calendar.expression)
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

/// The time from `start` to `end`; zero if `end` is earlier.
pub(crate) fn span(start: SystemTime, end: SystemTime) -> Duration {
    end.duration_since(start).unwrap_or_default()
}

fn parse(fields: &[&str]) -> Result<croner::Cron> {
    let expression = fields.join(" ");
    let refuse = |reason: &str, hint| {
        invalid(
            format!("invalid cron expression {expression:?}: {reason}"),
            hint,
        )
    };
    let parser = CronParser::builder()
        .seconds(Seconds::Disallowed)
        .year(Year::Disallowed)
        .sloppy_ranges(true);
    let is_wildcard = |field: &str| field.starts_with(['*', '?']);
    let parser = match *fields {
        [zone, ..] if zone.contains("TZ=") => {
            let hint = "give the time zone separately, and only the five fields here";
            return Err(refuse("it contains a time zone", hint));
        }
        ["@reboot"] => {
            let hint = "use a plain lock for work at start-up";
            return Err(refuse("it is an event, not a schedule", hint));
        }
        ["@hourly" | "@daily" | "@midnight" | "@weekly" | "@monthly" | "@yearly" | "@annually"] => {
            parser
        }
        // Cron looks only at a field's first character, so `*/2` is a wildcard too.
        [minute, hour, day, _, weekday] => parser
            .dom_and_dow(is_wildcard(day) || is_wildcard(weekday))
            .fixed_time_rule(if is_wildcard(minute) || is_wildcard(hour) {
                FixedTimeRule::SingleValue
            } else {
                FixedTimeRule::All
            }),
        [alias, ..] if alias.starts_with('@') => return Err(refuse("unknown alias", FIELDS)),
        [_, _, _, _, _, _, ..] => {
            let reason = format!("it has {} fields instead of five", fields.len());
            let hint = "remove the seconds (the first field), the year, or the user and command; \
                        for a job that runs more often than every minute, use a period";
            return Err(refuse(&reason, hint));
        }
        _ => return Err(refuse("it has fewer than five fields", FIELDS)),
    };
    parser.build().parse(&expression).map_err(|error| {
        let hint = "the fields are minute 0-59, hour 0-23, day 1-31, month 1-12 or jan-dec, and \
                    weekday 0-7 or sun-sat";
        refuse(error.to_string().trim_end_matches('.'), hint)
    })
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
