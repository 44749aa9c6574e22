//! Job records written by the released versions.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use leasehold::{Client, JobOutcome, JobRecord, JobRun};
use serde_json::{Value, json};

/// The records read as `expected`, and this version's next run continues one of them.
pub(super) async fn check(client: &Client, expected: &Value, format: &str) {
    let records = client.jobs("").await.unwrap();
    let summaries: Value = records.iter().map(summary).collect();
    assert_eq!(summaries, *expected, "{format}");

    let before = &records[0];
    let job = client.lock(&before.name).once_per(before.period);
    let guard = job.with_record(true).acquire_now().await.unwrap();
    let token = guard.fencing_token();
    guard.release().await.unwrap();
    let after = client.job(&before.name).await.unwrap().unwrap();
    assert!(token > before.last_run.fencing_token, "{format}");
    assert_eq!(after.last_run.fencing_token, token, "{format}");
    let shift = after.due_at.duration_since(before.due_at).unwrap();
    let is_on_schedule = shift.as_millis().is_multiple_of(before.period.as_millis());
    assert!(is_on_schedule, "{format}: {after:?}");
}

/// The fields of `leasehold jobs --json` that do not change with time.
fn summary(job: &JobRecord) -> Value {
    let millis = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap().as_millis();
    let run = |run: &JobRun| {
        let duration = run.duration.filter(|_| run.outcome != JobOutcome::Running);
        json!({
            "outcome": run.outcome.as_str(), "status": run.status, "host": run.host, "pid": run.pid,
            "started_at": millis(run.started_at),
            "duration_ms": duration.as_ref().map(Duration::as_millis),
            "fencing_token": run.fencing_token.get(),
            "manual": run.manual, "force_released": run.force_released,
        })
    };
    json!({
        "name": job.name, "period_ms": job.period.as_millis(), "failed": job.has_failed(),
        "due_at": millis(job.due_at),
        "last_run": run(&job.last_run),
        "last_finished": job.last_finished.as_ref().map(run),
        "last_success": job.last_success.as_ref().map(run),
    })
}
