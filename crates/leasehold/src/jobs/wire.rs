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

/// The companion name of a job's markers. It is as long as [`PREFIX`].
pub(super) const MARKER_PREFIX: &str = "leasehold-run.";

pub(super) const MARKER_VERSION: &str = "run1";

/// Keeps the notes of a frequent cron job through a long weekend.
pub(super) const MIN_CRON_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

/// Larger times are clamped, so that sums of them fit every platform's `SystemTime`.
pub(super) const MAX_MILLIS: u64 = 1 << 43;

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
    /// A fact about the job that is no run.
    Note(Note),
}

/// What a record says beside its runs. A call without the lock gives its note the token of the
/// latest run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Note {
    /// No run is on record for these occurrences. Its plan is that of the next call, but has no
    /// schedule, and a grace only if the job sets one.
    Missed(Gap),
    /// An operator has dealt with this. Its plan is due at the first occurrence that is still open.
    Acknowledged(Subject),
    /// A runner has loaded the schedule in this plan, which sets the due time until the next call.
    Rescheduled,
    /// An operator has deleted the record.
    Forgotten,
    /// A call with this plan found the job busy or paused, and was skipped on purpose.
    Skipped,
    /// An operator has paused the occurrences between these times since 1970. Its plan is due at the
    /// first occurrence after them.
    Paused { first: Duration, last: Duration },
    /// Another schedule has followed a call with this plan.
    Displaced,
    /// The same, and both schedules are in use.
    Conflict,
    /// Two commands, whose digests are in `pair`, have skipped each other at every occurrence since
    /// the call whose plan was due at `first`.
    Contested { pair: u32, first: Duration },
    /// The command has exited, and the run waits for its descendants.
    Exited,
    /// A run without the lock has failed, or was terminated if it has no status.
    Failed,
}

/// Occurrences without a run, whose times are since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Gap {
    pub(super) count: u32,
    pub(super) first: Duration,
    pub(super) last: Duration,
    /// The store may have lost their runs.
    pub(super) unconfirmed: bool,
}

/// What an acknowledgement covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    /// The run or the pause that has this start, and the note's token.
    Entry(Duration),
    /// The same for a run without a result, until it stores one.
    Crash(Duration),
    /// It is empty if the job was overdue without a miss, as a hung job or one with a period is.
    Gap(Gap),
}

/// A cron schedule in a label.
#[derive(Clone, Debug)]
pub(crate) struct ScheduleId {
    /// The expression and the zone; empty if the label had no room for them.
    pub(super) text: Arc<str>,
    /// Unknown if the stored label has neither the text nor an `id`.
    pub(super) digest: Option<u32>,
}

/// What all entries of a run have in common.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// Since 1970, by the clock of the run's host.
    pub(crate) start: Duration,
    /// For a cron job, the time from the start to the next occurrence.
    pub(crate) period: Duration,
    pub(crate) grace: Option<Duration>,
    pub(crate) cron: Option<ScheduleId>,
    /// A cron run's own, or the first that a pause skips, since 1970. Unknown if its label has no
    /// room for it.
    pub(crate) occurrence: Option<Duration>,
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
    /// It belongs to the heartbeat, the start or the result of a run without the lock.
    pub(super) overlaps: bool,
    /// The minimum hold in whole seconds, if it is not the plan's retention.
    pub(super) hold: Option<Duration>,
    /// What an [exited](Note::Exited) command has left running.
    pub(super) descendants: Option<String>,
    /// The start of the first call in an unbroken series of [conflicts](Note::Conflict).
    pub(super) since: Option<Duration>,
    /// Who has [paused](Note::Paused) or [acknowledged](Note::Acknowledged) the job.
    pub(super) user: Option<String>,
}

impl Kind {
    pub(super) const fn is_success(self) -> bool {
        matches!(self, Self::Ended(outcome) if outcome.is_success())
    }
}

