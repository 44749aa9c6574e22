//! Counts the operations in flight, so that a shutdown or a release can wait for them.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use leasehold_core::{Instant, Name, Owner};
use tokio::sync::Notify;

use super::registry::Releasing;

/// One release to finish.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) name: Name,
    pub(super) owner: Owner,
    pub(super) min_hold: Option<Duration>,
    /// When the lease is surely over: after that there is nothing to release.
    pub(super) until: Instant,
    pub(super) releasing: Option<Releasing>,
    pub(super) unfinished: Unfinished,
}

impl Drop for Job {
    /// Whatever ended it before the store had answered: its runtime may be gone.
    fn drop(&mut self) {
        if !self.unfinished.confirmed {
            self.unfinished
                .progress
                .unconfirmed
                .fetch_add(1, Ordering::AcqRel);
        }
    }
}

/// How much is under way that a shutdown waits for: queued releases and acquisitions.
#[derive(Debug, Default)]
pub(super) struct Progress {
    left: AtomicUsize,
    /// Releases that nobody tries any more, over all time.
    unconfirmed: AtomicUsize,
    changed: Notify,
    /// The connection is back: what is between two tries should try now.
    pub(super) retry: Notify,
}

impl Progress {
    /// Waits until nothing is left.
    pub(super) async fn idle(&self) {
        loop {
            let changed = self.changed.notified();
            if self.is_idle() {
                return;
            }
            changed.await;
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.left() == 0
    }

    pub(super) fn left(&self) -> usize {
        self.left.load(Ordering::Acquire)
    }

    pub(super) fn unconfirmed(&self) -> usize {
        self.unconfirmed.load(Ordering::Acquire)
    }

    pub(super) fn retry_now(&self) {
        self.retry.notify_waiters();
    }
}

/// Something under way, until it is dropped.
#[derive(Debug)]
pub(super) struct Unfinished {
    progress: Arc<Progress>,
    pub(super) confirmed: bool,
}

impl Unfinished {
    pub(super) fn new(progress: &Arc<Progress>) -> Self {
        progress.left.fetch_add(1, Ordering::AcqRel);
        Self {
            progress: Arc::clone(progress),
            confirmed: false,
        }
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        if self.progress.left.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.progress.changed.notify_waiters();
        }
    }
}
