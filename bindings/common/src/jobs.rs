//! Reads job records, as JSON.

use std::time::{SystemTime, UNIX_EPOCH};

use leasehold::{JobAbsence, JobHistoryEntry, JobMiss, JobRecord, JobRun};
use serde_json::{Value, json};

use crate::{
    call::{Call, Output},
    client::Client,
    options::Language,
};

impl Client {
    /// Reports the records of the periodic jobs whose names begin with `prefix`.
    pub fn jobs(&self, prefix: String) -> Call {
        let language = self.language;
        self.call(move |it| async move {
            let jobs = it.lazy.get().await?.jobs(&prefix).await?;
            let jobs: Value = jobs.iter().map(|job| record(language, job)).collect();
            Ok(Output::Text(jobs.to_string()))
        })
    }

    /// Reports the last runs and misses of the job `name`.
    pub fn job_history(&self, name: String) -> Call {
        let language = self.language;
        self.call(move |it| async move {
            let history = it.lazy.get().await?.job_history(&name).await?;
            let history: Value = history.iter().map(|it| entry(language, it)).collect();
            Ok(Output::Text(history.to_string()))
        })
    }

    /// Reports whether the job `name` is healthy, as `leasehold jobs --check` does.
    pub fn is_job_healthy(&self, name: String) -> Call {
        self.call(move |it| async move {
            let job = it.lazy.get().await?.job_listing_of(&name).await?;
            let is_healthy = job.records.iter().any(JobRecord::is_healthy)
                || matches!(job.absent[..], [(_, JobAbsence::Acknowledged(_))]);
            Ok(Output::Text(is_healthy.to_string()))
        })
    }
}

fn record(language: Language, job: &JobRecord) -> Value {
    let run = |it| run(language, it);
    json!({
        "name": job.name,
        "period": language.number(job.period),
        "healthy": job.is_healthy(),
        "failed": job.has_failed(),
        "overdue": job.is_overdue(),
        "missed": job.has_missed(),
        "unconfirmed": job.is_unconfirmed(),
        language.spell("last_miss"): job.last_miss.map(|it| miss(language, it)),
        language.spell("due_at"): time(language, job.due_at),
        language.spell("last_run"): run(&job.last_run),
        language.spell("last_success"): job.last_success.as_ref().map(run),
        language.spell("last_failure"): job.last_failure.as_ref().map(run),
    })
}

fn entry(language: Language, entry: &JobHistoryEntry) -> Value {
    let ack = entry.acknowledged.as_ref();
    let is_unconfirmed = entry.miss.is_some_and(|it| it.unconfirmed)
        || entry.run.as_ref().is_some_and(|it| it.unconfirmed);
    json!({
        "unconfirmed": is_unconfirmed,
        language.spell("acknowledged_by"): ack.map(|it| &it.by),
        language.spell("acknowledged_at"): ack.map(|it| time(language, it.at)),
        language.spell("due_at"): entry.due_at.map(|it| time(language, it)),
        "run": entry.run.as_ref().map(|it| run(language, it)),
        "miss": entry.miss.map(|it| miss(language, it)),
    })
}

fn run(language: Language, run: &JobRun) -> Value {
    json!({
        "outcome": run.outcome.as_str(),
        "status": run.status,
        "host": run.host,
        "pid": run.pid,
        language.spell("started_at"): time(language, run.started_at),
        "duration": run.duration.map(|it| language.number(it)),
        language.spell("fencing_token"): run.fencing_token.get(),
        "manual": run.manual,
    })
}

fn miss(language: Language, miss: JobMiss) -> Value {
    json!({ "count": miss.count, "last": time(language, miss.last) })
}

fn time(language: Language, at: SystemTime) -> Value {
    json!(language.number(at.duration_since(UNIX_EPOCH).unwrap_or_default()))
}
