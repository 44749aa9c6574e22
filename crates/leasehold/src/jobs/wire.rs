//! The stored form of a job record: readers of a companion name, with the data in their labels.

use std::{
    borrow::Cow,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use leasehold_core::{FencingToken, Label, Name, Status, Ttl};

use super::JobOutcome;
use crate::{driver::millis, error::Result};

/// A prefix, so that records can be listed alone. It keeps a DNS name valid for Kubernetes.
pub(super) const PREFIX: &str = "leasehold-job.";

const VERSION: &str = "job1";

/// The companion name of a cron job's markers. It is as long as [`PREFIX`].
pub(super) const MARKER_PREFIX: &str = "leasehold-run.";

pub(super) const MARKER_VERSION: &str = "run1";

/// Keeps the alert of a frequent cron job through a long weekend.
const MIN_CRON_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

/// Larger times are clamped, so that sums of them fit every platform's `SystemTime`.
const MAX_MILLIS: u64 = 1 << 43;

/// What an entry says about its run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A renewed lease: the process is alive.
    Heartbeat,
    /// Outlives the process, so that a crash leaves a trace.
    Started,
    Ended(JobOutcome),
    /// A call that failed without getting the lock. It has the token of the run before it.
    Unstarted,
}

/// What all entries of a run have in common.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// Since 1970, by the clock of the run's host.
    pub(crate) start: Duration,
    /// For a cron job, the time from the start to the next occurrence.
    pub(crate) period: Duration,
    pub(crate) grace: Option<Duration>,
    /// A cron job's schedule, for people; empty if the label had no room for it.
    pub(crate) cron: Option<Arc<str>>,
    pub(crate) unaligned: bool,
    pub(crate) manual: bool,
}

/// The content of one label.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) kind: Kind,
    /// Identifies and orders runs.
    pub(super) token: FencingToken,
    pub(super) plan: Plan,
    /// From the start until this entry was made.
    pub(super) elapsed: Duration,
    /// From then until this copy of it was sent.
    pub(super) lag: Duration,
    pub(super) status: Option<i32>,
    pub(super) revoked: bool,
}

impl Plan {
    pub(crate) fn new(start: SystemTime, period: Duration) -> Self {
        let start = start.duration_since(UNIX_EPOCH).unwrap_or_default();
        Self {
            start: Duration::from_millis(millis(start)),
            period,
            grace: None,
            cron: None,
            unaligned: false,
            manual: false,
        }
    }

    /// How long the store keeps an entry, at least.
    pub(super) fn retention(&self) -> Duration {
        let least = self
            .cron
            .as_ref()
            .map_or(Duration::from_secs(10), |_| MIN_CRON_RETENTION);
        let overdue = self.period.saturating_add(self.grace.unwrap_or_default());
        let retention = self
            .period
            .saturating_mul(10)
            .max(overdue.saturating_mul(2));
        retention.clamp(least, Ttl::MAX_HOLD)
    }
}

impl Entry {
    pub(super) const fn new(kind: Kind, token: FencingToken, plan: Plan) -> Self {
        Self {
            kind,
            token,
            plan,
            elapsed: Duration::ZERO,
            lag: Duration::ZERO,
            status: None,
            revoked: false,
        }
    }

    pub(super) fn label(&self) -> Label {
        let kind = match self.kind {
            Kind::Heartbeat => "alive",
            Kind::Started => "started",
            Kind::Ended(outcome) => outcome.as_str(),
            Kind::Unstarted => "unstarted",
        };
        let (plan, token) = (&self.plan, self.token.get());
        let time = |span| millis(span).min(MAX_MILLIS);
        let [start, elapsed, period, lag] =
            [plan.start, self.elapsed, plan.period, self.lag].map(time);
        let mut text = format!(
            "{VERSION},{kind},token={token},start={start},elapsed={elapsed},period={period}"
        );
        text.extend(self.status.map(|status| format!(",status={status}")));
        text.extend(plan.grace.map(|grace| format!(",grace={}", time(grace))));
        text.extend((lag > 0).then(|| format!(",lag={lag}")));
        text.extend(plan.unaligned.then_some(",unaligned"));
        // Version 0.1.2 would ignore the period of a `manual` run, and repeat that of the last one.
        let manual = plan.cron.as_ref().map_or(",manual", |_| ",now");
        text.extend(plan.manual.then_some(manual));
        text.extend(self.revoked.then_some(",revoked"));
        if let Some(cron) = &plan.cron {
            text += ",cron=";
            if text.len() + cron.len() <= Label::MAX_BYTES {
                text += &cron.replace(',', ";");
            }
        }
        Label::new(text).unwrap_or_default()
    }

