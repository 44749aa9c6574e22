//! The metrics of jobs, and the shipped Prometheus rules.

use std::{
    fs::{self, File},
    process::Command,
    time::Duration,
};

use leasehold_testkit::servers::{RedisServer, require};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use crate::{
    kit::{Store, finish},
    serve::Page,
};

const RULES: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../packaging/leasehold.rules.yml"
);

/// Fails unless exactly `expected` fire after ten minutes of scrapes that all return `metrics`.
pub(super) fn assert_alerts(metrics: &str, expected: &[&str]) {
    let samples = metrics.lines().filter(|it| !it.starts_with('#'));
    let samples = samples.map(|it| it.rsplit_once(' ').unwrap());
    let series =
        samples.map(|(name, value)| json!({ "series": name, "values": format!("{value}+0x10") }));
    assert_firing(&series.collect(), expected);
}

fn assert_firing(series: &Value, expected: &[&str]) {
    let sample =
        |name| json!({ "labels": format!("{{alertname=\"Leasehold{name}\"}}"), "value": 1 });
    let query = json!({
        "expr": "count by (alertname) (ALERTS{alertstate=\"firing\"})",
        "eval_time": "10m",
        "exp_samples": expected.iter().map(sample).collect::<Value>(),
    });
    assert_queries(series, &json!([query]));
}

/// Evaluates the rules on `series` every minute, and lets promtool check `queries`.
fn assert_queries(series: &Value, queries: &Value) {
    let test = json!({ "interval": "1m", "input_series": series, "promql_expr_test": queries });
    let file = NamedTempFile::new().unwrap();
    fs::write(
        &file,
        json!({ "rule_files": [RULES], "tests": [test] }).to_string(),
    )
    .unwrap();
    let said = finish(
        Command::new(require("promtool"))
            .args(["test", "rules"])
            .arg(file.path()),
    );
    assert_eq!(said.code(), 0, "{said:?}\n{series}");
}

#[test]
#[ignore = "needs promtool"]
fn the_rules_tell_a_hung_job_a_lost_record_and_an_outage_apart() {
    let (up, zero, hour, gone) = ("1+0x10", "0+0x10", "3600+0x10", "3600 stale");
    for (values, expected) in [
        ([up, zero, hour, zero, "0+60x10"], &[][..]),
        ([up, zero, hour, zero, "3300+60x10"], &["JobHung"]),
        ([up, zero, hour, up, "3000+60x10"], &["JobHung"]),
        ([up, zero, hour, up, "_"], &["JobOverdue"]),
        ([up, zero, gone, "1 stale", "_"], &["JobMissing"]),
        ([up, up, gone, "0 stale", "_"], &[]),
        ([up, zero, "_", "_", "_"], &["JobsUnmonitored"]),
        ([zero, "0 stale", gone, "_", "_"], &["JobsUnmonitored"]),
        (["1 stale", "0 stale", gone, "_", "_"], &["JobsUnmonitored"]),
    ] {
        let names = [
            "store_answers",
            "jobs_omitted",
            "job_period_seconds",
            "job_overdue",
            "job_running_seconds",
        ];
        let series = names.iter().zip(values).map(|(name, values)| {
            let label = if name.starts_with("job_") {
                ",name='report'"
            } else {
                ""
            };
            json!({ "series": format!("leasehold_{name}{{job='serve'{label}}}"), "values": values })
        });
        assert_firing(&series.collect(), expected);
    }
}

#[test]
#[ignore = "needs promtool"]
fn each_dead_serve_has_one_alert_until_it_is_back_or_no_longer_a_target() {
    // The values of `up` and of `leasehold_store_answers`, one for each minute.
    let healthy = ("1x2000", "1x2000");
    let dies = ("1x10 0x1990", "1x10 stale");
    let returns = ("1x10 0x20 1x1970", "1x10 stale _x19 1x1970");
    let is_retired = ("1x10 0x20 stale", "1x10 stale");
    let is_another_program = ("0x2000", "_");
    // The targets `a` and `b`, and those that have an alert after 9 minutes, 20 minutes and 30 hours.
    for (targets, alerts) in [
        ([healthy, dies], [&[][..], &["b"], &["b"]]),
        ([dies, dies], [&[], &["a", "b"], &["a", "b"]]),
        ([dies, is_another_program], [&[], &["a"], &["a"]]),
        ([healthy, returns], [&[], &["b"], &[]]),
        ([healthy, is_retired], [&[], &["b"], &[]]),
    ] {
        let series = ["a", "b"].into_iter().zip(targets);
        let series = series.flat_map(|(instance, (up, answers))| {
            [("up", up), ("leasehold_store_answers", answers)].map(|(name, values)| {
                let series = format!("{name}{{job='pods',instance='{instance}'}}");
                json!({ "series": series, "values": values })
            })
        });
        let sample = |it| json!({ "labels": format!("{{instance='{it}'}}"), "value": 1 });
        let queries = ["9m", "20m", "30h"].iter().zip(alerts).map(|(at, alerts)| {
            json!({
                "expr": "count by (instance) (ALERTS{alertstate='firing'})",
                "eval_time": at,
                "exp_samples": alerts.iter().map(sample).collect::<Value>(),
            })
        });
        assert_queries(&series.collect(), &queries.collect());
    }
}

