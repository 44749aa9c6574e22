//! `leasehold jobs --pause` and `leasehold jobs --resume`

use std::time::SystemTime;

use futures_util::StreamExt;
use leasehold::{Client, Holder, HolderKind, JobRecord, JobRun, PauseChange};
use serde_json::{Value, json};

use super::{
    changes::{change_all, line_of, list, named},
    crontab::{CrontabJob, CrontabJobs},
    jobs::warn_of_damage,
};
use crate::{
    cli::{Global, Jobs},
    concurrent::in_order,
    env,
    exit::{Exit, Problem},
    output::{self, Level, Reporter, escape, word},
    records::{self, State},
    store::Store,
    time::Wall,
};

pub(super) const STORE_HINT: &str = "check the name with leasehold jobs, and give the job's store with --url \
                          or LEASEHOLD_URL; for a line that has never run, add --crontab FILE";
const PREFIX_NOTE: &str = "a prefix covers only the cron jobs that have a record; to cover every \
                           line of a crontab, use --crontab FILE instead";
const RUNNER_HINT: &str = "unless the crontab is new, its jobs keep running elsewhere: repeat the \
                           command with the LEASEHOLD_URL and LEASEHOLD_PREFIX of its runner";
const NOW_HINT: &str = "Skipped runs are not made up for. To run a job by hand, add --now to its \
                        options, or use: leasehold crontab run FILE --now NAME\n";

/// Pauses or resumes the selected jobs.
pub(super) async fn run(
    args: &Jobs,
    crontab: Option<&CrontabJobs>,
    (client, store): (&Client, &Store),
    global: &Global,
    reporter: &Reporter,
) -> Result<Exit, Problem> {
    let names = select(args, crontab, client, reporter).await?;
    let mut has_failed = crontab.is_some_and(|it| it.has_errors);
    if names.is_empty() {
        let kind = if args.pause { "cron" } else { "paused" };
        let message = format!("no {kind} job has that prefix in {store}");
        match crontab {
            Some(_) => reporter.say(Level::Error, "the crontab has no valid job"),
            None => reporter.say_hinted(Level::Error, &message, Some(STORE_HINT)),
        }
        has_failed |= args.pause;
    }
    let change = |name| apply(args, crontab, (client, store), name);
    let explain = |name: &str| {
        let message = format!("{} is not paused in {store}", word(name));
        reporter.say(Level::Note, message);
    };
    let changes = change_all(&names, change, explain, reporter).await?;
    let reports = &changes.reports;
    // Printing comes last, because counting the runs of a long pause can take seconds.
    print(reports, &changes.unchanged, store, args.pause, global.json)?;
    reports.iter().for_each(|it| it.warn_of_period(reporter));
    if let Some(crontab) = crontab.filter(|_| args.pause && changes.outage.is_none()) {
        warn_of_wrong_store(crontab, reports, store, reporter);
    }
    changes.exit(args, has_failed, reporter)
}

