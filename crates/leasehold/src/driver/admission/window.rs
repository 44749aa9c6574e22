//! Decides how many attempts to acquire a lock a client may have in flight. It does no I/O.
//!
//! The window starts at 64, and follows two rules, which are those of delay-based TCP:
//!
//! 1. **Each reply moves it by one**, towards the size at which replies would take a quarter of the
//!    attempts' timeout. That keeps a full store busy, and leaves attempts time to finish.
//! 2. **It drops to 2 when attempts time out although the store answers.** The store has to work off
//!    the abandoned requests, and rule 1 then grows the window again.
//!
//! Only rule 2 takes the window from 64 to less, because latency alone cannot tell a full store from a
//! slow one that has room. Silence alone shrinks nothing, because an outage and a dead shard are
//! silent too. Each further rule names the case of `tests/load/floors.md` that needs it.

use std::{collections::BTreeSet, time::Duration};

use leasehold_core::{Instant, Name, Ttl};

use super::{FEW_CALLS, INITIAL_WINDOW, MAX_WINDOW, Sample, threshold};
use crate::backend::latency::Latency;

/// So few attempts add no queue to a store, and one that hangs does not stop the client.
const MIN_WINDOW: usize = 2;

/// A reply that takes this fraction of the timeout has only just made it.
const BARELY_IN_TIME: f64 = 0.85;

/// So many attempts may hang before the next reply. Replacing more of them could keep a stalled
/// store so busy afterwards that every request times out.
const MAX_HUNG: usize = 4 * INITIAL_WINDOW;

/// An idle client forgets an overload after so long.
const IDLE: Duration = Duration::from_secs(10);

/// A busy client trusts what it has measured for so long. It outlasts the silence of a long backlog.
const STALE: Duration = Duration::from_secs(50);

#[derive(Debug)]
pub(super) struct Window {
    size: usize,
    /// The attempts that have a permit.
    pub(super) in_flight: usize,
    /// That of the attempts, and of probes that were slower.
    latency: Latency,
    /// Attempts from before this have met another queue, and say nothing about the present size.
    measured_since: Instant,
    /// The names whose attempts have timed out since one was last answered.
    timed_out: BTreeSet<Name>,
    /// How many attempts have asked for an [excuse](Self::excuse) since the last reply.
    hung: usize,
    /// The shortest TTL among the client's locks, and when that lock ends unless it is renewed.
    shortest_ttl: (Duration, Instant),
}

/// What a timeout shows.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Diagnosis {
    /// It can be the fault of its name or its shard.
    Nothing,
    /// No attempt is answered. Only a probe can tell whether the store is down or far behind.
    Silence,
    /// The store is behind, so the window has dropped.
    Overload,
}

impl Default for Window {
    fn default() -> Self {
        Self {
            size: INITIAL_WINDOW,
            in_flight: 0,
            latency: Latency::default(),
            measured_since: Instant::ORIGIN,
            timed_out: BTreeSet::new(),
            hung: 0,
            shortest_ttl: (Duration::MAX, Instant::ORIGIN),
        }
    }
}

impl Window {
    /// Whether one of so many `waiting` calls may send its attempt. A client with few calls always may.
    pub(super) const fn has_room(&self, waiting: usize) -> bool {
        self.in_flight < self.size || self.in_flight + waiting <= FEW_CALLS
    }

    /// The time that a call should have left when it sends its attempt. The next reply can be much
    /// slower than the latest, because attempts differ in their round trips ("1-3 round trips").
    pub(super) fn time_needed(&self) -> Duration {
        self.latency.latest() * 3
    }

    /// Restores the initial size if nothing has shown an overload for long: because the client was
    /// idle ("burst after an overload"), or its attempts hang ("dead shard after an overload").
    pub(super) fn resume(&mut self, now: impl FnOnce() -> Instant) {
        let limit = if self.in_flight == 0 { IDLE } else { STALE };
        if self.size < INITIAL_WINDOW && now() - self.latency.replied_at() > limit {
            self.size = INITIAL_WINDOW;
        }
    }

