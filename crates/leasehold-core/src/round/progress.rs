//! How fast a queue moves, as one process sees it on its own clock.

use core::{mem, time::Duration};

use super::pacing::SHORT_QUEUE;
use crate::{Instant, Mode, entry::Waiter};

/// The average covers so many lengths of the queue.
const WINDOW: u32 = 2;

/// A moving average of the time that each hand-off takes. Waiters that give up look like hand-offs.
/// Long holds are left out, because they say nothing about the queue after them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Progress {
    last: Option<Sample>,
    elapsed: Duration,
    hand_offs: u32,
}

/// The queue at one instant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Sample {
    at: Instant,
    last_ticket: u64,
    hand_offs: u32,
}

impl Progress {
    /// Takes in the live waiters of a value that was just read. `has_stayed` says that a waiter of
    /// this process has been among them since the last call. Waiters give up after about `timeout`,
    /// and only a long hold lets more than `slowest` pass between their joins or their departures.
    pub(super) fn observe(
        &mut self,
        queue: &[&Waiter],
        has_stayed: bool,
        timeout: Duration,
        slowest: Duration,
        now: Instant,
    ) {
        let length = hand_offs(queue.iter().copied());
        let sample = queue.last().map(|it| Sample {
            at: now,
            last_ticket: it.ticket,
            hand_offs: length,
        });
        let Some(last) = mem::replace(&mut self.last, sample) else {
            return;
        };
        let earlier = queue.iter().filter(|it| it.ticket <= last.last_ticket);
        let left = hand_offs(earlier.copied());
        let (gap, passed) = (now - last.at, last.hand_offs.saturating_sub(left));
        let changes = passed.max(length - left);
        let is_fast = |pace: Duration| pace < self.pace() && pace * last.hand_offs < timeout / 2;
        if passed as usize >= SHORT_QUEUE && is_fast(gap / passed) {
            // Waiters that give up cannot explain this speed, so the average is outdated.
            (self.elapsed, self.hand_offs) = (gap, passed);
        } else if left == 0 && !has_stayed {
            // The earlier waiters may have left long ago, so this is only an upper bound.
            self.set_pace(self.pace().min(gap / last.hand_offs));
        } else if changes == 0 {
            self.last = sample.map(|it| Sample { at: last.at, ..it });
        } else if gap <= slowest * changes {
            self.elapsed += gap;
            self.hand_offs += passed;
        }
        let window = WINDOW * length.max(last.hand_offs);
        if self.hand_offs > window {
            (self.elapsed, self.hand_offs) = (self.pace() * window, window);
        }
    }

    /// The time that a hand-off takes.
    pub(super) fn pace(&self) -> Duration {
        self.elapsed / self.hand_offs.max(1)
    }

    /// Replaces the average, which later samples then correct.
    pub(super) fn set_pace(&mut self, pace: Duration) {
        self.elapsed = pace * self.hand_offs.max(1);
    }
}

/// How many hand-offs serve these waiters. One serves all readers that wait in a row.
pub(super) fn hand_offs<'a>(waiters: impl IntoIterator<Item = &'a Waiter>) -> u32 {
    let mut follows_reader = false;
    let needs_one = |it: &&Waiter| {
        let is_reader = it.mode == Mode::Read;
        !(mem::replace(&mut follows_reader, is_reader) && is_reader)
    };
    waiters.into_iter().filter(needs_one).count() as u32
}
