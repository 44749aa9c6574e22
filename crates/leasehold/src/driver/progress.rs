//! Counts the operations in flight, so that a shutdown or a release can wait for them.

use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use tokio::sync::Notify;

/// A number of operations in flight.
#[derive(Debug, Default)]
pub(super) struct Progress {
    left: AtomicUsize,
    changed: Notify,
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
}

/// Counts one operation until it is dropped.
#[derive(Debug)]
pub(super) struct InFlightGuard(Arc<Progress>);

impl InFlightGuard {
    pub(super) fn new(progress: &Arc<Progress>) -> Self {
        progress.left.fetch_add(1, Ordering::AcqRel);
        Self(Arc::clone(progress))
    }

    /// Counts until `request` has been polled once. The backend has it then, and keeps it ahead of
    /// later requests of its owner.
    pub(super) async fn until_polled<T>(self, request: impl Future<Output = T>) -> T {
        let (mut guard, mut request) = (Some(self), pin!(request));
        poll_fn(|context| {
            let _counted = guard.take();
            request.as_mut().poll(context)
        })
        .await
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        if self.0.left.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.changed.notify_waiters();
        }
    }
}
