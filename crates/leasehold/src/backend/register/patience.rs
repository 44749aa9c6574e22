//! When a compare-and-swap that others have overtaken is retried, and for how long.

use std::time::Duration;

use leasehold_core::{
    Attempt, Instant, Mode, Wait,
    entry::Entry,
    register::{Answer, Command},
};

use super::{interface::Register, repeat::lifetime, store::Shared};
use crate::backend::{
    Failure,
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

/// Until when the caller of `command` would back off. Only the first attempt of an owner may,
/// because a later one can have left something in the store.
pub(super) fn backoff_deadline(command: &Command) -> Instant {
    let is_first = |it: Wait| it.seq == 0 && it.ticket.is_none();
    let may_back_off = matches!(command, Command::Acquire(it) if it.wait.is_some_and(is_first));
    let deadline = Context::current().backoff_deadline.filter(|_| may_back_off);
    deadline.unwrap_or(Instant::ORIGIN)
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

    /// The answer that makes the callers of `commands` back off, after their swap has lost to
    /// `winner`. With `None` the round goes on. The driver sleeps, so no other call is delayed.
    pub(super) fn backoff(
        &self,
        commands: &[Command],
        winner: &Entry,
        deadline: Instant,
    ) -> Option<Answer> {
        let round_trips = BACKOFF.min(BACKOFF_PER_HOLDER * winner.members.len()) as u32;
        let (latency, left) = (
            self.shared.latency.get(),
            deadline - self.shared.clock.now(),
        );
        let half = (latency * round_trips).min(left) / 2;
        let jitter = || Duration::from_nanos(self.shared.random.bits() % half.as_nanos() as u64);
        (half > latency && has_room(winner, commands))
            .then(|| Answer::Attempt(Attempt::Undecided(half + jitter())))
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

/// Whether `winner` would grant all of `commands` at once, and has not done so already. Half of a
/// semaphore must stay free, or later callers could take its last permits during a backoff.
fn has_room(winner: &Entry, commands: &[Command]) -> bool {
    let mut modes = Vec::from_iter(winner.members.iter().map(|it| it.mode));
    for command in commands {
        match command {
            Command::Acquire(new) if winner.members.iter().all(|it| it.owner != new.owner) => {
                modes.push(new.mode);
            }
            _ => return false,
        }
    }
    let permits: u64 = modes.iter().map(|it| u64::from(it.weight())).sum();
    let fits =
        |it: &Mode| it.joins(modes[0]) && (it.limit() == 0 || 2 * permits <= it.limit().into());
    winner.queue.is_empty() && modes.iter().all(fits)
}
