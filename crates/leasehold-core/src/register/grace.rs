//! The grace period after a failover: nothing is granted, and holders write their leases again.
//!
//! Compare-and-swap orders a reclaim against everything else. It is decided after its value was read,
//! so it loses to any release or grant that is written in between.

use alloc::vec::Vec;
use core::time::Duration;

use super::Command;
use crate::{
    Instant, Owner, Reclaim,
    entry::{Crowd, Entry, Member, NoticeKind, Turn, Waiter},
};

/// The period that began with a store's latest epoch, on this process's clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GracePeriod {
    /// Leases that were confirmed since then are known to the new server.
    noticed: Instant,
    end: Instant,
}

/// What a draft has to observe in a grace period.
#[derive(Clone, Debug)]
pub struct Grace {
    /// When grants resume.
    pub end: Instant,
    now: Instant,
    leases: Vec<(Owner, Reclaim)>,
}

impl GracePeriod {
    /// A holder that polls once a second has time to replace a silent connection.
    pub const LENGTH: Duration = Duration::from_secs(3);

    /// The store has said that its epoch has this `age`, in a reply that had arrived by `now`.
    #[must_use]
    pub fn new(age: Duration, now: Instant) -> Self {
        let end = now.after(Self::LENGTH.saturating_sub(age));
        Self { noticed: now, end }
    }

    /// Whether nothing may be granted at `now`.
    #[must_use]
    pub fn lasts(&self, now: Instant) -> bool {
        now < self.end
    }

    /// The rules for `commands`, unless the period is over. `lease_of` is
    /// [`Lifecycle::reclaim`](crate::lifecycle::Lifecycle::reclaim) for an owner. Their value must have
    /// been read before `now`.
    pub fn at(
        &self,
        now: Instant,
        commands: &[Command],
        lease_of: impl Fn(&Owner, bool) -> Option<Reclaim>,
    ) -> Option<Grace> {
        let reclaim = |command: &Command| {
            let owner = command.owner()?;
            let lease = lease_of(owner, matches!(command, Command::Release(..)))?;
            (lease.confirmed < self.noticed).then(|| (owner.clone(), lease))
        };
        self.lasts(now).then(|| Grace {
            end: self.end,
            now,
            leases: commands.iter().filter_map(reclaim).collect(),
        })
    }
}

impl Grace {
    /// Whether a lease may have to be written again, for which a missing value must be created.
    #[must_use]
    pub const fn reclaims(&self) -> bool {
        !self.leases.is_empty()
    }

    /// Restores the leases, and returns whether `entry` has any of them now. Only a client that knows
    /// no grace period can have raised the counter above `base`.
    pub(super) fn reclaim(&self, base: u64, entry: &mut Entry, turn: &mut Turn<'_>) -> bool {
        let mut has_any = false;
        for (owner, lease) in &self.leases {
            // A repeated release finds the minimum hold that the first has left.
            if (entry.members.iter()).any(|it| it.owner == *owner && it.kept) {
                continue;
            }
            let lease = Reclaim {
                granted: lease.granted.map(|it| turn.now.before(self.now - it)),
                // Any write raises the counter, so it shows no rival on the former server.
                confirmed: Instant::MAX,
                ..*lease
            };
            // Those who share the lock under the token of an earlier epoch may still hold it.
            let now = turn.now;
            let is_earlier = |it: &mut Member| {
                let is_other = it.owner != *owner && it.expires > now;
                is_other && it.token < lease.token && lease.mode.joins(it.mode)
            };
            let mut restored = entry.clone();
            let earlier = Vec::from_iter(restored.members.extract_if(.., is_earlier));
            let mut fits = restored.reclaim(owner, &lease, base + 1..u64::MAX, turn);
            for member in earlier {
                fits &= restored.fits(member.mode);
                restored.members.push(member);
            }
            if fits {
                (*entry, has_any) = (restored, true);
            }
        }
        has_any
    }
}

/// In place of a hand-off, has the first waiter ask again. Its own process may know that the period
/// is over.
pub(super) fn wake_first(before: &Entry, entry: &Entry, turn: &mut Turn<'_>) {
    let first = entry.queue.first().filter(|it| entry.fits(it.mode));
    if let Some(first) = first.filter(|_| before.members != entry.members) {
        turn.tell(&first.owner, None, NoticeKind::Again);
    }
}

/// Waiters stay in the queue, and none is handed the lock.
#[derive(Debug)]
pub(super) struct Unserved;

impl Crowd for Unserved {
    fn is_gone(&mut self, _session: &str) -> bool {
        false
    }

    fn can_hear(&mut self, _waiter: &Waiter) -> bool {
        false
    }
}

#[cfg(test)]
mod tests;
