//! Job records as text and JSON, and what they say about the holders of locks.

use std::time::{Duration, SystemTime};

use leasehold::{
    Holder, HolderKind, JobAbsence, JobAck, JobMiss, JobOutcome, JobPause, JobRecord, JobRun,
};
use serde_json::{Value, json};

use crate::{
    commands::show::millis,
    duration,
    exit::Exit,
    output::{escape, with_name, word},
    time::Wall,
};

/// Whether anything still works under a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// Held, and no record says more.
    Held,
    /// Released within its minimum hold, and no record says more.
    Kept,
    Running,
    Finished,
    Crashed,
}

impl State {
    pub(crate) fn of(holder: &Holder, job: Option<&JobRecord>) -> Self {
        let is_kept = holder.kind == HolderKind::Kept;
        // An overlapping run goes on without the lock.
        let run = run_of(holder, job).filter(|run| !run.overlaps);
        match (run.map(|run| run.outcome), is_kept) {
            (None, true) => Self::Kept,
            // A terminated command may take a while to exit.
            (None | Some(JobOutcome::Terminated), false) => Self::Held,
            (Some(JobOutcome::Crashed), _) => Self::Crashed,
            (Some(JobOutcome::Running), false) => Self::Running,
            (Some(_), _) => Self::Finished,
        }
    }

    #[cfg(feature = "serve")]
    pub(crate) const fn is_active(self) -> bool {
        matches!(self, Self::Held | Self::Running)
    }

    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::Held => "held",
            Self::Kept => "kept",
            Self::Running => "running",
            Self::Finished => "finished",
            Self::Crashed => "crashed",
        }
    }
}

/// The record of the lock `name` among `jobs`, which are sorted by name.
pub(crate) fn find<'a>(jobs: &'a [JobRecord], name: &str) -> Option<&'a JobRecord> {
    let name = JobRecord::listed_name(name);
    jobs.get(
        jobs.binary_search_by(|job| job.name.as_str().cmp(&name))
            .ok()?,
    )
}

/// The run of `holder`, unless it left no record.
pub(crate) fn run_of<'a>(holder: &Holder, job: Option<&'a JobRecord>) -> Option<&'a JobRun> {
    Some(&job?.last_run).filter(|run| !run.unstarted && holder.token == Some(run.fencing_token))
}

/// For example `failed (status 3)`.
pub(crate) fn outcome(run: &JobRun) -> String {
    match run.status.map(Exit::describe) {
        _ if run.unconfirmed => "unconfirmed".into(),
        Some(status) if run.outcome == JobOutcome::Running => format!(
            "exited ({status}), waiting for {} (see --leave-daemons and --allow-overlap)",
            escape(run.waiting_for.as_deref().unwrap_or("descendants"))
        ),
        Some(status) if run.outcome == JobOutcome::Terminated => {
            format!("exited ({status}), descendants stopped by --max-hold")
        }
        Some(status) if run.unstarted => format!("failed to start ({status})"),
        None if run.unstarted => "failed to start (blocked by an old hold)".into(),
        Some(status) => format!("{} ({status})", run.outcome),
        None if run.force_released => format!("{} (force-released)", run.outcome),
        None => run.outcome.to_string(),
    }
}

/// The last outcome, and whatever else makes the job unhealthy.
pub(crate) fn summary(job: &JobRecord) -> String {
    let mut text = outcome(&job.last_run);
    if let Some(previous) = job
        .last_finished
        .as_ref()
        .filter(|it| job.has_failed() && **it != job.last_run)
    {
        text = format!("{text}, previously {}", outcome(previous));
    }
    if job.unconfirmed_before.is_some() {
        if !job.last_run.unconfirmed {
            text = format!("unconfirmed, last known run {text}");
        }
    } else if job.unconfirmed_pause {
        text = format!("unconfirmed pause, last run {text}");
    } else if job.is_overdue() {
        text = format!("overdue, last run {text}");
    } else if job.command_conflict {
        text = format!("another command has the same name, last run {text}");
    } else if let Some(miss) = job.last_miss.filter(|_| job.has_missed()) {
        text = format!("missed {}, last run {text}", miss.count);
    } else if let Some(miss) = job.unconfirmed_miss.filter(|_| job.is_unconfirmed()) {
        text = format!("unconfirmed {}, last run {text}", miss.count);
    } else if job.acknowledged.is_some() && job.is_healthy() {
        text = format!("acknowledged, last run {text}");
    }
    match conflict(job) {
        Some(others) => format!("{text}; also scheduled as {others}"),
        None => text,
    }
}

/// Why the job is unconfirmed, and what to do about it.
pub(crate) fn unconfirmed(job: &JobRecord) -> Option<String> {
    if let Some(before) = job.unconfirmed_before {
        let before = Wall::from(before).to_seconds();
        let lost = format!("a run or its result from before {before}");
        Some(lost_runs(&job.name, &lost))
    } else if job.unconfirmed_pause {
        Some(lost_resume(&job.name, job.pause.is_some()))
    } else {
        let miss = job.unconfirmed_miss.filter(|_| job.is_unconfirmed())?;
        Some(unconfirmed_miss(&job.name, miss))
    }
}

