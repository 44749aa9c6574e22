//! Adapts the library to a garbage-collected host language.
//!
//! Every operation is a [`Call`]: a task on the library's background thread, which the host polls.
//! That thread never runs host code, so a blocked interpreter cannot delay a renewal. Options,
//! errors and reports cross the boundary as JSON, so all packages validate and report alike.

#![allow(clippy::missing_errors_doc)] // the packages document the errors

mod background;
mod call;
mod client;
mod environment;
mod events;
mod failure;
mod feed;
mod fence;
mod fork;
mod guard;
mod host;
mod jobs;
mod lease;
mod lock;
mod logs;
mod options;
mod password;
mod report;
mod schedule;

pub use call::{Call, Output};
pub use client::Client;
pub use failure::{Failure, Result};
pub use feed::Feed;
pub use fence::Steps;
pub use fork::{after_fork, before_fork};
pub use guard::{Ending, Guard};
pub use host::Host;
pub use leasehold::fence::REDIS_SCRIPT;
pub use lock::Lock;
pub use options::Language;
