//! What the stored entries say about a job.

use std::{
    borrow::Cow,
    cmp::Reverse,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use leasehold_core::{FencingToken, Holder, HolderKind, Owner, Status};

use super::{
    ack::JobAck,
    notes::{JobMiss, RecentGap},
    outcome::{JobOutcome, JobRun},
    pause::JobPause,
    wire::{self, Entry, Kind, Note},
};
use crate::driver::millis;

/// A run's own start time counts while it is this close to the one that the store's age gives.
pub(super) const CLOCK_TOLERANCE: Duration = Duration::from_secs(5);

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
    /// record: untrusted text. It is that of the last run, unless a crontab's runner has loaded
    /// another since.
    pub cron: Option<String>,
    /// The latest run, which may still be running.
    pub last_run: JobRun,
    /// The latest run that is over. An [overlapping](JobRun::overlaps) run that has failed or crashed
    /// in the last 15 minutes takes its place.
    pub last_finished: Option<JobRun>,
    /// The latest successful run.
    pub last_success: Option<JobRun>,
    /// The latest run that failed, was terminated or crashed, even if the job has recovered since.
    /// An [unstarted](JobRun::unstarted) call does not count.
    pub last_failure: Option<JobRun>,
    /// The latest [overlapping](JobRun::overlaps) run that has reported no end. It may be running.
    pub overlapping_run: Option<JobRun>,
    /// When the next run should start: at the next occurrence, or one period after the last run, or
    /// two for an unaligned job. A manual run does not shift an aligned schedule. Paused
    /// and acknowledged occurrences are not due. Skipped and overlapping ones move it on, unless a run has overrun by
    /// an hour, or other holders have made the job skip for a day.
    pub due_at: SystemTime,
    /// How late a run may be before the job [is overdue](Self::is_overdue). Unless the job
    /// [sets it](crate::OncePer::with_overdue_after), it is the deadline plus the tolerated skew of a
    /// cron job. Otherwise it is a tenth of the period, but at least a minute or half the period,
    /// whichever is less. [`set_overdue_after`](Self::set_overdue_after) replaces it.
    pub grace: Duration,
    /// When the record was read.
    pub observed_at: SystemTime,
    /// The latest occurrences of a cron job that no host ran. The next run notices them, and the
    /// record keeps them for at least a week.
    pub last_miss: Option<JobMiss>,
    /// When a call last skipped an occurrence because the job was busy or paused, unless a run has
    /// started since.
    pub last_skip: Option<SystemTime>,
    /// The pause that was in effect when the record was read.
    pub pause: Option<JobPause>,
    /// Other cron schedules that are in use under this name, in the form of [`cron`](Self::cron):
    /// untrusted text. Runs are then lost or doubled, which [fails the check](Self::has_missed) once
    /// it has lasted for over an hour.
    pub conflicting_schedules: Vec<String>,
    /// Whether two crontab lines with different commands have shared this name for over an hour, so
    /// that each occurrence runs only one of them.
    pub command_conflict: bool,
    /// Before when the store may have lost writes, if the next run was due earlier, or an earlier run
    /// has no result. The job may then have run, even if it seems overdue or crashed.
    pub unconfirmed_before: Option<SystemTime>,
    /// The unconfirmed occurrences that a call has noticed in the last 15 minutes.
    #[doc(hidden)]
    pub unconfirmed_miss: Option<JobMiss>,
    /// As [`JobPause::unconfirmed`], but the pause may have ended.
    #[doc(hidden)]
    pub unconfirmed_pause: bool,
    /// Who has acknowledged a failure, a miss or a delay that would otherwise fail the check now.
    pub acknowledged: Option<JobAck>,
    /// Before when the store may have lost writes.
    #[doc(hidden)]
    pub lost_before: Option<SystemTime>,
    /// The time of the last acknowledgement of occurrences, and when it expects the next run.
    pub(super) excused: Option<(SystemTime, SystemTime)>,
    has_failed: bool,
    /// Two schedules have been in use for over an hour.
    has_lasting_conflict: bool,
    /// The longest recent miss.
    missed_gap: Option<RecentGap>,
    /// The same for unconfirmed occurrences.
    pub(super) unconfirmed_gap: Option<RecentGap>,
}

