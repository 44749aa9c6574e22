//! Spreads the calls of a busy minute. Each opens a connection, also on the hosts that then skip it.

use std::time::{Duration, SystemTime};

use leasehold::Occurrence;

use crate::time::Instant;

/// So many calls start at once.
const BURST: u32 = 4;
/// The others follow at this interval, unless that would take longer than [`SPREAD`].
const INTERVAL: Duration = Duration::from_millis(200);
const SPREAD: Duration = Duration::from_secs(5);

/// A call of the job `name`.
#[derive(Clone)]
pub(super) struct Call {
    pub(super) name: String,
    pub(super) occurrence: Occurrence,
    /// It was decided on after the occurrence's own minute.
    pub(super) is_late: bool,
}

/// The calls that have no process yet, each with its start time.
#[derive(Default)]
pub(super) struct Queue(Vec<(Instant, Call)>);

impl Queue {
    /// Adds `calls` at the time that the two clocks show. The nearest deadline comes first.
    pub(super) fn add(&mut self, mut calls: Vec<Call>, (now, wall): (Instant, SystemTime)) {
        calls.sort_by_key(|it| it.occurrence.deadline);
        let count = u32::try_from(calls.len()).unwrap_or(u32::MAX);
        let interval = INTERVAL.min(SPREAD / count.max(1));
        for (position, call) in (1_u32..).zip(calls) {
            let Occurrence { at, deadline, .. } = call.occurrence;
            let early = at.duration_since(wall).unwrap_or_default();
            let left = deadline.duration_since(wall.max(at)).unwrap_or_default();
            let delay = (interval * position.saturating_sub(BURST)).min(left / 4);
            self.0.push((now.after(early + delay), call));
        }
    }

    /// Removes the calls whose time has come.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<Call> {
        let due = self.0.extract_if(.., |it| it.0 <= now);
        due.map(|it| it.1).collect()
    }

    /// When the next call starts; `None` if there is none.
    pub(super) fn next_start(&self) -> Option<Instant> {
        self.0.iter().map(|it| it.0).min()
    }

    pub(super) fn calls(&self) -> impl Iterator<Item = &Call> {
        self.0.iter().map(|it| &it.1)
    }
}
