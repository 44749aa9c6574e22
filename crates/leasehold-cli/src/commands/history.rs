//! A job's last runs and misses, as text and JSON.

use std::time::SystemTime;

use leasehold::{JobHistoryEntry, JobRecord};
use serde_json::{Value, json};

use super::table::table;
use crate::{
    duration,
    output::{escape, word},
    records,
    time::Wall,
};

pub(super) const HEAD: [&str; 7] = [
    "DUE",
    "STARTED",
    "DURATION",
    "HOST",
    "PID",
    "FENCING TOKEN",
    "OUTCOME",
];

/// The table of one job. Its times are absolute, so that they can be looked up in a log.
pub(super) fn text(job: &JobRecord, history: &[JobHistoryEntry], is_verbose: bool) -> String {
    let row = |entry| {
        let [due, started, took, host, pid, token, outcome] =
            cells(entry).map(|it| it.unwrap_or_else(|| "-".into()));
        let only = |is_shown, cell| if is_shown { cell } else { String::new() };
        let due = only(job.cron.is_some(), due);
        let [pid, token] = [pid, token].map(|it| only(is_verbose, it));
        [due, started, took, host, pid, token, outcome]
    };
    let rows = Vec::from_iter(history.iter().map(row));
    format!(
        "\nhistory of {}:\n{}",
        word(&job.name),
        table("  ", HEAD, &rows)
    )
}

pub(super) fn array(history: &[JobHistoryEntry]) -> Value {
    let object = |entry: &JobHistoryEntry| {
        json!({
            "due_at": entry.due_at.map(|it| Wall::from(it).to_string()),
            "run": entry.run.as_ref().map(records::run_object),
            "miss": entry.miss.map(records::miss_object),
            "acknowledged": entry.acknowledged.as_ref().map(records::ack_object),
        })
    };
    history.iter().map(object).collect()
}

pub(super) fn cells(entry: &JobHistoryEntry) -> [Option<String>; 7] {
    let time = |it: SystemTime| Wall::from(it).to_seconds();
    let run = entry.run.as_ref();
    let outcome = run.map(records::outcome).or(entry.miss.map(records::miss));
    let ack =
        (entry.acknowledged.as_ref()).map(|it| format!("; acknowledged {}", records::ack(it)));
    [
        entry.due_at.map(time),
        run.map(|it| time(it.started_at)),
        run.and_then(|it| it.duration).map(duration::show),
        run.map(|it| escape(&it.host) + if it.manual { " (by hand)" } else { "" }),
        run.map(|it| it.pid.to_string()),
        run.map(|it| it.fencing_token.to_string()),
        outcome.map(|it| it + &ack.unwrap_or_default()),
    ]
}
