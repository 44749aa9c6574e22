//! The page's tables of jobs and of runs. The CLI's own functions word them, so that the page
//! knows no job's state, and only puts the times into the reader's time zone.

use std::{collections::BTreeMap, time::SystemTime};

use leasehold::{JobAbsence, JobHistoryEntry, JobOutcome, JobPause, JobRecord, JobRun};
use serde_json::{Value, json};

use super::jobs::{MAX_JOBS, is_lost};
use crate::{
    commands::{history, jobs},
    output::word,
    records,
    time::Wall,
};

/// The columns of `leasehold jobs` that the page has too, after the name. The others are seldom
/// filled, and become notes below the row.
const COLUMNS: [&str; 7] = [
    "STATE",
    "STARTED",
    "DURATION",
    "HOST",
    "LAST SUCCESS",
    "SCHEDULE",
    "DUE",
];

/// The columns of `jobs --history` that only `--verbose` shows. The page has them in a tooltip.
const DETAILS: [&str; 2] = ["PID", "FENCING TOKEN"];

/// What is known under one job's name.
#[derive(Default)]
struct Job<'a> {
    record: Option<&'a JobRecord>,
    pause: Option<&'a JobPause>,
    absence: Option<&'a JobAbsence>,
    gone: Option<&'a (JobRecord, Wall)>,
    is_damaged: bool,
}

/// Every job, the unhealthy ones first and the paused ones next.
pub(super) fn jobs<'a>(
    records: &'a [JobRecord],
    paused_without_record: &'a [(String, JobPause)],
    absent: &'a [(String, JobAbsence)],
    damaged: &'a [String],
    gone: impl Iterator<Item = &'a (JobRecord, Wall)>,
) -> Value {
    let mut all = BTreeMap::<&str, Job<'_>>::new();
    for record in records {
        let job = all.entry(&record.name).or_default();
        (job.record, job.pause) = (Some(record), record.pause.as_ref());
    }
    for (name, pause) in paused_without_record {
        all.entry(name).or_default().pause = Some(pause);
    }
    for name in damaged {
        all.entry(name).or_default().is_damaged = true;
    }
    for gone in gone {
        let job = all.entry(&gone.0.name).or_default();
        job.gone = (!job.is_damaged).then_some(gone);
    }
    for (name, absence) in absent {
        let job = all.entry(name).or_default();
        job.absence = Some(absence);
        job.gone = job.gone.filter(|_| is_lost(absence));
    }
    all.retain(|_, job| job.absence != Some(&JobAbsence::Forgotten) || job.pause.is_some());
    let mut all = Vec::from_iter(all);
    all.sort_by_key(|(_, job)| (job.is_healthy(), job.pause.is_none()));
    let count = |test: fn(&Job<'_>) -> bool| all.iter().filter(|it| test(&it.1)).count();
    let last_gone = all.iter().filter_map(|it| Some(it.1.gone?.1)).max();
    json!({
        "jobs": Vec::from_iter(all.iter().take(MAX_JOBS).map(|(name, job)| job.row(name))),
        "total": all.len(),
        "unhealthy": count(|it| !it.is_healthy()),
        "paused": count(|it| it.pause.is_some()),
        "gone": count(|it| it.gone.is_some()),
        "last_gone_at": last_gone.map(|it| it.to_string()),
    })
}

/// A job's `history`, with the outcome first, and without the columns that no entry fills.
pub(super) fn runs(history: &[JobHistoryEntry]) -> Value {
    let cells = Vec::from_iter(history.iter().map(history::cells));
    let is_shown = |&column: &usize| {
        !DETAILS.contains(&history::HEAD[column]) && cells.iter().any(|it| it[column].is_some())
    };
    let mut columns = Vec::from_iter((0..history::HEAD.len()).filter(is_shown));
    columns.sort_by_key(|&it| history::HEAD[it] != "OUTCOME");
    let rows = history.iter().zip(&cells).map(|(entry, cells)| {
        let run = entry.run.as_ref();
        json!({
            "cells": Vec::from_iter(columns.iter().map(|&it| &cells[it])),
            "title": run.map(process),
            "unhealthy": run.is_none_or(has_failed),
            "running": run.is_some_and(is_running),
        })
    });
    let head = columns.iter().map(|&it| history::HEAD[it].to_lowercase());
    json!({ "head": Vec::from_iter(head), "runs": Vec::from_iter(rows) })
}

pub(super) fn has_failed(run: &JobRun) -> bool {
    !is_running(run) && !run.outcome.is_success()
}

impl Job<'_> {
    fn is_healthy(&self) -> bool {
        let is_confirmed = self.pause.is_none_or(|it| !it.unconfirmed);
        !self.is_damaged
            && self.gone.is_none()
            && !self.absence.is_some_and(is_lost)
            && self.record.map_or(is_confirmed, JobRecord::is_healthy)
    }

    fn row(&self, name: &str) -> Value {
        // What `status` says about the job, and the due time, because a phone shows no tooltip.
        let mut lines = self.record.map(records::text).unwrap_or_default();
        let due = self.record.map(|it| Wall::from(it.due_at).to_seconds());
        lines.extend(due.map(|it| format!("due at: {it}\n")));
        lines.extend(self.pause.map(|it| records::pause_line(name, it)));
        if let Some(&JobAbsence::Unconfirmed(miss)) = self.absence {
            lines += &format!("unconfirmed: {}\n", records::unconfirmed_miss(name, miss));
        }
        if self.is_damaged {
            lines += &format!("damaged: {}\n", jobs::repair(name));
        }
        if let Some((last, _)) = self.gone {
            let at = Wall::from(last.observed_at).to_seconds();
            lines += &format!("last known state: {}, as of {at}\n", records::summary(last));
        }
        let lines = || lines.lines().map(str::trim_start);
        let (cells, notes) = match self.record.filter(|_| !self.is_damaged) {
            Some(record) => cells_and_notes(record),
            None => (
                vec![json!({ "text": self.state_without_record() })],
                lines().map(Into::into).collect(),
            ),
        };
        let last_known = self.record.or(self.gone.map(|it| &it.0));
        json!({
            "name": name,
            "display_name": word(name),
            "host": last_known.map(|it| &it.last_run.host),
            "has_record": self.record.is_some(),
            "unhealthy": !self.is_healthy(),
            "running": self.record.is_some_and(|it| is_running(&it.last_run)),
            "cells": cells,
            "notes": notes,
            "facts": Vec::from_iter(lines().map(|it| it.split_once(": ").unwrap_or(("", it)))),
        })
    }

    fn state_without_record(&self) -> String {
        match (self.is_damaged, self.absence, self.gone) {
            (true, ..) => "the record cannot be read".into(),
            (_, Some(reason), _) => records::absence(reason),
            (_, _, Some(_)) => "the record is gone".into(),
            _ => "no record".into(),
        }
    }
}

