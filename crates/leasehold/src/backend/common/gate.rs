//! What a pool with one connection for each request puts in front of its server.

use std::{sync::Arc, time::Duration};

use tokio::sync::{Semaphore, SemaphorePermit};

use super::{congestion::Congestion, dials::DialLimiter};
use crate::{backend::CallContext, clock::Clock};

/// Bounds a pool's requests in flight and its dials. First requests, repeats and urgent repeats have
/// a share each, which silent requests of another kind cannot fill.
#[derive(Debug)]
pub(crate) struct Gate {
    limit: usize,
    first: Semaphore,
    repeats: Semaphore,
    urgent_repeats: Semaphore,
    pub(crate) congestion: Congestion,
    pub(crate) dial_limiter: Arc<DialLimiter>,
}

impl Gate {
    /// For `limit` first requests, and so many `repeats` of each kind. `dial_pause` is that of the
    /// [`DialLimiter`].
    pub(crate) fn new(clock: &Clock, limit: usize, repeats: usize, dial_pause: Duration) -> Self {
        Self {
            limit,
            first: Semaphore::new(limit),
            repeats: Semaphore::new(repeats),
            urgent_repeats: Semaphore::new(repeats),
            congestion: Congestion::new(clock.clone()),
            dial_limiter: DialLimiter::new(clock.clone(), limit, dial_pause),
        }
    }

    /// Waits until the request may be sent: for congestion to end if it is a repeat, then for a slot.
    pub(crate) async fn admit(&self, cx: &CallContext) -> SemaphorePermit<'_> {
        self.congestion.delay_repeat(cx).await;
        self.slot(cx).await
    }

    /// Waits for a slot in the request's share.
    pub(crate) async fn slot(&self, cx: &CallContext) -> SemaphorePermit<'_> {
        let share = match (cx.is_repeat(), cx.is_urgent()) {
            (false, _) => &self.first,
            (true, false) => &self.repeats,
            (true, true) => &self.urgent_repeats,
        };
        let Ok(slot) = share.acquire().await else {
            unreachable!("the semaphores are never closed")
        };
        slot
    }

    pub(crate) fn has_first_requests(&self) -> bool {
        self.first.available_permits() < self.limit
    }

    /// Notes a reply that has just arrived after `latency`.
    pub(crate) fn record_reply(&self, latency: Duration) {
        self.congestion.record(latency);
        if !self.congestion.is_present() {
            self.dial_limiter.report_reply();
        }
    }
}