impl JobRecord {
    /// The verdict of `leasehold jobs --check`: the job has not [failed](Self::has_failed), is neither
    /// [overdue](Self::is_overdue) nor [unconfirmed](Self::is_unconfirmed), and has no
    /// [recent miss](Self::has_missed).
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        !self.has_failed() && !self.is_overdue() && !self.has_missed() && !self.is_unconfirmed()
    }

    /// Whether the latest run that is over did not succeed, and is not
    /// [acknowledged](Self::acknowledged). A retry clears this only by succeeding.
    #[must_use]
    pub const fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Whether the next run was more than [`grace`](Self::grace) late when the record was read.
    #[must_use]
    pub fn is_overdue(&self) -> bool {
        let late = self.observed_at.duration_since(self.due_at);
        late.is_ok_and(|late| late > self.grace)
    }

    /// Whether a run has noticed [missed occurrences](Self::last_miss) in the last 15 minutes. A
    /// gap within an explicit [allowance](crate::OncePer::with_overdue_after) does not count. A
    /// [conflict of commands](Self::command_conflict) does, because one of them misses each occurrence,
    /// and so does a lasting [conflict of schedules](Self::conflicting_schedules).
    #[must_use]
    pub fn has_missed(&self) -> bool {
        self.missed_gap.is_some_and(RecentGap::counts)
            || self.command_conflict
            || self.has_lasting_conflict
    }

    /// Replaces the job's own allowance, for [`is_overdue`](Self::is_overdue) and
    /// [`has_missed`](Self::has_missed).
    pub const fn set_overdue_after(&mut self, allowance: Duration) {
        self.grace = allowance;
        if let Some(gap) = &mut self.missed_gap {
            gap.tolerated = Some(allowance);
        }
        if let Some(gap) = &mut self.unconfirmed_gap {
            gap.tolerated = Some(allowance);
        }
    }

    /// The name in the record of `job`: the same, except that one over 498 bytes ends in a hash.
    #[must_use]
    pub fn listed_name(job: &str) -> Cow<'_, str> {
        wire::abbreviate(job)
    }
}

/// The entries of one record, the newest first.
pub(super) struct Entries<'a> {
    name: &'a str,
    pub(super) all: Vec<Stored<'a>>,
    pub(super) notes: Vec<Stored<'a>>,
    pub(super) lost_before: Option<Duration>,
}