fn print(
    reports: &[Report<'_>],
    unchanged: &[String],
    store: &Store,
    is_pause: bool,
    is_json: bool,
) -> Result<(), Problem> {
    if is_json {
        let mut object = store.object();
        object.insert(
            "changed".into(),
            reports.iter().map(Report::object).collect(),
        );
        object.insert("unchanged".into(), json!(unchanged));
        output::json(object)?;
    } else if !reports.is_empty() {
        for report in reports {
            output::data(&report.text(store, is_pause))?;
        }
        output::data(NOW_HINT)?;
    }
    Ok(())
}

async fn select(
    args: &Jobs,
    crontab: Option<&CrontabJobs>,
    client: &Client,
    reporter: &Reporter,
) -> Result<Vec<String>, Problem> {
    if let Some(names) = named(args, crontab) {
        return Ok(names);
    }
    let prefix = args.name_prefix.as_deref().unwrap_or_default();
    let listing = client.job_listing(prefix).await?;
    warn_of_damage(&listing.damaged, reporter);
    let (mut names, mut periodic) = (Vec::new(), Vec::new());
    for job in listing.records {
        if job.cron.is_none() {
            periodic.push(job.name);
        } else if args.pause || job.pause.is_some() {
            names.push(job.name);
        }
    }
    if args.pause {
        reporter.say(Level::Note, PREFIX_NOTE);
        if !periodic.is_empty() {
            let periodic = list(&periodic);
            let message = format!("these jobs have a period, so they keep running: {periodic}");
            reporter.say(Level::Note, message);
        }
        return Ok(names);
    }
    names.extend(listing.paused_without_record.into_iter().map(|it| it.0));
    // A record with a period can be from before a line's conversion, and shows no pause.
    let mut pauses = in_order(periodic.iter().map(|it| client.job_pause(it)));
    for name in &periodic {
        match pauses.next().await {
            Some(Ok(Some(_))) => names.push(name.clone()),
            Some(Err(error)) if error.is_retryable() => return Err(error.into()),
            _ => {}
        }
    }
    names.sort();
    Ok(names)
}

/// A crontab can be paused in any store, so only the lack of records reveals a wrong one. That
/// is known only if the command has covered every line that keeps a record.
fn warn_of_wrong_store(
    crontab: &CrontabJobs,
    reports: &[Report<'_>],
    store: &Store,
    reporter: &Reporter,
) {
    let lacks_record = |line: &CrontabJob| {
        let report = reports.iter().find(|it| it.name == line.name);
        report.is_some_and(|it| it.record.is_none() && it.error.is_none())
    };
    let mut lines = crontab.jobs.iter().filter(|it| it.keeps_record).peekable();
    if lines.peek().is_some() && lines.all(lacks_record) {
        let prefix = if store.has_prefix() {
            ""
        } else {
            " (no --prefix or LEASEHOLD_PREFIX)"
        };
        let message = format!("no job of the crontab has a record in {store}{prefix}");
        reporter.say_hinted(Level::Warning, &message, Some(RUNNER_HINT));
    }
}

/// `None` if there is no pause to end.
async fn apply<'a>(
    args: &Jobs,
    crontab: Option<&CrontabJobs>,
    (client, store): (&Client, &Store),
    name: &'a str,
) -> Result<Option<Report<'a>>, Problem> {
    let unknown = || {
        let message = format!("{} is not a known cron job in {store}", word(name));
        Problem::usage(message).hint(STORE_HINT)
    };
    let line = line_of(crontab, name)?;
    let (schedule, user) = (line.map(|it| &it.cron), env::login_name());
    let change = match args.length {
        Some(length) => {
            let change = client.pause_job(name, schedule, length, &user).await?;
            Some(change.ok_or_else(unknown)?)
        }
        None => client.resume_job(name, schedule, &user).await?,
    };
    Ok(match change {
        Some(change) => Some(Report::new(client, name, line, change).await),
        None => None,
    })
}

/// What an operator needs to know after a change.
struct Report<'a> {
    name: &'a str,
    change: PauseChange,
    /// The holder of the job's lock, which a pause does not stop.
    holder: Option<Holder>,
    record: Option<JobRecord>,
    /// Why the lock or the record could not be read.
    error: Option<leasehold::Error>,
    /// Its runs hold no lock and leave no record, so the store cannot show one.
    is_untraceable: bool,
}

impl<'a> Report<'a> {
    /// It reads the store after the change, so it also sees a run that has only just started. The
    /// lock comes first, because an overlapping run releases that when its start is on record.
    async fn new(
        client: &Client,
        name: &'a str,
        line: Option<&CrontabJob>,
        change: PauseChange,
    ) -> Self {
        let (mut holder, mut record) = (None, None);
        let read = async {
            let mut holders = client.inspect(name).await?.holders.into_iter();
            holder = holders.find(|it| it.kind == HolderKind::Held);
            record = client.job(name).await?;
            Ok::<_, leasehold::Error>(())
        };
        let error = read.await.err();
        Self {
            name,
            change,
            holder,
            record,
            error,
            is_untraceable: line.is_some_and(|it| it.allows_overlap && !it.keeps_record),
        }
    }