impl ScheduleId {
    pub(super) fn new(text: &str) -> Self {
        Self {
            text: text.into(),
            digest: Some(digest(text)),
        }
    }

    /// Appends the schedule to a label, or its digest if there is no room.
    pub(super) fn write(&self, label: &mut String) {
        *label += ",cron=";
        if !self.text.is_empty() && label.len() + self.text.len() <= Label::MAX_BYTES {
            *label += &self.text.replace(',', ";");
        } else {
            label.extend(self.digest.map(|it| format!(",id={it:06x}")));
        }
    }

    pub(super) fn parse(fields: &[&str]) -> Option<Self> {
        Some(match field(fields, "cron=")? {
            "" => Self {
                text: "".into(),
                digest: field(fields, "id=").and_then(|it| u32::from_str_radix(it, 16).ok()),
            },
            text => Self::new(&text.replace(';', ",")),
        })
    }
}

/// One label may have had room for the text, and another not.
impl PartialEq for ScheduleId {
    fn eq(&self, other: &Self) -> bool {
        self.digest == other.digest
    }
}

impl Eq for ScheduleId {}

impl Plan {
    pub(crate) fn new(start: SystemTime, period: Duration) -> Self {
        let start = start.duration_since(UNIX_EPOCH).unwrap_or_default();
        Self {
            start: Duration::from_millis(millis(start)),
            period,
            grace: None,
            cron: None,
            occurrence: None,
            unaligned: false,
            manual: false,
        }
    }

    /// For a cron job, its next occurrence since 1970. No host's clock affects it.
    pub(super) fn due(&self) -> Duration {
        self.start + self.period
    }

