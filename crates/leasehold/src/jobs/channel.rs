//! Publishes a run's state to the tasks that write its marker and its record.

use std::sync::{Arc, OnceLock};

use leasehold_core::{
    Instant,
    run::{Event, Run, Terms},
};
use tokio::sync::Notify;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{clock::Clock, sync::Mutex};

/// Unlike tokio's `watch`, it wakes its tasks in a fixed order, so that simulations replay.
pub(super) struct RunChannel {
    run: Mutex<Run>,
    changed: Notify,
    flushed: CancellationToken,
    pub(super) retries: OnceLock<Retries>,
}

/// How long a caller waits for the store beyond the call timeout, once its work has ended.
pub(super) struct Retries {
    pub(super) clock: Clock,
    /// The lease's deadline.
    pub(super) until: Instant,
    pub(super) stop: CancellationToken,
}

impl Retries {
    /// The output of `future`, unless the retries end first.
    pub(super) async fn allow<T>(&self, future: impl Future<Output = T> + Send) -> Option<T> {
        tokio::select! { biased;
            output = future => Some(output),
            () = self.stop.cancelled() => None,
            () = self.clock.sleep_until(self.until) => None,
        }
    }
}

/// Held by each task that a release waits for. It is made outside of them, because a runtime that
/// shuts down may never poll a task.
pub(super) type Flush = Arc<DropGuard>;

impl RunChannel {
    pub(super) fn new(terms: Terms) -> (Arc<Self>, Flush) {
        let channel = Self {
            run: Mutex::new(Run::new(terms)),
            changed: Notify::new(),
            flushed: CancellationToken::new(),
            retries: OnceLock::new(),
        };
        let flush = Arc::new(channel.flushed.clone().drop_guard());
        (Arc::new(channel), flush)
    }

    pub(super) fn get(&self) -> Run {
        *self.run.lock()
    }

    /// As [`Run::apply`].
    pub(super) fn apply(&self, event: Event) -> bool {
        let completes = self.run.lock().apply(event);
        self.changed.notify_waiters();
        completes
    }

    /// Waits until the run meets `condition`, and returns `false` if `end` comes first.
    pub(super) async fn reaches(
        &self,
        condition: fn(Run) -> bool,
        end: impl Future + Send,
    ) -> bool {
        let reached = async {
            loop {
                let changed = self.changed.notified();
                if condition(self.get()) {
                    return;
                }
                changed.await;
            }
        };
        tokio::select! { biased; () = reached => {} _ = end => {} }
        condition(self.get())
    }

    /// Waits until the marker and the result are stored, or no longer worth waiting for.
    pub(super) async fn flushed(&self) {
        self.flushed.cancelled().await;
    }
}
