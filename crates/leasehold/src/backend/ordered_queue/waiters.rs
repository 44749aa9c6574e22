//! A client's waiters for each name, which spare each other the reads of a long queue.
//!
//! If each of N waiters read the queue, they would read N² entries. But a waiter cannot hold before
//! an earlier one of its client, so it watches that one, whoever is between them. This only ever
//! says that a waiter has to wait: a grant still takes an answer from the store.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use leasehold_core::{Holder, Instant, Mode, Name};
use tokio::sync::watch;

use super::{Blocker, Entry, On, Queue, queue::Behind};
use crate::sync::Mutex;

/// From this many waiters of all clients on, a queue is long.
pub(super) const LONG_QUEUE: u32 = 64;

/// How often one waiter reads a long queue anyway, to update the others' places and holder.
const READ_INTERVAL: Duration = Duration::from_secs(3);

/// How many exclusive callers may join a queue with a read at a time. The rest of a burst will
/// almost certainly have to wait, and would be sent before a reply shows that the queue is long.
const MAX_JOINING: u32 = 4;

/// The waiters whose entries exist, and that have not held or left yet.
#[derive(Clone, Debug, Default)]
pub(super) struct Waiters(Arc<Mutex<HashMap<Name, Group>>>);

/// Counts a waiter among the [`Waiters`] until it is dropped.
pub(super) struct Membership {
    waiters: Waiters,
    name: Name,
    created: i64,
}

/// Counts a caller that joins with a read, until it is dropped.
pub(super) struct Joining {
    waiters: Waiters,
    name: Name,
}

/// The waiters for one name.
#[derive(Debug, Default)]
struct Group {
    /// By their creation, which is their order in the queue.
    members: BTreeMap<i64, Member>,
    joining: u32,
    /// How many have joined that the last read did not show.
    unseen: u32,
    /// The last read by a member.
    summary: Option<Summary>,
    /// Notified after a read, and when a member leaves.
    changed: watch::Sender<()>,
}

#[derive(Debug)]
struct Member {
    entry: Entry,
    /// As of the last read, or estimated from it.
    place: u32,
}

#[derive(Debug)]
struct Summary {
    read_at: Instant,
    next_read: Instant,
    length: u32,
    change_in: Duration,
    holder: Option<Holder>,
}

impl Waiters {
    /// Decides whether a caller reads the queue that it joins.
    pub(super) fn begin_join(
        &self,
        name: &Name,
        mode: Mode,
        now: Instant,
    ) -> (On<'static>, Option<Joining>) {
        if self.may_skip_read(name, mode, None, now) {
            return (On::Tail, None);
        }
        if mode.is_shared() {
            return (On::Any, None);
        }
        let mut groups = self.0.lock();
        let group = groups.entry(name.clone()).or_default();
        if group.joining >= MAX_JOINING {
            return (On::Tail, None);
        }
        group.joining += 1;
        let joining = Joining {
            waiters: self.clone(),
            name: name.clone(),
        };
        (On::Any, Some(joining))
    }

    pub(super) fn join(&self, name: &Name, entry: &Entry) -> Membership {
        let mut groups = self.0.lock();
        let group = groups.entry(name.clone()).or_default();
        let length = group.summary.as_ref().map_or(0, |it| it.length);
        let ahead = group.ahead(entry.mode, entry.created);
        let member = Member {
            entry: entry.clone(),
            place: ahead.map_or(length, |it| length.max(it.place.saturating_add(1))),
        };
        group.unseen = group.unseen.saturating_add(1);
        group.members.insert(entry.created, member);
        Membership {
            waiters: self.clone(),
            name: name.clone(),
            created: entry.created,
        }
    }