    /// How long the store keeps an entry that has no `hold`.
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
            overlaps: false,
            hold: None,
            descendants: None,
            since: None,
            user: None,
        }
    }

    /// An entry of a run or a miss. It stays as long as possible, for the history, and so that a
    /// job that stops running stays overdue.
    pub(super) fn of_run(kind: Kind, token: FencingToken, plan: Plan) -> Self {
        Self {
            hold: Some(Ttl::MAX_HOLD),
            ..Self::new(kind, token, plan)
        }
    }

    /// A lasting note that is made `now`, and expects the next run at `due`, which may be earlier.
    #[cfg(feature = "cron")]
    pub(super) fn expecting(note: Note, token: FencingToken, now: Duration, due: Duration) -> Self {
        let mut plan = Plan::new(UNIX_EPOCH + now.min(due), Duration::ZERO);
        plan.period = due - plan.start;
        Self {
            elapsed: now - plan.start,
            ..Self::of_run(Kind::Note(note), token, plan)
        }
    }

    /// How long the store keeps it, at least.
    pub(super) fn retention(&self) -> Duration {
        self.hold.unwrap_or(self.plan.retention())
    }

    /// The label's word for the kind of entry.
    const fn word(&self) -> &'static str {
        match self.kind {
            Kind::Heartbeat if self.overlaps => "working",
            Kind::Started if self.overlaps => "overlapping",
            Kind::Ended(JobOutcome::Succeeded) if self.overlaps => "completed",
            Kind::Heartbeat => "alive",
            Kind::Started => "started",
            // The stored format has this as a success with the flag `detached`.
            Kind::Ended(JobOutcome::Started) => "succeeded",
            Kind::Ended(outcome) => outcome.as_str(),
            Kind::Unstarted => "unstarted",
            Kind::Note(Note::Missed(gap)) if gap.unconfirmed => "unconfirmed",
            Kind::Note(Note::Missed(_)) => "missed",
            Kind::Note(Note::Acknowledged(_)) => "acked",
            Kind::Note(Note::Rescheduled) => "rescheduled",
            Kind::Note(Note::Forgotten) => "forgotten",
            Kind::Note(Note::Skipped) => "skipped",
            Kind::Note(Note::Paused { .. }) => "paused",
            Kind::Note(Note::Displaced) => "displaced",
            Kind::Note(Note::Conflict) => "conflict",
            Kind::Note(Note::Contested { .. }) => "contested",
            Kind::Note(Note::Exited) => "exited",
            Kind::Note(Note::Failed) => "failure",
        }
    }

    pub(super) fn label(&self) -> Label {
        let kind = self.word();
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
        text.extend(self.hold.map(|hold| format!(",hold={}", hold.as_secs())));
        let range = |gap: Gap| {
            let [first, last] = [gap.first, gap.last].map(time);
            format!(",count={},first={first},last={last}", gap.count)
        };
        if let Kind::Note(note) = self.kind {
            text += &match note {
                Note::Missed(gap) => range(gap),
                Note::Acknowledged(Subject::Gap(gap)) => {
                    range(gap) + if gap.unconfirmed { ",unconfirmed" } else { "" }
                }
                Note::Acknowledged(Subject::Entry(start)) => format!(",of={}", time(start)),
                Note::Acknowledged(Subject::Crash(start)) => format!(",of={},open", time(start)),
                Note::Paused { first, last } => {
                    format!(",first={},last={}", time(first), time(last))
                }
                Note::Contested { pair, first } => {
                    format!(",commands={pair:08x},first={}", time(first))
                }
                _ => String::new(),
            };
        }
        text.extend(self.since.map(|since| format!(",since={}", time(since))));
        if let Some(user) = &self.user {
            let room = Label::MAX_BYTES.saturating_sub(text.len());
            text += head(&format!(",user={user}"), room);
        }
        text.extend(plan.unaligned.then_some(",unaligned"));
        // In the stored format, a cron job's manual run has the flag `now`.
        let manual = plan.cron.as_ref().map_or(",manual", |_| ",now");
        text.extend(plan.manual.then_some(manual));
        text.extend(self.revoked.then_some(",revoked"));
        text.extend((self.kind == Kind::Ended(JobOutcome::Started)).then_some(",detached"));
        if let Some(cron) = &plan.cron {
            cron.write(&mut text);
        }
        let occurrence = (plan.occurrence).map(|it| format!(",occurrence={}", time(it)));
        text.extend(occurrence.filter(|it| text.len() + it.len() <= Label::MAX_BYTES));
        if let Some(descendants) = &self.descendants {
            let room = Label::MAX_BYTES.saturating_sub(text.len());
            text += head(&format!(",for={}", descendants.replace(',', ";")), room);
        }
        Label::new(text).unwrap_or_default()
    }

    /// Ignores unknown fields.
    pub(super) fn parse(label: &str) -> Option<Self> {
        let fields: Vec<&str> = label.split(',').collect();
        let value = |key: &str| field(&fields, key);
        let number = |key: &str| value(key)?.parse::<u64>().ok();
        let time = |key: &str| Some(Duration::from_millis(number(key)?.min(MAX_MILLIS)));
        let has = |flag| fields.contains(&flag);
        let gap = || {
            Some(Gap {
                count: value("count=")?.parse().ok()?,
                first: time("first=")?,
                last: time("last=")?,
                unconfirmed: has("unconfirmed"),
            })
        };
        let kind = match fields[..] {
            [VERSION, "alive" | "working", ..] => Kind::Heartbeat,
            [VERSION, "started" | "overlapping", ..] => Kind::Started,
            [VERSION, "succeeded", ..] if has("detached") => Kind::Ended(JobOutcome::Started),
            [VERSION, "succeeded" | "completed", ..] => Kind::Ended(JobOutcome::Succeeded),
            [VERSION, "crashed", ..] => Kind::Ended(JobOutcome::Crashed),
            [VERSION, "failed", ..] => Kind::Ended(JobOutcome::Failed),
            [VERSION, "terminated", ..] => Kind::Ended(JobOutcome::Terminated),
            [VERSION, "unstarted", ..] => Kind::Unstarted,
            [VERSION, "missed" | "unconfirmed", ..] => Kind::Note(Note::Missed(gap()?)),
            [VERSION, "acked", ..] => Kind::Note(Note::Acknowledged(match time("of=") {
                Some(start) if has("open") => Subject::Crash(start),
                Some(start) => Subject::Entry(start),
                None => Subject::Gap(gap()?),
            })),
            [VERSION, "rescheduled", ..] => Kind::Note(Note::Rescheduled),
            [VERSION, "forgotten", ..] => Kind::Note(Note::Forgotten),
            [VERSION, "skipped", ..] => Kind::Note(Note::Skipped),
            [VERSION, "paused", ..] => Kind::Note(Note::Paused {
                first: time("first=")?,
                last: time("last=")?,
            }),
            [VERSION, "displaced", ..] => Kind::Note(Note::Displaced),
            [VERSION, "conflict", ..] => Kind::Note(Note::Conflict),
            [VERSION, "contested", ..] => Kind::Note(Note::Contested {
                pair: u32::from_str_radix(value("commands=")?, 16).ok()?,
                first: time("first=")?,
            }),
            [VERSION, "exited", ..] => Kind::Note(Note::Exited),
            [VERSION, "failure", ..] => Kind::Note(Note::Failed),
            _ => return None,
        };
        Some(Self {
            kind,
            token: FencingToken::new(number("token=")?).ok()?,
            plan: Plan {
                start: time("start=")?,
                period: time("period=")?,
                grace: time("grace="),
                cron: ScheduleId::parse(&fields),
                occurrence: time("occurrence="),
                unaligned: has("unaligned"),
                manual: has("manual") || has("now"),
            },
            elapsed: time("elapsed=")?,
            lag: time("lag=").unwrap_or_default(),
            status: value("status=").and_then(|it| it.parse().ok()),
            revoked: has("revoked"),
            overlaps: matches!(
                fields[1],
                "working" | "overlapping" | "completed" | "crashed"
            ),
            hold: number("hold=").map(|it| Duration::from_secs(it).min(Ttl::MAX_HOLD)),
            since: time("since="),
            user: value("user=").map(String::from),
            descendants: value("for=").map(|it| it.replace(';', ",")),
        })
    }
}

