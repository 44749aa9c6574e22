//! Why a scheduled call does not run its job.

use std::fmt;

use leasehold_core::Holder;

/// Why a scheduled call was skipped. It displays as a sentence for a log.
#[derive(Clone, Debug)]
pub struct JobSkip {
    reason: SkipReason,
    holder: Option<Box<Holder>>,
    message: String,
}

/// The kind of a [`JobSkip`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum SkipReason {
    /// The latest occurrence is past its deadline. It may or may not have run.
    PastDeadline,
    /// A run marker, or the minimum hold of a period, shows that the job has started.
    AlreadyStarted,
    /// The holder of the job's lock counts as the run, although no marker proves it. That is how a
    /// run of another schedule looks, but also an operator's lease or another lock library.
    Taken,
    /// An earlier run or another holder is in the way, and the job
    /// [skips a busy lock](crate::OncePer::with_skip_if_busy). Nobody has run the occurrence.
    Busy,
    /// An operator has [paused](crate::JobPause) the job. The occurrence is not made up for.
    Paused,
}

impl JobSkip {
    /// `when` names the occurrence or period, as in "in this period".
    pub(super) fn already_started(when: &str) -> Self {
        let message = format!("the job already started {when}");
        Self::new(SkipReason::AlreadyStarted, None, message)
    }

    pub(super) fn taken(when: &str, holder: Holder) -> Self {
        let message = format!("{holder} took the job's lock, which counts as its run {when}");
        Self::new(SkipReason::Taken, Some(holder), message)
    }

    #[cfg(feature = "cron")]
    pub(super) fn busy(when: &str, lock: &str, holder: Holder) -> Self {
        let message =
            format!("the run {when} is skipped, because {holder} holds the lock {lock:?}");
        Self::new(SkipReason::Busy, Some(holder), message)
    }

    #[cfg(feature = "cron")]
    pub(super) fn paused(when: &str, by: &str, until: &str) -> Self {
        let by = by.escape_debug();
        let message =
            format!("the run {when} is skipped, because {by} paused the job until {until}");
        Self::new(SkipReason::Paused, None, message)
    }

    #[cfg(feature = "cron")]
    pub(super) fn past_deadline(at: &str, deadline: std::time::Duration, next: &str) -> Self {
        let deadline = match deadline.as_secs() {
            seconds @ 1.. if seconds % 3600 == 0 => format!("{} h", seconds / 3600),
            seconds @ 1.. if seconds % 60 == 0 => format!("{} m", seconds / 60),
            _ => format!("{} s", deadline.as_secs_f64()),
        };
        let message = format!(
            "the job is not due: its occurrence of {at} is past the deadline of {deadline}, and the \
             next is on {next}"
        );
        Self::new(SkipReason::PastDeadline, None, message)
    }

    fn new(reason: SkipReason, holder: Option<Holder>, message: String) -> Self {
        Self {
            reason,
            holder: holder.map(Box::new),
            message,
        }
    }

    /// The kind of reason.
    #[must_use]
    pub const fn reason(&self) -> SkipReason {
        self.reason
    }

    /// Who had the lock, if the reason is `Taken` or `Busy`.
    #[must_use]
    pub fn holder(&self) -> Option<&Holder> {
        self.holder.as_deref()
    }

    /// Logs it under the target `leasehold::skip`, as [a call](crate::OncePer::call) does: at the
    /// level INFO if the reason is `Busy` or `Paused`, and otherwise at DEBUG, because most calls
    /// are skipped.
    pub fn log(&self, job: &str) {
        match self.reason {
            SkipReason::Busy | SkipReason::Paused => {
                tracing::info!(target: "leasehold::skip", name = %job, "{self}")
            }
            _ => tracing::debug!(target: "leasehold::skip", name = %job, "{self}"),
        }
    }
}

impl fmt::Display for JobSkip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}
