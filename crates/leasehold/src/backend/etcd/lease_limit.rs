//! Limits how many acquires request new leases at a time.
//!
//! etcd cannot batch lease requests, and one that times out leaves the pool of spare leases empty.
//! Without a limit, they would keep an overloaded store from doing anything else. A fixed limit
//! would slow down a burst on a distant store, so it grows as TCP's slow start does: it doubles in
//! each round trip while acquires wait and the latency is low or does not rise.

use std::{ops::Range, pin::pin, sync::MutexGuard, time::Duration};

use leasehold_core::Instant;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::{
    backend::{hedge, latency::Latency},
    clock::Clock,
    sync::Mutex,
};

/// The limit at the start of a burst, and the lowest. An acquire requests one or two leases. With
/// 8, a busy client adapts slowly to a higher latency. With 32, three clients stop a small server.
const INITIAL: usize = 16;

/// After each such silence, one more acquire may pass. etcd drops requests when its leader changes,
/// and those must not keep everybody waiting until they time out.
const SILENCE: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) struct LeaseLimit {
    permits: Semaphore,
    burst: Mutex<Burst>,
}

/// What is known since the last time that no lease was being requested.
#[derive(Debug, Default)]
struct Burst {
    /// How far the limit is above [`INITIAL`].
    extra: usize,
    latency: Latency,
    /// How many permits have been returned or added, which tells a waiter that the queue moves.
    steps: u64,
}

/// The permission for one acquire to request its leases.
#[derive(Debug)]
pub(super) struct Permit<'a> {
    limit: &'a LeaseLimit,
    permit: Option<SemaphorePermit<'a>>,
}

impl LeaseLimit {
    pub(super) fn new() -> Self {
        Self {
            permits: Semaphore::new(INITIAL),
            burst: Mutex::default(),
        }
    }

    /// Waits in FIFO order. Cancel safe.
    pub(super) async fn acquire(&self, clock: &Clock) -> Permit<'_> {
        let mut permit = pin!(self.permits.acquire());
        loop {
            let steps = self.burst().steps;
            if let Some(permit) = clock.within(SILENCE, &mut permit).await {
                return Permit {
                    limit: self,
                    permit: permit.ok(),
                };
            }
            let mut burst = self.burst();
            if burst.steps == steps {
                burst.steps += 1;
                burst.extra += 1;
                self.permits.add_permits(1);
            }
        }
    }

    fn burst(&self) -> MutexGuard<'_, Burst> {
        self.burst.lock()
    }
}

impl Permit<'_> {
    /// Raises or lowers the limit by one, given the `span` of the requests if they succeeded.
    pub(super) fn finish(mut self, span: Option<Range<Instant>>) {
        let mut burst = self.limit.burst();
        let is_prompt = span.is_some_and(|span| {
            burst.latency.record(span.start, span.end);
            burst.latency.latest() < hedge::SLOW || burst.latency.is_prompt()
        });
        if is_prompt {
            burst.extra += 1;
            self.limit.permits.add_permits(1);
        } else if let Some(permit) = self.permit.take_if(|_| burst.extra > 0) {
            burst.extra -= 1;
            permit.forget();
        }
        drop(burst);
    }
}

impl Drop for Permit<'_> {
    /// Takes back the extra permits that nobody waits for, so that the next burst starts slowly.
    fn drop(&mut self) {
        let permits = &self.limit.permits;
        let mut burst = self.limit.burst();
        self.permit = None;
        burst.steps += 1;
        burst.extra -= permits.forget_permits(burst.extra);
        if permits.available_permits() >= INITIAL {
            burst.latency.forget_least();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    };

    use tokio::time::sleep;

    use super::*;
    use crate::task::JoinSet;

    const ROUND_TRIP: Duration = Duration::from_millis(100);

    /// Starts `count` acquires at once, and returns the most that were in flight. `latency` gets
    /// the number in flight, and returns `None` for a request that fails.
    async fn peak(
        limit: &Arc<LeaseLimit>,
        count: usize,
        latency: fn(u32) -> Option<Duration>,
    ) -> u32 {
        let in_flight = Arc::new(AtomicU32::new(0));
        let acquire = |_| {
            let limit = Arc::clone(limit);
            let in_flight = Arc::clone(&in_flight);
            async move {
                let permit = limit.acquire(&Clock::virtual_time()).await;
                let position = in_flight.fetch_add(1, Relaxed) + 1;
                sleep(latency(position).unwrap_or(ROUND_TRIP)).await;
                in_flight.fetch_sub(1, Relaxed);
                permit
                    .finish(latency(position).map(|it| Instant::ORIGIN..Instant::ORIGIN.after(it)));
                position
            }
        };
        let positions = JoinSet::from_iter((0..count).map(acquire)).join_all().await;
        positions.into_iter().max().unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn the_limit_doubles_on_a_store_that_is_only_distant() {
        let limit = Arc::new(LeaseLimit::new());
        // The lowest latency of one burst does not count for the next.
        peak(&limit, 1, |_| Some(Duration::ZERO)).await;
        assert_eq!(peak(&limit, 16 + 32 + 64, |_| Some(ROUND_TRIP)).await, 64);
        peak(&limit, 1, |_| Some(Duration::ZERO)).await;
        assert!(peak(&limit, 16 + 32 + 64, |_| Some(hedge::SLOW * 2)).await > 40);
        // The next burst starts slowly, and failures raise no limit.
        assert_eq!(peak(&limit, 200, |_| None).await, 16);
    }

    #[tokio::test(start_paused = true)]
    async fn one_fast_reply_does_not_keep_the_limit_low() {
        let limit = Arc::new(LeaseLimit::new());
        let latency = |in_flight| Some(ROUND_TRIP / 10 * if in_flight == 1 { 1 } else { 30 });
        let peak = peak(&limit, 500, latency).await;
        assert!(peak > 128, "{peak}");
    }

    #[tokio::test(start_paused = true)]
    async fn lost_requests_delay_the_others_only_briefly() {
        let (limit, clock) = (Arc::new(LeaseLimit::new()), Clock::virtual_time());
        let mut lost = Vec::new();
        for _ in 0..INITIAL {
            lost.push(limit.acquire(&clock).await);
        }
        let others = peak(&limit, 100, |_| Some(ROUND_TRIP));
        assert!(
            clock
                .within(SILENCE + ROUND_TRIP * 8, others)
                .await
                .is_some()
        );
    }

    #[tokio::test(start_paused = true)]
    async fn the_limit_stays_low_if_requests_queue_in_the_store() {
        let limit = Arc::new(LeaseLimit::new());
        let latency = |in_flight: u32| Some(hedge::SLOW * 3 / 5 * in_flight.max(16) / 16);
        let peak = peak(&limit, 1000, latency).await;
        // The latency shows a queue at about 30, and the limit doubles once more before it does.
        assert!(peak < 80, "{peak}");
    }
}
