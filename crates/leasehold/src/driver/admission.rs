//! Backpressure on acquisitions: they wait here, in FIFO order, rather than in front of renewals.
//!
//! An attempt is sent when no renewal waits in the [backlog](super::backlog), and when a window of
//! attempts in flight has room. The window follows the store's latency.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use leasehold_core::Instant;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::{
    latency::Load,
    progress::{InFlightGuard, Progress},
};
use crate::{backend::Failure, clock::Clock};

/// The bounds of a window, in requests. A client with fewer than the minimum is never held back.
pub(super) const MIN_WINDOW: usize = 64;
pub(super) const MAX_WINDOW: usize = 4096;

#[derive(Debug)]
pub(super) struct Admission {
    permits: Semaphore,
    window: Mutex<Window>,
    pauses: Arc<Progress>,
}

#[derive(Debug)]
struct Window {
    /// How many permits exist.
    issued: usize,
    /// How many should: a surplus is retired as it is returned.
    wanted: usize,
}

impl Default for Admission {
    fn default() -> Self {
        Self {
            permits: Semaphore::new(MIN_WINDOW),
            window: Mutex::new(Window {
                issued: MIN_WINDOW,
                wanted: MIN_WINDOW,
            }),
            pauses: Arc::default(),
        }
    }
}

impl Admission {
    /// Admits nothing until the result is dropped.
    pub(super) fn pause(&self) -> InFlightGuard {
        InFlightGuard::new(&self.pauses)
    }

    /// Halves the window: a renewal was slow, perhaps for a shorter TTL than the attempts have.
    pub(super) fn back_off(&self) {
        let mut window = self.window();
        window.wanted = (window.wanted / 2).max(MIN_WINDOW);
    }

    /// Returns the permit of an attempt that was answered or hangs. That of one that failed is just
    /// dropped, so that an unavailable shard does not shrink the window for the others.
    pub(super) fn answered(&self, permit: SemaphorePermit<'_>, latency: Load) {
        let unused = self.permits.available_permits();
        let mut window = self.window();
        if latency == Load::High || unused > window.wanted * 3 / 4 {
            window.wanted = (window.wanted - 1).max(MIN_WINDOW);
        } else if latency == Load::Low && unused < window.wanted / 2 {
            window.wanted = (window.wanted + 1).min(MAX_WINDOW);
        }
        if window.issued > window.wanted {
            window.issued -= 1;
            permit.forget();
        } else if window.issued < window.wanted {
            window.issued += 1;
            // Waking runs code of the waiter's executor.
            drop(window);
            self.permits.add_permits(1);
        }
    }

    /// Waits until an attempt may be sent, and no longer than `until`.
    pub(super) async fn admit(
        &self,
        clock: &Clock,
        until: Instant,
    ) -> Result<SemaphorePermit<'_>, Failure> {
        let Self {
            permits, pauses, ..
        } = self;
        if pauses.is_idle()
            && let Ok(permit) = permits.try_acquire()
        {
            return Ok(permit);
        }
        // On the heap: few attempts wait, and each would carry room for it.
        Box::pin(async {
            let admitted = async {
                let permit = permits.acquire().await;
                pauses.idle().await;
                permit
            };
            tokio::select! { biased;
                () = clock.sleep_until(until) => Err(overloaded()),
                Ok(permit) = admitted => Ok(permit),
            }
        })
        .await
    }

    fn window(&self) -> MutexGuard<'_, Window> {
        self.window.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn overloaded() -> Failure {
    Failure::unavailable("overloaded: the store does not keep up with this client's requests")
        .with_hint("check the store's latency, hold fewer locks at once, or use a longer TTL")
}
