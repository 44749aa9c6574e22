//! What the stored entries say about a job.

use std::{
    borrow::Cow,
    cmp::Reverse,
    fmt,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use leasehold_core::{FencingToken, Holder, HolderKind, Owner, Status};

use super::wire::{self, Entry, Kind};
use crate::driver::millis;

/// A run's own start time counts while it is this close to the one that the store's age gives.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(5);

/// The recent runs of a periodic job. See [`OncePer::with_record`](crate::OncePer::with_record).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobRecord {
    /// The job's [listed name](Self::listed_name): untrusted text.
    pub name: String,
    /// The period of its last scheduled run. For a cron job, it is the time from the last start to
    /// the next occurrence.
    pub period: Duration,
    /// A cron job's expression and time zone, or an empty string if they are too long for the
    /// record: untrusted text.
    pub cron: Option<String>,
    /// The latest run, which may still be running.
    pub last_run: JobRun,
    /// The latest run that is over.
    pub last_finished: Option<JobRun>,
    /// The latest successful run, for at least ten periods after it.
    pub last_success: Option<JobRun>,
    /// When the next run should start: at the next occurrence, or one period after the last run, or
    /// two for an unaligned job. A manual run does not shift an aligned schedule.
    pub due_at: SystemTime,
    /// How late a run may be before the job [is overdue](Self::is_overdue). Unless the job
    /// [sets it](crate::OncePer::with_overdue_after), it is the deadline plus the tolerated skew of a
    /// cron job. Otherwise it is a tenth of the period, but at least a minute or half the period,
    /// whichever is less. Set it to use another.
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
    /// When it started. If its host's clock was wrong, the age of its entry in the store corrects that.
    pub started_at: SystemTime,
    /// How long it ran, or has been running. It is unknown after a crash.
    pub duration: Option<Duration>,
    /// The fencing token of its lock.
    pub fencing_token: FencingToken,
    /// Whether [`OncePer::acquire_now`](crate::OncePer::acquire_now) started it.
    pub manual: bool,
    /// Whether it was terminated by a force-release.
    pub force_released: bool,
    /// Whether the call failed before it got the lock, as for a missing command. The fencing token
    /// is then that of the run before it, or 1.
    pub unstarted: bool,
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
            let is_unstarted = entry.kind == Kind::Unstarted;
            let is_ended = matches!(entry.kind, Kind::Ended(_));
            let order = (entry.elapsed, entry.lag, entry.plan.start);
            Reverse((entry.token, is_unstarted, is_ended, order))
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
        let scheduled = scheduled.unwrap_or(last);
        let plan = &scheduled.entry.plan;
        let (period, least_grace) = (plan.period, (plan.period / 2).min(Duration::from_secs(60)));
        Some(JobRecord {
            name: self.name.strip_prefix(wire::PREFIX)?.into(),
            period,
            cron: plan.cron.as_deref().map(Into::into),
            last_run: self.run(last, now),
            last_finished: finished.map(|it| self.run(it, now)),
            last_success: success.map(|it| self.run(it, now)),
            due_at: UNIX_EPOCH + due(scheduled, last, now),
            grace: plan.grace.unwrap_or((period / 10).max(least_grace)),
            observed_at: UNIX_EPOCH + now,
        })
    }

    /// The token of the latest run.
    pub(super) fn token(&self) -> Option<FencingToken> {
        self.runs().next().map(|it| it.entry.token)
    }

    /// How long ago the store got `entry`.
    pub(super) fn age_of(&self, entry: &Entry) -> Option<Duration> {
        let key = |it: &Entry| (it.token, it.kind, it.elapsed);
        let stored = self.all.iter().find(|it| key(&it.entry) == key(entry))?;
        stored.holder.held_for
    }

    /// How long `entry` must stay, so that no earlier success outlasts it. That of a longer period
    /// or gap could.
    pub(super) fn retention_for(&self, entry: &Entry) -> Duration {
        let success = Kind::Ended(JobOutcome::Succeeded);
        let is_hidden = |it: &&Stored<'_>| it.entry.kind == success && entry.kind != success;
        let left = self
            .all
            .iter()
            .filter(is_hidden)
            .filter_map(|it| it.holder.remaining);
        left.fold(entry.plan.retention(), Duration::max)
    }

    pub(super) fn owners(&self) -> Vec<&Owner> {
        self.all.iter().map(|it| &it.owner).collect()
    }

    /// The entries that no longer matter once `written` is stored. Later runs remove their own.
    pub(super) fn obsolete(&self, written: &Entry) -> Vec<&Owner> {
        let relevant = self.relevant();
        let is_obsolete = |it: &&Stored<'_>| {
            let key = |it: &Entry| (it.token, it.elapsed, it.lag);
            let is_older = key(&it.entry) < key(written);
            let is_over = it.entry.token == written.token && written.kind != Kind::Started;
            // A call without the lock shares its token with a run that may still be alive.
            let is_own = written.kind != Kind::Unstarted || it.entry.kind == Kind::Unstarted;
            (is_older || is_over)
                && is_own
                && relevant.iter().flatten().all(|kept| kept.owner != it.owner)
        };
        self.all
            .iter()
            .filter(is_obsolete)
            .map(|it| &it.owner)
            .collect()
    }

    /// The latest run, and the latest that finished, that succeeded and that set the due time.
    fn relevant(&self) -> [Option<&Stored<'a>>; 4] {
        let mut runs: Vec<_> = self.runs().collect();
        runs.dedup_by_key(|it| (it.entry.token, it.entry.kind == Kind::Unstarted));
        let runs = || runs.iter().copied();
        [
            runs().next(),
            runs().find(|it| self.outcome(it) != JobOutcome::Running),
            runs().find(|it| self.outcome(it) == JobOutcome::Succeeded),
            runs().find(|it| !it.entry.plan.manual || it.entry.plan.cron.is_some()),
        ]
    }

    /// Any later run replaces a call that did not start, because it may be of the same period.
    fn runs(&self) -> impl Iterator<Item = &Stored<'a>> {
        let latest = self.all.first().map(|it| it.entry.token);
        self.all.iter().filter(move |it| match it.entry.kind {
            Kind::Heartbeat => false,
            Kind::Unstarted => Some(it.entry.token) == latest,
            Kind::Started | Kind::Ended(_) => true,
        })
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
            Kind::Unstarted => JobOutcome::Failed,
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
            started_at: UNIX_EPOCH + stored.start(now),
            duration: match outcome {
                JobOutcome::Running => Some(now.saturating_sub(stored.start(now))),
                JobOutcome::Crashed => None,
                _ => Some(entry.elapsed),
            },
            fencing_token: entry.token,
            manual: entry.plan.manual,
            force_released: entry.revoked,
            unstarted: entry.kind == Kind::Unstarted,
        }
    }
}