/// The name under which the record or the markers of `job` are stored.
pub(super) fn companion(prefix: &str, job: &Name) -> Result<Name> {
    Ok(Name::new(format!("{prefix}{}", abbreviate(job.as_str())))?)
}

/// Replaces the end of a name that leaves no room for the prefix with its 128-bit FNV-1a hash.
pub(super) fn abbreviate(job: &str) -> Cow<'_, str> {
    if PREFIX.len() + job.len() <= Name::MAX_BYTES {
        return job.into();
    }
    format!("{}...{:032x}", head(job, 460), fnv(job)).into()
}

/// 24 bits that stand for a schedule in a label without room for it.
pub(super) fn digest(schedule: &str) -> u32 {
    let [.., a, b, c] = fnv(schedule).to_be_bytes();
    u32::from_be_bytes([0, a, b, c])
}

/// The value that follows `key` in a label.
pub(super) fn field<'a>(fields: &[&'a str], key: &str) -> Option<&'a str> {
    fields.iter().find_map(|it| it.strip_prefix(key))
}

/// The 128-bit FNV-1a hash of `text`.
pub(crate) fn fnv(text: &str) -> u128 {
    const BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    const PRIME: u128 = (1 << 88) + 0x13b;
    let mix = |hash: u128, byte: u8| (hash ^ u128::from(byte)).wrapping_mul(PRIME);
    text.bytes().fold(BASIS, mix)
}

/// The whole characters in the first `bytes` of `text`.
fn head(text: &str, bytes: usize) -> &str {
    (0..=bytes)
        .rev()
        .find_map(|end| text.get(..end))
        .unwrap_or_default()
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
mod tests;