    /// Shares a whole `queue` that a member has read, and what it is `behind`.
    pub(super) fn observe(&self, name: &Name, queue: &Queue, behind: &Behind, now: Instant) {
        let waiting = &queue.entries[queue.holders()..];
        let length = u32::try_from(waiting.len()).unwrap_or(u32::MAX);
        let mut groups = self.0.lock();
        let Some(group) = groups.get_mut(name) else {
            return;
        };
        group.summary = Some(Summary {
            read_at: now,
            next_read: now.after(READ_INTERVAL),
            length,
            change_in: behind.change_in,
            holder: behind.holder.clone(),
        });
        group.changed.send_replace(());
        let places: HashMap<&str, u32> = waiting.iter().map(|it| &*it.key).zip(0..).collect();
        group.unseen = 0;
        for member in group.members.values_mut() {
            let place = places.get(&*member.entry.key).copied();
            member.place = place.unwrap_or(length);
            group.unseen += u32::from(place.is_none());
        }
    }

    pub(super) fn is_long(&self, name: &Name) -> bool {
        self.0.lock().get(name).is_some_and(Group::is_long)
    }

    /// Whether a waiter can do without a read. Once in a while, one that could is told to read.
    /// `created` is `None` for one that is about to join.
    pub(super) fn may_skip_read(
        &self,
        name: &Name,
        mode: Mode,
        created: Option<i64>,
        now: Instant,
    ) -> bool {
        let mut groups = self.0.lock();
        let group = groups.get_mut(name).filter(|it| it.is_long());
        let group = group.filter(|it| it.ahead(mode, created.unwrap_or(i64::MAX)).is_some());
        let Some(summary) = group.and_then(|it| it.summary.as_mut()) else {
            return false;
        };
        let is_due = now >= summary.next_read;
        if is_due {
            summary.next_read = now.after(READ_INTERVAL);
        }
        !is_due
    }

    pub(super) fn has_one_ahead(&self, name: &Name, entry: &Entry) -> bool {
        let groups = self.0.lock();
        groups
            .get(name)
            .is_some_and(|it| it.ahead(entry.mode, entry.created).is_some())
    }

    /// Waits until a member has read the queue, or none is ahead of `entry`.
    pub(super) async fn first_read(&self, name: &Name, entry: &Entry) {
        let next_change = || {
            let groups = self.0.lock();
            let group = groups.get(name).filter(|it| it.summary.is_none())?;
            group.ahead(entry.mode, entry.created)?;
            Some(group.changed.subscribe())
        };
        while let Some(mut change) = next_change() {
            let _ = change.changed().await;
        }
    }

    /// When the queue was last read, and what a member waits for; `None` if that takes a read.
    pub(super) fn behind(
        &self,
        name: &Name,
        entry: &Entry,
        now: Instant,
    ) -> Option<(Instant, Behind)> {
        let groups = self.0.lock();
        let group = groups.get(name)?;
        let summary = group.summary.as_ref();
        let ahead = group.ahead(entry.mode, entry.created)?;
        let behind = Behind {
            place: group.members.get(&entry.created)?.place,
            change_in: summary.map_or(READ_INTERVAL, |it| it.change_in),
            holder: summary.and_then(|it| it.holder.clone()),
            conflict: None,
            blocker: Blocker {
                writes: entry.mode.is_shared(),
                ..Blocker::one(&ahead.entry)
            },
        };
        Some((summary.map_or(now, |it| it.read_at), behind))
    }

    /// Applies `change`, and forgets a group that it leaves empty.
    fn leave(&self, name: &Name, change: impl FnOnce(&mut Group)) {
        let mut groups = self.0.lock();
        if let Some(group) = groups.get_mut(name) {
            change(group);
            group.changed.send_replace(());
            if group.members.is_empty() && group.joining == 0 {
                groups.remove(name);
            }
        }
    }
}

impl Group {
    /// After a burst it may be, because other clients may have had one too.
    fn is_long(&self) -> bool {
        let length = self.summary.as_ref().map_or(0, |it| it.length);
        length >= LONG_QUEUE || self.unseen > 2 * MAX_JOINING
    }

    /// The member to watch. Readers watch none: they are granted together, not one after another.
    fn ahead(&self, mode: Mode, created: i64) -> Option<&Member> {
        let (_, nearest) = self.members.range(..created).next_back()?;
        (mode != Mode::Read).then_some(nearest)
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.waiters
            .leave(&self.name, |it| drop(it.members.remove(&self.created)));
    }
}

impl Drop for Joining {
    fn drop(&mut self) {
        self.waiters.leave(&self.name, |it| it.joining -= 1);
    }
}