pub(super) struct Stored<'a> {
    pub(super) entry: Entry,
    pub(super) owner: Owner,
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
        let stored = status.holders.iter().filter_map(parse);
        let (mut notes, mut all): (Vec<_>, Vec<_>) =
            stored.partition(|it| matches!(it.entry.kind, Kind::Note(_)));
        // By owner too, so that hosts which write the same note agree on the copy that stays.
        notes.sort_by_key(|it| Reverse((it.entry.token, it.entry.plan.start, &it.holder.value)));
        all.sort_by_key(|Stored { entry, .. }| {
            let is_unstarted = entry.kind == Kind::Unstarted;
            // An overlapping run may prove to be alive after another run has reported its crash.
            let rank = match entry.kind {
                Kind::Ended(JobOutcome::Started) => 1,
                Kind::Ended(JobOutcome::Crashed) => 2,
                Kind::Started if entry.overlaps => 3,
                Kind::Ended(_) => 4,
                _ => 0,
            };
            let order = (entry.elapsed, entry.lag, entry.plan.start);
            Reverse((entry.token, is_unstarted, rank, order))
        });
        Self {
            name: &status.name,
            all,
            notes,
            lost_before: status.lost_before,
        }
    }

    /// The job's listed name.
    pub(super) fn job(&self) -> Option<&str> {
        self.name.strip_prefix(wire::PREFIX)
    }

    /// The record at the wall-clock time `now`.
    pub(super) fn record(&self, now: Duration) -> Option<JobRecord> {
        let [last, finished, success, scheduled] = self.relevant(now);
        let last = last?;
        let scheduled = scheduled.unwrap_or(last);
        let plan = &scheduled.entry.plan;
        let (period, least_grace) = (plan.period, (plan.period / 2).min(Duration::from_secs(60)));
        let skip = self.skip_after(scheduled);
        let last_call = self.last_call(scheduled, now);
        let schedule = self.rescheduled_after(scheduled, now).unwrap_or(scheduled);
        let own_due = due(last_call, last, now);
        let next = self.excuse(own_due).max(self.postponed_to(last_call));
        let stalled = self.stalled_since(scheduled, now);
        let own_due = stalled.map_or(own_due, |it| it.min(own_due));
        let due_at = stalled.map_or(next, |it| self.excuse(it).min(next));
        let [missed, unconfirmed] = [false, true].map(|it| self.longest_recent_gap(it, now));
        let failures = self.current_failures(now);
        let failure = failures
            .iter()
            .copied()
            .find(|it| self.ack_of(it).is_none());
        let finished = failure.or(failures.first().copied()).or(finished);
        Some(JobRecord {
            name: self.job()?.into(),
            period,
            cron: schedule
                .entry
                .plan
                .cron
                .as_ref()
                .map(|it| it.text.to_string()),
            last_run: self.run(last, now),
            last_finished: finished.map(|it| self.run(it, now)),
            last_success: success.map(|it| self.run(it, now)),
            last_failure: self.failures(now).next().map(|it| self.run(it, now)),
            overlapping_run: self.overlapping_run(now).map(|it| self.run(it, now)),
            due_at: UNIX_EPOCH + due_at,
            grace: last_call
                .entry
                .plan
                .grace
                .unwrap_or((period / 10).max(least_grace)),
            observed_at: UNIX_EPOCH + now,
            last_miss: self.last_miss(),
            last_skip: skip.map(|it| UNIX_EPOCH + it.start(now)),
            pause: self.current_pause(now).filter(|_| plan.cron.is_some()),
            conflicting_schedules: self.conflicts(scheduled, now),
            command_conflict: self.has_command_conflict(now),
            unconfirmed_before: self.unconfirmed_before(last_call, next, failure, now),
            unconfirmed_miss: unconfirmed.and_then(Stored::miss),
            unconfirmed_pause: plan.cron.is_some() && self.unconfirmed_pause(now).is_some(),
            acknowledged: self.ack_in_effect(finished, own_due, now),
            excused: (self.delay_ack())
                .map(|it| (UNIX_EPOCH + it.end(), UNIX_EPOCH + it.entry.plan.due())),
            has_failed: failure.is_some(),
            lost_before: self.lost_before.map(|it| UNIX_EPOCH + it),
            has_lasting_conflict: self.has_lasting_conflict(now),
            missed_gap: missed.and_then(Stored::lateness),
            unconfirmed_gap: unconfirmed.and_then(Stored::lateness),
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
        stored.age()
    }

    /// Those of all entries but the pauses, which a later record must show too, and the note of an
    /// earlier deletion.
    pub(super) fn owners(&self) -> Vec<&Owner> {
        self.all
            .iter()
            .chain(&self.notes)
            .filter(|it| it.pause().is_none() && it.entry.kind != Kind::Note(Note::Forgotten))
            .map(|it| &it.owner)
            .collect()
    }

    /// The latest run, and the latest that finished, that succeeded and that set the due time.
    pub(super) fn relevant(&self, now: Duration) -> [Option<&Stored<'a>>; 4] {
        let runs = self.latest_entries();
        let runs = || runs.iter().copied();
        [
            runs().next(),
            runs().find(|it| self.outcome(it, now) != JobOutcome::Running),
            runs().find(|it| it.entry.kind.is_success()),
            runs().find(|it| !it.entry.plan.manual || it.entry.plan.cron.is_some()),
        ]
    }

    /// The runs that fail the check unless they are acknowledged, in the order in which it names them.
    pub(super) fn current_failures(&self, now: Duration) -> Vec<&Stored<'a>> {
        let [_, finished, ..] = self.relevant(now);
        let failure = finished.filter(|it| !it.entry.kind.is_success());
        let overlapping = self.recent_failures(now).into_iter();
        (failure.into_iter().chain(overlapping))
            .chain(self.recent_crashes(now))
            .collect()
    }

    /// The runs that got the lock, and then failed, were terminated or crashed.
    pub(super) fn failures(&self, now: Duration) -> impl Iterator<Item = &Stored<'a>> {
        self.latest_entries().into_iter().filter(move |it| {
            let outcome = self.outcome(it, now);
            it.entry.kind != Kind::Unstarted
                && outcome != JobOutcome::Running
                && !outcome.is_success()
        })
    }

    /// The entry by which each run is judged.
    pub(super) fn latest_entries(&self) -> Vec<&Stored<'a>> {
        let mut runs: Vec<_> = self.runs().collect();
        runs.dedup_by_key(|it| (it.entry.token, it.entry.kind == Kind::Unstarted));
        runs
    }

    /// The runs that got the lock.
    pub(super) fn started_runs(&self) -> impl Iterator<Item = &Stored<'a>> {
        self.runs().filter(|it| it.entry.kind != Kind::Unstarted)
    }

    /// A call that did not start counts only until a later run, which may be of the same period.
    pub(super) fn runs(&self) -> impl Iterator<Item = &Stored<'a>> {
        let latest = self.all.first().map(|it| it.entry.token);
        self.all.iter().filter(move |it| match it.entry.kind {
            Kind::Heartbeat | Kind::Note(_) => false,
            Kind::Unstarted => Some(it.entry.token) == latest,
            Kind::Started | Kind::Ended(_) => true,
        })
    }

    pub(super) fn outcome(&self, run: &Stored<'_>, now: Duration) -> JobOutcome {
        let token = run.entry.token;
        let is_latest = || self.runs().all(|it| it.entry.token <= token);
        let is_alive = |it: &Stored<'_>| {
            (it.entry.kind, it.entry.token) == (Kind::Heartbeat, token)
                && it.entry.overlaps == run.entry.overlaps
                && !has_expired(it.holder, run, now)
        };
        match run.entry.kind {
            Kind::Ended(outcome) => outcome,
            Kind::Note(Note::Failed) if run.entry.status.is_none() => JobOutcome::Terminated,
            Kind::Unstarted | Kind::Note(Note::Failed) => JobOutcome::Failed,
            _ if (is_latest() || run.entry.overlaps) && self.all.iter().any(is_alive) => {
                JobOutcome::Running
            }
            _ => JobOutcome::Crashed,
        }
    }

    pub(super) fn run(&self, stored: &Stored<'_>, now: Duration) -> JobRun {
        let (entry, outcome) = (&stored.entry, self.outcome(stored, now));
        let exited = (self.noted(Note::Exited).map(|it| &it.entry))
            .find(|it| it.token == entry.token && outcome == JobOutcome::Running);
        JobRun {
            outcome,
            status: exited.unwrap_or(entry).status,
            host: stored.owner.host(),
            pid: stored.owner.pid(),
            started_at: UNIX_EPOCH + stored.start(now),
            duration: match outcome {
                JobOutcome::Running => Some(now.saturating_sub(stored.start(now))),
                JobOutcome::Crashed | JobOutcome::Started => None,
                _ => Some(entry.elapsed),
            },
            fencing_token: entry.token,
            manual: entry.plan.manual,
            overlaps: entry.overlaps || outcome == JobOutcome::Started,
            force_released: entry.revoked,
            unstarted: entry.kind == Kind::Unstarted,
            unconfirmed: outcome == JobOutcome::Crashed && self.may_be_cut_off(stored, now),
            waiting_for: exited.and_then(|it| it.descendants.clone()),
        }
    }
}

