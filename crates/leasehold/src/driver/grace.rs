//! Waits for the end of the grace period, in which a store grants nothing after a restart or a
//! failover.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use leasehold_core::{Instant, register::GracePeriod};

use super::shared::Shared;

/// How much longer a call may take because of grace periods.
const ALLOWANCE: Duration = GracePeriod::LENGTH;

/// The time that one call has spent in grace periods. Its wait stands still meanwhile, so that a
/// failover fails no call that would otherwise get its turn.
#[derive(Debug, Default)]
pub(super) struct GraceWait {
    spent: Duration,
    counted_until: Option<Instant>,
}

impl GraceWait {
    /// By how much a call that would `give_up` then is extended to see the `end` of a grace period.
    /// `None` if that is too late for it.
    pub(super) fn extend(
        &mut self,
        now: Instant,
        end: Instant,
        give_up: Instant,
    ) -> Option<Duration> {
        let uncounted = end - now.max(self.counted_until.unwrap_or(now));
        let extension = uncounted.min(ALLOWANCE - self.spent);
        if extension < uncounted && end >= give_up.after(extension) {
            return None;
        }
        self.spent += extension;
        self.counted_until = self.counted_until.max(Some(end));
        Some(extension)
    }
}

impl Shared {
    pub(super) fn note_grace(&self, end: Instant) {
        self.grace_end.fetch_max(end.as_nanos(), Relaxed);
    }

    /// The latest end of a grace period that a call has met.
    pub(crate) fn grace_end(&self) -> Instant {
        Instant::from_nanos(self.grace_end.load(Relaxed))
    }

    /// By how much grace periods have extended a call of several steps that `began` then.
    pub(crate) fn grace_since(&self, began: Instant) -> Duration {
        // The next step adds what is left of a period by itself.
        let end = self.grace_end();
        end.min(self.clock.now()) - began.max(end.before(ALLOWANCE))
    }

    /// Makes an `attempt` that has no wait of its own, and makes it again after a grace period whose
    /// end its answer names.
    pub(crate) async fn across_grace<T: Send, F: Future<Output = T> + Send>(
        &self,
        attempt: impl Fn() -> F + Send,
        grace_end: impl Fn(&T) -> Option<Instant> + Send,
    ) -> T {
        let mut wait = GraceWait::default();
        loop {
            let answer = attempt().await;
            let now = self.clock.now();
            let end = grace_end(&answer);
            let Some(end) = end.filter(|end| wait.extend(now, *end, now).is_some()) else {
                return answer;
            };
            drop(answer);
            self.note_grace(end);
            self.clock.sleep_until(end).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::ORIGIN.after(Duration::from_secs(seconds))
    }

    #[test]
    fn a_call_is_extended_once_for_each_second_and_by_three_at_most() {
        let seconds = |it| Some(Duration::from_secs(it));
        let mut wait = GraceWait::default();
        assert_eq!(wait.extend(at(0), at(2), at(1)), seconds(2));
        assert_eq!(wait.extend(at(1), at(2), at(3)), seconds(0));
        assert_eq!(wait.extend(at(2), at(6), at(3)), None);
        // A long wait outlasts the period by itself.
        assert_eq!(wait.extend(at(2), at(6), at(60)), seconds(1));
        assert_eq!(GraceWait::default().extend(at(0), at(3), at(0)), seconds(3));
        assert_eq!(GraceWait::default().extend(at(0), at(4), at(0)), None);
    }
}
