//! The queue of a name as it was read at one moment.

use std::time::Duration;

use leasehold_core::{
    FencingToken, Holder, HolderKind, Mode, Owner, Status, Ttl, Waiting,
    store::ordered_queue::{self, Turn},
};

use super::{release::is_kept, wire::EntryValue};

/// Those that hold a name or wait for it, first come, first served.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Queue {
    pub name: String,
    /// The store's own count at that moment, if it has one for all names.
    pub revision: i64,
    pub entries: Vec<Entry>,
}

/// One that holds or waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// What the store calls it.
    pub key: String,
    /// The first field of its owner, if it is one of this product.
    pub unique: Option<Box<str>>,
    pub mode: Mode,
    /// When it was created, in the store's own count; 0 while it is unread.
    pub created: i64,
    /// Changes whenever it is written.
    pub version: i64,
    /// The ID of its lease or session.
    pub session: i64,
    pub who: Who,
    /// How long it is kept if nothing more is heard, where that was asked for.
    pub left: Option<Duration>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Who {
    /// Known by its key alone.
    Unread,
    Ours(EntryValue),
    /// Of another program: how people are shown it, and what it has for a value.
    Foreign {
        shown: String,
        note: Option<String>,
    },
}

/// What one waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Behind {
    /// How many wait in front.
    pub(super) place: u32,
    /// When something can change without anybody being told.
    pub(super) change_in: Duration,
    /// One of those that hold.
    pub(super) holder: Option<Holder>,
    /// It would share, but those that hold take permits of this other limit.
    pub(super) conflict: Option<u32>,
    pub(super) blocker: Blocker,
}

/// What is to be watched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocker {
    /// One that is to leave or to change, or several of which any is to leave.
    pub entries: Vec<Entry>,
    /// The store's count when they were there.
    pub revision: i64,
    /// Whether it matters what they write: a writer may become a reader, a permit come in.
    pub writes: bool,
}

/// The fencing token of one that holds, and on whose entry it depends that it is that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Phase {
    pub(super) token: FencingToken,
    /// The place of the entry that has to be unchanged for one that joins.
    pub(super) source: Option<usize>,
}

impl Queue {
    fn modes(&self) -> Vec<Mode> {
        self.entries.iter().map(|entry| entry.mode).collect()
    }

    /// How many hold.
    pub fn holders(&self) -> usize {
        ordered_queue::holders(&self.modes())
    }

    /// What the entry at `at` waits for.
    pub(super) fn turn(&self, at: usize) -> Turn {
        ordered_queue::turn(&self.modes()[..at], self.entries[at].mode)
    }

    /// Whether a newcomer in `mode` would hold.
    pub(super) fn is_free(&self, mode: Mode) -> bool {
        ordered_queue::turn(&self.modes(), mode) == Turn::Now
    }

    /// The entries whose remaining time is worth a request each. A job's record has some twenty
    /// readers that are kept for months, so wall clocks must do for all but the newest of those.
    #[cfg(feature = "etcd")]
    pub(crate) fn timed_entries(&self) -> impl Iterator<Item = &Entry> {
        const NEWEST: usize = 3;
        let lasting = self.entries.iter().rev().filter(|it| is_lasting(it));
        let others = self.entries.iter().filter(|it| !is_lasting(it));
        lasting.take(NEWEST).chain(others)
    }

    /// Whether `owner` has released the lock, and its minimum hold still runs.
    pub(crate) fn is_kept_by(&self, owner: &Owner) -> bool {
        self.entries.iter().any(|it| is_kept(it) && it.is_of(owner))
    }

    pub fn place(&self, entry: &Entry) -> Option<usize> {
        // etcd's keys are reused, and ZooKeeper's entries may be unread.
        let is_it = |it: &Entry| it.key == entry.key && [0, entry.created].contains(&it.created);
        self.entries.iter().position(is_it)
    }

    /// The fencing token of the phase for the entry at `me`, which holds.
    ///
    /// Those that share a phase have one fencing token: when the entry was created that began it.
    /// It may be gone by now, so those that join write it down, on condition that the entry they
    /// have it from is unchanged. So whoever has not written one down is first, and its own
    /// creation is the fencing token; or does not hold yet.
    pub(super) fn phase(&self, me: usize) -> Phase {
        if let Some(token) = self.entries[me].phase() {
            return Phase {
                token,
                source: None,
            };
        }
        let holders = &self.entries[..self.holders()];
        let written = holders.iter().enumerate();
        let mut written = written.filter_map(|(at, entry)| Some((at, entry.phase()?)));
        if let Some((at, token)) = written.next() {
            return Phase {
                token,
                source: Some(at),
            };
        }
        Phase {
            token: fencing(self.entries[0].created),
            source: (me > 0).then_some(0),
        }
    }

