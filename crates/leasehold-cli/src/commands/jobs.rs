//! `leasehold jobs [NAME]...`

use leasehold::{Client, JobRecord};
use serde_json::{Map, json};

use super::table::table;
use crate::{
    cli::{Global, Jobs},
    duration,
    exit::{Exit, Problem},
    output::{self, Level, Talk, escape, word},
    records,
    store::Store,
};

/// Shows, checks or deletes job records.
///
/// # Errors
///
/// The store is unavailable, or has no periodic jobs.
pub(crate) async fn run(args: &Jobs, global: &Global, talk: &Talk) -> Result<Exit, Problem> {
    let store = Store::find(global, talk)?;
    let client = store.connect().await?;
    if args.forget {
        return forget(&client, &args.names, global, talk).await;
    }
    let (mut jobs, mut missing) = (Vec::new(), Vec::new());
    if args.names.is_empty() {
        jobs = client.jobs("").await?;
    }
    for name in &args.names {
        match client.job(name).await? {
            Some(job) => jobs.push(job),
            None => missing.push(name),
        }
    }
    jobs.iter_mut().for_each(|job| args.overdue.apply(job));
    let is_healthy = missing.is_empty() && jobs.iter().all(records::is_healthy);
    if global.json {
        let mut object = store.object();
        object.insert("healthy".into(), is_healthy.into());
        object.insert("jobs".into(), jobs.iter().map(records::object).collect());
        object.insert("missing".into(), json!(missing));
        output::json(object)?;
    } else {
        let mut text = String::new();
        if !jobs.is_empty() {
            talk.say(Level::Info, format!("jobs in {store}"));
            let head = [
                "NAME",
                "PERIOD",
                "STATE",
                "STARTED",
                "DURATION",
                "HOST",
                "LAST SUCCESS",
                "DUE",
                "FENCING TOKEN",
            ];
            let rows: Vec<_> = jobs
                .iter()
                .map(|job| row(job, global.verbose > 0))
                .collect();
            text = table("", head, &rows);
        } else if missing.is_empty() {
            text = format!("no job has a record in {store}\n");
        }
        text.extend(
            missing
                .iter()
                .map(|name| format!("{}: no record in {store}\n", word(name))),
        );
        output::data(&text)?;
    }
    Ok(if args.check && !is_healthy {
        Exit::NO
    } else {
        Exit::YES
    })
}

fn row(job: &JobRecord, verbose: bool) -> [String; 9] {
    let (run, success) = (&job.last_run, job.last_success.as_ref());
    [
        word(&job.name),
        duration::show(job.period),
        records::summary(job),
        records::relative(job, run.started_at),
        run.duration.map_or_else(|| "-".into(), duration::show),
        escape(&run.host) + if run.manual { " (by hand)" } else { "" },
        success.map_or_else(|| "-".into(), |it| records::relative(job, it.started_at)),
        records::relative(job, job.due_at),
        if verbose {
            run.fencing_token.to_string()
        } else {
            String::new()
        },
    ]
}

async fn forget(
    client: &Client,
    names: &[String],
    global: &Global,
    talk: &Talk,
) -> Result<Exit, Problem> {
    let mut missing = Vec::new();
    for name in names {
        if !client.forget_job(name).await? {
            talk.say(Level::Note, format!("{} has no record", word(name)));
            missing.push(name);
        }
    }
    if global.json {
        output::json(Map::from_iter([("missing".into(), json!(missing))]))?;
    }
    Ok(if missing.is_empty() {
        Exit::YES
    } else {
        Exit::NO
    })
}
