//! Keeps a job with a period from running more often than that, whatever the phases of its timers.
//!
//! This is the generic cell rate algorithm. A run's marker says when its period was due, and the
//! next is due one period later. A call may be half a period early for that, which moves no due
//! time, so N periods give at most N + 1 runs. A late call moves them, so no run is made up for.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::{markers::Marker, span, wire::MAX_MILLIS};
use crate::driver::millis;

/// What the markers of a job with a period mean for a call.
#[derive(Clone, Copy)]
pub(super) struct Cadence {
    /// As precise as a marker's.
    pub(super) period: Duration,
}

impl Cadence {
    pub(super) fn new(period: Duration) -> Self {
        let period = Duration::from_millis(millis(period).min(MAX_MILLIS));
        Self { period }
    }

    /// When the period was due that a call would run; `None` if the call is too early. The call
    /// came `waited` before `now`.
    pub(super) fn due(
        self,
        markers: &[Marker],
        now: SystemTime,
        waited: Duration,
    ) -> Option<SystemTime> {
        let half = self.period / 2;
        let now = span(UNIX_EPOCH, now);
        let called = now.saturating_sub(waited.min(half));
        // Wall clocks do not drift from run to run, as the store's remaining times would. Those
        // only keep a clock that is ahead from costing the other hosts a run.
        let next_due = |it: &Marker| {
            let by_store = now.saturating_add(it.remaining).saturating_sub(half);
            by_store.min(span(UNIX_EPOCH, it.occurrence) + self.period)
        };
        let due = runs(markers).map(next_due).fold(called, Duration::max);
        (due <= called + half).then(|| UNIX_EPOCH + Duration::from_millis(millis(due)))
    }

    /// A marker lasts for as long as a call can belong to the next period.
    pub(super) fn expiry(self, due: SystemTime) -> SystemTime {
        due + self.period + self.period / 2
    }

    /// Whether the period of a call at `now` was due so early that the store may have lost its marker.
    pub(super) fn may_be_forgotten(
        self,
        markers: &[Marker],
        now: SystemTime,
        lost_before: SystemTime,
    ) -> bool {
        runs(markers)
            .max_by_key(|it| it.occurrence)
            .is_some_and(|last| {
                // After a run that was early, the next is likely to be as early.
                let expected = last.occurrence.min(last.started) + self.period;
                expected < lost_before && now < self.expiry(last.occurrence)
            })
    }
}

/// An attempt uses up no period.
fn runs(markers: &[Marker]) -> impl Iterator<Item = &Marker> {
    markers.iter().filter(|it| it.is_final)
}
