//! `leasehold crontab check`: errors and advice with their line numbers, and what each job will do.

use std::path::Path;

use serde_json::{Map, Value, json};

use super::{
    advice::Advice,
    file::{self, Crontab, Finding, Job},
    peak::Peak,
    settings::{BUCKET_TTL, Settings},
    ttl,
};
use crate::{
    cli::Global,
    commands::{show::millis, table::table},
    duration,
    exit::{Exit, Problem},
    output::{self, Level, Reporter, escape, word},
    time::{self, Wall},
};

pub(super) fn run(path: &Path, global: &Global, reporter: &Reporter) -> Result<Exit, Problem> {
    let mut crontab = Crontab::parse(&file::read(path)?.0)?;
    let settings = Settings::of(&crontab, global)?;
    let source = path.to_string_lossy();
    let mut advice = Advice::about(&crontab, path);
    check_graces(&crontab, &settings, &mut advice);
    let now = time::now();
    let peak = settings
        .is_sql()
        .then(|| Peak::of(&crontab.jobs, now))
        .flatten();
    (advice.notes).extend(peak.as_ref().and_then(|it| it.advice(&crontab)));
    let peak = peak.map(|it| it.describe());
    crontab.errors.extend(advice.errors);
    crontab.errors.sort_by_key(|it| it.line);
    crontab.report_errors(&source, reporter);
    (advice.warnings.iter()).for_each(|it| it.report(Level::Warning, &source, reporter));
    (advice.notes.iter()).for_each(|it| it.report(Level::Note, &source, reporter));
    note_missing_settings(&settings, reporter);
    let next = |job: &Job| job.cron.next_after(now).ok().map(|it| it.at);
    let outage = |job: &Job| {
        let ttl = ttl::of(job, &crontab, settings.default_ttl(), now);
        ttl::survived_outage(job, ttl)
    };
    if global.json {
        let job = |job: &Job| {
            json!({
                "line": job.line,
                "name": job.run.name,
                "cron": job.cron.to_string(),
                "next": next(job).map(|it| Wall::from(it).to_seconds()),
                "survives_outage_ms": outage(job).map(millis),
            })
        };
        let finding = |it: &Finding| json!({ "line": it.line, "message": it.problem.message, "hint": it.problem.hint });
        let advice = advice.warnings.iter().chain(&advice.notes);
        output::json(Map::<String, Value>::from_iter([
            ("jobs".into(), crontab.jobs.iter().map(job).collect()),
            (
                "errors".into(),
                crontab.errors.iter().map(finding).collect(),
            ),
            ("advice".into(), advice.map(finding).collect()),
        ]))?;
    } else if crontab.jobs.is_empty() {
        output::data(&format!("{} has no job that can run\n", escape(&source)))?;
    } else {
        let row = |job: &Job| {
            [
                job.line.to_string(),
                word(&job.run.name),
                job.cron.to_string(),
                next(job).map_or("-".into(), |it| job.cron.local_time(it)),
                outage(job).map_or("any".into(), duration::show),
            ]
        };
        let rows = Vec::from_iter(crontab.jobs.iter().map(row));
        let head = ["LINE", "NAME", "SCHEDULE", "NEXT RUN", "SURVIVES OUTAGE"];
        output::data(&table("", head, &rows))?;
        if let Some(peak) = peak {
            output::data(&format!("\n{peak}\n"))?;
        }
    }
    Ok(if crontab.errors.is_empty() {
        Exit::YES
    } else {
        Exit::NO
    })
}

fn note_missing_settings(settings: &Settings, reporter: &Reporter) {
    if settings.require_store().is_err() {
        let message = "the file names no store, so the runner needs LEASEHOLD_URL or --url";
        reporter.say(Level::Note, message);
    }
    if settings.require_password().is_err() {
        let message = "the store's URL has a user but no password, so the runner needs \
                       --password-file or --password-command";
        reporter.say(Level::Note, message);
    }
}

/// If the store is unknown, a grace that fits only a bucket's default TTL is a warning.
fn check_graces(crontab: &Crontab, settings: &Settings, advice: &mut Advice) {
    let now = time::now();
    let in_bucket = ttl::grace_errors(crontab, BUCKET_TTL, now);
    for error in ttl::grace_errors(crontab, settings.default_ttl(), now) {
        if settings.require_store().is_ok() || in_bucket.iter().any(|it| it.line == error.line) {
            advice.errors.push(error);
        } else {
            advice.warnings.push(error);
        }
    }
}
