//! The occurrence that a cron run has claimed, and how long its lock stays taken for it.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use leasehold_core::Instant;

use super::{
    cron::{Occurrence, span},
    markers::OwnMarker,
    verdict::MARKER_DELAY,
};
use crate::clock::Clock;

pub(super) struct ClaimedOccurrence {
    pub(super) occurrence: Occurrence,
    pub(super) began: Instant,
    pub(super) marker: Arc<OwnMarker>,
}

impl ClaimedOccurrence {
    /// Keeps the name taken after a success, while its final marker is on the way. Like any minimum
    /// hold, it counts from the grant.
    pub(super) fn completion_hold(&self, clock: &Clock) -> Option<Duration> {
        let (occurrence, now) = (&self.occurrence, clock.wall());
        let hold = hold(occurrence, now).unwrap_or_default().max(MARKER_DELAY);
        (now <= occurrence.deadline + occurrence.skew).then(|| (clock.now() - self.began) + hold)
    }
}

/// The minimum hold from `now`. It covers the skew, and ends before any host's next occurrence.
pub(super) fn hold(occurrence: &Occurrence, now: SystemTime) -> Option<Duration> {
    let room = span(now, occurrence.next).saturating_sub(occurrence.skew);
    Some(room.min(occurrence.skew)).filter(|it| !it.is_zero())
}
