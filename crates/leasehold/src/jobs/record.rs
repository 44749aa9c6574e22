//! What the stored entries say about a job.

use std::{
    borrow::Cow,
    cmp::Reverse,
    fmt,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use leasehold_core::{FencingToken, Holder, Owner, Status};

use super::wire::{self, Entry, Kind};
use crate::driver::millis;

/// The recent runs of a periodic job. See [`OncePer::with_record`](crate::OncePer::with_record).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobRecord {
    /// The job's [listed name](Self::listed_name): untrusted text.
    pub name: String,
    /// The period of its last scheduled run.
    pub period: Duration,
    /// The latest run, which may still be running.
    pub last_run: JobRun,
    /// The latest run that is over.
    pub last_finished: Option<JobRun>,
    /// The latest successful run, if there was one in the last ten periods.
    pub last_success: Option<JobRun>,
    /// When the next run should start: one period after the last, or two for an unaligned job. A
    /// manual run does not shift an aligned schedule.
    pub due_at: SystemTime,
    /// How late a run may be before the job [is overdue](Self::is_overdue). It is a tenth of the
    /// period, but at least a minute or half the period, whichever is less. Set it to use another.
    pub grace: Duration,
    /// When the record was read.
    pub observed_at: SystemTime,
}

/// One run of a periodic job.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobRun {
    /// How it ended, if it has.
    pub outcome: JobOutcome,
    /// The exit status of a failed command.
    pub status: Option<i32>,
    /// Where it ran: untrusted text.
    pub host: String,
    /// The process that held the lock.
    pub pid: u32,
    /// When it started, by the clock of its host.
    pub started_at: SystemTime,
    /// How long it ran, or has been running. It is unknown after a crash.
    pub duration: Option<Duration>,
    /// The fencing token of its lock.
    pub fencing_token: FencingToken,
    /// Whether [`OncePer::acquire_now`](crate::OncePer::acquire_now) started it.
    pub manual: bool,
    /// Whether it was terminated by a force-release.
    pub force_released: bool,
}

/// The state of a [`JobRun`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum JobOutcome {
    /// Its process sends heartbeats.
    Running,
    /// The work was completed.
    Succeeded,
    /// The work returned an error or was cancelled.
    Failed,
    /// It lost its lock, ran out of time or was told to stop.
    Terminated,
    /// Its heartbeats stopped without a result. The process may only be paused or partitioned.
    Crashed,
}

impl JobRecord {
    /// Whether the latest run that is over did not succeed. A retry clears this only by succeeding.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        let last = self.last_finished.as_ref();
        last.is_some_and(|run| run.outcome != JobOutcome::Succeeded)
    }

    /// Whether the next run was more than [`grace`](Self::grace) late when the record was read.
    #[must_use]
    pub fn is_overdue(&self) -> bool {
        let late = self.observed_at.duration_since(self.due_at);
        late.is_ok_and(|late| late > self.grace)
    }

    /// The name in the record of `job`: the same, except that one over 498 bytes ends in a hash.
    #[must_use]
    pub fn listed_name(job: &str) -> Cow<'_, str> {
        wire::abbreviate(job)
    }
}

impl JobOutcome {
    /// The variant's name in lower case.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Terminated => "terminated",
            Self::Crashed => "crashed",
        }
    }
}

impl fmt::Display for JobOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// The entries of one record, the newest first.
pub(super) struct Entries<'a> {
    name: &'a str,
    all: Vec<Stored<'a>>,
}

struct Stored<'a> {
    entry: Entry,
    owner: Owner,
    holder: &'a Holder,
}

