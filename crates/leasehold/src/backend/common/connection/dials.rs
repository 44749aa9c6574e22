//! Limits how many connections a pool opens at once.
//!
//! A request that finds no idle connection wants a new one, so a slow server would get more
//! handshakes the slower it is. A pool therefore dials freely only while nothing has gone wrong.
//! Otherwise it dials few connections at a time, and its requests share those that it has. That
//! ends when a dial is as fast as ever, because the server then has room, however distant it is.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, MutexGuard},
    time::Duration,
};

use leasehold_core::Instant;
use tokio::sync::Notify;

use crate::{
    backend::{hedge, latency::Latency},
    clock::Clock,
    sync::Mutex,
};

/// For how long the lower limit applies after a lost connection, or a failed or overdue dial.
const CAUTION: Duration = Duration::from_secs(5);

/// The lower limit is the usual one divided by this.
const CAUTION_DIVISOR: usize = 8;

/// Each reply restarts the pause, because the pool can do without a dial. This limits the total.
const MAX_PAUSES: u32 = 4;

/// The dials of one store.
#[derive(Debug)]
pub(crate) struct DialLimiter {
    clock: Clock,
    /// How many dials may usually be pending.
    limit: usize,
    /// At the limit, a pending dial delays the next by this much, or longer while replies arrive.
    /// It cannot block the next, because it may have gone to a dead server.
    pause: Duration,
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug)]
struct State {
    last_id: u64,
    waiting: BTreeSet<u64>,
    /// When each pending dial began.
    pending: BTreeMap<u64, Instant>,
    /// Dials before this one are presumed dead, because it has passed them.
    last_success: u64,
    last_reply: Instant,
    /// That of the dials.
    latency: Latency,
    cautious_until: Instant,
}

/// The permission to dial once. Dropping it counts as a failure, unless the dial has
/// [succeeded](Self::succeed).
#[derive(Debug)]
pub(crate) struct DialPermit {
    limiter: Arc<DialLimiter>,
    id: u64,
}

impl DialLimiter {
    pub(crate) fn new(clock: Clock, limit: usize, pause: Duration) -> Arc<Self> {
        let state = State {
            last_id: 0,
            waiting: BTreeSet::new(),
            pending: BTreeMap::new(),
            last_success: 0,
            last_reply: Instant::ORIGIN,
            latency: Latency::default(),
            cautious_until: Instant::ORIGIN,
        };
        Arc::new(Self {
            clock,
            limit,
            pause,
            state: Mutex::new(state),
            changed: Notify::new(),
        })
    }

    /// Waits until a dial may begin. The newest caller goes first: a dial can end with its request,
    /// and the oldest request is about to time out.
    pub(crate) async fn acquire(self: &Arc<Self>) -> DialPermit {
        let (limiter, id) = (Arc::clone(self), self.lock().new_id());
        let mut permit = DialPermit { limiter, id };
        loop {
            let changed = self.changed.notified();
            match self.try_begin(&mut permit) {
                Ok(()) => return permit,
                Err(due) => tokio::select! { biased;
                    () = changed => {}
                    () = self.clock.sleep_until(due) => {}
                },
            }
        }
    }

    /// Begins a dial that cannot wait. It counts like any other.
    pub(crate) fn acquire_now(self: &Arc<Self>) -> DialPermit {
        let id = self.lock().begin(self.clock.now());
        let limiter = Arc::clone(self);
        DialPermit { limiter, id }
    }

    /// Notes that a connection has broken or timed out. Other clients have probably lost theirs too.
    pub(crate) fn report_loss(&self) {
        self.lock().cautious_until = self.clock.now().after(CAUTION);
    }

    /// Notes that a connection is fast, so that the pool can wait longer for another.
    pub(crate) fn report_reply(&self) {
        self.lock().last_reply = self.clock.now();
    }

    /// Turns a waiting `permit` into a pending one, or returns when to try again.
    fn try_begin(&self, permit: &mut DialPermit) -> Result<(), Instant> {
        let (mut state, now) = (self.lock(), self.clock.now());
        state.waiting.insert(permit.id);
        if state.waiting.last() != Some(&permit.id) {
            return Err(Instant::MAX);
        }
        let due = self.next_start(&state, now);
        if now < due {
            return Err(due);
        }
        state.waiting.remove(&permit.id);
        permit.id = state.begin(now);
        drop(state);
        self.changed.notify_waiters();
        Ok(())
    }

