//! `leasehold crontab check`: errors with their line numbers, and each job's next run.

use std::{collections::BTreeSet, path::Path};

use serde_json::{Map, Value, json};

use super::{
    file::{self, Crontab, Finding, Job},
    settings::Settings,
    shell,
};
use crate::{
    cli::Global,
    commands::table::table,
    exit::{Exit, Problem},
    output::{self, Level, Talk, escape, word},
    time::{self, Wall},
};

pub(super) fn run(path: &Path, global: &Global, talk: &Talk) -> Result<Exit, Problem> {
    let mut crontab = Crontab::parse(&file::read(path)?.0)?;
    let settings = Settings::of(&crontab, global)?;
    let source = path.to_string_lossy();
    crontab.errors.extend(unshared_locks(&crontab.jobs));
    crontab.errors.sort_by_key(|it| it.line);
    crontab.report_errors(&source, talk);
    for variable in crontab.variables.iter().filter(|it| it.name == "MAILTO") {
        let hint = "to get mail, set it in the crontab that calls leasehold crontab run --once";
        Finding::new(variable.line, "MAILTO is not followed", hint).report(
            Level::Note,
            &source,
            talk,
        );
    }
    for job in &crontab.jobs {
        let (line, advice) = (job.line, job.cron.advice().map(Problem::usage));
        if let Some(problem) = advice {
            Finding { line, problem }.report(Level::Note, &source, talk);
        }
    }
    if settings.require_store().is_err() {
        let message = "the file names no store, so the runner needs LEASEHOLD_URL or --url";
        talk.say(Level::Note, message);
    }
    let now = time::now();
    let next = |job: &Job| job.cron.next_after(now).ok().map(|it| it.at);
    if global.json {
        let job = |job: &Job| {
            let next = next(job).map(|it| Wall::from(it).to_seconds());
            json!({ "line": job.line, "name": job.run.name, "cron": job.cron.to_string(), "next": next })
        };
        let error = |it: &Finding| json!({ "line": it.line, "message": it.problem.message, "hint": it.problem.hint });
        output::json(Map::<String, Value>::from_iter([
            ("jobs".into(), crontab.jobs.iter().map(job).collect()),
            ("errors".into(), crontab.errors.iter().map(error).collect()),
        ]))?;
    } else if crontab.jobs.is_empty() {
        output::data(&format!("{} has no job that can run\n", escape(&source)))?;
    } else {
        let row = |job: &Job| {
            let next = next(job).map_or("-".into(), |it| job.cron.local_time(it));
            [
                job.line.to_string(),
                word(&job.run.name),
                job.cron.to_string(),
                next,
            ]
        };
        let rows = Vec::from_iter(crontab.jobs.iter().map(row));
        output::data(&table("", ["LINE", "NAME", "SCHEDULE", "NEXT RUN"], &rows))?;
    }
    Ok(if crontab.errors.is_empty() {
        Exit::YES
    } else {
        Exit::NO
    })
}

/// Lines that share a lock file, and would overlap on different hosts.
fn unshared_locks(jobs: &[Job]) -> Vec<Finding> {
    let commands = Vec::from_iter(jobs.iter().map(|it| String::from_utf8_lossy(&it.command)));
    let files = shell::shared_lock_files(jobs.iter().zip(commands.iter().map(|it| &**it)));
    let findings = files.into_iter().flat_map(|(file, jobs)| {
        let (first, locks) = (jobs[0].line, BTreeSet::from_iter(&jobs[0].run.also));
        let apart = jobs.into_iter().skip(1);
        let apart = apart.filter(move |job| !job.run.also.iter().any(|it| locks.contains(it)));
        apart.map(move |job| {
            let message =
                format!("line {first} uses the same lock file, which excludes only on one host");
            let hint = format!("give both lines --also {}", shell::lock_name(file));
            Finding::new(job.line, message, hint)
        })
    });
    findings.collect()
}
