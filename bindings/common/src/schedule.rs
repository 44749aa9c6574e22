//! Turns a user's options into a scheduled job, and acquires it.

use std::time::{Duration, UNIX_EPOCH};

use leasehold::{Client, Cron, LockRequest, OncePer, StoreAccess, clock::Clock};

use crate::{
    client::Connection,
    failure::{Failure, Result},
    guard::Grant,
    lock::Outcome,
    logs,
    options::{Language, Options},
};

const CLOCK: Clock = Clock::system();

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
    wait: Duration,
    skip_if_busy: bool,
}

#[derive(Debug)]
enum Timing {
    Period { period: Duration, unaligned: bool },
    Cron(Cron),
}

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
            Some(_) => &["timezone", "deadline", "wait", "skip_if_busy"],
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
            wait: options.wait()?.unwrap_or_default(),
            skip_if_busy: options.flag("skip_if_busy")?.unwrap_or(false),
        };
        Ok((schedule, options))
    }

    pub(crate) async fn acquire(
        &self,
        connection: &Connection,
        request: &LockRequest,
    ) -> Result<Outcome> {
        let (began, wait) = (CLOCK.now(), self.wait);
        let now = UNIX_EPOCH + Duration::from_micros(CLOCK.wall_micros());
        let access = match &self.timing {
            Timing::Cron(cron) if !self.is_manual && !connection.closed.is_cancelled() => {
                cron.store_access(now, wait)
            }
            _ => StoreAccess::Required(Duration::ZERO),
        };
        let client = match access {
            StoreAccess::Required(limit) => Some(connection.lazy.get_within(limit).await?),
            StoreAccess::Optional => connection.lazy.get().await.ok(),
            // Most calls of a job that is called every minute end here.
            StoreAccess::Unneeded => connection.lazy.connected(),
        };
        let name = request.names().next().unwrap_or_default();
        let Some(client) = client else {
            if let Timing::Cron(cron) = &self.timing
                && let Some(skip) = cron.skip_at(now)
            {
                skip.log(name);
            }
            return Ok(skipped().await);
        };
        let job = self
            .job(client, name, request)
            .with_wait(wait.saturating_sub(CLOCK.now() - began));
        let run = if self.is_manual {
            Some(job.call_now().await?)
        } else {
            job.call().await?.into_run()
        };
        Ok(match run {
            Some(run) => Outcome::Granted(Grant::Job(Box::new(run))),
            None => skipped().await,
        })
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
            .with_skip_if_busy(self.skip_if_busy)
            .with_record(self.record);
        self.overdue_after
            .into_iter()
            .fold(job, OncePer::with_overdue_after)
    }
}

/// Waits briefly until the reason is logged, because a script may exit right after its call.
async fn skipped() -> Outcome {
    const LOG_TIMEOUT: Duration = Duration::from_millis(500);
    let clock = CLOCK;
    let timeout = clock.now().after(LOG_TIMEOUT);
    tokio::select! { biased; () = logs::flush() => {} () = clock.sleep_until(timeout) => {} }
    Outcome::Declined("skipped")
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
