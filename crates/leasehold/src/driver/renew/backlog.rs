//! Renewals that are due wait here while too many are in flight.
//!
//! In the store's queue they would be overdue and sent again, which adds load until all are lost.
//! Here they only stretch the renewal interval. New acquisitions are paused meanwhile, so a client
//! stops growing at about half of what it could keep.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use leasehold_core::{Instant, Renewal, Ttl};

use crate::{
    backend::latency::Latency,
    driver::{
        admission::{self, Admission, INITIAL_WINDOW, MAX_WINDOW},
        progress::InFlightGuard,
        state::LockState,
    },
    sync::Mutex,
};

/// A renewal to be sent.
#[derive(Clone)]
pub(super) struct Due {
    pub(super) held: Arc<LockState>,
    pub(super) renewal: Renewal,
    /// How long after it is sent it is overdue.
    pub(super) limit: Duration,
}

#[derive(Default)]
pub(super) struct Backlog {
    /// By when each is sent even if the window is full: it may be full of requests that hang.
    waiting: BTreeMap<(Instant, u64), Due>,
    window: Arc<Mutex<Window>>,
    pause: Option<InFlightGuard>,
}

struct Window {
    size: usize,
    in_flight: usize,
    /// A renewal that was sent before this and fails is the retry of a shard that is down.
    excused_until: Instant,
}

impl Default for Window {
    fn default() -> Self {
        Self {
            size: MAX_WINDOW / 4,
            in_flight: 0,
            excused_until: Instant::ORIGIN,
        }
    }
}

impl Backlog {
    /// A renewal waits for at most half of the validity that its lease has left.
    pub(super) fn push(&mut self, due: Due, now: Instant) {
        let latest = now.after((due.held.deadline() - now) / 2);
        self.waiting.insert((latest, due.held.serial), due);
    }

    /// When the next renewal can wait no longer.
    pub(super) fn next_deadline(&self) -> Instant {
        let first = self.waiting.first_key_value();
        first.map_or(Instant::MAX, |((latest, _), _)| *latest)
    }

    /// What is to be sent now, the most urgent first. Pauses `admission` while anything is left.
    pub(super) fn take(&mut self, now: Instant, admission: &Admission) -> Vec<Due> {
        let room = {
            let window = self.window.lock();
            window.size.saturating_sub(window.in_flight)
        };
        let mut taken = Vec::new();
        while (taken.len() < room || self.next_deadline() <= now)
            && let Some((_, due)) = self.waiting.pop_first()
        {
            taken.push(due);
        }
        self.pause = (!self.waiting.is_empty()).then(|| admission.pause());
        taken
    }

    /// Counts so many renewals as in flight until the result is dropped.
    pub(super) fn send(&self, count: usize) -> InFlight {
        self.window.lock().in_flight += count;
        let window = Arc::clone(&self.window);
        InFlight { window, count }
    }
}

/// How many renewals of a batch the store has answered.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Answered {
    None,
    Some,
    All,
}

/// The share of one batch in the window.
pub(super) struct InFlight {
    window: Arc<Mutex<Window>>,
    count: usize,
}

impl InFlight {
    /// Adapts the window to the `span` that the batch took, whose leases have this `ttl`.
    pub(super) fn finish(
        self,
        answered: Answered,
        span: Range<Instant>,
        ttl: Ttl,
        latency: &Latency,
    ) {
        let took = span.end - span.start;
        let threshold = admission::threshold(latency, ttl.get());
        let is_prompt = |took| took <= (latency.least().min(threshold) + threshold) / 2;
        let mut window = self.window.lock();
        if answered == Answered::Some {
            // The failed renewals are retried, in batches of their own, until they expire.
            window.excused_until = span.end.after(ttl.get());
        }
        // A dead shard must not shrink the window of the healthy ones.
        let is_overtaken = latency.replied_at() > span.start && is_prompt(latency.latest());
        let hangs =
            answered != Answered::All && (is_overtaken || span.start < window.excused_until);
        let (size, in_flight) = (window.size, window.in_flight);
        let size = if is_prompt(took) && in_flight >= size {
            size + self.count
        } else if took > threshold && !hangs {
            size.min(in_flight).saturating_sub(self.count.div_ceil(2))
        } else {
            size
        };
        window.size = size.clamp(INITIAL_WINDOW, MAX_WINDOW);
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.window.lock().in_flight -= self.count;
    }
}