    fn next_start(&self, state: &State, now: Instant) -> Instant {
        let live = state.pending.range(state.last_success..).map(|it| *it.1);
        let (Some(oldest), Some(newest)) = (live.clone().min(), live.clone().max()) else {
            return now;
        };
        let is_full = state.pending.len() >= self.limit
            || now < state.cautious_until && live.count() >= self.limit / CAUTION_DIVISOR;
        if !is_full && now - oldest < state.overdue_after() {
            return now;
        }
        let latest = newest.after(self.pause * MAX_PAUSES);
        newest.max(state.last_reply).after(self.pause).min(latest)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    const fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn begin(&mut self, now: Instant) -> u64 {
        let id = self.new_id();
        self.pending.insert(id, now);
        id
    }

    fn overdue_after(&self) -> Duration {
        hedge::delay(1, self.latency.least())
    }
}

impl DialPermit {
    pub(crate) fn succeed(self) {
        let (mut state, now) = (self.limiter.lock(), self.limiter.clock.now());
        state.last_success = state.last_success.max(self.id);
        let begun = state.pending.remove(&self.id).unwrap_or(now);
        state.latency.record(begun, now);
        if state.latency.is_prompt() {
            state.cautious_until = now;
        } else if now - begun >= state.overdue_after() {
            state.cautious_until = now.after(CAUTION);
        }
    }
}

impl Drop for DialPermit {
    fn drop(&mut self) {
        let mut state = self.limiter.lock();
        state.waiting.remove(&self.id);
        if state.pending.remove(&self.id).is_some() {
            state.cautious_until = self.limiter.clock.now().after(CAUTION);
        }
        drop(state);
        self.limiter.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;
    use crate::task::JoinSet;

    const NEVER: u64 = 3_600_000;

    fn limiter() -> Arc<DialLimiter> {
        DialLimiter::new(Clock::virtual_time(), 8, hedge::DELAY / 4)
    }

    /// When each of several concurrent dials begins, if they take so many milliseconds in turn.
    async fn starts(limiter: &Arc<DialLimiter>, durations: &[u64]) -> Vec<u128> {
        let (begun, turns) = (limiter.clock.now(), Arc::new(Mutex::new(Vec::new())));
        let dial = |_| {
            let (limiter, turns) = (Arc::clone(limiter), Arc::clone(&turns));
            let durations = durations.to_vec();
            async move {
                let permit = limiter.acquire().await;
                let turn = turns.lock().len();
                let start = (limiter.clock.now() - begun).as_millis();
                turns.lock().push(start);
                sleep(Duration::from_millis(durations[turn])).await;
                permit.succeed();
            }
        };
        let dials = JoinSet::from_iter(durations.iter().map(dial));
        dials.join_all().await;
        turns.lock().clone()
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_dials_at_once_unless_something_has_just_gone_wrong() {
        let limiter = limiter();
        assert_eq!(starts(&limiter, &[50; 10]).await[7..], [0, 50, 50]);
        for trouble in ["a loss", "a failed dial", "a slow dial"] {
            match trouble {
                "a loss" => limiter.report_loss(),
                "a failed dial" => drop(limiter.acquire().await),
                _ => drop(starts(&limiter, &[1000]).await),
            }
            assert_eq!(
                starts(&limiter, &[200; 3]).await,
                [0, 200, 400],
                "{trouble}"
            );
            sleep(CAUTION).await;
            assert_eq!(starts(&limiter, &[200; 3]).await, [0; 3], "{trouble}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_dial_that_is_as_fast_as_ever_ends_the_lower_limit() {
        let limiter = DialLimiter::new(Clock::virtual_time(), 8, hedge::DELAY);
        starts(&limiter, &[1500]).await;
        assert_eq!(
            starts(&limiter, &[1500; 4]).await,
            [0; 4],
            "it is only distant"
        );
        limiter.report_loss();
        assert_eq!(starts(&limiter, &[1500; 4]).await, [0, 1000, 1500, 1500]);
    }

    #[tokio::test(start_paused = true)]
    async fn unanswered_dials_are_paced_until_another_passes_them() {
        let limiter = limiter();
        limiter.report_loss();
        let durations = [NEVER, NEVER, NEVER, NEVER, NEVER, 50, 50];
        let expected = [0, 250, 500, 750, 1000, 1250, 1300];
        assert_eq!(starts(&limiter, &durations).await, expected);
    }

    #[tokio::test(start_paused = true)]
    async fn they_are_a_second_apart_while_other_connections_deliver_replies() {
        let limiter = limiter();
        limiter.report_loss();
        let replies = async {
            for _ in 0..19 {
                sleep(Duration::from_millis(100)).await;
                limiter.report_reply();
            }
        };
        let (starts, ()) = tokio::join!(starts(&limiter, &[NEVER; 4]), replies);
        assert_eq!(starts, [0, 1000, 2000, 2250]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_longer_pause_ends_when_the_replies_stop() {
        let limiter = limiter();
        limiter.report_loss();
        let reply = async {
            sleep(Duration::from_millis(100)).await;
            limiter.report_reply();
        };
        let (starts, ()) = tokio::join!(starts(&limiter, &[NEVER; 3]), reply);
        assert_eq!(starts, [0, 350, 600]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_newest_request_dials_first() {
        let limiter = limiter();
        limiter.report_loss();
        let _hung = limiter.acquire().await;
        tokio::select! { biased;
            _ = limiter.acquire() => panic!("the older request went first"),
            _ = limiter.acquire() => {}
        }
    }
}