/// The same for occurrences, which need no record.
pub(crate) fn unconfirmed_miss(name: &str, miss: JobMiss) -> String {
    let last = Wall::from(miss.last).to_seconds();
    let lost = match miss.count {
        1 => format!("the run of {last}"),
        count => format!("{count} runs up to that of {last}"),
    };
    lost_runs(name, &lost)
}

/// The same for a pause, which needs no record.
fn unconfirmed_pause(name: &str, pause: &JobPause) -> Option<String> {
    pause.unconfirmed.then(|| lost_resume(name, true))
}

fn lost_runs(name: &str, lost: &str) -> String {
    format!(
        "the store has restarted or failed over, and may have lost {lost}; read the hosts' logs \
         before you run the job by hand, or {}",
        ack_hint(name)
    )
}

fn lost_resume(name: &str, is_paused: bool) -> String {
    let step = match is_paused {
        true => "pause or resume the job again",
        false => "run the job by hand if it needs the skipped run",
    };
    format!(
        "the store has restarted or failed over since the job was paused, and may have lost a \
         resume; {step}, or {}",
        ack_hint(name)
    )
}

fn ack_hint(name: &str) -> String {
    with_name("close the alert with leasehold jobs --ack NAME", name)
}

/// For example `by root@web-1 at 2027-03-29T06:00:00Z`.
pub(crate) fn ack(ack: &JobAck) -> String {
    let at = Wall::from(ack.at).to_seconds();
    format!("by {} at {at}", escape(&ack.by))
}

/// The state of a job that has no record, for this `reason`.
pub(crate) fn absence(reason: &JobAbsence) -> String {
    match reason {
        JobAbsence::Unconfirmed(_) => "unconfirmed, no record".into(),
        JobAbsence::Acknowledged(it) => format!("no record, acknowledged {}", ack(it)),
        _ => "no record".into(),
    }
}

/// For example `missed 2, the last at 2027-03-29T01:00:00Z`.
pub(crate) fn miss(miss: JobMiss) -> String {
    let state = if miss.unconfirmed {
        "unconfirmed"
    } else {
        "missed"
    };
    match miss.count {
        1 => state.into(),
        count => format!(
            "{state} {count}, the last at {}",
            Wall::from(miss.last).to_seconds()
        ),
    }
}

/// For example `3, last 5 m ago`.
pub(crate) fn last_miss(job: &JobRecord) -> Option<String> {
    let miss = job.last_miss?;
    Some(format!("{}, last {}", miss.count, relative(job, miss.last)))
}

/// For example `5 m ago`.
pub(crate) fn last_skip(job: &JobRecord) -> Option<String> {
    job.last_skip.map(|it| relative(job, it))
}

/// For example `until 2027-03-29T06:00:00Z by root@web-1`.
pub(crate) fn pause(pause: &JobPause) -> String {
    let until = Wall::from(pause.until).to_seconds();
    format!("until {until} by {}", escape(&pause.by))
}

/// The line that `status` adds for a pause, which needs no record.
pub(crate) fn pause_line(name: &str, current: &JobPause) -> String {
    let mut text = format!("  paused: {}\n", pause(current));
    text.extend(unconfirmed_pause(name, current).map(|it| format!("  unconfirmed: {it}\n")));
    text
}

pub(crate) fn pause_object(pause: &JobPause) -> Value {
    json!({ "until": Wall::from(pause.until).to_string(), "by": pause.by, "unconfirmed": pause.unconfirmed })
}

/// Every paused job among `jobs`, and those that are paused `without_record`.
pub(crate) fn pauses(jobs: &[JobRecord], without_record: &[(String, JobPause)]) -> Value {
    let recorded = jobs
        .iter()
        .filter_map(|it| Some((&it.name, it.pause.as_ref()?)));
    let all = recorded.chain(without_record.iter().map(|it| (&it.0, &it.1)));
    let object = |(name, pause): (&String, &JobPause)| {
        json!({
            "name": name,
            "display_name": word(name),
            "pause": pause_object(pause),
        })
    };
    all.map(object).collect()
}

/// The other schedules under the job's name.
fn conflict(job: &JobRecord) -> Option<String> {
    let others: Vec<_> = job
        .conflicting_schedules
        .iter()
        .map(|it| cron(it))
        .collect();
    (!others.is_empty()).then(|| others.join(" and "))
}

/// For example `5 m ago` or `in 2 h`, as of when `job` was read.
pub(crate) fn relative(job: &JobRecord, time: SystemTime) -> String {
    let show = |span: Duration| duration::show(Duration::from_secs(span.as_secs().max(1)));
    match job.observed_at.duration_since(time) {
        Ok(past) => format!("{} ago", show(past)),
        Err(future) => format!("in {}", show(future.duration())),
    }
}

