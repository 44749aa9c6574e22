//! Job records for programs and for Prometheus.

use std::{
    collections::BTreeSet,
    time::{SystemTime, UNIX_EPOCH},
};

use leasehold::{JobAbsence, JobOutcome, JobPause, JobRecord};
use serde_json::{Value, json};

use super::metrics::gauge;
use crate::records;

/// Programs may record any number of jobs, and each is a dozen series.
pub(super) const MAX_JOBS: usize = 500;

const OUTCOMES: [JobOutcome; 6] = [
    JobOutcome::Running,
    JobOutcome::Succeeded,
    JobOutcome::Failed,
    JobOutcome::Terminated,
    JobOutcome::Crashed,
    JobOutcome::Started,
];

/// A name, its help text, and its value if that is known.
type Gauge = (&'static str, &'static str, fn(&JobRecord) -> Option<f64>);

const GAUGES: [Gauge; 15] = [
    (
        "job_period_seconds",
        "The job's period, or the time from a cron job's last start to its next occurrence",
        |job| Some(job.period.as_secs_f64()),
    ),
    (
        "job_due_timestamp_seconds",
        "When the next run is due",
        |job| timestamp(job.due_at),
    ),
    (
        "job_overdue_after_seconds",
        "How late the next run may be",
        |job| Some(job.grace.as_secs_f64()),
    ),
    (
        "job_failed",
        "Whether the last finished run did not succeed",
        |job| Some(job.has_failed().into()),
    ),
    ("job_overdue", "Whether the next run is overdue", |job| {
        Some(job.is_overdue().into())
    }),
    (
        "job_missed",
        "Whether a run has noticed missed occurrences in the last 15 minutes",
        |job| Some(job.has_missed().into()),
    ),
    (
        "job_last_miss_occurrences",
        "How many occurrences were missed in a row, the last time",
        |job| Some(job.last_miss?.count.into()),
    ),
    (
        "job_last_miss_timestamp_seconds",
        "The last missed occurrence",
        |job| timestamp(job.last_miss?.last),
    ),
    (
        "job_schedule_conflict",
        "Whether several schedules use the job's name",
        |job| Some((!job.conflicting_schedules.is_empty()).into()),
    ),
    (
        "job_paused",
        "Whether an operator has paused the job",
        |job| Some(job.pause.is_some().into()),
    ),
    (
        "job_last_skip_timestamp_seconds",
        "The last skip of a busy or paused job, unless it has run since",
        |job| timestamp(job.last_skip?),
    ),
    ("job_running_seconds", "Age of the current run", |job| {
        let is_running = job.last_run.outcome == JobOutcome::Running;
        is_running.then_some(job.last_run.duration?.as_secs_f64())
    }),
    (
        "job_last_duration_seconds",
        "Duration of the last finished run",
        |job| Some(job.last_finished.as_ref()?.duration?.as_secs_f64()),
    ),
    (
        "job_last_start_timestamp_seconds",
        "Start of the last run",
        |job| timestamp(job.last_run.started_at),
    ),
    (
        "job_last_success_timestamp_seconds",
        "Start of the last successful run",
        |job| timestamp(job.last_success.as_ref()?.started_at),
    ),
];

pub(super) fn object(
    jobs: &[JobRecord],
    paused_without_record: &[(String, JobPause)],
    absent: &[(String, JobAbsence)],
    damaged: &[String],
) -> Value {
    let shown: Vec<_> = select(jobs).into_iter().map(records::object).collect();
    let unhealthy = jobs.iter().filter(|it| !it.is_healthy()).map(|it| &it.name);
    let unhealthy = unhealthy.chain(unconfirmed(paused_without_record));
    let lost = absent.iter().filter(|it| is_lost(&it.1)).map(|it| &it.0);
    let unhealthy = BTreeSet::from_iter(unhealthy.chain(lost).chain(damaged)).len();
    json!({
        "version": 1,
        "omitted": jobs.len() - shown.len(),
        "unhealthy": unhealthy,
        "jobs": shown,
        "paused_without_record": records::pauses(&[], paused_without_record),
        "damaged": damaged,
    })
}

