//! One run in a job's record, and how it has ended.

use std::{
    fmt,
    time::{Duration, SystemTime},
};

use leasehold_core::FencingToken;

/// One run of a periodic job.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobRun {
    /// How it ended, if it has.
    pub outcome: JobOutcome,
    /// The exit status of a failed command. A run that is running or terminated has one if its
    /// command has exited, and only descendants were left.
    pub status: Option<i32>,
    /// Where it ran: untrusted text.
    pub host: String,
    /// The process that held the lock.
    pub pid: u32,
    /// When it started. If its host's clock was wrong, the age of its entry in the store corrects that.
    pub started_at: SystemTime,
    /// How long it ran, or has been running. It is unknown after a crash, and for a
    /// [started](JobOutcome::Started) run.
    pub duration: Option<Duration>,
    /// The fencing token of its lock.
    pub fencing_token: FencingToken,
    /// Whether [`OncePer::call_now`](crate::OncePer::call_now) started it.
    pub manual: bool,
    /// Whether it was [detached](crate::JobGuard::detach) from its lock, and has reported no failure.
    pub overlaps: bool,
    /// Whether it was terminated by a force-release.
    pub force_released: bool,
    /// Whether the call failed before it got the lock, as for a missing command. The fencing token
    /// is then that of the run before it, or 1.
    pub unstarted: bool,
    /// Whether it seems to have [crashed](JobOutcome::Crashed), but the store may have lost its
    /// result in a crash or a failover.
    pub unconfirmed: bool,
    /// The processes that keep it running after its command has exited: untrusted text.
    pub waiting_for: Option<String>,
}

/// The state of a [`JobRun`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum JobOutcome {
    /// Its process sends heartbeats.
    Running,
    /// The work was completed.
    Succeeded,
    /// The work returned an error or was cancelled.
    Failed,
    /// It lost its lock, ran out of time or was told to stop.
    Terminated,
    /// Its heartbeats stopped without a result. The process may only be paused or partitioned.
    Crashed,
    /// It ran without the lock, and the record has only its start. It has reported no failure, so it
    /// counts as a success.
    Started,
}

impl JobRun {
    /// The [`status`](Self::status) of a call that has failed for its configuration. The CLI exits
    /// with it.
    #[doc(hidden)]
    pub const INVALID_STATUS: u8 = 125;
}

impl JobOutcome {
    /// Whether the run has succeeded, or is [started](Self::Started) and so counts as a success.
    #[must_use]
    pub const fn is_success(self) -> bool {
        matches!(self, Self::Succeeded | Self::Started)
    }

    /// The variant's name in lower case.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Terminated => "terminated",
            Self::Crashed => "crashed",
            Self::Started => "started",
        }
    }
}

impl fmt::Display for JobOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}
