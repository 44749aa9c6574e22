//! The TTL of a line. A long one survives a failover of the store, but after a crash it blocks the
//! next occurrence and the lines that share a lock, so their schedules limit it.

use std::time::{Duration, SystemTime};

use super::file::{Crontab, Finding, Job};
use crate::child::{OnLost, plan};

/// A holder reconnects within this time after an outage.
const RECONNECT: Duration = Duration::from_secs(2);

/// The TTL of `job` at `now`, in a store that gives a job at least `least`.
pub(super) fn of(job: &Job, crontab: &Crontab, least: Duration, now: SystemTime) -> Duration {
    if let Some(ttl) = job.run.holding.ttl {
        return ttl;
    }
    if job.run.schedule.allow_overlap {
        return least;
    }
    let shares_lock = |other: &&Job| other.run.also.iter().any(|it| job.run.also.contains(it));
    let partners = crontab.jobs.iter().filter(shares_lock);
    let limits = partners.chain([job]).flat_map(|it| {
        let tolerated = it.tolerated_ttl.get_or_init(|| it.cron.tolerated_ttl(now));
        [it.run.holding.ttl, Some(*tolerated)]
    });
    limits.flatten().min().unwrap_or(least).max(least)
}

/// The lines whose `--grace` does not fit their TTL, so that every call refuses them.
pub(super) fn grace_errors(crontab: &Crontab, least: Duration, now: SystemTime) -> Vec<Finding> {
    const HINT: &str = "change --grace, or set a --ttl of at least three times the grace; the default \
                        TTL follows the schedules of this line and of those that share its --also";
    let error = |job: &Job| {
        let grace = job.run.holding.grace?;
        let message = plan::grace(Some(grace), of(job, crontab, least, now)).err()?;
        Some(Finding::new(job.line, message, HINT))
    };
    crontab.jobs.iter().filter_map(error).collect()
}

/// The longest outage that cannot terminate a run of `job`; `None` if none can.
pub(super) fn survived_outage(job: &Job, ttl: Duration) -> Option<Duration> {
    if job.run.schedule.allow_overlap || job.run.holding.on_lost == OnLost::Warn {
        return None;
    }
    // It can begin just before a renewal, which comes after a third of the TTL, with jitter.
    let left = ttl * 58 / 100;
    let grace = plan::grace(job.run.holding.grace, ttl).unwrap_or(ttl);
    let outage = left.saturating_sub(grace + RECONNECT);
    Some(Duration::from_secs(outage.as_secs()))
}