impl<'a> Entries<'a> {
    pub(super) fn of(status: &'a Status) -> Self {
        let parse = |holder: &'a Holder| {
            let owner = holder.owner()?;
            let entry = Entry::parse(&owner.label())?;
            Some(Stored {
                entry,
                owner,
                holder,
            })
        };
        let mut all: Vec<_> = status.holders.iter().filter_map(parse).collect();
        all.sort_by_key(|Stored { entry, .. }| {
            Reverse((
                entry.token,
                matches!(entry.kind, Kind::Ended(_)),
                entry.elapsed,
            ))
        });
        Self {
            name: &status.name,
            all,
        }
    }

    /// The record at the wall-clock time `now`.
    pub(super) fn record(&self, now: Duration) -> Option<JobRecord> {
        let [last, finished, success, scheduled] = self.relevant();
        let last = last?;
        let schedule = &scheduled.unwrap_or(last).entry;
        let period = schedule.period;
        Some(JobRecord {
            name: self.name.strip_prefix(wire::PREFIX)?.into(),
            period,
            last_run: self.run(last, now),
            last_finished: finished.map(|it| self.run(it, now)),
            last_success: success.map(|it| self.run(it, now)),
            due_at: UNIX_EPOCH + due(schedule, &last.entry),
            grace: (period / 10).max((period / 2).min(Duration::from_secs(60))),
            observed_at: UNIX_EPOCH + now,
        })
    }

    pub(super) fn owners(&self) -> Vec<&Owner> {
        self.all.iter().map(|it| &it.owner).collect()
    }

    /// The entries that no longer matter once `written` is stored. Later runs remove their own.
    pub(super) fn obsolete(&self, written: &Entry) -> Vec<&Owner> {
        let relevant = self.relevant();
        let is_obsolete = |it: &&Stored<'_>| {
            let is_older = (it.entry.token, it.entry.elapsed) < (written.token, written.elapsed);
            let is_over = it.entry.token == written.token && written.kind != Kind::Started;
            (is_older || is_over) && relevant.iter().flatten().all(|kept| kept.owner != it.owner)
        };
        self.all
            .iter()
            .filter(is_obsolete)
            .map(|it| &it.owner)
            .collect()
    }

    /// The latest run, and the latest that finished, that succeeded and that was scheduled.
    fn relevant(&self) -> [Option<&Stored<'a>>; 4] {
        let mut runs: Vec<_> = self.runs().collect();
        runs.dedup_by_key(|it| it.entry.token);
        let runs = || runs.iter().copied();
        [
            runs().next(),
            runs().find(|it| self.outcome(it) != JobOutcome::Running),
            runs().find(|it| self.outcome(it) == JobOutcome::Succeeded),
            runs().find(|it| !it.entry.manual),
        ]
    }

    fn runs(&self) -> impl Iterator<Item = &Stored<'a>> {
        self.all
            .iter()
            .filter(|it| it.entry.kind != Kind::Heartbeat)
    }

    fn outcome(&self, run: &Stored<'_>) -> JobOutcome {
        let token = run.entry.token;
        let is_latest = self.runs().all(|it| it.entry.token <= token);
        let is_alive = |it: &Stored<'_>| {
            (it.entry.kind, it.entry.token) == (Kind::Heartbeat, token)
                && !has_expired(it.holder, run.holder)
        };
        match run.entry.kind {
            Kind::Ended(outcome) => outcome,
            _ if is_latest && self.all.iter().any(is_alive) => JobOutcome::Running,
            _ => JobOutcome::Crashed,
        }
    }

    fn run(&self, stored: &Stored<'_>, now: Duration) -> JobRun {
        let (entry, outcome) = (&stored.entry, self.outcome(stored));
        JobRun {
            outcome,
            status: entry.status,
            host: stored.owner.host(),
            pid: stored.owner.pid(),
            started_at: UNIX_EPOCH + entry.start,
            duration: match outcome {
                JobOutcome::Running => Some(now.saturating_sub(entry.start)),
                JobOutcome::Crashed => None,
                _ => Some(entry.elapsed),
            },
            fencing_token: entry.token,
            manual: entry.manual,
            force_released: entry.revoked,
        }
    }
}

/// A store without server-side expiry shows a new process a lease as it was last written, for hours
/// after a crash. It does age a minimum hold. So `started`, which was granted just after the
/// heartbeat, tells how much time has really passed.
fn has_expired(heartbeat: &Holder, started: &Holder) -> bool {
    match (heartbeat.held_for, heartbeat.remaining, started.held_for) {
        (Some(held), Some(left), Some(age)) => held.saturating_add(left) < age,
        _ => false,
    }
}

/// When the run after `last` should start, on the schedule of `scheduled`.
fn due(scheduled: &Entry, last: &Entry) -> Duration {
    if scheduled.unaligned {
        return last.start + scheduled.period * 2;
    }
    // A manual run stands in for the scheduled calls until its end.
    let covered = match last.kind {
        Kind::Ended(_) if last.manual => last.start + last.elapsed,
        _ => last.start,
    };
    let period = millis(scheduled.period).max(1);
    let periods = millis(covered.saturating_sub(scheduled.start)) / period + 1;
    scheduled.start + Duration::from_millis(periods * period)
}
