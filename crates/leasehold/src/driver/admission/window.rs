//! Decides how many attempts may be in flight. It does no I/O.
//!
//! From [`BASE_WINDOW`] up, the size follows the queueing delay. Only [`Timeouts`] lead below that,
//! because by latency alone a client cannot tell a slow store from one that others have filled.

use std::{ops::Range, time::Duration};

use leasehold_core::{Instant, Name, Ttl};

use super::{
    BASE_WINDOW, FEW_CALLS, MAX_WINDOW, Sample, baseline::Baseline, congestion::Congestion,
    spike::SpikeTest, timeouts::Timeouts,
};
use crate::driver::latency::Load;

#[derive(Debug)]
pub(super) struct Window {
    pub(super) in_flight: usize,
    size: usize,
    /// Its limit replaces the size.
    congestion: Option<Congestion>,
    baseline: Baseline,
    late_probe_at: Option<Instant>,
    pub(super) timeouts: Timeouts,
    /// The smoothed latency with at most [`BASE_WINDOW`] in flight.
    base_latency: Duration,
}

impl Default for Window {
    fn default() -> Self {
        Self {
            in_flight: 0,
            size: BASE_WINDOW,
            congestion: None,
            baseline: Baseline::default(),
            late_probe_at: None,
            timeouts: Timeouts::default(),
            base_latency: Duration::ZERO,
        }
    }
}

impl Window {
    /// Whether one of so many `waiting` calls may send its attempt.
    pub(super) fn has_room(&self, waiting: usize) -> bool {
        self.in_flight < self.limit() || self.in_flight + waiting <= FEW_CALLS
    }

    pub(super) fn is_congested(&self, now: Instant) -> bool {
        self.congestion
            .as_ref()
            .is_some_and(|it| !it.has_expired(now))
    }

    /// Calls are waiting for room.
    pub(super) fn hold_back(&mut self, now: Instant) {
        self.congestion.take_if(|it| it.has_expired(now));
        if let Some(congestion) = &mut self.congestion {
            congestion.held_back_at = now;
        }
    }

    /// The store has answered an attempt that was one of so many `concurrent` ones, or excused.
    pub(super) fn answered(&mut self, sample: &Sample, concurrent: Option<usize>, load: Load) {
        let is_congested = self.is_congested(sample.ended());
        self.timeouts.answered(sample, load, is_congested);
        self.test_for_spike(sample.sent..sample.ended(), sample.budget, true);
        let had_room = !is_congested && concurrent.is_none_or(|it| it < BASE_WINDOW);
        self.baseline.answered(sample, had_room);
        if concurrent.is_none_or(|it| it <= BASE_WINDOW) {
            self.base_latency = (self.base_latency * 7 + sample.took) / 8;
        }
        // It may date from a backlog that the store has worked off since.
        self.base_latency = self.base_latency.min(self.timeouts.recent);
        let Some(concurrent) = concurrent else {
            return;
        };
        // A full window whose calls run out of time has no headroom for the cost of a timeout.
        let is_saturated = concurrent >= BASE_WINDOW && self.timeouts.needed().is_some();
        if is_saturated && load == Load::High && sample.took > sample.budget / 2 {
            self.timeouts.replied_late(sample.ended());
        }
        let unused = self.size.saturating_sub(self.in_flight);
        if let Some(congestion) = &mut self.congestion {
            congestion.answered(sample, concurrent);
            let is_futile = congestion.is_futile(sample);
            if is_futile || congestion.limit >= BASE_WINDOW {
                if is_futile || congestion.is_slow_but_not_full(sample.budget) {
                    self.baseline = Baseline::at(congestion.smoothed);
                }
                self.congestion = None;
            }
        } else if unused > self.size * 3 / 4 {
            self.resize(self.size - 1);
        } else if load == Load::Low {
            self.resize(self.size + usize::from(unused < self.size / 2));
        } else if self.is_slow_but_not_full(sample.took, sample.ttl) {
            self.resize(self.size + usize::from(self.size < concurrent * 5 / 4));
        } else if load == Load::High {
            self.resize(self.size - 1);
        }
    }

