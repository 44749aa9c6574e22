//! Distinguishes a latency spike from a backlog. Both begin with silence, followed by late replies.
//! Only the backlog shrinks when clients throttle, and it takes two round trips to see that.

use std::{ops::Range, time::Duration};

use leasehold_core::Instant;

/// With a larger limit, the client's own load may explain a high latency.
const SMALL_LIMIT: usize = 4;

#[derive(Debug)]
pub(super) struct SpikeTest {
    throttled_at: Instant,
    /// The first round trip since then. It waits behind the whole backlog, if there is one.
    drain: Option<Range<Instant>>,
    has_grown: bool,
}

impl SpikeTest {
    pub(super) const fn new(throttled_at: Instant) -> Self {
        Self {
            throttled_at,
            drain: None,
            has_grown: false,
        }
    }

    /// Records a request of any kind. Returns the store's latency if it is not due to load.
    pub(super) fn record(
        &mut self,
        span: Range<Instant>,
        budget: Duration,
        is_answered: bool,
        limit: usize,
    ) -> Option<Duration> {
        let took = span.end - span.start;
        self.has_grown |= limit > SMALL_LIMIT;
        if span.start < self.throttled_at {
            // It has met the unthrottled load, and still had time to spare.
            return (is_answered && (budget / 4..budget / 4 * 3).contains(&took)).then_some(took);
        }
        let Some(drain) = &self.drain else {
            self.drain = is_answered.then_some(span);
            return None;
        };
        let before = drain.end - drain.start;
        let is_unchanged = match self.has_grown {
            false => took > before / 2 && took > budget / 3,
            // A store that batches requests answers some promptly, however slow it is.
            true => (budget / 4..took).contains(&before) && took > budget / 4 * 3,
        };
        // The cap lets late probes correct a mistake.
        (span.start >= drain.end && is_unchanged).then(|| took.max(before).min(budget * 2))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether consecutive requests show a spike. Each has a latency in ms and a limit.
    fn is_spike(requests: &[(u64, usize)]) -> bool {
        let (mut test, mut now) = (SpikeTest::new(Instant::ORIGIN), Instant::ORIGIN);
        requests.iter().any(|&(millis, limit)| {
            let span = now..now.after(Duration::from_millis(millis));
            now = span.end;
            (test.record(span, Duration::from_secs(2), true, limit)).is_some()
        })
    }

    #[test]
    fn a_prompt_reply_does_not_hide_a_spike() {
        assert!(is_spike(&[(1500, 2), (400, 2), (1400, 3)]));
        assert!(is_spike(&[(1500, 2), (400, 2), (1900, 9)]));
    }

    #[test]
    fn a_drained_backlog_is_no_spike_when_the_store_fills_again() {
        assert!(!is_spike(&[(6000, 2), (1400, 2), (1900, 9)]));
        assert!(!is_spike(&[(100, 2), (1900, 9), (1900, 2)]));
    }
}