impl Stored<'_> {
    /// When the run started, by the reader's clock, which shows `now`. Only a minimum hold has a
    /// true age on every store.
    fn start(&self, now: Duration) -> Duration {
        let Self { entry, holder, .. } = self;
        let (HolderKind::Kept, Some(age)) = (holder.kind, holder.held_for) else {
            return entry.plan.start;
        };
        // On etcd the age comes from the writer's clock, but the remaining time is the server's.
        let used = holder
            .remaining
            .map(|it| entry.plan.retention().saturating_sub(it));
        let age = age.max(used.unwrap_or_default());
        let by_store = now
            .saturating_sub(age)
            .saturating_sub(entry.elapsed + entry.lag);
        if by_store.abs_diff(entry.plan.start) > CLOCK_TOLERANCE {
            by_store
        } else {
            entry.plan.start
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
fn due(scheduled: &Stored<'_>, last: &Stored<'_>, now: Duration) -> Duration {
    let (plan, start) = (&scheduled.entry.plan, scheduled.start(now));
    if plan.cron.is_some() {
        return start + plan.period;
    }
    if plan.unaligned {
        return last.start(now) + plan.period * 2;
    }
    // A manual run stands in for the scheduled calls until its end.
    let covered = match last.entry.kind {
        Kind::Ended(_) if last.entry.plan.manual => last.start(now) + last.entry.elapsed,
        _ => last.start(now),
    };
    let period = millis(plan.period).max(1);
    let periods = millis(covered.saturating_sub(start)) / period + 1;
    start + Duration::from_millis(periods * period)
}