impl Stored<'_> {
    /// How long ago the store got it.
    fn age(&self) -> Option<Duration> {
        let Self { entry, holder, .. } = self;
        // A stored copy without `hold` does not say how long it lasts.
        let is_known = entry.hold.is_some() || entry.lag.is_zero() || holder.held_for.is_some();
        let hold = entry.retention();
        let left = holder
            .remaining
            .filter(|_| is_known && holder.kind == HolderKind::Kept);
        // Redis gives no age. On etcd it comes from the writer's clock, unlike the remaining time.
        holder.held_for.max(left.map(|it| hold.saturating_sub(it)))
    }

    /// When the run started, by the reader's clock, which shows `now`. Only a minimum hold has a
    /// true age on every store.
    pub(super) fn start(&self, now: Duration) -> Duration {
        let entry = &self.entry;
        let (HolderKind::Kept, Some(age)) = (self.holder.kind, self.age()) else {
            return entry.plan.start;
        };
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
/// heartbeat, tells how much time has really passed. If the run died before `started` became a
/// minimum hold, only the wall clocks can tell.
fn has_expired(heartbeat: &Holder, started: &Stored<'_>, now: Duration) -> bool {
    let written = started.entry.plan.start + started.entry.elapsed + started.entry.lag;
    let by_clock = (started.holder.kind == HolderKind::Held)
        .then(|| now.saturating_sub(written + CLOCK_TOLERANCE));
    match (
        heartbeat.held_for,
        heartbeat.remaining,
        started.holder.held_for.max(by_clock),
    ) {
        (Some(held), Some(left), Some(age)) => held.saturating_add(left) < age,
        _ => false,
    }
}

/// When the run after `last` should start, on the schedule of `scheduled`.
pub(super) fn due(scheduled: &Stored<'_>, last: &Stored<'_>, now: Duration) -> Duration {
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
