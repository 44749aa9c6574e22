//! A token bucket for the retries and hedged copies of all of a client's releases.
//!
//! During an outage only time refills it, so the rate of retries does not depend on how many
//! releases are unconfirmed. Afterwards answers [earn](RetryBudget::earn) tokens, and the backlog
//! drains with the capacity that new calls leave.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    sync::{
        MutexGuard,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use leasehold_core::{Instant, Released};
use tokio::sync::{Notify, oneshot};

use crate::{clock::Clock, driver::shutdown::exit, sync::Mutex};

/// The time that refills one token.
const TOKEN: Duration = Duration::from_secs(1);
const CAPACITY: u32 = 12;

/// How often a release that is not in the backlog is served from an empty bucket.
const RECENT_INTERVAL: Duration = Duration::from_millis(200);

/// An answer after this long earns one token, and a faster one more, up to [`MAX_EARNED`].
const EARNING_LATENCY: Duration = Duration::from_millis(500);
const MAX_EARNED: f64 = 8.0;

/// The store's answer to one copy of a release.
pub(in crate::driver) struct Answer {
    pub(in crate::driver) released: Released,
    pub(in crate::driver) is_retry: bool,
    pub(in crate::driver) took: Duration,
    /// It met no queue.
    pub(in crate::driver) is_prompt: bool,
}

/// The lowest goes first, and the newest among equals, so that stuck names delay no other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Priority {
    /// It has been unconfirmed for long, or withdraws an attempt that was never granted.
    pub(super) is_backlog: bool,
    /// It grows with each copy that was sent.
    pub(super) rank: u64,
}

type Key = (Priority, Reverse<u64>);

#[derive(Debug)]
pub(in crate::driver) struct RetryBudget {
    clock: Clock,
    state: Mutex<State>,
    /// The bucket was full when it last changed.
    is_full: AtomicBool,
    /// The latency of the fastest release, in microseconds.
    fastest: AtomicU64,
    changed: Notify,
}

#[derive(Debug)]
struct State {
    /// When time alone will have refilled the bucket.
    full_at: Instant,
    served_at: Instant,
    suspended_until: Instant,
    issued: u64,
    waiting: BTreeMap<Key, oneshot::Sender<()>>,
}

impl State {
    /// When the first waiter's token is due.
    fn next_token(&self) -> Option<Instant> {
        let ((priority, _), _) = self.waiting.first_key_value()?;
        let refilled = self.full_at.before(TOKEN * (CAPACITY - 1));
        Some(if priority.is_backlog {
            refilled
        } else {
            refilled.min(self.served_at.after(RECENT_INTERVAL))
        })
    }
}

impl RetryBudget {
    pub(in crate::driver) fn new(clock: Clock) -> Self {
        Self {
            clock,
            state: Mutex::new(State {
                full_at: Instant::ORIGIN,
                served_at: Instant::ORIGIN,
                suspended_until: Instant::ORIGIN,
                issued: 0,
                waiting: BTreeMap::new(),
            }),
            is_full: AtomicBool::new(true),
            fastest: AtomicU64::new(u64::MAX),
            changed: Notify::new(),
        }
    }

    /// Waits for a token.
    pub(super) async fn take(&self, priority: Priority) {
        let (sender, turn) = oneshot::channel();
        let _place = {
            let mut state = self.state();
            state.issued += 1;
            let key = (priority, Reverse(state.issued));
            state.waiting.insert(key, sender);
            Place { budget: self, key }
        };
        self.add(0.0);
        let _ = turn.await;
    }

    /// Records how long a release `took`, and returns the fastest one so far. It takes no lock.
    pub(in crate::driver) fn fastest(&self, took: Duration) -> Duration {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(self.fastest.fetch_min(micros, Relaxed)).min(took)
    }

    /// Whether an answer has nothing to earn. It takes no lock.
    pub(in crate::driver) fn is_full(&self) -> bool {
        self.is_full.load(Relaxed)
    }

    /// A retry gets its token back with what it earns. A full store has performed most unconfirmed
    /// releases, so there a retry that finds nothing gets neither, and yields to new calls.
    pub(in crate::driver) fn earn(&self, answer: &Answer) {
        let earned = if answer.is_retry && answer.released != Released::NotOurs {
            EARNING_LATENCY
                .div_duration_f64(answer.took)
                .min(MAX_EARNED)
        } else if answer.is_prompt {
            1.0
        } else {
            return;
        };
        self.add(earned + f64::from(answer.is_retry));
    }

    /// Lets every retry go `until` then. A shutdown or an exit is too brief for a ramp-up.
    pub(in crate::driver) fn suspend(&self, until: Instant) {
        let mut state = self.state();
        state.suspended_until = state.suspended_until.max(until);
        drop(state);
        self.add(0.0);
    }

    pub(in crate::driver) fn refill(&self) {
        self.add(CAPACITY.into());
    }

    /// Hands out the tokens. A waiter cannot do that for the others, because its task may be blocked.
    pub(super) async fn run(&self) -> ! {
        loop {
            let next = self.hand_out(Duration::ZERO);
            tokio::select! { biased;
                () = exit::begun() => break,
                () = self.changed.notified() => {}
                () = self.clock.sleep_until(next), if next < Instant::MAX => {}
            }
        }
        self.suspend(Instant::MAX);
        std::future::pending().await
    }

    /// Hands them out at once, because a batch of answers would overflow the bucket.
    fn add(&self, tokens: f64) {
        if self.hand_out(TOKEN.mul_f64(tokens)) < Instant::MAX {
            self.changed.notify_one();
        }
    }

    /// Returns when the next waiter's token is due.
    fn hand_out(&self, credit: Duration) -> Instant {
        let mut state = self.state();
        state.full_at = state.full_at.before(credit);
        let (mut served, now) = (Vec::new(), self.clock.now());
        while let Some(due) = state.next_token()
            && (due <= now || now < state.suspended_until)
        {
            let empty = now.after(TOKEN * CAPACITY);
            state.full_at = state.full_at.max(now).after(TOKEN).min(empty);
            state.served_at = now;
            served.extend(state.waiting.pop_first());
        }
        let next = state.next_token();
        self.is_full.store(state.full_at <= now, Relaxed);
        // Waking runs code of the waiter's executor.
        drop(state);
        for (_, waiter) in served {
            let _ = waiter.send(());
        }
        next.unwrap_or(Instant::MAX)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// Leaves the queue when it is dropped.
struct Place<'a> {
    budget: &'a RetryBudget,
    key: Key,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let _sender = self.budget.state().waiting.remove(&self.key);
    }
}