    /// Ignores unknown fields.
    pub(super) fn parse(label: &str) -> Option<Self> {
        let fields: Vec<&str> = label.split(',').collect();
        let kind = match fields[..] {
            [VERSION, "alive", ..] => Kind::Heartbeat,
            [VERSION, "started", ..] => Kind::Started,
            [VERSION, "succeeded", ..] => Kind::Ended(JobOutcome::Succeeded),
            [VERSION, "failed", ..] => Kind::Ended(JobOutcome::Failed),
            [VERSION, "terminated", ..] => Kind::Ended(JobOutcome::Terminated),
            [VERSION, "unstarted", ..] => Kind::Unstarted,
            _ => return None,
        };
        let value = |key: &str| fields.iter().find_map(|it| it.strip_prefix(key));
        let number = |key: &str| value(key)?.parse::<u64>().ok();
        let time = |key: &str| Some(Duration::from_millis(number(key)?.min(MAX_MILLIS)));
        Some(Self {
            kind,
            token: FencingToken::new(number("token=")?).ok()?,
            plan: Plan {
                start: time("start=")?,
                period: time("period=")?,
                grace: time("grace="),
                cron: value("cron=").map(|it| it.replace(';', ",").into()),
                unaligned: fields.contains(&"unaligned"),
                manual: fields.contains(&"manual") || fields.contains(&"now"),
            },
            elapsed: time("elapsed=")?,
            lag: time("lag=").unwrap_or_default(),
            status: value("status=").and_then(|it| it.parse().ok()),
            revoked: fields.contains(&"revoked"),
        })
    }
}

/// The name under which the record or the markers of `job` are stored.
pub(super) fn companion(prefix: &str, job: &Name) -> Result<Name> {
    Ok(Name::new(format!("{prefix}{}", abbreviate(job.as_str())))?)
}

/// Replaces the end of a name that leaves no room for the prefix with its 128-bit FNV-1a hash.
pub(super) fn abbreviate(job: &str) -> Cow<'_, str> {
    const BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    const PRIME: u128 = (1 << 88) + 0x13b;
    if PREFIX.len() + job.len() <= Name::MAX_BYTES {
        return job.into();
    }
    let mix = |hash: u128, byte: u8| (hash ^ u128::from(byte)).wrapping_mul(PRIME);
    let head = (0..=460).rev().find_map(|end| job.get(..end));
    let hash = job.bytes().fold(BASIS, mix);
    format!("{}...{hash:032x}", head.unwrap_or_default()).into()
}

/// Whether `status` is a record or a set of markers, also under a longer client prefix. A lock that
/// only has such a name is neither.
pub(crate) fn is_companion(status: &Status) -> bool {
    let labels = || {
        status
            .holders
            .iter()
            .filter_map(|it| Some(it.owner()?.label()))
    };
    status.name.contains(PREFIX) && labels().any(|it| Entry::parse(&it).is_some())
        || status.name.contains(MARKER_PREFIX) && labels().any(|it| it.starts_with(MARKER_VERSION))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_entry_fits_into_a_label_with_a_schedule_of_any_length() {
        let longest = Duration::from_millis(MAX_MILLIS);
        for length in 0..300 {
            let schedule = "1,".repeat(150)[..length].to_owned();
            let entry = |time, cron: &str| Entry {
                kind: Kind::Ended(JobOutcome::Terminated),
                token: FencingToken::MAX,
                plan: Plan {
                    start: time,
                    period: time,
                    grace: Some(time),
                    cron: Some(cron.into()),
                    unaligned: true,
                    manual: true,
                },
                elapsed: time,
                lag: time,
                status: Some(i32::MIN),
                revoked: true,
            };
            let read = Entry::parse(entry(Duration::MAX, &schedule).label().as_str());
            let kept = if length <= 14 { &schedule } else { "" };
            assert_eq!(read, Some(entry(longest, kept)), "{length}");
        }
    }
}
