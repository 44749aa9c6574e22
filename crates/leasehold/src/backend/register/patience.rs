//! When a compare-and-swap that others have overtaken is retried, and for how long.

use std::time::Duration;

use leasehold_core::{
    Instant,
    entry::Entry,
    register::{Command, WRITTEN},
};

use super::{interface::Register, repeat::lifetime, store::Shared};
use crate::backend::{Failure, hedge};

/// How long to retry. A slow store gets [`ROUND_TRIPS`] instead.
const LIMIT: Duration = Duration::from_secs(10);
const ROUND_TRIPS: u32 = 20;

/// Between retries, unless a round trip is longer.
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

/// One write wins per round trip, however many try. So shared holders that keep nobody waiting
/// spread their retries over [`SPREAD_PER_HOLDER`] round trips for each of them, up to this many,
/// until a call has taken [`SPREAD_LIMIT`].
const SPREAD: usize = 48;
const SPREAD_PER_HOLDER: usize = 6;
const SPREAD_LIMIT: Duration = Duration::from_secs(3);

/// The retries of one round of commands.
pub(super) struct Patience<'a, R: Register> {
    shared: &'a Shared<R>,
    begun: Instant,
    /// The time limit, and how many round trips a slow store gets instead.
    limit: (Duration, u32),
    tries: u32,
    /// The commands only acquire and release shared locks.
    may_spread: bool,
}

impl<'a, R: Register> Patience<'a, R> {
    /// Renewals give up early, and the driver sends new ones. Validity counts from before the first
    /// try, so a late success gives the holder much less than the waiters see, who yield too late.
    pub(super) fn new(shared: &'a Shared<R>, commands: &[Command]) -> Self {
        let only_renews = commands.iter().all(|it| matches!(it, Command::Renew(_)));
        let brief = |ttl: Duration| ((ttl / 15).clamp(hedge::DELAY, LIMIT), ROUND_TRIPS / 3);
        let ttl = lifetime(commands).filter(|_| only_renews);
        let may_spread = |command: &Command| match command {
            Command::Acquire(request) => request.mode.is_shared(),
            other => matches!(other, Command::Release(..)),
        };
        Self {
            shared,
            begun: shared.now(),
            limit: ttl.map_or((LIMIT, ROUND_TRIPS), brief),
            tries: 0,
            may_spread: commands.iter().all(may_spread),
        }
    }

    /// Waits for about as long as a try takes.
    pub(super) async fn pause(&mut self) -> Result<(), Failure> {
        self.pause_over(Duration::ZERO).await
    }

    /// Waits after a swap has lost to `winner`: longer if that has shared holders and no waiters.
    /// No pause takes more than a tenth of what any of them has left.
    pub(super) async fn pause_after(&mut self, winner: &Entry) -> Result<(), Failure> {
        let is_shared = winner.members.iter().all(|it| it.mode.is_shared());
        let shortest = winner.members.iter().map(|it| it.expires - WRITTEN).min();
        let left = SPREAD_LIMIT.saturating_sub(self.shared.now() - self.begun);
        let round_trips = SPREAD.min(SPREAD_PER_HOLDER * winner.members.len()) as u32;
        let spread = (self.shared.latency.get() * round_trips).min(left);
        match shortest.filter(|_| self.may_spread && is_shared && winner.queue.is_empty()) {
            Some(shortest) => self.pause_over(spread.min(shortest / 10)).await,
            None => self.pause().await,
        }
    }

    /// Waits for a random part of `spread`, or of the time that a try takes if that is longer.
    async fn pause_over(&mut self, spread: Duration) -> Result<(), Failure> {
        let Self { shared, begun, .. } = self;
        let spent = shared.now() - *begun;
        let latency = shared.latency.get();
        if spent > self.limit.0.max(latency * self.limit.1) {
            return Err(Failure::unavailable(format!(
                "every write lost to a concurrent one for {} s",
                spent.as_secs()
            )));
        }
        self.tries += 1;
        let most = (spent / self.tries).min(LONGEST_PAUSE.max(latency));
        let most = most.max(spread).as_nanos() as u64;
        let pause = Duration::from_nanos(shared.random.bits() % (most + 1));
        (shared.clock)
            .sleep_until(shared.clock.now().after(pause))
            .await;
        Ok(())
    }
}