    /// What one in `mode` waits for behind the first `at`.
    pub(super) fn behind(&self, at: usize, mode: Mode) -> Behind {
        let modes = self.modes();
        let holders = ordered_queue::holders(&modes);
        let watched = match ordered_queue::turn(&modes[..at], mode) {
            Turn::After(blocker) => &self.entries[blocker..=blocker],
            // The first in line needs any that holds to leave; those behind it need the one in
            // front to come in, which it writes down.
            Turn::Room if at > holders => &self.entries[at - 1..at],
            Turn::Room | Turn::Now => &self.entries[..holders.min(at)],
        };
        let first = modes.first().copied().filter(|first| first.is_shared());
        Behind {
            place: u32::try_from(at.saturating_sub(holders)).unwrap_or(u32::MAX),
            change_in: self.change_in(),
            holder: (!self.entries.is_empty()).then(|| self.holder(0, None)),
            conflict: first
                .filter(|first| mode.is_shared() && !mode.joins(*first))
                .map(Mode::limit),
            blocker: Blocker {
                entries: watched.to_vec(),
                revision: self.revision,
                writes: mode.is_shared(),
            },
        }
    }

    /// When something can change without anybody being told.
    fn change_in(&self) -> Duration {
        const UNKNOWN: Duration = Duration::from_secs(60);
        let span = |entry: &Entry| entry.value().map_or(UNKNOWN, |value| value.ttl.get());
        let holders = self.entries[..self.holders()].iter();
        holders.map(span).min().unwrap_or_default()
    }

    /// Who holds and who waits, at `wall` microseconds since 1970.
    pub(super) fn status(&self, wall: u64) -> Status {
        let count = self.holders();
        let holders = (0..count).map(|at| self.holder(at, Some(wall))).collect();
        let waiters = self.entries[count..].iter().map(Entry::waiting).collect();
        Status::new(self.name.clone(), holders, waiters)
    }

    fn holder(&self, at: usize, wall: Option<u64>) -> Holder {
        let entry = &self.entries[at];
        let Who::Ours(value) = &entry.who else {
            let (shown, note) = match &entry.who {
                Who::Foreign { shown, note } => (shown.clone(), note.clone()),
                _ => (entry.key.clone(), None),
            };
            let mut holder = Holder::foreign(HolderKind::Foreign, shown, entry.left);
            holder.mode = entry.mode;
            holder.token = (entry.created > 0).then(|| fencing(entry.created));
            holder.note = note;
            return holder;
        };
        let by_clock = (wall.zip(value.until).filter(|_| is_lasting(entry)))
            .map(|(now, (until, _))| Duration::from_micros(until.saturating_sub(now)));
        let left = entry.left.or(by_clock).unwrap_or(value.ttl.get());
        let mut holder = Holder::new(&value.owner, value.mode, self.phase(at).token, left);
        holder.note.clone_from(&value.note);
        holder.held_for = wall
            .zip(value.since)
            .and_then(|(now, since)| now.checked_sub(since))
            .map(Duration::from_micros);
        if value.kept {
            holder.kind = HolderKind::Kept;
        }
        holder
    }
}

/// Whether it is a reader whose minimum hold outlasts the longest TTL.
fn is_lasting(entry: &Entry) -> bool {
    let is_long = |it: &EntryValue| it.kept && it.ttl == Ttl::MAX;
    entry.mode == Mode::Read && entry.value().is_some_and(is_long)
}

impl Behind {
    /// The same some time later. Once the holder's TTL has passed, it may expire at any moment, so
    /// the waiter polls unless a watch will report that.
    pub(super) fn aged(mut self, by: Duration, can_watch: bool) -> Self {
        const LEAST: Duration = Duration::from_millis(100);
        if by < self.change_in || !can_watch {
            let least = LEAST.min(self.change_in);
            self.change_in = self.change_in.saturating_sub(by).max(least);
        }
        if let Some(holder) = &mut self.holder {
            holder.remaining = holder.remaining.map(|left| left.saturating_sub(by));
        }
        self
    }
}

impl Blocker {
    /// That this entry leaves.
    pub(super) fn one(entry: &Entry) -> Self {
        Self {
            entries: vec![entry.clone()],
            revision: entry.version,
            writes: false,
        }
    }
}

impl Entry {
    pub const fn value(&self) -> Option<&EntryValue> {
        match &self.who {
            Who::Ours(value) => Some(value),
            Who::Unread | Who::Foreign { .. } => None,
        }
    }