#[test]
#[ignore = "needs promtool"]
fn a_long_run_of_a_paused_job_is_not_hung() {
    for (paused, expected) in [(0, &["JobHung"][..]), (1, &[])] {
        let metrics = format!(
            "leasehold_store_answers 1\n\
             leasehold_job_running_seconds{{name='sync'}} 600\n\
             leasehold_job_period_seconds{{name='sync'}} 60\n\
             leasehold_job_paused{{name='sync'}} {paused}"
        );
        assert_alerts(&metrics, expected);
    }
}

#[test]
#[ignore = "needs promtool"]
fn an_unconfirmed_job_is_not_reported_as_overdue() {
    for (unconfirmed, expected) in [(0, "JobOverdue"), (1, "JobUnconfirmed")] {
        let metrics = format!(
            "leasehold_store_answers 1\n\
             leasehold_job_overdue{{name='billing'}} 1\n\
             leasehold_job_unconfirmed{{name='billing'}} {unconfirmed}"
        );
        assert_alerts(&metrics, &[expected]);
    }
}

#[test]
#[ignore = "needs promtool"]
fn metrics_are_valid_and_bounded_and_keep_the_unhealthy_job() {
    let store = Store::new();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.unwrap().block_on(async {
        let client = leasehold::Client::connect(&store.url()).await.unwrap();
        for number in 0..520 {
            let job = client
                .lock(format!("job/{number}"))
                .once_per(Duration::from_secs(3600));
            job.with_record(true)
                .run_fallible(async |guard| guard.check())
                .await
                .unwrap();
        }
    });
    store.ask(["run", "z\"\\ é", "--once-per", "1h", "--", "false"]);
    let metrics = Page::start(&store, &[]).get("/metrics").text;
    assert_eq!(metrics.matches("\nleasehold_job_failed{").count(), 500);
    assert!(metrics.contains("\nleasehold_jobs_omitted 21\n"));
    assert_alerts(&metrics, &["JobFailed"]);
    let file = store.path().join("metrics");
    fs::write(&file, metrics).unwrap();
    let mut lint = Command::new(require("promtool"));
    let said = finish(
        lint.args(["check", "metrics"])
            .stdin(File::open(file).unwrap()),
    );
    assert_eq!(said.code(), 0, "{said:?}");
}

#[test]
#[ignore = "needs promtool"]
fn a_failed_poll_resolves_no_alert() {
    let series = [
        ("store_answers", "1+0x8 0 0"),
        ("jobs_omitted", "0+0x8 stale"),
        ("job_failed{name='a'}", "1+0x8 stale"),
        ("job_overdue{name='b'}", "1+0x8 stale"),
        ("job_overdue{name='c'}", "1+0x8 stale"),
        ("job_running_seconds{name='c'}", "1+0x8 stale"),
        ("job_period_seconds{name='d'}", "1 stale"),
    ];
    let series = series
        .iter()
        .map(|it| json!({ "series": format!("leasehold_{}", it.0), "values": it.1 }));
    assert_firing(
        &series.collect(),
        &["JobFailed", "JobOverdue", "JobHung", "JobMissing"],
    );
}

#[test]
#[ignore = "needs promtool"]
fn records_that_serve_may_not_read_raise_an_alert() {
    let server = RedisServer::start();
    super::start(&Store::at(&server.url()), "", "false").end();
    let user = "ACL SETUSER page on >pw +@all &* ~lock:job ~lock:{* ~lock:~*";
    assert_eq!(server.cli(&user.split(' ').collect::<Vec<_>>()), "OK");
    let store = Store::at(&server.url().replace("://", "://page:pw@"));
    let metrics = Page::start(&store, &["job"]).get("/metrics").text;
    assert!(metrics.contains("\nleasehold_store_locks_held 1\n"));
    assert_alerts(&metrics, &["JobsUnmonitored"]);
}

#[test]
#[ignore = "needs promtool"]
fn a_record_that_was_deleted_on_purpose_is_not_missing() {
    let store = &Store::new();
    for name in ["retired", "other"] {
        store.ask(["run", name, "--once-per", "1h", "--", "true"]);
    }
    let scrape = || Page::start(store, &[]).get("/metrics").text;
    let before = scrape();
    assert_eq!(store.ask(["jobs", "--forget", "retired"]).code(), 0);
    let after = scrape();
    let without_note = after.replace("leasehold_job_acknowledged", "#");
    for (after, expected) in [(&after, &[][..]), (&without_note, &["JobMissing"])] {
        let value = |metrics: &str, name: &str| {
            let line = metrics
                .lines()
                .find_map(|it| it.strip_prefix(name)?.strip_prefix(' '));
            line.map(String::from)
        };
        let samples = before.lines().filter(|it| !it.starts_with('#'));
        let series = samples
            .map(|it| it.rsplit_once(' ').unwrap())
            .map(|(name, first)| {
                let later = value(after, name).map_or("stale".into(), |it| format!("{it}+0x9"));
                json!({ "series": name, "values": format!("{first} {later}") })
            });
        assert_firing(&series.collect(), expected);
    }
}
