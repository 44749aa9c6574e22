//! The grace period after a failover of a compare-and-swap store.
//!
//! The new primary may lack the last writes of the old one, so a lock that looks free may still have
//! a holder. For a few seconds, clients therefore grant nothing, and each holder *reclaims* its lease
//! by writing it again under its old fencing token.
//!
//! A reclaim is the only write that re-creates a lock, so it keeps two invariants:
//!
//! - It never displaces a later holder. [`Entry::reclaim`] decides that, for Redis too.
//! - It never revives a released lock. A client reads the value first, and only then asks whether its
//!   guard is still valid. If a release is written in between, the reclaim's compare-and-swap fails.

use alloc::vec::Vec;
use core::time::Duration;

use super::Command;
use crate::{
    Instant, Owner, Reclaim,
    entry::{Crowd, Entry, Member, NoticeKind, Turn, Waiter},
};

/// The grace period that began with the store's latest epoch, on this process's clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GracePeriod {
    /// When this process learned of the epoch.
    noticed: Instant,
    end: Instant,
}

/// The rules for one write during a grace period: it grants nothing, and first reclaims some leases.
#[derive(Clone, Debug)]
pub struct Grace {
    /// When grants resume.
    pub end: Instant,
    /// When the leases were looked up.
    now: Instant,
    leases: Vec<(Owner, Reclaim)>,
}

impl GracePeriod {
    /// The default length, which is enough for a holder that polls once a second to replace a silent connection.
    pub const LENGTH: Duration = Duration::from_secs(3);

    /// A period of this `length`. The store has reported the `age` of its epoch, in a reply that had
    /// arrived by `now`.
    ///
    /// The reply's delay can only move the end later, so this process never grants too early.
    #[must_use]
    pub fn new(length: Duration, age: Duration, now: Instant) -> Self {
        let end = now.after(length.saturating_sub(age));
        Self { noticed: now, end }
    }

    /// Whether nothing may be granted at `now`.
    #[must_use]
    pub fn lasts(&self, now: Instant) -> bool {
        now < self.end
    }

    /// The rules for a write of `commands`, or `None` if the period is over.
    ///
    /// `lease_of` is [`Lifecycle::reclaim`](crate::lifecycle::Lifecycle::reclaim) for an owner. Call
    /// this only after the value was read, or a reclaim could overtake its own guard's release.
    pub fn at(
        &self,
        now: Instant,
        commands: &[Command],
        lease_of: impl Fn(&Owner, bool) -> Option<Reclaim>,
    ) -> Option<Grace> {
        let reclaim = |command: &Command| {
            let owner = command.owner()?;
            let lease = lease_of(owner, matches!(command, Command::Release(..)))?;
            // The failover cannot have lost a lease that the new server has confirmed. If such a
            // lease is missing, somebody has force-released it, and a reclaim would undo that.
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
    /// Whether a lease may need a reclaim. The caller must then create the value if it is missing.
    #[must_use]
    pub const fn reclaims(&self) -> bool {
        !self.leases.is_empty()
    }

    /// Restores the leases, and returns whether `entry` has any of them now. The new epoch's tokens
    /// are above `base`.
    pub(super) fn reclaim(&self, base: u64, entry: &mut Entry, turn: &mut Turn<'_>) -> bool {
        let mut has_any = false;
        for (owner, lease) in &self.leases {
            // A release reclaims its lease too, and may be repeated. The repeat finds the minimum
            // hold that the first has left, and must not turn it back into a held lock.
            let is_released = |member: &Member| member.owner == *owner && member.kept;
            if entry.members.iter().any(is_released) {
                continue;
            }
            if let Some(restored) = self.restore(owner, lease, base, entry, turn) {
                *entry = restored;
                has_any = true;
            }
        }
        has_any
    }

    /// A copy of `entry` that has the lease of `owner`, or `None` if that lease is lost.
    fn restore(
        &self,
        owner: &Owner,
        lease: &Reclaim,
        base: u64,
        entry: &Entry,
        turn: &mut Turn<'_>,
    ) -> Option<Entry> {
        let now = turn.now;
        let lease = Reclaim {
            // The lease keeps its age, because a minimum hold counts from the grant.
            granted: lease.granted.map(|granted| now.before(self.now - granted)),
            // On Redis, a counter above the time of the last confirmation reveals a rival on the
            // former server. Here any write can raise the counter, so that check would report false
            // losses. This value turns it off.
            confirmed: Instant::MAX,
            ..*lease
        };

        // No write in the period raises the counter above the base. If it is there, a client whose
        // period had ended may have granted the lock since the failover. A semaphore keeps its
        // earlier members then, so only the count shows that this permit has been given away.
        let is_member = entry.members.iter().any(|it| it.owner == *owner);
        if turn.counter.last() > base && !is_member && !entry.fits(lease.mode) {
            return None;
        }

        // `Entry::reclaim` evicts members with a lower token, as holders whose release was lost. But
        // readers and permits from an earlier epoch have a lower token too, and may still be held.
        // Evicting them would admit a writer or an extra permit beside them, so we set them aside.
        let is_earlier_sharer = |member: &mut Member| {
            member.owner != *owner
                && member.expires > now
                && member.token < lease.token
                && lease.mode.joins(member.mode)
        };
        let mut restored = entry.clone();
        let sharers = Vec::from_iter(restored.members.extract_if(.., is_earlier_sharer));

        let is_restored = restored.reclaim(owner, &lease, base + 1..u64::MAX, turn);
        restored.members.extend(sharers);
        is_restored.then_some(restored)
    }
}

/// Tells the first waiter to ask again, if a write has made room for it.
///
/// A release in the period hands the lock to nobody. Without this notice, the lock would stay idle
/// until that waiter's next heartbeat, although its own process may know that the period is over.
/// A write that changes no member sends none, or every such write would wake the waiter again.
pub(super) fn wake_first(before: &Entry, entry: &Entry, turn: &mut Turn<'_>) {
    if let Some(first) = entry.queue.first()
        && entry.fits(first.mode)
        && before.members != entry.members
    {
        turn.tell(&first.owner, None, NoticeKind::Again);
    }
}

/// The waiters during a grace period. None counts as gone, so all keep their places. None can hear
/// of a grant, so no release hands over a lock that another holder may be about to reclaim.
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
