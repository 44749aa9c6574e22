//! A token bucket for the retries and hedged copies of all of a client's releases.
//!
//! During an outage only time refills it, so the rate of retries does not depend on how many
//! releases are unconfirmed. Afterwards answers [earn](RetryBudget::earn) tokens, and the backlog
//! drains with the capacity that new calls leave.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    ops::Range,
    sync::{
        MutexGuard,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use leasehold_core::{Instant, Released};
use tokio::sync::{Notify, oneshot};

use crate::{
    backend::{hedge, latency::Latency},
    clock::Clock,
    driver::shutdown::exit,
    sync::Mutex,
};

/// The time that refills one token.
const TOKEN: Duration = Duration::from_secs(1);
const CAPACITY: u32 = 12;

/// How often a release that is not in the backlog is served from an empty bucket.
const RECENT_INTERVAL: Duration = Duration::from_millis(200);

/// A retry that frees a lock earns one token if its reply is slow, and up to so many if it is fast.
const MAX_EARNED: f64 = 8.0;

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
    call_timeout: Duration,
    /// That of the releases since the bucket was last full.
    latency: Latency,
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
    pub(in crate::driver) fn new(clock: Clock, call_timeout: Duration) -> Self {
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
            call_timeout,
            latency: Latency::default(),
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

    /// Learns from the reply to one copy of a release, which took this `span`.
    ///
    /// A retry gets its token back with what it earns. A full store has performed most unconfirmed
    /// releases, so there a retry that finds nothing gets neither, and yields to new calls.
    pub(in crate::driver) fn earn(&self, span: Range<Instant>, released: Released, is_retry: bool) {
        if self.is_full.load(Relaxed) {
            return;
        }
        let took = span.end - span.start;
        self.latency.record(span.start, span.end);
        // A store that has become slower by itself must still get its retries.
        let own = self.latency.least().min(self.call_timeout / 2);
        let has_room = took <= hedge::SLOW.max(own * 2);
        let earned = if is_retry && released != Released::NotOurs {
            hedge::SLOW.div_duration_f64(took).min(MAX_EARNED)
        } else if has_room {
            1.0
        } else {
            return;
        };
        self.add(earned + f64::from(is_retry));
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
        if self.is_full.swap(state.full_at <= now, Relaxed) {
            self.latency.forget_least();
        }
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
