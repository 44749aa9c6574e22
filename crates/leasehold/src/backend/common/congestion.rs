//! Tells a slow store from a dead connection by the replies on a pool's other connections.
//!
//! A repeat needs a connection of its own, and the copy that loses has its connection closed. So each
//! repeat costs a slow server a handshake, and gains nothing.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use leasehold_core::Instant;

use crate::{
    backend::{CallContext, hedge},
    clock::Clock,
};

/// A reply that takes this long shows that the store is slow.
const SLOW_REPLY: Duration = Duration::from_millis(500);

/// Whether slow replies are arriving.
#[derive(Debug)]
pub(crate) struct Congestion {
    clock: Clock,
    /// When it ends unless another slow reply arrives, in nanoseconds.
    until: AtomicU64,
}

impl Congestion {
    pub(crate) const fn new(clock: Clock) -> Self {
        let until = AtomicU64::new(0);
        Self { clock, until }
    }

    /// Notes a reply that has just arrived after `latency`.
    pub(crate) fn record(&self, latency: Duration) {
        if latency >= SLOW_REPLY {
            let until = self.clock.now().after(latency.min(hedge::DELAY * 2));
            self.until.fetch_max(until.as_nanos(), Relaxed);
        } else if latency < SLOW_REPLY / 2 {
            // A store that also answers quickly is not overloaded.
            self.until.store(0, Relaxed);
        }
    }

    pub(crate) fn is_present(&self) -> bool {
        self.clock.now() < self.end()
    }

    /// Holds back a repeat for as long as slow replies arrive, unless it renews a lease.
    pub(crate) async fn delay_repeat(&self, cx: &CallContext) {
        while cx.is_repeat() && !cx.is_urgent_repeat() && self.is_present() {
            Box::pin(self.clock.sleep_until(self.end())).await;
        }
    }

    fn end(&self) -> Instant {
        Instant::from_nanos(self.until.load(Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn slow_replies_delay_a_repeat_unless_it_renews() {
        let clock = Clock::virtual_time();
        let congestion = Congestion::new(clock.clone());
        let delay = async |latency, is_repeat, ttl: Option<Duration>| {
            let begun = clock.now();
            let first = ttl.map_or(CallContext::NORMAL.clone(), |it| {
                CallContext::NORMAL.urgent(it)
            });
            let cx = &if is_repeat { first.repeated() } else { first };
            congestion.record(Duration::from_millis(latency));
            congestion.delay_repeat(cx).await;
            (clock.now() - begun).as_millis()
        };
        assert_eq!(delay(400, true, None).await, 0);
        assert_eq!(delay(700, true, None).await, 700);
        assert_eq!(delay(9000, true, None).await, 2000);
        assert_eq!(delay(700, false, None).await, 0);
        assert_eq!(delay(700, true, Some(hedge::DELAY * 30)).await, 0);
        congestion.record(hedge::DELAY);
        assert_eq!(delay(10, true, None).await, 0);
    }
}
