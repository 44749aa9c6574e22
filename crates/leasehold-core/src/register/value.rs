//! One version of a name, as plain data.

use alloc::collections::BTreeMap;

use super::{Age, Moment, age::BEYOND_DOUBT};
use crate::{
    Instant, Owner,
    entry::{Entry, Member},
};

/// The moment of writing on the axis of a value's times: what is later lies ahead of it.
pub const WRITTEN: Instant = Instant::from_nanos(1 << 62);

/// One version of a name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs)] // a store writes all of it
pub struct Value {
    /// The number of the write that made it, which no other has: no two versions have the same
    /// bytes.
    pub write: u64,
    /// The last fencing token that the name gave; zero for none.
    pub last_token: u64,
    /// When it was written, by the clocks of the writer's machine.
    pub moment: Moment,
    /// Who holds and who waits, on an axis on which it was written at [`WRITTEN`].
    pub entry: Entry,
    /// Where the end of each line comes from.
    pub stamps: BTreeMap<Owner, Stamp>,
}

/// Where the end of a line comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs)] // a store writes all of it
pub struct Stamp {
    /// Which write set it last.
    pub write: u64,
    /// By clocks that can be set, the end had passed when this value was written.
    pub seemed_over: bool,
}

impl Value {
    /// The value after this one: on this process's clock, `before` has become `after` at `now`.
    ///
    /// `promised` are those who are told that they have a full TTL left, or are handed the lock.
    /// Their ends are always set anew: that this process believes in as much is no proof, others
    /// may expect an earlier end.
    pub(super) fn next(
        &self,
        (before, after): (&Entry, &Entry),
        promised: &[&Owner],
        now: Instant,
        write: u64,
    ) -> Self {
        let ends = before.members.iter().map(|it| (&it.owner, it.expires));
        let alive = before.queue.iter().map(|it| (&it.owner, it.alive_until));
        let ends: BTreeMap<&Owner, Instant> = ends.chain(alive).collect();
        let mut stamps = BTreeMap::new();
        let mut stamp = |owner: &Owner, end: Instant| {
            let same = ends.get(owner) == Some(&end) && !promised.contains(&owner);
            let old = self.stamps.get(owner).filter(|_| same).copied();
            let new = Stamp {
                write,
                seemed_over: false,
            };
            stamps.insert(owner.clone(), old.unwrap_or(new));
        };
        let mut entry = after.clone();
        for it in &mut entry.members {
            stamp(&it.owner, it.expires);
            it.expires = WRITTEN.after(it.expires - now);
            it.granted = WRITTEN.before(now - it.granted);
            it.hold_until = it.granted;
        }
        for it in &mut entry.queue {
            stamp(&it.owner, it.alive_until);
            it.alive_until = WRITTEN.after(it.alive_until - now);
        }
        Self {
            write,
            entry,
            stamps,
            ..self.clone()
        }
    }

    /// Whether `member`, who is in this value, may be alive and hold the lock for all that clocks
    /// say which can be set.
    pub(super) fn may_live(&self, member: &Member, age: Age) -> bool {
        let is_noted = self
            .stamps
            .get(&member.owner)
            .is_some_and(|it| it.seemed_over);
        let left = member.expires - WRITTEN;
        !member.kept && !is_noted && age.claimed < left + BEYOND_DOUBT
    }

    /// Notes whose lease seems to be over in `old`, the value before this one, and is still here.
    /// Says whether there are any.
    pub(super) fn witness(&mut self, old: &Self, age: Age) -> bool {
        let members = old.entry.members.iter();
        let over =
            members.filter(|it| it.expires - WRITTEN <= age.claimed && old.may_live(it, age));
        let mut is_new = false;
        for it in over {
            let same = |stamp: &&mut Stamp| old.stamps.get(&it.owner) == Some(&**stamp);
            if let Some(stamp) = self.stamps.get_mut(&it.owner).filter(same) {
                stamp.seemed_over = true;
                is_new = true;
            }
        }
        is_new
    }
}
