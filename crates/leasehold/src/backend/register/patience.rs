//! When a compare-and-swap that others have overtaken is retried, and for how long.

use std::time::Duration;

use leasehold_core::{Instant, entry::Entry, register::Command};

use super::{interface::Register, repeat::lifetime, store::Shared};
use crate::backend::{
    Failure, Name,
    hedge::{self, Context},
};

/// How long to retry. A slow store gets [`ROUND_TRIPS`] instead.
const LIMIT: Duration = Duration::from_secs(10);
const ROUND_TRIPS: u32 = 20;

/// Between retries, unless a round trip is longer.
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

/// One write wins per round trip, however many try. So an acquire that only competes with shared
/// holders backs off for up to [`BACKOFF_PER_HOLDER`] round trips for each of them, and this many
/// in all. That also leaves room for their releases and renewals, which never back off.
const BACKOFF: usize = 64;
const BACKOFF_PER_HOLDER: usize = 8;

/// Until when `command`, which its caller sends `now`, may back off. The rest of the caller's time
/// is for prompt retries, and the validity counts from `now`.
pub(super) fn backoff_deadline(command: &Command, now: Instant) -> Instant {
    match (command, Context::current().deadline) {
        (Command::Acquire(request), Some(deadline)) if request.mode.is_shared() => {
            now.after(((deadline - now) * 3 / 5).min(request.ttl.get() / 10))
        }
        _ => now,
    }
}

/// The retries of one round of commands.
pub(super) struct Patience<'a, R: Register> {
    shared: &'a Shared<R>,
    begun: Instant,
    /// The time limit, and how many round trips a slow store gets instead.
    limit: (Duration, u32),
    tries: u32,
}

impl<'a, R: Register> Patience<'a, R> {
    /// Renewals give up early, and the driver sends new ones. Validity counts from before the first
    /// try, so a late success gives the holder much less than the waiters see, who yield too late.
    pub(super) fn new(shared: &'a Shared<R>, commands: &[Command]) -> Self {
        let only_renews = commands.iter().all(|it| matches!(it, Command::Renew(_)));
        let brief = |ttl: Duration| ((ttl / 15).clamp(hedge::DELAY, LIMIT), ROUND_TRIPS / 3);
        let ttl = lifetime(commands).filter(|_| only_renews);
        Self {
            shared,
            begun: shared.now(),
            limit: ttl.map_or((LIMIT, ROUND_TRIPS), brief),
            tries: 0,
        }
    }

    /// Waits after a swap of `name` has lost to `winner`. If that has shared holders and no waiters,
    /// it backs off first: not beyond `deadline`, nor while another call waits for `name`.
    pub(super) async fn pause_after(
        &mut self,
        name: &Name,
        winner: &Entry,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let Shared {
            clock,
            latency,
            names,
            random,
            ..
        } = self.shared;
        let round_trips = BACKOFF.min(BACKOFF_PER_HOLDER * winner.members.len()) as u32;
        let half = (latency.get() * round_trips).min(deadline - clock.now()) / 2;
        let is_shared = winner.members.iter().all(|it| it.mode.is_shared());
        if half <= latency.get() || !is_shared || !winner.queue.is_empty() {
            return self.pause().await;
        }
        let jitter = Duration::from_nanos(random.bits() % half.as_nanos() as u64);
        let began = clock.now();
        clock.within(half + jitter, names.next_call(name)).await;
        // A backoff is no measure of how long a try takes.
        self.begun = self.begun.after(clock.now() - began);
        Ok(())
    }

    /// Waits for about as long as a try takes.
    pub(super) async fn pause(&mut self) -> Result<(), Failure> {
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
        let pause = Duration::from_nanos(shared.random.bits() % (most.as_nanos() as u64 + 1));
        (shared.clock)
            .sleep_until(shared.clock.now().after(pause))
            .await;
        Ok(())
    }
}
