//! A crowd of short waits stays out of the queue behind a long hold.
//!
//! Such waiters will probably leave again, and each join and cut can defeat the renewal of a holder
//! that knows no edits. Cuts keep that queue too short for [shedding](super::shedding) to begin. A
//! process belongs to a crowd if it has lately withdrawn a waiter, and keeps losing its writes.

use alloc::vec::Vec;
use core::time::Duration;

use super::{Command, Draft, pacing::CHURN, shedding::join_of};
use crate::{Instant, entry::Waiter};

/// So many lost writes in a row show a crowd. A few workers that happen to meet lose fewer.
pub(super) const LOSSES: u8 = 3;

/// A waiter that stays out looks again after half of its time, and after this at the latest.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// The indexes of the `commands` that `draft` adds to the queue and that must stay out of it, each
/// with the time until it should look again. `queue_now` is `now` on the clock of `draft`.
pub(super) fn shed<V>(
    draft: &Draft<V>,
    commands: &[Command],
    queue_now: Instant,
    now: Instant,
) -> Vec<(usize, Duration)> {
    let holders = draft.entry.members.iter().filter(|it| !it.kept);
    let ages = holders.map(|it| queue_now - it.granted);
    // A longer wait outlasts the churn, so it would only join late.
    let short = ages.min().unwrap_or_default().min(CHURN);
    let was_queued = |it: &&Waiter| draft.before.queue.iter().any(|old| old.owner == it.owner);
    let live = (draft.entry.queue.iter()).filter(|it| it.alive_until > queue_now);
    let (queued, joining): (Vec<_>, Vec<_>) = live.partition(was_queued);
    let stays_out = |waiter: &Waiter| {
        let (index, give_up) = join_of(&waiter.owner, commands)?;
        // Somebody must be there to take the lock over.
        let has_rival = (queued.iter()).any(|it| it.owner.client() != waiter.owner.client());
        let left = give_up - now;
        (has_rival && left < short).then(|| (index, (left / 2).min(LONGEST_PAUSE)))
    };
    joining.into_iter().filter_map(stays_out).collect()
}
