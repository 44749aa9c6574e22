//! Turns a user's options into a scheduled job, and acquires it.

use std::{
    collections::HashMap,
    env,
    sync::Mutex,
    time::{Duration, UNIX_EPOCH},
};

use leasehold::{Client, Cron, HolderKind, LockRequest, OncePer, clock::Clock};

use crate::{
    client::Connection,
    failure::{Failure, Result},
    fork::lock,
    guard::Grant,
    lock::Outcome,
    options::{Language, Options},
};

const JOB: &[&str] = &[
    "ttl",
    "label",
    "at_most",
    "progress_within",
    "retry_failed",
    "record",
    "overdue_after",
];

/// A validated job.
#[derive(Debug)]
pub(crate) struct Schedule {
    timing: Timing,
    is_manual: bool,
    retry_failed: bool,
    record: bool,
    overdue_after: Option<Duration>,
}

#[derive(Debug)]
enum Timing {
    Period { period: Duration, unaligned: bool },
    Cron(Cron),
}

/// The owner of each job's last manual run on one connection.
#[derive(Default)]
pub(crate) struct ManualRuns(Mutex<HashMap<String, String>>);

impl Schedule {
    /// Also returns the options, which have those of the lock.
    pub(crate) fn parse(
        language: Language,
        timing: &str,
        options: &str,
    ) -> Result<(Self, Options)> {
        let given = Options::parse(language, timing, &["period", "cron", "now"])?;
        let expression = given.text("cron")?;
        let own: &[&str] = match expression {
            Some(_) => &["timezone", "deadline"],
            None => &["unaligned"],
        };
        let options = Options::parse(language, options, &[JOB, own].concat())?;
        let timing = match expression {
            Some(expression) => Timing::Cron(cron(&expression, &options)?),
            None => Timing::Period {
                period: period(&given)?,
                unaligned: options.flag("unaligned")?.unwrap_or(false),
            },
        };
        let schedule = Self {
            timing,
            is_manual: given.flag("now")?.unwrap_or(false),
            retry_failed: options.flag("retry_failed")?.unwrap_or(false),
            record: options.flag("record")?.unwrap_or(false),
            overdue_after: options.duration("overdue_after")?,
        };
        Ok((schedule, options))
    }

    pub(crate) async fn acquire(
        &self,
        connection: &Connection,
        request: &LockRequest,
    ) -> Result<Outcome> {
        // Most calls of a job that is called every minute end here, without the store.
        if connection.lazy.connected().is_none()
            && self.is_idle()
            && !connection.closed.is_cancelled()
        {
            return Ok(Outcome::Declined("skipped"));
        }
        let (client, name) = (
            connection.lazy.get().await?,
            request.names().next().unwrap_or_default(),
        );
        let job = self.job(client, name, request);
        let guard = if self.is_manual {
            let guard = job.acquire_now().await?;
            lock(&connection.manual_runs.0).insert(name.into(), guard.owner().to_string());
            Some(guard)
        } else {
            connection.manual_runs.refuse_call(client, name).await?;
            job.acquire().await?
        };
        Ok(guard.map_or(Outcome::Declined("skipped"), |guard| {
            let (guards, job) = (guard.into(), Some(Box::new(job)));
            Outcome::Granted(Grant { guards, job })
        }))
    }

    /// Whether the call is past its deadline, and cannot be inside a `leasehold run`.
    fn is_idle(&self) -> bool {
        let Timing::Cron(cron) = &self.timing else {
            return false;
        };
        let now = UNIX_EPOCH + Duration::from_micros(Clock::system().wall_micros());
        let is_late = cron
            .occurrence_of_call(now)
            .is_ok_and(|it| it.deadline < now);
        is_late && !self.is_manual && env::var_os("LEASEHOLD_HELD").is_none()
    }

    fn job(&self, client: &Client, name: &str, request: &LockRequest) -> OncePer {
        let mut lock = client
            .lock(name)
            .with_renew(request.renew.unwrap_or_default());
        if let Some(ttl) = request.ttl {
            lock = lock.with_ttl(ttl);
        }
        if let Some(label) = &request.label {
            lock = lock.with_label(label);
        }
        let job = match &self.timing {
            &Timing::Period { period, unaligned } => lock.once_per(period).unaligned(unaligned),
            Timing::Cron(cron) => lock.cron(cron.clone()),
        };
        let job = job
            .with_retry_failed(self.retry_failed)
            .with_record(self.record);
        self.overdue_after
            .into_iter()
            .fold(job, OncePer::with_overdue_after)
    }
}

impl ManualRuns {
    /// A manual run whose work is the scheduled call would skip itself, and record a success.
    async fn refuse_call(&self, client: &Client, name: &str) -> Result<()> {
        let Some(owner) = lock(&self.0).get(name).cloned() else {
            return Ok(());
        };
        let holders = client.inspect(name).await?.holders;
        if holders
            .iter()
            .any(|it| it.kind == HolderKind::Held && it.value == owner)
        {
            let message = format!("lock {name:?}: this client is running the job by hand");
            let hint = "give a manual run the job's work, and not a function that calls the job";
            return Err(Failure::new("busy", message)
                .with("hint", hint)
                .with("lock", name));
        }
        lock(&self.0).retain(|_, it| *it != owner);
        Ok(())
    }
}

fn cron(expression: &str, options: &Options) -> Result<Cron> {
    let timezone = options.text("timezone")?.ok_or_else(|| {
        let message = "the option timezone is required, so that all hosts agree on the schedule";
        Failure::new(
            "type",
            format!("{message}: give one such as \"Europe/Berlin\" or \"UTC\""),
        )
    })?;
    let (cron, deadline) = (
        Cron::new(expression, &timezone)?,
        options.duration("deadline")?,
    );
    Ok(deadline.into_iter().try_fold(cron, Cron::with_deadline)?)
}

fn period(given: &Options) -> Result<Duration> {
    let period = given.required_duration("period").map_err(|failure| {
        failure.with(
            "hint",
            "for months or a calendar schedule, use cron() instead",
        )
    })?;
    OncePer::check_period(period)?;
    Ok(period)
}
