//! What clients and stores tell each other, in a written form. Spans are milliseconds.

use std::time::Duration;

use leasehold::backend::{Attempt, Failure, Renewal, Renewed, Request};
use serde::{Deserialize, Serialize};

use super::Manner;

/// What a client asks of a store for one owner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(clippy::exhaustive_enums)] // the checker judges each
pub enum Message {
    /// To hold or to wait.
    Acquire {
        /// In this manner.
        manner: Manner,
        /// For so long.
        ttl: u64,
        /// What a waiter says of itself.
        wait: Option<Wait>,
    },
    /// To hold on.
    Renew {
        /// Under this fencing token.
        token: u64,
        /// For so long from now.
        ttl: u64,
    },
    /// To give up.
    #[default]
    Release,
}

/// What a waiter says of itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs)] // written by tests
pub struct Wait {
    /// The number of this attempt.
    pub seq: u32,
    /// The place it had before.
    pub ticket: Option<u64>,
    /// How long it counts as alive.
    pub patience: u64,
}

/// What a store answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(clippy::exhaustive_enums)] // the checker judges each
pub enum Answer {
    /// The lock.
    Granted {
        /// Its fencing token.
        token: u64,
        /// For so long with each renewal.
        ttl: u64,
        /// For so long without one.
        first: u64,
    },
    /// A place in the queue.
    Queued {
        /// Smaller is earlier.
        ticket: u64,
        /// How many are in front.
        place: u32,
        /// The caller is to ask again at once.
        at_once: bool,
    },
    /// Another has it.
    Busy,
    /// The owner is of no use any more.
    Spent,
    /// It is held in permits of another limit.
    Conflict {
        /// This one.
        limit: u32,
    },
    /// The lease goes on.
    Renewed {
        /// For so long.
        ttl: u64,
    },
    /// Another holds the lock.
    NotOurs,
    /// Nobody holds the lock.
    Missing,
    /// The acquire was not sent, because the store is in a grace period.
    Deferred,
    /// No answer that says anything of the lock.
    Failed {
        /// Another attempt may succeed.
        passing: bool,
    },
}

impl From<&Request> for Message {
    fn from(request: &Request) -> Self {
        Self::Acquire {
            manner: request.mode.into(),
            ttl: request.ttl.as_millis(),
            wait: request.wait.map(|wait| Wait {
                seq: wait.seq,
                ticket: wait.ticket,
                patience: millis(wait.patience),
            }),
        }
    }
}

impl From<&Renewal> for Message {
    fn from(renewal: &Renewal) -> Self {
        Self::Renew {
            token: renewal.token.get(),
            ttl: renewal.ttl.as_millis(),
        }
    }
}

impl From<&Result<Attempt, Failure>> for Answer {
    fn from(answer: &Result<Attempt, Failure>) -> Self {
        match answer {
            Ok(Attempt::Granted(grant)) => Self::Granted {
                token: grant.token.get(),
                ttl: grant.ttl.as_millis(),
                first: grant.first.as_millis(),
            },
            Ok(Attempt::Queued(queued)) => Self::Queued {
                ticket: queued.ticket,
                place: queued.place,
                at_once: queued.change_in.is_zero(),
            },
            Ok(Attempt::Busy(_)) => Self::Busy,
            Ok(Attempt::Conflict { limit }) => Self::Conflict { limit: *limit },
            Ok(Attempt::Ended | Attempt::Undecided(_)) => Self::Spent,
            Ok(Attempt::InGrace { .. }) => Self::Deferred,
            Err(failure) => failed(failure),
        }
    }
}

impl From<&Result<Renewed, Failure>> for Answer {
    fn from(answer: &Result<Renewed, Failure>) -> Self {
        match answer {
            Ok(Renewed::Renewed(ttl)) => Self::Renewed {
                ttl: ttl.as_millis(),
            },
            Ok(Renewed::NotOurs) => Self::NotOurs,
            Ok(Renewed::Missing) => Self::Missing,
            Err(failure) => failed(failure),
        }
    }
}

fn failed(failure: &Failure) -> Answer {
    Answer::Failed {
        passing: failure.is_transient(),
    }
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}