/// The job's line in `leasehold jobs`.
fn cells_and_notes(job: &JobRecord) -> (Vec<Value>, Vec<String>) {
    let mut line = Vec::from_iter(jobs::head(true).into_iter().zip(jobs::row(job, false)));
    line.retain(|(heading, text)| *heading != "NAME" && !text.is_empty());
    let cell = |column| {
        let text = line.iter().find(|it| it.0 == column).map(|it| &it.1);
        json!({ "text": text, "title": tooltip(job, column) })
    };
    // The panel has the details of what the state already names.
    let state = records::summary(job);
    let notes = (line.iter().filter(|it| !COLUMNS.contains(&it.0)))
        .map(|(heading, text)| (heading.to_lowercase(), text))
        .filter(|(heading, _)| !state.contains(heading))
        .map(|(heading, text)| format!("{heading}: {text}"));
    (COLUMNS.map(cell).into(), notes.collect())
}

fn tooltip(job: &JobRecord, column: &str) -> Option<String> {
    let time = |it: SystemTime| Some(Wall::from(it).to_seconds());
    match column {
        "STARTED" => time(job.last_run.started_at),
        "HOST" => Some(process(&job.last_run)),
        "LAST SUCCESS" => time(job.last_success.as_ref()?.started_at),
        "DUE" => time(job.due_at),
        _ => None,
    }
}

fn process(run: &JobRun) -> String {
    format!("process {}, fencing token {}", run.pid, run.fencing_token)
}

fn is_running(run: &JobRun) -> bool {
    run.outcome == JobOutcome::Running
}
