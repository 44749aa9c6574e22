//! How many lines are due together. Each has its own connection, of which a SQL server allows few.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    iter,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use super::file::{Crontab, Finding, Job};

const DAY: Duration = Duration::from_hours(24);
/// Only so many days are examined.
const MAX_DAYS: usize = 32;
/// A small managed database allows little more than this many connections.
const MANY: usize = 20;

/// The jobs of the busiest minute.
pub(super) struct Peak<'a> {
    at: SystemTime,
    /// The first of them in the file.
    first: &'a Job,
    count: usize,
}

impl<'a> Peak<'a> {
    /// Examines each day on which some job has its next run after `now`.
    pub(super) fn of(jobs: &'a [Job], now: SystemTime) -> Option<Self> {
        let mut by_schedule = BTreeMap::<String, Vec<&Job>>::new();
        for job in jobs {
            let same = by_schedule.entry(job.cron.to_string()).or_default();
            same.push(job);
        }
        let next = |job: &Job, time| job.cron.next_after(time).ok().map(|it| it.at);
        let next_runs = by_schedule.values().filter_map(|it| next(it[0], now));
        let days = BTreeSet::from_iter(next_runs.map(start_of_day));
        let mut due = BTreeMap::<SystemTime, Self>::new();
        for day in days.into_iter().take(MAX_DAYS) {
            for same in by_schedule.values() {
                let first = same[0];
                let earliest = next(first, day - Duration::from_secs(1));
                let runs = iter::successors(earliest, |it| next(first, *it));
                for at in runs.take_while(|it| *it < day + DAY) {
                    let minute = due.entry(at).or_insert(Self {
                        at,
                        first,
                        count: 0,
                    });
                    minute.count += same.len();
                    if first.line < minute.first.line {
                        minute.first = first;
                    }
                }
            }
        }
        // Among equals, the next one.
        (due.into_values()).min_by_key(|it| (Reverse(it.count), it.at < now, it.at))
    }

    pub(super) fn describe(&self) -> String {
        let (count, at) = (self.count, self.first.cron.local_time(self.at));
        let jobs = match count {
            1 => "1 job is due, and needs 1 connection".into(),
            _ => format!("{count} jobs are due, and need {count} connections"),
        };
        format!("at the peak on {at}, {jobs} to the database, plus about 5 for each host")
    }

    /// A note, if the jobs could leave the application without connections.
    pub(super) fn advice(&self, crontab: &Crontab) -> Option<Finding> {
        if self.count <= MANY {
            return None;
        }
        let message = format!(
            "{} jobs are due together, and can use up the database's connections",
            self.count
        );
        let hint = "give the lines different minutes, connect through a pooler, or keep the locks \
                    in Redis";
        crontab.guess("connections", Finding::new(self.first.line, message, hint))
    }
}

/// In UTC.
fn start_of_day(time: SystemTime) -> SystemTime {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    UNIX_EPOCH + Duration::from_secs(since.as_secs() - since.as_secs() % DAY.as_secs())
}
