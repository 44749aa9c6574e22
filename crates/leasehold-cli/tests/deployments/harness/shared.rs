//! The state that the workers of one row share.

use std::{
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use super::history::{History, Incident, now};

/// How long to wait for anything before a row fails.
pub(super) const LIMIT: Duration = Duration::from_secs(90);
/// The polling interval of the harness.
pub(super) const TICK: Duration = Duration::from_millis(20);

/// How a worker uses its lock.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// Holds it until the row ends, and acquires it again after a loss.
    Holder,
    /// Waits for it and holds it briefly.
    Waiter,
    /// Makes non-blocking attempts, and holds it briefly if one succeeds.
    Prober,
}

/// A client that acquires one lock in a loop.
#[derive(Clone, Copy)]
pub(super) struct Worker {
    pub(super) name: &'static str,
    pub(super) lock: &'static str,
    pub(super) role: Role,
}

#[derive(Default)]
pub(super) struct Shared {
    pub(super) ttl: Duration,
    pub(super) pause: Duration,
    pub(super) history: Mutex<History>,
    /// Only holders send requests.
    pub(super) idle: AtomicBool,
    /// Workers release their locks and end.
    pub(super) stopping: AtomicBool,
    /// Workers kill their processes.
    pub(super) aborted: AtomicBool,
}

impl Shared {
    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn report(&self, worker: Worker, incident: Incident, text: &str) {
        let text = format!("{} at {:?}: {}", worker.name, now(), text.trim_end());
        self.history().incidents.push((incident, text));
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    pub(super) fn is_active(&self, worker: Worker) -> bool {
        worker.role == Role::Holder || !self.idle.load(Ordering::Relaxed)
    }

    /// Long enough to see the lease of a crashed holder expire.
    pub(super) fn wait(&self) -> Duration {
        self.ttl * 3
    }
}
