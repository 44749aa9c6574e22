//! Scheduled jobs. Every rule about them is here; the CLI and the packages only call it.
//!
//! | Question | Modules |
//! |---|---|
//! | When is a job due? | `cron` |
//! | Which call runs it? | `job`, and from there `occurrence`, `period` or `manual` |
//! | What does a busy lock mean for an occurrence? | `attempt` polls it, and `verdict` decides |
//! | Has an occurrence started? | `markers` |
//! | May a crontab's runner still start it? | `late` |
//! | How did its runs end? | `recorder` writes a `record`, and `query` reads it |
//! | Was one missed, or does the name have two schedules? | `review` finds out, and adds `notes` |
//! | How is that stored? | `wire` and `writer`, as read locks with minimum holds |

#[cfg(feature = "cron")]
pub use self::cron::{Cron, Occurrence, StoreAccess};
pub use self::{
    job::OncePer,
    notes::JobMiss,
    query::Overview,
    record::{JobOutcome, JobRecord, JobRun},
};
pub(crate) use self::{
    job::{Timing, longest_lifetime},
    manual::ManualRuns,
    recorder::Recording,
    wire::is_companion,
};

#[cfg(feature = "cron")]
mod attempt;
#[cfg(feature = "cron")]
mod cron;
mod job;
#[cfg(feature = "cron")]
mod late;
mod manual;
#[cfg(feature = "cron")]
mod markers;
mod notes;
#[cfg(feature = "cron")]
mod occurrence;
mod period;
mod query;
mod record;
mod recorder;
#[cfg(feature = "cron")]
mod review;
mod run;
#[cfg(feature = "cron")]
mod verdict;
mod wire;
mod writer;