    /// Rule 1, for an attempt that was one of so many `concurrent` ones when it was sent.
    pub(super) fn answered(&mut self, sample: &Sample, concurrent: usize) {
        self.timed_out.clear();
        self.lease_answered(sample.ttl, sample.ended);
        // The backlog from before a drop would pass for a slow store ("priority lane, 8 clients").
        if sample.sent < self.measured_since {
            return;
        }
        let is_throttled = self.size < INITIAL_WINDOW;
        let smallest = if is_throttled {
            MIN_WINDOW
        } else {
            INITIAL_WINDOW
        };
        // The store may have become slower by itself. The latency of the smallest window shows that
        // ("overload ends, latency 4 s"), but a slightly slower store never makes the window so small.
        if is_throttled && sample.ended - self.measured_since > STALE {
            self.measure_afresh(sample.ended);
        } else if self.size == smallest && concurrent <= smallest {
            self.latency.forget_least();
        }
        self.latency.record(sample.sent, sample.ended);
        // No window makes a slow store fast, so the target leaves room above its own latency.
        let mut target = (sample.budget / 4).max(self.latency.least() * 7 / 4);
        if !is_throttled {
            // The queue of a large window must not make the client's own renewals slow.
            target = target.min(threshold(&self.latency, self.shortest_ttl.0) * 7 / 8);
        }
        // A full store's latency is proportional to the requests in flight. Adding one favours the
        // clients that have the smaller windows, until all have equal shares.
        let fitting = concurrent as f64 * target.div_duration_f64(self.latency.smoothed()) + 1.0;
        // A burst must not meet a large size that was never tried.
        let largest = (2 * self.in_flight).clamp(INITIAL_WINDOW, MAX_WINDOW);
        let goal = (fitting as usize).clamp(smallest, largest);
        self.size = goal.clamp(self.size - 1, self.size + 1);
    }

    /// Rule 2, for an attempt on `name`.
    pub(super) fn timed_out(&mut self, sample: &Sample, name: &Name) -> Diagnosis {
        // A few names can be slow by themselves ("1 slow name"), and a store with room can have a
        // few slow replies ("latency 2000+3300 ms").
        if self.timed_out.len() < FEW_CALLS {
            self.timed_out.insert(name.clone());
            return Diagnosis::Nothing;
        }
        if self.latency.replied_at() <= sample.sent {
            return Diagnosis::Silence;
        }
        // A growing queue makes the last replies take almost the whole timeout. Faster ones mean
        // that these attempts went to a dead shard, or that an outage has begun.
        if self.latency.latest() < sample.budget.mul_f64(BARELY_IN_TIME) {
            return Diagnosis::Nothing;
        }
        self.size = MIN_WINDOW;
        self.measure_afresh(sample.ended);
        Diagnosis::Overload
    }

    /// The store has answered a probe that was `sent` then, so it is alive.
    pub(super) fn probed(&mut self, sent: Instant, now: Instant) {
        if now - sent > self.latency.latest() {
            // Attempts that are sent with too little time never show that the store has become slower.
            self.latency.record(sent, now);
        } else {
            // Reads may bypass the attempts' queue, so a fast one does not show that it is short.
            self.latency.heard(now);
        }
    }

    /// The store has answered an attempt or a renewal for a lease with this `ttl`.
    pub(super) fn lease_answered(&mut self, ttl: Ttl, now: Instant) {
        self.hung = 0;
        if ttl.get() <= self.shortest_ttl.0 || self.shortest_ttl.1 < now {
            self.shortest_ttl = (ttl.get(), now.after(ttl.get()));
        }
    }

    /// Whether an attempt that has been unanswered for `took` may stop counting, because it hangs
    /// while the store is otherwise fast. Such attempts would fill the window ("dead shard").
    pub(super) fn excuse(&mut self, took: Duration) -> bool {
        self.hung = self.hung.saturating_add(1);
        self.hung <= MAX_HUNG && self.latency.latest() <= took / 2
    }

    fn measure_afresh(&mut self, now: Instant) {
        self.measured_since = now;
        self.latency.forget_least();
    }
}

#[cfg(test)]
mod tests;