    /// The latest run with `--allow-overlap` that is not known to have ended.
    fn overlapping_run(&self) -> Option<&JobRun> {
        self.record.as_ref()?.overlapping_run.as_ref()
    }

    /// The line that says what the pause does not stop, if there may be anything.
    fn running(&self) -> Option<String> {
        let reason = if let Some(holder) = &self.holder {
            if State::of(holder, self.record.as_ref()) != State::Crashed {
                return Some(format!("still running: {holder} holds the job's lock"));
            }
            format!("{holder} holds the job's lock, but seems to have crashed")
        } else if let Some(error) = &self.error {
            escape(&error.to_string())
        } else if let Some(run) = self.overlapping_run() {
            let (host, at) = (escape(&run.host), self.time(run.started_at));
            format!(
                "process {} on {host} started at {at} with --allow-overlap",
                run.pid
            )
        } else if self.is_untraceable {
            "the store cannot show a run with --allow-overlap and --no-record".into()
        } else {
            return None;
        };
        Some(format!("may still be running: {reason}"))
    }

    /// Only a crontab's line can be paused although its record shows a period.
    fn warn_of_period(&self, reporter: &Reporter) {
        if self.record.as_ref().is_some_and(|it| it.cron.is_none()) {
            let message = format!(
                "the last run of {} had a period, and calls with --once-per ignore a pause",
                word(self.name)
            );
            reporter.say(Level::Warning, message);
        }
    }

    /// How many occurrences are skipped, and the first and the last of them.
    fn skipped(&self) -> (usize, Option<(SystemTime, SystemTime)>) {
        self.change.skipped().fold((0, None), |(count, ends), at| {
            (count + 1, Some((ends.map_or(at, |it| it.0), at)))
        })
    }

    fn time(&self, time: SystemTime) -> String {
        match &self.change.cron {
            Some(cron) => cron.local_time(time),
            None => Wall::from(time).to_seconds(),
        }
    }

    fn text(&self, store: &Store, is_pause: bool) -> String {
        let name = word(self.name);
        let until = self.time(self.change.pause.until);
        let mut text = if is_pause {
            format!("{name}: paused until {until} in {store}\n")
        } else {
            format!("{name}: resumed in {store}\n")
        };
        if let Some(previous) = &self.change.previous {
            let verb = if is_pause { "replaced" } else { "ended" };
            let (by, until) = (escape(&previous.by), self.time(previous.until));
            text += &format!("  {verb}: the pause by {by} until {until}\n");
        }
        let skipped = match self.skipped() {
            _ if self.change.cron.is_none() => format!("every run until {until}"),
            (_, None) => "no run".into(),
            (1, Some((only, _))) => format!("the run of {}", self.time(only)),
            (count, Some((first, last))) => {
                format!(
                    "{count} runs, from {} to {}",
                    self.time(first),
                    self.time(last)
                )
            }
        };
        text += &format!("  skipped: {skipped}\n");
        if let Some(at) = self.change.unfinished {
            let at = self.time(at);
            text += &format!("  no late start or retry: the run of {at}\n");
        }
        if let Some(next) = self.change.next_run() {
            text += &format!("  next run: {}\n", self.time(next));
        }
        text.extend(self.running().map(|it| format!("  {it}\n")));
        text
    }

    fn object(&self) -> Value {
        let time = |it: &SystemTime| Wall::from(*it).to_string();
        let (count, ends) = self.skipped();
        json!({
            "name": self.name,
            "pause": records::pause_object(&self.change.pause),
            "skipped": self.change.cron.as_ref().map(|_| count),
            "first_skipped": ends.map(|it| time(&it.0)),
            "last_skipped": ends.map(|it| time(&it.1)),
            "unfinished": self.change.unfinished.as_ref().map(time),
            "next_run": self.change.next_run().as_ref().map(time),
            "previous_pause": self.change.previous.as_ref().map(records::pause_object),
            "may_be_running": self.running().is_some(),
            "held_by": self.holder.as_ref().map(Holder::to_string),
            "overlapping_run": self.overlapping_run().map(records::run_object),
        })
    }
}
