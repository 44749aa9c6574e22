//! Scheduled jobs, for the library, the CLI and the packages.
//!
//! | Question | Modules |
//! |---|---|
//! | When is a job due? | `cron` |
//! | Which call runs it? | `job`, and from there `occurrence`, `period` or `manual` |
//! | Who has its lock? | `holder` |
//! | What does a busy lock mean for an occurrence? | `attempt` polls it, and `verdict` decides |
//! | Has an occurrence or a period started? | `markers`; `cadence` works out when a period is due |
//! | Is a call skipped by mistake? | `mistakes` |
//! | Has an operator paused it? | `pausing` stores a `pause`, and `retention` keeps the record through it |
//! | May a crontab's runner still start it? | `late` |
//! | Is a crontab's line too new to have run? | `age` |
//! | What does the caller get? | a `guard`, or the reason for a `skip` |
//! | What does a run's ending mean? | the core's `run` decides; `state` and `channel` pass that on |
//! | How did its runs end? | `recorder` writes each `outcome` to a `record`, and `query` reads it |
//! | And those that run without the lock? | `overlap` |
//! | Do hung runs or skips keep it from its work? | `stall` |
//! | What may a crash of the store have removed from a record? | `loss` |
//! | What does a crontab's runner tell monitors? | `runner` |
//! | Has an operator dealt with an alert? | `acknowledging` stores an `ack` |
//! | Which entries does a record keep? | `pruning` |
//! | What were its last runs? | `history` |
//! | Was one missed, or does the name have two schedules or commands? | `review` finds out, and adds `notes` |
//! | How is that stored? | `wire` and `writer`, as read locks with minimum holds |

use std::time::{Duration, SystemTime};

pub use self::{
    ack::{JobAbsence, JobAck},
    guard::{JobCall, JobGuard},
    history::JobHistoryEntry,
    job::OncePer,
    notes::JobMiss,
    outcome::{JobOutcome, JobRun},
    pause::JobPause,
    query::{JobListing, Overview},
    record::JobRecord,
    skip::{JobSkip, SkipReason},
};
#[cfg(feature = "cron")]
pub use self::{
    acknowledging::{Acknowledged, JobExpectation},
    cron::{Cron, Occurrence, StoreAccess},
    pausing::PauseChange,
    runner::Witnesses,
};
pub(crate) use self::{
    holder::longest_lifetime,
    job::Timing,
    manual::ManualRuns,
    state::RunState,
    wire::{fnv, is_companion},
};

mod ack;
#[cfg(feature = "cron")]
mod acknowledging;
mod age;
#[cfg(feature = "cron")]
mod attempt;
mod cadence;
mod channel;
#[cfg(feature = "cron")]
mod claim;
#[cfg(feature = "cron")]
mod cron;
mod guard;
mod history;
mod holder;
mod job;
#[cfg(feature = "cron")]
mod late;
mod loss;
mod manual;
mod markers;
#[cfg(feature = "cron")]
mod mistakes;
mod notes;
#[cfg(feature = "cron")]
mod occurrence;
mod outcome;
mod overlap;
mod pause;
#[cfg(feature = "cron")]
mod pausing;
mod period;
mod pruning;
mod query;
mod record;
mod recorder;
#[cfg(feature = "cron")]
mod retention;
#[cfg(feature = "cron")]
mod review;
mod run;
#[cfg(feature = "cron")]
mod runner;
mod skip;
mod stall;
mod state;
#[cfg(feature = "cron")]
mod verdict;
mod wire;
mod writer;

/// The time from `start` to `end`; zero if `end` is earlier.
pub(super) fn span(start: SystemTime, end: SystemTime) -> Duration {
    end.duration_since(start).unwrap_or_default()
}
