//! `leasehold jobs --ack`

use std::time::SystemTime;

use leasehold::{Acknowledged, Client, JobAbsence, JobExpectation, JobMiss};
use serde_json::{Value, json};

use super::{
    changes::{change_all, line_of, named},
    crontab::CrontabJobs,
    jobs::warn_of_damage,
    lookup::Found,
    pause::STORE_HINT,
};
use crate::{
    cli::{Global, Jobs},
    env,
    exit::{Exit, Problem},
    output::{self, Level, Reporter, escape, word},
    records,
    store::Store,
    time::Wall,
};

/// Acknowledges what fails the check of the selected jobs.
pub(super) async fn run(
    args: &Jobs,
    crontab: Option<&CrontabJobs>,
    (client, store): (&Client, &Store),
    global: &Global,
    reporter: &Reporter,
) -> Result<Exit, Problem> {
    let names = match named(args, crontab) {
        Some(names) => names,
        None => unhealthy(args, client, reporter).await?,
    };
    let change = |name| apply(args, crontab, (client, store), name, reporter);
    let explain = |name: &str| {
        if !args.names.is_empty() {
            let message = format!("{} has nothing to acknowledge in {store}", word(name));
            reporter.say(Level::Note, message);
        }
    };
    let changes = change_all(&names, change, explain, reporter).await?;
    if changes.reports.is_empty() && args.names.is_empty() {
        let message = format!("no selected job has anything to acknowledge in {store}");
        reporter.say(Level::Note, message);
    }
    if global.json {
        let mut object = store.object();
        let changed = changes.reports.iter().map(Report::object);
        object.insert("changed".into(), changed.collect());
        object.insert("unchanged".into(), json!(changes.unchanged));
        output::json(object)?;
    } else {
        output::data(&String::from_iter(
            changes.reports.iter().map(|it| it.text(store)),
        ))?;
    }
    changes.exit(args, crontab.is_some_and(|it| it.has_errors), reporter)
}

/// The jobs with the prefix that fail the check.
async fn unhealthy(
    args: &Jobs,
    client: &Client,
    reporter: &Reporter,
) -> Result<Vec<String>, Problem> {
    let prefix = args.name_prefix.as_deref().unwrap_or_default();
    let listing = client.job_listing(prefix).await?;
    warn_of_damage(&listing.damaged, reporter);
    let mut names = Vec::new();
    for mut job in listing.records {
        args.overdue.apply(&mut job);
        names.extend((!job.is_healthy()).then_some(job.name));
    }
    let paused = listing.paused_without_record.into_iter();
    names.extend(paused.filter(|it| it.1.unconfirmed).map(|it| it.0));
    let absent = listing.absent.into_iter();
    let lost = absent.filter(|it| matches!(it.1, JobAbsence::Unconfirmed(_) | JobAbsence::Overdue));
    names.extend(lost.map(|it| it.0));
    names.sort();
    names.dedup();
    Ok(names)
}

/// `None` if the job has nothing to acknowledge.
async fn apply<'a>(
    args: &Jobs,
    crontab: Option<&CrontabJobs>,
    (client, store): (&Client, &Store),
    name: &'a str,
    reporter: &Reporter,
) -> Result<Option<Report<'a>>, Problem> {
    let line = line_of(crontab, name)?;
    let mut found = Found::one(name, line, true, client).await?;
    found.jobs.iter_mut().for_each(|it| args.overdue.apply(it));
    if found.is_healthy(true) || line.is_some_and(|it| !it.keeps_record) && found.paused.is_empty()
    {
        return Ok(None);
    }
    let job = found.jobs.first();
    if job.is_some_and(|it| it.command_conflict || !it.conflicting_schedules.is_empty()) {
        let message = format!(
            "{} has two commands or schedules, which --ack does not cover",
            word(name)
        );
        reporter.say_hinted(
            Level::Warning,
            &message,
            Some("give each line a name of its own"),
        );
    }
    let first_run = found.missing.first().and_then(|it| it.1);
    let expectation = JobExpectation {
        schedule: line.map(|it| &it.cron),
        due_at: job.map(|it| it.due_at).or(first_run),
        overdue_after: args.overdue.overdue_after,
    };
    match client
        .acknowledge_job(name, expectation, &env::login_name())
        .await?
    {
        None if !found.missing.is_empty() => {
            Err(Problem::usage(format!("{} has no record in {store}", word(name))).hint(STORE_HINT))
        }
        covered => Ok(covered.map(|covered| Report { name, covered })),
    }
}

struct Report<'a> {
    name: &'a str,
    covered: Acknowledged,
}

impl Report<'_> {
    fn text(&self, store: &Store) -> String {
        let covered = &self.covered;
        let time = |it: SystemTime| Wall::from(it).to_seconds();
        let mut text = format!("{}: acknowledged in {store}\n", word(self.name));
        for run in &covered.runs {
            let (host, outcome) = (escape(&run.host), records::outcome(run));
            text += &format!("  started {} on {host}: {outcome}\n", time(run.started_at));
        }
        for (first, miss) in &covered.misses {
            text += &format!("  due {}: {}\n", time(*first), records::miss(*miss));
        }
        let was_due = covered.was_due.filter(|_| covered.misses.is_empty());
        text.extend(was_due.map(|it| format!("  due {}: no run on record\n", time(it))));
        text.extend(
            (covered.pause).map(|it| format!("  paused until {}: unconfirmed\n", time(it))),
        );
        text.extend(
            covered
                .due_at
                .map(|it| format!("  next run: {}\n", time(it))),
        );
        text
    }

    fn object(&self) -> Value {
        let covered = &self.covered;
        let time = |it: SystemTime| Wall::from(it).to_string();
        let miss = |&(first, miss): &(SystemTime, JobMiss)| json!({ "due_at": time(first), "miss": records::miss_object(miss) });
        json!({
            "name": self.name,
            "runs": Vec::from_iter(covered.runs.iter().map(records::run_object)),
            "misses": Vec::from_iter(covered.misses.iter().map(miss)),
            "was_due_at": covered.was_due.map(time),
            "paused_until": covered.pause.map(time),
            "next_run": covered.due_at.map(time),
        })
    }
}
