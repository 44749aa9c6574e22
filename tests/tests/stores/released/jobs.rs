//! Job records and run markers written by the released versions.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use leasehold::{Client, JobAbsence, JobEnding, JobHistoryEntry, JobOutcome, JobRecord, JobRun};
use serde_json::{Value, json};

use super::restore::MINUTE;
use crate::common::daily;

/// How far two dates may differ that come from the ages of entries, on a busy machine.
const TOLERANCE: Duration = Duration::from_secs(30);

/// The records read as `expected`, and this version's next run continues one of them.
pub(super) async fn check(client: &Client, expected: &Value, format: &str) {
    let records = client.jobs("").await.unwrap();
    let has_cron = expected[0]["cron"].is_string();
    let mut summaries: Value = records.iter().map(|it| summary(it, has_cron)).collect();
    let pairs = summaries.as_array_mut().unwrap().iter_mut();
    for (job, expected) in pairs.zip(expected.as_array().unwrap()) {
        undo_shift(job, expected);
    }
    assert_eq!(summaries, *expected, "{format}");
    if has_cron {
        return check_markers(client, &records[0], format).await;
    }

    let before = &records[0];
    let job = client.lock(&before.name).once_per(before.period);
    let guard = job.with_record(true).call_now().await.unwrap();
    let token = guard.guard().fencing_token();
    guard.finish(JobEnding::Failed(None)).await.unwrap();
    let after = client.job(&before.name).await.unwrap().unwrap();
    assert!(token > before.last_run.fencing_token, "{format}");
    assert_eq!(after.last_run.fencing_token, token, "{format}");
    let shift = (after.due_at + TOLERANCE).duration_since(before.due_at);
    let phase = shift.unwrap().as_millis() % before.period.as_millis();
    assert!(phase <= TOLERANCE.as_millis() * 2, "{format}: {after:?}");
}

/// The same for a fixture whose records have notes.
pub(super) async fn check_notes(client: &Client, expected: &Value, format: &str) {
    let records = client.jobs("").await.unwrap();
    let summary = |job: &JobRecord| {
        let run = &job.last_run;
        let mut summary = json!({
            "name": job.name, "cron": job.cron, "misses": job.last_miss.as_ref().map(|it| it.count),
            "outcome": run.outcome.as_str(), "status": run.status, "waiting_for": run.waiting_for,
            "fencing_token": run.fencing_token.get(),
        });
        if let (Some(run), Some(_)) = (&job.last_finished, expected[0].get("last_finished")) {
            summary["last_finished"] =
                json!({ "outcome": run.outcome.as_str(), "status": run.status });
        }
        summary
    };
    assert_eq!(Value::from_iter(records.iter().map(summary)), *expected);
    check_markers(client, &records[0], format).await;
}

/// `report é` is paused for an hour, and the pause of `sync` was ended early.
pub(super) async fn check_pauses(client: &Client) {
    let records = client.jobs("").await.unwrap();
    let pauses = records.iter().map(|it| Some(&*it.pause.as_ref()?.by));
    assert_eq!(Vec::from_iter(pauses), [Some("web-1"), None]);
    let cron = daily(*MINUTE);
    for (name, runs) in [("report é", false), ("sync", true)] {
        assert_eq!(client.job_pause(name).await.unwrap().is_none(), runs);
        let guard = client.lock(name).cron(cron.clone()).call().await;
        assert_eq!(guard.unwrap().into_run().is_some(), runs, "{name}");
    }
}

/// `report é` ran a day ago, and was then paused for 300 days. `new-line` never ran, and is paused
/// for an hour.
pub(super) async fn check_crontab_and_long_pauses(client: &Client, restored_at: SystemTime) {
    const HOUR: Duration = Duration::from_secs(3600);
    let assert_near = |time: SystemTime, expected: SystemTime| {
        let range = expected - TOLERANCE..expected + TOLERANCE;
        assert!(range.contains(&time), "{time:?} is not in {range:?}");
    };
    let listing = client.job_listing("").await.unwrap();
    let ([report], [(line, pause)]) = (&*listing.records, &*listing.paused_without_record) else {
        panic!("{listing:?}");
    };
    assert_eq!((&**line, &*pause.by), ("new-line", "web-1"));
    assert_near(pause.until, restored_at + HOUR);

    let run = report.last_success.as_ref().unwrap();
    let (start, end) = (restored_at - HOUR * 24, restored_at + HOUR * 24 * 299);
    assert_eq!(run.fencing_token.get(), 1_799_030_483_728_552);
    assert_near(run.started_at, start);
    assert_near(report.pause.as_ref().unwrap().until, end);
    assert_near(report.due_at, end + Duration::from_secs(37));

    let cron = daily(*MINUTE);
    for (name, runs) in [("report é", false), ("new-line", false), ("other", true)] {
        let guard = client.lock(name).cron(cron.clone()).call().await;
        assert_eq!(guard.unwrap().into_run().is_some(), runs, "{name}");
    }
}