    /// Whether it is of this owner.
    pub fn is_of(&self, owner: &Owner) -> bool {
        match self.value() {
            Some(value) => value.owner == *owner,
            None => self.unique.as_deref() == Some(unique(owner)),
        }
    }

    /// What names it when it is to be force-released.
    pub(super) fn is_called(&self, observed: &str) -> bool {
        match &self.who {
            Who::Ours(value) => value.owner.as_str() == observed,
            Who::Foreign { shown, .. } => shown == observed,
            Who::Unread => false,
        }
    }

    fn waiting(&self) -> Waiting {
        let ticket = fencing(self.created).get();
        let left = self.left.unwrap_or_default();
        match &self.who {
            Who::Ours(value) => Waiting::new(&value.owner, value.mode, ticket, left),
            Who::Foreign { shown, .. } => {
                let mut waiting = Waiting::foreign(shown.clone(), self.mode, ticket);
                waiting.alive_for = left;
                waiting
            }
            Who::Unread => Waiting::foreign(self.key.clone(), self.mode, ticket),
        }
    }

    fn phase(&self) -> Option<FencingToken> {
        self.value()?.phase
    }
}

/// The first field of an owner, which names its entry.
pub fn unique(owner: &Owner) -> &str {
    owner.as_str().split(';').next().unwrap_or_default()
}

/// The store's count as a fencing token. Stores do not come near the largest.
fn fencing(count: i64) -> FencingToken {
    let count = u64::try_from(count).unwrap_or(0).max(1);
    FencingToken::new(count).unwrap_or(FencingToken::MAX)
}

#[cfg(test)]
mod tests {
    use leasehold_core::{ClientId, Label, Ttl};

    use super::*;

    fn entry(created: i64, mode: Mode) -> Entry {
        let owner = Owner::new(1, &ClientId::new(1), "h", 1, &Label::default());
        Entry {
            key: created.to_string(),
            unique: None,
            mode,
            created,
            version: created,
            session: 1,
            who: Who::Ours(EntryValue::new(owner, mode, Ttl::DEFAULT)),
            left: None,
        }
    }

    /// A queue of these, created at 10, 11, ...; each with the fencing token it wrote down.
    fn queue(entries: &[(Mode, Option<u64>)]) -> Queue {
        let entry = |(at, &(mode, phase)): (i64, &(Mode, Option<u64>))| {
            let mut entry = entry(10 + at, mode);
            if let Who::Ours(value) = &mut entry.who {
                value.phase = phase.map(|it| FencingToken::new(it).unwrap());
            }
            entry
        };
        Queue {
            entries: (0..).zip(entries).map(entry).collect(),
            ..Queue::default()
        }
    }

    #[test]
    fn those_that_share_a_phase_have_one_fencing_token() {
        let r = Mode::Read;
        let phase = |queue: &Queue, at| {
            let Phase { token, source } = queue.phase(at);
            (token.get(), source)
        };
        let joining = queue(&[(r, None), (r, None)]);
        assert_eq!(phase(&joining, 0), (10, None));
        assert_eq!(phase(&joining, 1), (10, Some(0)));
        // The one that began the phase is gone; whoever joined has its fencing token.
        let later = queue(&[(r, Some(7)), (r, None)]);
        assert_eq!(phase(&later, 0), (7, None));
        assert_eq!(phase(&later, 1), (7, Some(0)));
        // Also the first, if it had not come to write when another had.
        let behind = queue(&[(r, None), (r, Some(7))]);
        assert_eq!(phase(&behind, 0), (7, Some(1)));
    }

    #[test]
    fn one_watches_what_has_to_go_before_it_can_come_in() {
        use Mode::{Exclusive as X, Read as R};
        let p = Mode::permits(2, 1).unwrap();
        let cases: [(&[Mode], Mode, &[i64], u32); 5] = [
            (&[X, R], X, &[11], 1),
            (&[R, X, R], R, &[11], 2),
            (&[p, p], p, &[10, 11], 0),
            (&[p, p, p], p, &[12], 1),
            (&[X, p], p, &[10], 1),
        ];
        for (before, mode, watched, place) in cases {
            let before: Vec<_> = before.iter().map(|&mode| (mode, None)).collect();
            let behind = queue(&before).behind(before.len(), mode);
            let entries = behind.blocker.entries.iter();
            let created: Vec<i64> = entries.map(|entry| entry.created).collect();
            assert_eq!((&created[..], behind.place), (watched, place), "{before:?}");
        }
    }
}