/// One run in a line.
pub(crate) fn describe(job: &JobRecord, run: &JobRun) -> String {
    let link = if run.outcome == JobOutcome::Running {
        "for"
    } else {
        "after"
    };
    let started = match run.outcome {
        JobOutcome::Started => "",
        _ => "started ",
    };
    let took = run
        .duration
        .map(|it| format!(" {link} {}", duration::show(it)));
    format!(
        "{}{} on {}, {started}{}{} at {}",
        outcome(run),
        took.unwrap_or_default(),
        escape(&run.host),
        if run.manual { "by hand " } else { "" },
        relative(job, run.started_at),
        Wall::from(run.started_at).to_seconds(),
    )
}

/// The lines that `status` adds for a job.
pub(crate) fn text(job: &JobRecord) -> String {
    let mut text = format!("  last run: {}\n", describe(job, &job.last_run));
    if !job.last_run.outcome.is_success() {
        let success = job.last_success.as_ref().map(|run| describe(job, run));
        text += &format!(
            "  last success: {}\n",
            success.as_deref().unwrap_or("none on record")
        );
    }
    let failure = job.last_failure.as_ref().filter(|it| **it != job.last_run);
    text.extend(failure.map(|it| format!("  last failure: {}\n", describe(job, it))));
    text.extend(last_miss(job).map(|it| format!("  missed: {it}\n")));
    text.extend(last_skip(job).map(|it| format!("  skipped: {it}, while busy or paused\n")));
    if job.command_conflict {
        text += "  missed: another command has the same name, so each occurrence runs only one\n";
    }
    text.extend(conflict(job).map(|it| format!("  also scheduled as: {it}\n")));
    // The line of a pause has its own explanation.
    let paused = job.pause.as_ref();
    let of_pause = paused.and_then(|it| unconfirmed_pause(&job.name, it));
    let doubt = unconfirmed(job).filter(|it| Some(it) != of_pause.as_ref());
    text.extend(doubt.map(|it| format!("  unconfirmed: {it}\n")));
    let acknowledged = job.acknowledged.as_ref().map(ack);
    text.extend(acknowledged.map(|it| format!("  acknowledged: {it}\n")));
    let due = if Some(job.due_at) < job.unconfirmed_before {
        "unconfirmed, was due"
    } else if job.is_overdue() {
        "overdue, was due"
    } else {
        "due"
    };
    let every = if job.cron.is_some() { "" } else { "every " };
    let (when, schedule) = (relative(job, job.due_at), schedule(job));
    format!("{text}  next run: {due} {when} ({every}{schedule})\n")
}

/// A cron job's expression and zone, or else the period.
pub(crate) fn schedule(job: &JobRecord) -> String {
    job.cron
        .as_deref()
        .map_or_else(|| duration::show(job.period), cron)
}

/// A record has no room for a very long schedule.
fn cron(schedule: &str) -> String {
    if schedule.is_empty() {
        "cron".into()
    } else {
        escape(schedule)
    }
}

pub(crate) fn run_object(run: &JobRun) -> Value {
    json!({
        "outcome": run.outcome.as_str(),
        "status": run.status,
        "host": run.host,
        "pid": run.pid,
        "started_at": Wall::from(run.started_at).to_string(),
        "duration_ms": run.duration.map(millis),
        "fencing_token": run.fencing_token.get(),
        "manual": run.manual,
        "force_released": run.force_released,
        "unstarted": run.unstarted,
        "unconfirmed": run.unconfirmed,
        "waiting_for": run.waiting_for,
    })
}

pub(crate) fn miss_object(miss: JobMiss) -> Value {
    let last = Wall::from(miss.last).to_string();
    json!({ "count": miss.count, "last": last, "unconfirmed": miss.unconfirmed })
}

pub(crate) fn ack_object(ack: &JobAck) -> Value {
    json!({ "by": ack.by, "at": Wall::from(ack.at).to_string() })
}

pub(crate) fn object(job: &JobRecord) -> Value {
    json!({
        "name": job.name,
        "display_name": word(&job.name),
        "summary": summary(job),
        "period_ms": millis(job.period),
        "cron": job.cron,
        "overdue_after_ms": millis(job.grace),
        "healthy": job.is_healthy(),
        "failed": job.has_failed(),
        "overdue": job.is_overdue(),
        "missed": job.has_missed(),
        "unconfirmed": job.is_unconfirmed(),
        "acknowledged": job.acknowledged.as_ref().map(ack_object),
        "hint": unconfirmed(job),
        "last_miss": job.last_miss.map(miss_object),
        "last_skip": job.last_skip.map(|it| Wall::from(it).to_string()),
        "pause": job.pause.as_ref().map(pause_object),
        "conflicting_schedules": job.conflicting_schedules,
        "due_at": Wall::from(job.due_at).to_string(),
        "last_run": run_object(&job.last_run),
        "last_finished": job.last_finished.as_ref().map(run_object),
        "last_success": job.last_success.as_ref().map(run_object),
        "last_failure": job.last_failure.as_ref().map(run_object),
    })
}
