//! Scheduled jobs. Every rule about them is here; the CLI and the packages only call it.
//!
//! | Question | Modules |
//! |---|---|
//! | When is a job due? | `cron` |
//! | Which call runs it? | `job`, and from there `occurrence`, `period` or `manual` |
//! | Has an occurrence started? | `markers` |
//! | How did its runs end? | `recorder` writes a `record`, and `query` reads it |
//! | How is that stored? | `wire` and `writer`, as read locks with minimum holds |

#[cfg(feature = "cron")]
pub use self::cron::{Cron, Occurrence};
pub use self::{
    job::OncePer,
    query::Overview,
    record::{JobOutcome, JobRecord, JobRun},
};
pub(crate) use self::{
    job::{Timing, longest_lifetime},
    recorder::Recording,
    wire::is_companion,
};

#[cfg(feature = "cron")]
mod cron;
mod job;
mod manual;
#[cfg(feature = "cron")]
mod markers;
#[cfg(feature = "cron")]
mod occurrence;
mod period;
mod query;
mod record;
mod recorder;
mod wire;
mod writer;
