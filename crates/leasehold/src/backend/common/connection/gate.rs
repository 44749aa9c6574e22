//! What a pool with one connection for each request puts in front of its server.

use std::{sync::Arc, time::Duration};

use leasehold_core::Instant;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::dials::DialLimiter;
use crate::{
    backend::{CallContext, hedge, latency::Latency},
    clock::Clock,
};

/// Bounds a pool's requests in flight and its dials. First requests, repeats and urgent repeats have
/// a share each, which silent requests of another kind cannot fill.
#[derive(Debug)]
pub(crate) struct Gate {
    limit: usize,
    first: Semaphore,
    repeats: Semaphore,
    urgent_repeats: Semaphore,
    clock: Clock,
    pub(crate) latency: Latency,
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
            clock: clock.clone(),
            latency: Latency::default(),
            dial_limiter: DialLimiter::new(clock.clone(), limit, dial_pause),
        }
    }

    /// Waits until the request may be sent: for congestion to end if it is a repeat, then for a slot.
    pub(crate) async fn admit(&self, cx: &CallContext) -> SemaphorePermit<'_> {
        self.delay_repeat(cx).await;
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

    /// Notes the reply that has just arrived to a request that was `sent` then.
    pub(crate) fn record_reply(&self, sent: Instant) {
        self.latency.record(sent, self.clock.now());
        if !self.is_congested() {
            self.dial_limiter.report_reply();
        }
    }

    /// Whether slow replies are arriving, which tells a slow server from a dead connection.
    pub(crate) fn is_congested(&self) -> bool {
        self.clock.now() < self.congested_until()
    }

    /// Holds back a repeat while the pool is congested, unless it renews a lease. The copy that loses
    /// has its connection closed, so each repeat would cost a slow server a handshake.
    pub(crate) async fn delay_repeat(&self, cx: &CallContext) {
        while cx.is_repeat() && !cx.is_urgent_repeat() && self.is_congested() {
            Box::pin(self.clock.sleep_until(self.congested_until())).await;
        }
    }

    /// When the next slow reply would have arrived.
    fn congested_until(&self) -> Instant {
        match self.latency.latest() {
            latest if latest < hedge::SLOW => Instant::ORIGIN,
            latest => (self.latency.replied_at()).after(latest.min(hedge::DELAY * 2)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn slow_replies_delay_a_repeat_unless_it_renews() {
        let clock = Clock::virtual_time();
        let gate = Gate::new(&clock, 1, 1, hedge::DELAY);
        let delay = async |millis, cx: &CallContext| {
            let sent = clock.now();
            tokio::time::sleep(Duration::from_millis(millis)).await;
            gate.record_reply(sent);
            let begun = clock.now();
            gate.delay_repeat(cx).await;
            (clock.now() - begun).as_millis()
        };
        let repeat = &CallContext::NORMAL.repeated();
        assert_eq!(delay(400, repeat).await, 0);
        assert_eq!(delay(700, repeat).await, 700);
        assert_eq!(delay(9000, repeat).await, 2000);
        assert_eq!(delay(700, CallContext::NORMAL).await, 0);
        assert_eq!(delay(700, &repeat.urgent(hedge::DELAY * 30)).await, 0);
        assert_eq!(delay(10, repeat).await, 0);
    }
}