/// `report é` failed and `sync` crashed, and each has succeeded since.
pub(super) async fn check_last_failures(client: &Client) {
    let expected = [
        (
            "report é",
            JobOutcome::Failed,
            Some(3),
            1_799_087_082_661_881,
        ),
        ("sync", JobOutcome::Crashed, None, 1_799_087_083_801_836),
    ];
    for (name, outcome, status, token) in expected {
        let last_failure = async || {
            let record = client.job(name).await.unwrap().unwrap();
            assert_eq!(record.last_run.outcome, JobOutcome::Succeeded, "{name}");
            let run = record.last_failure.expect(name);
            (run.outcome, run.status, run.fencing_token.get())
        };
        assert_eq!(last_failure().await, (outcome, status, token));
        let job = client.lock(name).once_per(Duration::from_secs(3600));
        let run = job.with_record(true).call_now().await.unwrap();
        run.finish(JobEnding::Succeeded).await.unwrap();
        assert_eq!(last_failure().await, (outcome, status, token));
    }
}

/// `report` has the `expected` history. The daily job `sync` has just run, and its lock is free.
pub(super) async fn check_history_and_period(client: &Client, expected: &Value) {
    let summary = |entry: JobHistoryEntry| {
        let due = entry.due_at.unwrap().duration_since(UNIX_EPOCH).unwrap();
        let run = entry.run.as_ref();
        json!({
            "due_at": due.as_millis() as u64, "missed": entry.miss.map(|it| it.count),
            "outcome": run.map(|it| it.outcome.as_str()), "host": run.map(|it| &it.host),
        })
    };
    let history = client.job_history("report").await.unwrap();
    assert_eq!(
        Value::from_iter(history.into_iter().map(summary)),
        *expected
    );
    let daily = client.lock("sync").once_per(Duration::from_hours(24));
    assert!(daily.call().await.unwrap().into_run().is_none());
}

/// `report` has the `expected` history, and a runner has loaded a new schedule. `retired` is forgotten.
pub(super) async fn check_acknowledgements(client: &Client, expected: &Value) {
    let summary = |entry: JobHistoryEntry| {
        json!({
            "outcome": entry.run.map(|it| it.outcome.as_str()),
            "unconfirmed": entry.miss.filter(|it| it.unconfirmed).map(|it| it.count),
            "acknowledged": entry.acknowledged.map(|it| it.by),
        })
    };
    let history = client.job_history("report").await.unwrap();
    assert_eq!(
        Value::from_iter(history.into_iter().map(summary)),
        *expected
    );
    let listing = client.job_listing("").await.unwrap();
    let report = &listing.records[0];
    assert_eq!(report.cron.as_deref(), Some("0 3 1 6 * UTC"));
    assert!(report.is_healthy(), "{report:?}");
    assert_eq!(listing.absent, [("retired".into(), JobAbsence::Forgotten)]);
    let witnesses = client.job_witnesses("report").await.unwrap();
    let witness = witnesses.choose().await.unwrap();
    assert!(witness.contains(";web-1/"), "{witness}");
}

/// Of the overlapping runs of `report é`, one has succeeded, one was killed, and one is running. For two
/// hours, two commands have competed for `backup`, and two schedules for `zones`.
pub(super) async fn check_overlaps_and_conflicts(client: &Client) {
    let records = client.jobs("").await.unwrap();
    let [backup, report, zones] = &*records else {
        panic!("{records:?}");
    };
    for (run, outcome, token) in [
        (
            &report.last_success,
            JobOutcome::Succeeded,
            1_799_176_682_197_990,
        ),
        (
            &report.last_failure,
            JobOutcome::Crashed,
            1_799_176_742_229_338,
        ),
        (
            &report.overlapping_run,
            JobOutcome::Running,
            1_799_176_802_820_843,
        ),
    ] {
        let run = run.as_ref().map(|it| (it.outcome, it.fencing_token.get()));
        assert_eq!(run, Some((outcome, token)), "{report:?}");
    }
    assert!(backup.command_conflict, "{backup:?}");
    assert_eq!(zones.conflicting_schedules, ["18-21 * * * * UTC"]);
    assert!(!zones.is_healthy() && !zones.has_failed(), "{zones:?}");
}

