//! The limit on attempts in flight after timeouts, until it has grown back to the base window.

use std::time::Duration;

use leasehold_core::Instant;

use super::{Sample, probe, spike::SpikeTest};

const MIN_LIMIT: usize = 2;

/// How much the limit grows per round trip while that does not raise the latency.
const PROBE_FACTOR: usize = 4;

/// Latencies are averaged over so many replies, because acquires differ in their round trips.
const SAMPLES: u32 = 8;

/// It ends once it has held back no call for this long.
const EXPIRY: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Congestion {
    pub(super) limit: usize,
    /// Roughly the lowest latency since it began, and when it was seen.
    lowest: Duration,
    lowest_at: Instant,
    /// Attempts sent before this waited behind abandoned requests, and are not averaged.
    first_reply_at: Option<Instant>,
    /// Throttling has brought a reply within a third of its timeout.
    has_helped: bool,
    began_in_silence: bool,
    /// Present if a late probe began it, and no rising latency preceded that.
    pub(super) spike: Option<SpikeTest>,
    samples: u32,
    pub(super) smoothed: Duration,
    /// The smoothed latency while the limit was small.
    unloaded: Duration,
    resized_at: Instant,
    /// When the store last looked full. Much later, only an outage or a dead shard holds calls back.
    loaded_at: Instant,
    pub(super) held_back_at: Instant,
}

impl Congestion {
    /// It begins at the smallest limit, because the store has abandoned requests to work off.
    pub(super) fn new(now: Instant, began_in_silence: bool) -> Self {
        Self {
            limit: MIN_LIMIT,
            lowest: Duration::MAX,
            lowest_at: now,
            first_reply_at: None,
            has_helped: false,
            began_in_silence,
            spike: None,
            samples: 0,
            smoothed: Duration::ZERO,
            unloaded: Duration::ZERO,
            resized_at: now,
            loaded_at: now,
            held_back_at: now,
        }
    }

    pub(super) fn has_expired(&self, now: Instant) -> bool {
        now - self.held_back_at > EXPIRY || now - self.loaded_at > probe::TIMEOUT
    }

    /// Whether a small limit has left the latency high, and a larger one has not raised it.
    pub(super) fn is_slow_but_not_full(&self, budget: Duration) -> bool {
        self.lowest > budget / 8
            && self.unloaded > budget / 4
            && self.smoothed <= self.unloaded * 3 / 2
    }

    /// Whether the abandoned requests are long gone, and every reply has still been slow.
    pub(super) fn is_futile(&self, sample: &Sample) -> bool {
        // Clients notice a silence together. Otherwise the others may not have throttled yet.
        let grace = sample.budget * if self.began_in_silence { 1 } else { 6 };
        let is_drained = |it: Instant| sample.sent >= it.after(grace);
        !self.has_helped && self.samples > 0 && self.first_reply_at.is_some_and(is_drained)
    }

    pub(super) fn timed_out(&mut self, now: Instant) {
        self.shrink_to(self.limit * 3 / 4, now);
        (self.resized_at, self.loaded_at, self.held_back_at) = (now, now, now);
    }

    /// Keeps a full store's latency between 25 % and 60 % of the timeout. A store that is slower than
    /// that at any limit is not full, so the limit grows.
    pub(super) fn answered(&mut self, sample: &Sample, concurrent: usize) {
        let now = sample.ended();
        self.measure(sample, concurrent);
        let measured = sample.took.div_duration_f64(sample.budget);
        if measured > 0.125 {
            self.loaded_at = now;
        }
        // By Little's law, a full store's latency is proportional to the requests in flight.
        let expected = measured * self.limit as f64 / concurrent as f64;
        if expected < 0.25 {
            self.limit += 1;
        } else if self.is_slow_but_not_full(sample.budget) {
            // While the latency falls, the store is still working off its queue.
            if sample.sent >= self.lowest_at && self.limit < concurrent * PROBE_FACTOR {
                self.limit += PROBE_FACTOR - 1;
            }
        } else if measured.min(expected) > 0.6 {
            self.shrink_to(self.limit - 1, now);
        } else if now - self.resized_at > sample.budget * 2 {
            // So that clients converge on equal shares.
            self.limit += 1;
        } else {
            return;
        }
        self.resized_at = now;
    }

    fn measure(&mut self, sample: &Sample, concurrent: usize) {
        let now = sample.ended();
        if sample.took < self.lowest / 8 * 7 {
            self.lowest = sample.took;
            self.lowest_at = now;
        }
        self.has_helped |= sample.took < sample.budget / 3;
        if sample.sent < *self.first_reply_at.get_or_insert(now) {
            return;
        }
        self.samples = self.samples.saturating_add(1);
        let count = self.samples.min(SAMPLES);
        self.smoothed = (self.smoothed * (count - 1) + sample.took) / count;
        if self.samples == count || concurrent.max(self.limit) == MIN_LIMIT {
            self.unloaded = self.smoothed;
        }
    }

    fn shrink_to(&mut self, limit: usize, now: Instant) {
        if limit > MIN_LIMIT {
            self.limit = limit;
        } else if self.limit > MIN_LIMIT {
            // The store may have become slower, so it is measured anew.
            *self = Self {
                first_reply_at: self.first_reply_at.filter(|_| !self.has_helped),
                spike: self.spike.take(),
                ..Self::new(now, self.began_in_silence)
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use leasehold_core::Ttl;

    use super::*;

    /// Its smoothed latency becomes the baseline, where a zero would never be replaced.
    #[test]
    fn it_is_not_futile_until_a_new_measurement_has_a_sample() {
        let at = |seconds| Instant::ORIGIN.after(Duration::from_secs(seconds));
        let sample = Sample::new(at(10)..at(15), at(14), at(5) - at(0), Ttl::DEFAULT);
        let mut congestion = Congestion::new(at(0), true);
        (congestion.limit, congestion.first_reply_at) = (MIN_LIMIT + 1, Some(at(1)));
        congestion.timed_out(at(9));
        assert!(!congestion.is_futile(&sample));
        congestion.answered(&sample, MIN_LIMIT);
        assert!(congestion.is_futile(&sample));
    }
}
