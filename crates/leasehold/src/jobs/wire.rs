//! The stored form of a job record: readers of a companion name, with the data in their labels.

use std::{borrow::Cow, time::Duration};

use leasehold_core::{FencingToken, Label, Name, Status, Ttl};

use super::JobOutcome;
use crate::{driver::millis, error::Result};

/// A prefix, so that records can be listed alone. It keeps a DNS name valid for Kubernetes.
pub(super) const PREFIX: &str = "leasehold-job.";

const VERSION: &str = "job1";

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
}

/// The content of one label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) kind: Kind,
    /// Identifies and orders runs.
    pub(super) token: FencingToken,
    /// Since 1970, by the clock of the run's host.
    pub(super) start: Duration,
    /// From the start until this entry was made.
    pub(super) elapsed: Duration,
    pub(super) period: Duration,
    pub(super) status: Option<i32>,
    pub(super) unaligned: bool,
    pub(super) manual: bool,
    pub(super) revoked: bool,
}

impl Entry {
    pub(super) const fn new(token: FencingToken, start: Duration, period: Duration) -> Self {
        Self {
            kind: Kind::Started,
            token,
            start,
            elapsed: Duration::ZERO,
            period,
            status: None,
            unaligned: false,
            manual: false,
            revoked: false,
        }
    }

    /// How long the store keeps the entry.
    pub(super) fn retention(&self) -> Duration {
        let retention = self.period.saturating_mul(10);
        retention.clamp(Duration::from_secs(10), Ttl::MAX_HOLD)
    }

    pub(super) fn label(&self) -> Label {
        let kind = match self.kind {
            Kind::Heartbeat => "alive",
            Kind::Started => "started",
            Kind::Ended(outcome) => outcome.as_str(),
        };
        let [start, elapsed, period] = [self.start, self.elapsed, self.period].map(millis);
        let token = self.token.get();
        let mut text = format!(
            "{VERSION},{kind},token={token},start={start},elapsed={elapsed},period={period}"
        );
        text.extend(self.status.map(|status| format!(",status={status}")));
        text.extend(self.unaligned.then_some(",unaligned"));
        text.extend(self.manual.then_some(",manual"));
        text.extend(self.revoked.then_some(",revoked"));
        // It has at most 166 bytes.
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
            _ => return None,
        };
        let value = |key: &str| fields.iter().find_map(|it| it.strip_prefix(key));
        let number = |key: &str| value(key)?.parse::<u64>().ok();
        let time = |key: &str| Some(Duration::from_millis(number(key)?.min(MAX_MILLIS)));
        Some(Self {
            kind,
            token: FencingToken::new(number("token=")?).ok()?,
            start: time("start=")?,
            elapsed: time("elapsed=")?,
            period: time("period=")?,
            status: value("status=").and_then(|it| it.parse().ok()),
            unaligned: fields.contains(&"unaligned"),
            manual: fields.contains(&"manual"),
            revoked: fields.contains(&"revoked"),
        })
    }
}

/// The name under which the record of `job` is stored.
pub(super) fn companion(job: &Name) -> Result<Name> {
    Ok(Name::new(format!("{PREFIX}{}", abbreviate(job.as_str())))?)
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

/// Whether `status` is a record, also one under a longer client prefix. A lock that only has such
/// a name is none.
pub(crate) fn is_record(status: &Status) -> bool {
    let mut owners = status.holders.iter().filter_map(|it| it.owner());
    status.name.contains(PREFIX) && owners.any(|it| Entry::parse(&it.label()).is_some())
}
