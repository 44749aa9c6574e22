//! Estimates how long a store takes to answer.

// Each store uses its own subset.
#![cfg_attr(not(all(feature = "etcd", feature = "mysql-store")), allow(dead_code))]

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use leasehold_core::Instant;

use super::hedge;
use crate::clock::Clock;

/// The latency of one kind of request, or of one connection or pool. It takes no lock.
///
/// Every estimate is zero until a reply has been recorded.
#[derive(Debug, Default)]
pub(crate) struct Latency {
    // All are in nanoseconds.
    latest: AtomicU64,
    previous: AtomicU64,
    /// One more than the least latency, or zero if there is none.
    least: AtomicU64,
    replied_at: AtomicU64,
}

impl Latency {
    /// Records the reply that has arrived `now` to a request that was `sent` then.
    pub(crate) fn record(&self, sent: Instant, now: Instant) {
        let took = now.as_nanos().saturating_sub(sent.as_nanos());
        let previous = self.latest.swap(took, Relaxed);
        self.previous.store(previous, Relaxed);
        let lower = |least| (least == 0 || took < least).then_some(took + 1);
        let _ = self.least.try_update(Relaxed, Relaxed, lower);
        self.heard(now);
    }

    /// Records a reply whose latency says nothing about the load.
    pub(crate) fn heard(&self, now: Instant) {
        self.replied_at.store(now.as_nanos(), Relaxed);
    }

    /// Records how long `request` takes, if it succeeds.
    pub(crate) async fn measure<T, E>(
        &self,
        clock: &Clock,
        request: impl Future<Output = Result<T, E>> + Send,
    ) -> Result<T, E> {
        let sent = clock.now();
        request.await.inspect(|_| self.record(sent, clock.now()))
    }

    pub(crate) fn latest(&self) -> Duration {
        Duration::from_nanos(self.latest.load(Relaxed))
    }

    /// The shorter of the last two latencies. Unlike an average, it ignores a single stall of any
    /// length, and follows a lasting change after two replies.
    pub(crate) fn smoothed(&self) -> Duration {
        Duration::from_nanos(self.previous.load(Relaxed)).min(self.latest())
    }

    /// The best guess at the latency without a queue.
    pub(crate) fn least(&self) -> Duration {
        Duration::from_nanos(self.least.load(Relaxed).saturating_sub(1))
    }

    /// Starts [`least`](Self::least) afresh, because the store itself may have become slower.
    pub(crate) fn forget_least(&self) {
        self.least.store(0, Relaxed);
    }

    pub(crate) fn replied_at(&self) -> Instant {
        Instant::from_nanos(self.replied_at.load(Relaxed))
    }

    /// After how long a reply is overdue.
    pub(crate) fn overdue(&self) -> Duration {
        hedge::delay(1, self.smoothed())
    }

    /// Whether the latest reply was about as fast as any. A slower one suggests a queue.
    pub(crate) fn is_prompt(&self) -> bool {
        const JITTER: Duration = Duration::from_millis(20);
        self.latest() <= self.least() * 3 / 2 + JITTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_stall_moves_only_the_latest_and_two_move_the_smoothed() {
        let (latency, start) = (Latency::default(), Instant::from_nanos(1));
        let after = |millis| {
            latency.record(start, start.after(Duration::from_millis(millis)));
            [latency.latest(), latency.smoothed(), latency.least()].map(|it| it.as_millis())
        };
        assert_eq!(after(5), [5, 0, 5]);
        assert_eq!(after(9000), [9000, 5, 5]);
        assert_eq!(after(800), [800, 800, 5]);
        assert!(!latency.is_prompt());
        latency.forget_least();
        assert_eq!(after(900), [900, 800, 900]);
        assert!(latency.is_prompt());
        assert_eq!(after(0), [0, 0, 0]);
        assert_eq!(after(7), [7, 0, 0]);
    }
}