/// The server has restarted since the latest occurrence of a job without a marker.
pub(super) async fn check_unconfirmed(client: &Client) {
    let job = client.lock("other").cron(daily(*MINUTE));
    let error = job.call().await.map(drop).unwrap_err();
    assert!(error.to_string().contains("has restarted"), "{error}");
}

/// `report` has a final marker, and `sync` those of failed attempts.
async fn check_markers(client: &Client, report: &JobRecord, format: &str) {
    let cron = daily(*MINUTE);
    let call = async |name: &str, retry_failed: bool| {
        let job = client.lock(name).cron(cron.clone());
        job.with_retry_failed(retry_failed)
            .call()
            .await
            .unwrap()
            .into_run()
    };
    let clear = async |name: &str| {
        for holder in client.inspect(name).await.unwrap().holders {
            assert!(client.force_release(name, &holder.value).await.unwrap());
        }
    };
    // Its minimum hold would skip the call too.
    clear(&report.name).await;
    for (name, retry_failed) in [
        (&*report.name, false),
        (&report.name, true),
        ("sync", false),
    ] {
        let guard = call(name, retry_failed).await;
        assert!(guard.is_none(), "{format}: {name} runs again");
    }
    let retry = call("sync", true).await.expect(format);
    retry.finish(JobEnding::Failed(None)).await.unwrap();

    clear(&format!("leasehold-run.{}", report.name)).await;
    let guard = call(&report.name, false).await.expect(format);
    let token = guard.guard().fencing_token();
    assert!(token > report.last_run.fencing_token, "{format}");
    guard.finish(JobEnding::Failed(None)).await.unwrap();
}

/// A reader dates runs by the age of their entries, and a restored entry is as old as when it was
/// saved. So a job's times may all be later than recorded, by the same amount.
fn undo_shift(job: &mut Value, expected: &Value) {
    let offset = |job: &Value, path| {
        let time = |it: &Value| it.pointer(path)?.as_i64();
        Some(time(job)? - time(expected)?)
    };
    let shift = offset(job, "/last_run/started_at").unwrap_or_default();
    for path in [
        "/due_at",
        "/last_run/started_at",
        "/last_finished/started_at",
        "/last_success/started_at",
    ] {
        if offset(job, path)
            .is_some_and(|it| u128::from(it.abs_diff(shift)) <= TOLERANCE.as_millis())
        {
            *job.pointer_mut(path).unwrap() = expected.pointer(path).unwrap().clone();
        }
    }
}

/// The fields of `leasehold jobs --json` that do not change with time. Those that came with cron
/// schedules are left out for earlier fixtures.
fn summary(job: &JobRecord, has_cron: bool) -> Value {
    let millis = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap().as_millis();
    let run = |run: &JobRun| {
        let duration = run.duration.filter(|_| run.outcome != JobOutcome::Running);
        let mut summary = json!({
            "outcome": run.outcome.as_str(), "status": run.status, "host": run.host, "pid": run.pid,
            "started_at": millis(run.started_at),
            "duration_ms": duration.as_ref().map(Duration::as_millis),
            "fencing_token": run.fencing_token.get(),
            "manual": run.manual, "force_released": run.force_released,
        });
        if has_cron {
            summary["unstarted"] = run.unstarted.into();
        }
        summary
    };
    let mut summary = json!({
        "name": job.name, "period_ms": job.period.as_millis(), "failed": job.has_failed(),
        "due_at": millis(job.due_at),
        "last_run": run(&job.last_run),
        "last_finished": job.last_finished.as_ref().map(run),
        "last_success": job.last_success.as_ref().map(run),
    });
    if has_cron {
        summary["cron"] = json!(job.cron);
        summary["overdue_after_ms"] = json!(job.grace.as_millis());
    }
    summary
}
