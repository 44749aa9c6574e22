//! Which changes of a value need no compare-and-swap.
//!
//! A saturated lock has a join and a release in every round trip, and as compare-and-swaps they
//! defeat each other. A SQL store can also *append* waiters, *cut* them, and *swap a prefix* of the
//! value. These edits commute, and each returns the value, on which the round decides as after a read.
//!
//! Appends and cuts touch only waiters, and never the first line, which every other write replaces.
//! So while the first line is unchanged, so are the holders.

use alloc::vec::Vec;
use core::time::Duration;

use super::{CLAIM_TIMEOUT, Command, Conditions, Draft, Known};
use crate::{
    Instant, Mode, Owner,
    entry::{Entry, Member, Notice, NoticeKind, Waiter},
    register::{QUEUE_LIMIT, Value, WRITTEN, are_much_like},
};

/// An appended waiter ages from the value's last write, which may cost it this part of its patience.
const HEAD_START: u32 = 8;

/// A name whose value is older than this is not busy.
pub(super) const BUSY: Duration = Duration::from_secs(1);

/// A hold is brief for this time and so many round trips, and for [`BUSY`] at most.
const BRIEF: (Duration, u32) = (Duration::from_millis(100), 8);

/// How many round trips a hold lasts at least, if its release [rests](rest).
const REST: u32 = 4;

/// One release in so many rests: as many as round trips fit into this time, within [`REST_ODDS`].
const REST_SPACING: Duration = Duration::from_millis(320);
const REST_ODDS: (u64, u64) = (16, 64);

/// Adds waiters to the end of a value that has a holder, and none of them yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Append {
    /// Its queue has the new waiters.
    pub value: Value,
    /// How long ago the value may have been written.
    pub max_age: Duration,
    /// How many holders and waiters it may have before.
    pub max_lines: usize,
    /// A request that arrives later adds nothing.
    pub deadline: Instant,
}

/// Replaces the beginning of a value with that of a draft, and keeps the waiters behind it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Prefix {
    /// The first line, the holders, and the waiters that the draft serves or drops.
    pub old: Value,
    /// The draft grants the lock under its last token, which the store may raise.
    pub mints: bool,
    /// How long to wait before it is sent.
    pub rest: Duration,
}

/// Whether `command` puts a new exclusive waiter at the end of the queue, if the name is held.
pub(super) fn joins(command: &Command) -> bool {
    matches!(command, Command::Acquire(it)
        if it.mode == Mode::Exclusive && it.wait.is_some_and(|it| it.ticket.is_none()))
}

/// Adds the age of `known` to its brief holds, so that a write does not make them look new again.
/// A draft alone counts only the part that is certain, which between machines is none.
pub(super) fn date_holds<V>(known: &mut Known<V>) {
    let age = known.age.unwrap_or_default();
    let unproven = age.claimed.saturating_sub(age.certain).min(BUSY);
    for holder in &mut known.value.entry.members {
        // A minimum hold counts from the grant, so wrong clocks must not move that far.
        if WRITTEN - holder.granted < BUSY {
            holder.granted = holder.granted.before(unproven);
        }
    }
}

/// The waiters in `stored` that `commands` withdraw. A holder's line is never cut, so a withdrawal
/// that a grant has crossed becomes an ordinary release.
pub(super) fn cut(stored: &Entry, commands: &[Command]) -> Option<Vec<Owner>> {
    let withdrawn = |command: &Command| match command {
        Command::Release(owner, _) if stored.queue.iter().any(|it| it.owner == *owner) => {
            Some(owner.clone())
        }
        _ => None,
    };
    let owners = Vec::from_iter(commands.iter().filter_map(withdrawn));
    (is_held(stored) && !owners.is_empty()).then_some(owners)
}