    pub(super) fn timed_out(&mut self, sample: &Sample, name: &Name) {
        self.test_for_spike(sample.sent..sample.ended(), sample.budget, false);
        let is_congested = self.is_congested(sample.ended());
        self.baseline.timed_out();
        let is_full = self.in_flight >= self.limit().min(BASE_WINDOW);
        if !self.timeouts.timed_out(sample, name, is_full, is_congested) {
            return;
        }
        if let Some(congestion) = self.congestion.as_mut().filter(|_| is_congested) {
            congestion.timed_out(sample.ended());
        } else if !self.baseline.explains_timeout(sample.budget) {
            self.size = BASE_WINDOW;
            let is_silent = self.timeouts.is_silent_since(sample.sent);
            let mut congestion = Congestion::new(sample.ended(), is_silent);
            if self.has_late_probe() && self.timeouts.recent < sample.budget / 4 {
                congestion.spike = Some(SpikeTest::new(sample.ended()));
            }
            self.congestion = Some(congestion);
        }
    }

    /// The store has answered a probe, which is late after `budget`.
    pub(super) fn probed(&mut self, span: Range<Instant>, budget: Duration) {
        let took = span.end - span.start;
        if took > budget {
            // The first late probe of a silence may only have outlasted a stall.
            if self.has_late_probe() {
                self.baseline.check(took);
            }
            self.late_probe_at = Some(span.end);
            self.timeouts.replied_late(span.end);
        }
        self.test_for_spike(span, budget, true);
    }

    /// Whether a slow attempt that was `sent` then may stop counting.
    pub(super) fn excuse_hung(&mut self, sent: Instant) -> bool {
        self.resize(self.size - 1);
        !self.is_congested(sent) || self.timeouts.is_overtaken(sent)
    }

    /// A renewal was slow, perhaps for a shorter TTL than the attempts have.
    pub(super) fn slow_renewal(&mut self, took: Duration, ttl: Ttl) {
        if !self.is_slow_but_not_full(took, ttl) {
            self.resize(self.size / 2);
        }
    }

    /// Whether a probe was late, and no attempt has been answered since.
    fn has_late_probe(&self) -> bool {
        self.late_probe_at
            .is_some_and(|it| self.timeouts.is_silent_since(it))
    }

    fn test_for_spike(&mut self, span: Range<Instant>, budget: Duration, is_answered: bool) {
        let Some(Congestion { limit, spike, .. }) = &mut self.congestion else {
            return;
        };
        if let Some(latency) = spike
            .as_mut()
            .and_then(|it| it.record(span, budget, is_answered, *limit))
        {
            (self.baseline, self.congestion) = (Baseline::at(latency), None);
        }
    }

    fn limit(&self) -> usize {
        self.congestion.as_ref().map_or(self.size, |it| it.limit)
    }

    /// Calls run out of time, a larger window has not raised the latency, and `ttl` tolerates it.
    fn is_slow_but_not_full(&self, took: Duration, ttl: Ttl) -> bool {
        self.timeouts.needed().is_some()
            && took <= self.base_latency / 8 * 9
            && took.max(self.timeouts.peak) <= ttl.get() / 12
    }

    fn resize(&mut self, size: usize) {
        self.size = size.clamp(BASE_WINDOW, MAX_WINDOW);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUDGET: Duration = Duration::from_secs(5);

    /// The limit after rounds in which one of so many `concurrent` attempts is answered after `latency`,
    /// and some time out.
    fn limit_after(rounds: u64, latency: Duration, concurrent: usize, timeouts: usize) -> usize {
        let mut window = Window {
            in_flight: concurrent,
            ..Window::default()
        };
        let ttl = Ttl::new(BUDGET * 6).unwrap();
        for round in 0..rounds {
            let now = Instant::ORIGIN.after(Duration::from_secs(10 + round));
            let sample = |took| {
                let sent = now.before(took);
                Sample::new(sent..sent.after(BUDGET), now, BUDGET, ttl)
            };
            window.answered(&sample(latency), Some(concurrent), Load::High);
            for name in 0..timeouts {
                window.timed_out(&sample(BUDGET), &Name::new(format!("n{name}")).unwrap());
            }
        }
        window.limit()
    }

    #[test]
    fn a_series_of_timeouts_is_congestion_if_the_window_was_saturated() {
        assert_eq!(limit_after(2, BUDGET / 3 * 2, BASE_WINDOW, 10), 2);
        assert_eq!(
            limit_after(2, BUDGET / 3 * 2, BASE_WINDOW / 2, 10),
            BASE_WINDOW
        );
    }

    #[test]
    fn timeouts_between_slow_replies_are_congestion_if_they_stay_the_majority() {
        let slow = BUDGET / 3;
        assert_eq!(limit_after(30, slow, BASE_WINDOW, 3), 2);
        assert_eq!(limit_after(8, slow, BASE_WINDOW, 3), BASE_WINDOW);
        assert_eq!(limit_after(30, slow, BASE_WINDOW / 2, 3), BASE_WINDOW);
    }
}
