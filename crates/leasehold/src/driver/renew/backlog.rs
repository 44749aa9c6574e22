//! Renewals that are due wait here while too many are in flight.
//!
//! In the store's queue they would be overdue and sent again, which adds load until all are lost.
//! Here they only stretch the renewal interval. New acquisitions are paused meanwhile, so a client
//! stops growing at about half of what it could keep.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use leasehold_core::{Instant, Renewal};

use crate::{
    driver::{
        admission::{Admission, BASE_WINDOW, Load, MAX_WINDOW},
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
}

impl Default for Window {
    fn default() -> Self {
        Self {
            size: MAX_WINDOW / 4,
            in_flight: 0,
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

/// The share of one batch in the window.
pub(super) struct InFlight {
    window: Arc<Mutex<Window>>,
    count: usize,
}

impl InFlight {
    /// Adapts the window to how long the batch took, whether it was answered or not.
    pub(super) fn finish(self, latency: Load) {
        let mut window = self.window.lock();
        let Window { size, in_flight } = *window;
        let size = match latency {
            Load::Low if in_flight >= size => size + self.count,
            Load::High => size.min(in_flight).saturating_sub(self.count.div_ceil(2)),
            _ => size,
        };
        window.size = size.clamp(BASE_WINDOW, MAX_WINDOW);
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.window.lock().in_flight -= self.count;
    }
}