pub(super) fn metrics(
    jobs: &[JobRecord],
    paused_without_record: &[(String, JobPause)],
    absent: &[(String, JobAbsence)],
    is_denied: bool,
) -> String {
    let help = "Whether the store denies access to the job records";
    let mut text = gauge("jobs_denied", help, [(String::new(), u8::from(is_denied))]);
    if is_denied {
        return text;
    }
    // Not `job`, which Prometheus sets for the scrape target.
    let label = |job: &JobRecord| format!("name={}", quote(&job.name));
    let shown = select(jobs);
    let omitted = [(String::new(), jobs.len() - shown.len())];
    text += &gauge(
        "jobs_omitted",
        "Jobs beyond the limit, without metrics",
        omitted,
    );
    let absent_if = |has_reason: fn(&JobAbsence) -> bool| {
        let jobs = absent.iter().filter(move |it| has_reason(&it.1));
        jobs.map(|it| &it.0).take(MAX_JOBS)
    };
    for (name, help, value) in GAUGES {
        let series = shown
            .iter()
            .filter_map(|job| Some((format!("{{{}}}", label(job)), value(job)?)));
        let overdue = absent_if(|it| *it == JobAbsence::Overdue).filter(|_| name == "job_overdue");
        let overdue = overdue.map(|it| (format!("{{name={}}}", quote(it)), 1.0));
        text += &gauge(name, help, series.chain(overdue));
    }
    let recorded = shown.iter().map(|it| (&it.name, it.is_unconfirmed()));
    let unrecorded = BTreeSet::from_iter(
        unconfirmed(paused_without_record)
            .chain(absent_if(|it| matches!(it, JobAbsence::Unconfirmed(_)))),
    );
    let unrecorded = unrecorded.into_iter().take(MAX_JOBS);
    let verdicts = recorded.chain(unrecorded.map(|it| (it, true)));
    text += &gauge(
        "job_unconfirmed",
        "Whether the store may have lost a run or a resume in a crash or a failover",
        verdicts.map(|(name, it)| (format!("{{name={}}}", quote(name)), u8::from(it))),
    );
    let recorded = shown.iter().map(|it| (&it.name, it.acknowledged.is_some()));
    let verdicts = recorded.chain(
        absent_if(|it| matches!(it, JobAbsence::Acknowledged(_) | JobAbsence::Forgotten))
            .map(|it| (it, true)),
    );
    text += &gauge(
        "job_acknowledged",
        "Whether an operator has acknowledged a problem, or has deleted the record",
        verdicts.map(|(name, it)| (format!("{{name={}}}", quote(name)), u8::from(it))),
    );
    let pauses = shown.iter().filter_map(|job| {
        let pause = job.pause.as_ref()?;
        let labels = format!("{{{},set_by={}}}", label(job), quote(&pause.by));
        Some((labels, timestamp(pause.until)?))
    });
    text += &gauge(
        "job_pause_end_timestamp_seconds",
        "When the pause ends",
        pauses,
    );
    let outcomes = shown.iter().flat_map(|job| {
        OUTCOMES.map(|outcome| {
            let labels = format!("{{{},outcome=\"{outcome}\"}}", label(job));
            (labels, u8::from(job.last_run.outcome == outcome))
        })
    });
    text + &gauge(
        "job_last_outcome",
        "1 for the outcome of the last run",
        outcomes,
    )
}

/// Whether a job that has no record for this `reason` fails the check.
pub(super) const fn is_lost(reason: &JobAbsence) -> bool {
    matches!(reason, JobAbsence::Unconfirmed(_) | JobAbsence::Overdue)
}

/// The names of those `paused` jobs whose resume may be lost.
fn unconfirmed(paused: &[(String, JobPause)]) -> impl Iterator<Item = &String> {
    paused.iter().filter(|it| it.1.unconfirmed).map(|it| &it.0)
}

/// A label's value.
fn quote(text: &str) -> String {
    let text = text
        .replace('\\', r"\\")
        .replace('"', "\\\"")
        .replace('\n', r"\n");
    format!("\"{text}\"")
}

/// Unhealthy jobs come first, so that the limit hides no alert, and paused ones next.
fn select(jobs: &[JobRecord]) -> Vec<&JobRecord> {
    let mut jobs: Vec<_> = jobs.iter().collect();
    jobs.sort_by_key(|job| (job.is_healthy(), job.pause.is_none()));
    jobs.truncate(MAX_JOBS);
    jobs
}

fn timestamp(time: SystemTime) -> Option<f64> {
    Some(time.duration_since(UNIX_EPOCH).ok()?.as_secs_f64())
}
