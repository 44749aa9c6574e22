//! Keeps locks and jobs safe when a server restarts or fails over.
//!
//! | Question | File |
//! |---|---|
//! | Is the server's process new? | `cache.rs` |
//! | What does the epoch key say? | `epoch.rs` |
//! | When is that key read or written? | `discovery.rs` |
//! | Is this connection in a grace period? | `grace.rs` |
//! | What becomes of a request in one? | `requests.rs` |
//! | Which releases may the server have forgotten? | `releases.rs` |
//!
//! This file has what a client remembers across its connections, because a cluster's promoted primary
//! gets a new one.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use leasehold_core::Instant;

pub(super) use self::{
    discovery::{Protection, Sighting},
    grace::Grace,
};
use crate::{backend::common::clients::releases::Releases, clock::Clock, sync::Mutex};

mod cache;
mod discovery;
mod epoch;
mod grace;
mod releases;
mod requests;

#[derive(Debug)]
pub(super) struct Recovery {
    clock: Clock,
    /// Until when a server may be in its grace period, in nanoseconds; 0 if none has been.
    grace_end: AtomicU64,
    /// The latest time before which a server may have lost writes, in microseconds since 1970; 0 if none.
    lost_before: AtomicU64,
    /// For the slot of each epoch key, the process that had it last. A successor replaces that entry
    /// only once `epoch.lua` has told it of its predecessor.
    processes: Mutex<BTreeMap<u16, Process>>,
    pub(super) releases: Releases,
    /// The slots of the epoch keys whose connection has ended while it repeated the releases.
    unfinished: Mutex<BTreeSet<u16>>,
}

/// A process of a server that this client has known.
#[derive(Clone, Debug)]
struct Process {
    run: String,
    /// When the client sent the last request that it has answered, in nanoseconds.
    heard: Arc<AtomicU64>,
}

impl Recovery {
    pub(super) fn new(clock: Clock) -> Self {
        Self {
            clock,
            grace_end: AtomicU64::new(0),
            lost_before: AtomicU64::new(0),
            processes: Mutex::default(),
            releases: Releases::default(),
            unfinished: Mutex::default(),
        }
    }

    fn note_loss(&self, before: Option<Duration>) {
        let micros = before.and_then(|it| it.as_micros().try_into().ok());
        self.lost_before.fetch_max(micros.unwrap_or(0), SeqCst);
    }

    pub(super) fn lost_before(&self) -> Option<Duration> {
        let micros = self.lost_before.load(SeqCst);
        (micros != 0).then(|| Duration::from_micros(micros))
    }

    fn expect_grace(&self, end: Instant) {
        self.grace_end.fetch_max(end.as_nanos(), SeqCst);
    }

    /// Whether a pushed grant may come from a server that lacks the rightful holder.
    pub(super) fn may_be_in_grace(&self) -> bool {
        let end = self.grace_end.load(SeqCst);
        end != 0 && self.clock.now().as_nanos() < end
    }
}