/// The append of the waiters that `draft` adds to `known`. It ignores the draft's other changes.
///
/// Behind a hold that is not [brief](BRIEF), a join is a compare-and-swap, which costs the hand-off
/// little. Appends would starve heartbeats, and the renewals of a holder that knows no edits. Cuts need
/// no such limit, because each follows a join.
pub(super) fn append<V>(
    known: &Known<V>,
    draft: &Draft<V>,
    conditions: &Conditions,
) -> Option<Append> {
    let Draft { before, entry, .. } = draft;
    let is_new = |it: &Waiter| !has_line(before, &it.owner);
    entry.queue.last().filter(|it| is_new(it))?;
    let first = entry.queue.iter().position(is_new)?;
    let added = &draft.value.entry.queue[first..];
    let is_plain = |it: &Waiter| is_new(it) && it.mode == Mode::Exclusive && it.min_hold.is_none();
    let adds_holder = entry.members.iter().any(|it| !has_line(before, &it.owner));
    let patience = added.iter().map(|it| it.alive_until - WRITTEN).min();
    let brief = (BRIEF.0 + conditions.latency * BRIEF.1).min(BUSY);
    let max_age = brief.min(patience? / HEAD_START);
    let age = age(known) + conditions.latency;
    let is_brief = |it: &Member| WRITTEN - it.granted + age < brief;
    let is_hot = age < max_age && known.value.entry.members.iter().all(is_brief);
    let max_lines = (QUEUE_LIMIT + 1).saturating_sub(added.len());
    let has_room = before.members.len() + before.queue.len() <= max_lines;
    if !(is_held(before) && is_hot && has_room && added.iter().all(is_plain)) || adds_holder {
        return None;
    }
    let mut value = Value::default();
    for waiter in added {
        let stamp = draft.value.stamps.get(&waiter.owner);
        value.stamps.insert(waiter.owner.clone(), *stamp?);
        value.entry.queue.push(waiter.clone());
    }
    Some(Append {
        value,
        max_age,
        max_lines,
        deadline: (conditions.now).after(CLAIM_TIMEOUT.max(conditions.latency * 2)),
    })
}

/// The prefix swap that turns `stored` into `draft`, which was made at `now`.
pub(super) fn prefix<V>(mut stored: Value, draft: &Draft<V>, now: Instant) -> Option<Prefix> {
    let Draft { before, entry, .. } = draft;
    let served = before.queue.len().checked_sub(entry.queue.len())?;
    // A new line could repeat one that the store keeps.
    let adds_line = entry.members.iter().any(|it| !has_line(before, &it.owner));
    let keeps_rest = are_much_like(&before.queue[served..], &entry.queue, now);
    // Nobody would serve a kept waiter for whom the swap has made room, or tell it of a minimum hold.
    let is_closed = matches!(&entry.members[..], [it] if it.mode == Mode::Exclusive && !it.kept);
    let terms = |it: &Member| (it.token, it.mode, it.kept);
    let makes_no_room = served == 0
        && (before.members.iter().map(terms)).eq(entry.members.iter().map(terms))
        && is_held(entry);
    // A heartbeat is in the rest, so it needs a compare-and-swap.
    let is_renewed = |it: &Member| draft.value.stamps[&it.owner].write == draft.value.write;
    let is_useful = served > 0 || !draft.notices.is_empty() || entry.members.iter().any(is_renewed);
    // The store raises only the last token.
    let is_passed_on = |it: &Notice| {
        let is_holder = entry.members.iter().any(|holder| holder.owner == it.owner);
        matches!(it.kind, NoticeKind::Granted { .. }) && !is_holder
    };
    let is_swappable = keeps_rest && !adds_line && (is_closed || makes_no_room);
    if !is_swappable || !is_useful || draft.notices.iter().any(is_passed_on) {
        return None;
    }
    stored.entry.queue.truncate(served);
    let token = entry.members[0].token;
    Some(Prefix {
        old: stored,
        mints: before.members.iter().all(|it| it.token != token),
        rest: Duration::ZERO,
    })
}

/// How long a hand-off waits that ends a hold of this `length`.
///
/// On a saturated name, an edit comes between every read and its compare-and-swap. So now and then a
/// brief hold is drawn out, which lets in heartbeats, readers, and clients that know no edits.
pub(super) fn rest(length: Duration, latency: Duration, dice: u64) -> Duration {
    let odds = REST_SPACING.as_micros() / latency.as_micros().max(1);
    match dice.is_multiple_of((odds as u64).clamp(REST_ODDS.0, REST_ODDS.1)) {
        true => (latency * REST).saturating_sub(length),
        false => Duration::ZERO,
    }
}

/// How long ago `known` was written, by any clock. A remembered value counts as new.
pub(super) fn age<V>(known: &Known<V>) -> Duration {
    (known.age).map_or(Duration::ZERO, |it| it.certain.max(it.claimed))
}

fn is_held(entry: &Entry) -> bool {
    entry.members.iter().any(|it| !it.kept)
}

fn has_line(entry: &Entry, owner: &Owner) -> bool {
    let holders = entry.members.iter().map(|it| &it.owner);
    (holders.chain(entry.queue.iter().map(|it| &it.owner))).any(|it| it == owner)
}

#[cfg(test)]
mod tests;
