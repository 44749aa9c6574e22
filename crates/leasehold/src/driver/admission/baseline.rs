//! Recognises a store that is slow but not full. Throttling it would only shed calls.
//!
//! While calls arrive faster than a store serves them, its latency rises until the window is full.
//! So a steady latency with room in the window is the store's own.

use std::time::Duration;

use leasehold_core::Instant;

use super::Sample;

#[derive(Debug, Default)]
pub(super) struct Baseline {
    /// The unloaded latency, if it is known to be high.
    latency: Option<Duration>,
    /// The mean latencies of the last two intervals.
    means: [Duration; 2],
    interval: Option<Interval>,
    /// An attempt has timed out since the last reply.
    has_timed_out: bool,
}

/// The replies during half a timeout.
#[derive(Debug)]
struct Interval {
    end: Instant,
    total: Duration,
    replies: u32,
    /// The window had room for each attempt, and none timed out.
    had_room: bool,
}

impl Interval {
    fn mean(&self) -> Duration {
        self.total / self.replies
    }
}

impl Baseline {
    pub(super) fn at(latency: Duration) -> Self {
        Self {
            latency: Some(latency),
            means: [latency; 2],
            ..Self::default()
        }
    }

    /// Timeouts hide the slowest replies, so a rising latency would look steady.
    pub(super) fn timed_out(&mut self) {
        self.has_timed_out = true;
    }

    /// Forgets a baseline that cannot explain this `latency`.
    pub(super) fn check(&mut self, latency: Duration) {
        if self.latency.is_none_or(|it| latency >= it * 2) {
            *self = Self::default();
        }
    }

    /// Whether the latency is a large part of `budget`, and load has not raised it.
    pub(super) fn explains_timeout(&self, budget: Duration) -> bool {
        // A stall inflates one interval.
        let mean = self.means[0].min(self.means[1]);
        // A growing queue would have taken the last replies closer to the timeout.
        let stopped_abruptly =
            |it: &Interval| it.had_room && (budget / 4..budget / 10 * 7).contains(&it.mean());
        self.latency
            .is_some_and(|it| it > budget / 4 && mean < it * 2)
            || self.interval.as_ref().is_some_and(stopped_abruptly)
    }

    pub(super) fn answered(&mut self, sample: &Sample, had_room: bool) {
        let now = sample.ended();
        if let Some(ended) = self.interval.take_if(|it| it.end <= now) {
            let mean = ended.mean();
            let is_steady = mean.abs_diff(self.means[1]) < sample.budget / 16;
            self.means = [self.means[1], mean];
            self.latency.take_if(|it| mean < *it / 2);
            if is_steady && ended.had_room && mean > sample.budget / 4 {
                self.latency.get_or_insert(mean);
            }
        }
        let interval = self.interval.get_or_insert(Interval {
            end: now.after(sample.budget / 2),
            total: Duration::ZERO,
            replies: 0,
            had_room,
        });
        interval.total += sample.took;
        interval.replies = interval.replies.saturating_add(1);
        interval.had_room &= had_room && !self.has_timed_out;
        self.has_timed_out = false;
    }
}
