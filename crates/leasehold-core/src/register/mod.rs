//! One name in a store that can replace a value if it is still the one that was read.
//!
//! A client reads the [`Value`], runs its [`Command`]s on it, and writes back what came out, on
//! condition that nobody was faster. What a process has to know for that is its [`NameCache`].
//!
//! # Time without a common clock
//!
//! A value says how long each lease had left when it was written. Whoever reads it reads its own
//! clock *afterwards* and adds that: the lease is over then at the latest, for it was written
//! earlier. Nobody compares clocks, and all that matters is that they run at about the same rate.
//! An end that was found in this way means "not before", so it never counts for the holder itself.
//!
//! Processes that look once and end cannot watch a lease run out. For them there is [`Age`].

use alloc::vec::Vec;

use crate::{
    Attempt, Busy, Counter, FencingToken, Instant, Owner, Queued,
    acquisition::heartbeat,
    entry::{Entry, Notice, NoticeKind, Turn, Waiter},
};

mod age;
mod command;
mod expiries;
mod grace;
#[cfg(test)]
mod tests;
mod value;

pub(crate) use command::QUEUE_LIMIT;
use expiries::ObservedExpiries;

pub use age::{Age, Moment};
pub use command::{Answer, Command, Everyone};
pub use grace::{Grace, GracePeriod};
pub use value::{Stamp, Value, WRITTEN};

/// What a store has for a name, as it was read.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs)] // whoever reads a store fills in every field
pub struct Known<V> {
    /// Which value it is; `None`: there is none.
    pub version: Option<V>,
    /// The value; the default for none and for an empty one.
    pub value: Value,
    /// How old it is; `None` for what this process remembers having written.
    pub age: Option<Age>,
    /// Above this the fencing tokens of a new life of the name begin.
    pub floor: u64,
}

impl<V> Known<V> {
    /// The result of reading a name that has no value.
    pub fn absent() -> Self {
        Self {
            version: None,
            value: Value::default(),
            age: Some(Age::default()),
            floor: 0,
        }
    }
}

/// The place and moment at which a value is changed.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs)] // whoever writes fills in every field
pub struct LocalClocks {
    /// This process's clock, read after the value had arrived.
    pub now: Instant,
    /// What the clocks of this machine show.
    pub moment: Moment,
    /// A number that no other write has.
    pub write: u64,
    /// Whether waiters ask so often that not every heartbeat is worth a write.
    pub is_polled: bool,
    /// The store's grace period, if it is in one.
    pub grace: Option<Grace>,
}

/// What is to take the place of a value, and what is told then.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs)] // whoever writes reads every field
pub struct Draft<V> {
    /// The version that it replaces.
    pub seen: Option<V>,
    /// The new value.
    pub value: Value,
    /// Who held and waited before, on this process's clock.
    pub before: Entry,
    /// Who does now.
    pub entry: Entry,
    /// What the commands are answered once it is written.
    pub answers: Vec<Answer>,
    /// Who is to be told what then.
    pub notices: Vec<Notice>,
    /// Whether it has to be written; else the answers stand as they are if the value was just read.
    pub matters: bool,
}

impl<V> Draft<V> {
    /// Replaces the fencing token that it has minted last, which the store chooses in a prefix swap.
    pub fn set_token(&mut self, token: FencingToken) {
        let minted = core::mem::replace(&mut self.value.last_token, token.get());
        let set = |it: &mut FencingToken| {
            if it.get() == minted {
                *it = token;
            }
        };
        let members = (self.value.entry.members.iter_mut()).chain(&mut self.entry.members);
        members.for_each(|it| set(&mut it.token));
        for notice in &mut self.notices {
            if let NoticeKind::Granted { token, .. } = &mut notice.kind {
                set(token);
            }
        }
        for answer in &mut self.answers {
            if let Answer::Attempt(Attempt::Granted(grant)) = answer {
                set(&mut grant.token);
            }
        }
    }

    /// After a cut, tells the first waiter to ask again if the name may come free before its next
    /// heartbeat. Perhaps only the waiter that was cut knew that.
    pub(crate) fn wake_first(&mut self, now: Instant) {
        if let Some(first) = self.entry.queue.first()
            && self.entry.next_change() < now.after(heartbeat(first.ttl))
            && self.notices.iter().all(|it| it.owner != first.owner)
        {
            self.notices.push(Notice {
                owner: first.owner.clone(),
                session: None,
                kind: NoticeKind::Again,
            });
            self.matters = true;
        }
    }
}

/// What one process knows of a name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct NameCache<V> {
    expiries: ObservedExpiries,
    /// What was written or read last, to begin with.
    last: Option<Known<V>>,
    /// A write without an answer expects this version. It may still arrive.
    doubt: Option<Option<V>>,
}

impl<V> Default for NameCache<V> {
    fn default() -> Self {
        Self {
            expiries: ObservedExpiries::default(),
            last: None,
            doubt: None,
        }
    }
}

impl<V: Clone + PartialEq> NameCache<V> {
    /// Whether anything would be lost with this: an end that has passed has to be remembered for as
    /// long as its line is there, or it would be seen for the first time again.
    #[must_use]
    pub fn matters(&self) -> bool {
        self.doubt.is_some() || !self.expiries.are_none()
    }

    /// Whether all that held or waited is over, and perhaps still there.
    #[must_use]
    pub fn is_over(&self, now: Instant) -> bool {
        self.expiries.are_over(now)
    }

    /// What this process wrote last, if nobody has asked for it since.
    pub const fn recall(&mut self) -> Option<Known<V>> {
        self.last.take()
    }

    /// Keeps an [observed](Self::observe) value for [`recall`](Self::recall).
    pub(crate) fn keep(&mut self, known: Known<V>) {
        self.last = Some(Known {
            age: None,
            floor: 0,
            ..known
        });
    }

    /// A value that a notification carried, to be used like one that is remembered: it proves
    /// nothing until a write has replaced it. `None` while a write is unanswered, because only the
    /// store can tell whether that one may still win.
    #[must_use]
    pub fn hinted(&self, hint: Known<V>) -> Option<Known<V>> {
        self.doubt.is_none().then_some(Known {
            age: None,
            floor: 0,
            ..hint
        })
    }

    /// Takes in what was read. It had arrived before `now`.
    pub fn observe(&mut self, known: &Known<V>, now: Instant) -> Entry {
        let age = known.age.unwrap_or_default();
        let entry = self.expiries.observe(&known.value, now, age);
        // What is remembered may be old, and must not displace what was seen since.
        if known.age.is_some() {
            self.expiries.remember(&known.value, &entry);
        }
        entry
    }

    /// What `known` becomes by `commands`.
    pub fn draft(
        &mut self,
        known: Known<V>,
        commands: &[Command],
        clocks: LocalClocks,
    ) -> Draft<V> {
        self.draft_above(0, known, commands, clocks)
    }

    /// The same on a store that may have lost grants with tokens up to `base`: every new holder
    /// gets a greater one. See [`Counter::with_base`].
    pub fn draft_above(
        &mut self,
        base: u64,
        known: Known<V>,
        commands: &[Command],
        clocks: LocalClocks,
    ) -> Draft<V> {
        let before = self.observe(&known, clocks.now);
        let Known {
            version,
            value,
            age,
            floor,
        } = known;
        let mut entry = before.clone();
        let grace = clocks.grace.as_ref();
        let mut counter = match grace {
            // It mints no token, and a counter above the base stands for a rival.
            Some(_) => Counter::new(value.last_token),
            None => Counter::new(value.last_token.max(floor)).with_base(base),
        };
        let mut turn = Turn {
            now: clocks.now,
            // A store that gives no numbers of its own begins with the time, as all stores do.
            wall_micros: if counter.last() == 0 && grace.is_none() {
                clocks.moment.wall_micros
            } else {
                0
            },
            counter: &mut counter,
            crowd: match grace {
                Some(_) => &mut grace::Unserved,
                None => &mut Everyone,
            },
            notices: Vec::new(),
        };
        // Even a release that leaves no trace is written, to defeat a reclaim that is under way.
        let has_reclaimed = grace.is_some_and(|it| it.reclaim(base, &mut entry, &mut turn));
        let run = |command: &Command| {
            if let (Some(grace), Command::Acquire(_)) = (grace, command) {
                return Answer::InGrace(grace.end);
            }
            let mut answer = command.run(&mut entry, &mut turn);
            command.record_promise(&mut answer, &before, &mut entry);
            answer
        };
        let mut answers: Vec<Answer> = commands.iter().map(run).collect();
        if grace.is_some() {
            grace::wake_first(&before, &entry, &mut turn);
        }
        let notices = turn.notices;
        let pairs = commands.iter().zip(&answers);
        let is_grant = |it: &&Notice| matches!(it.kind, NoticeKind::Granted { .. });
        let promised: Vec<&Owner> = pairs
            .filter_map(|(it, answer)| it.promised(answer))
            .chain(notices.iter().filter(is_grant).map(|it| &it.owner))
            .collect();
        // An earlier write that expects this version may still arrive. Only one of the two can win.
        self.doubt = self.doubt.take().filter(|doubt| *doubt == version);
        // An empty value was made for a grant that did not come: it goes.
        let is_blank = version.is_some() && value == Value::default();
        let has_notices = !promised.is_empty() || !notices.is_empty() || has_reclaimed;
        let is_same =
            before == entry || clocks.is_polled && is_much_like(&before, &entry, clocks.now);
        let mut next = value.next((&before, &entry), &promised, clocks.now, clocks.write);
        let is_witness = next.witness(&value, age.unwrap_or_default());
        answers.iter_mut().for_each(|it| mark_expired(it, &next));
        (next.last_token, next.moment) = (counter.last(), clocks.moment);
        Draft {
            seen: version,
            value: next,
            before,
            entry,
            answers,
            notices,
            matters: has_notices || !is_same || is_blank || is_witness || self.doubt.is_some(),
        }
    }

    /// `draft` was written, and has this `version`; `None` when the value was removed.
    pub fn wrote(&mut self, draft: &Draft<V>, version: Option<V>) {
        self.doubt = None;
        self.expiries.remember(&draft.value, &draft.entry);
        self.last = version.map(|version| Known {
            version: Some(version),
            value: draft.value.clone(),
            age: None,
            floor: 0,
        });
    }

    /// `draft` was sent, and nobody knows whether it was or will be written.
    pub fn unanswered(&mut self, draft: &Draft<V>) {
        self.doubt = Some(draft.seen.clone());
    }

    /// A write that expected the version `seen` has lost, but a copy of it `may_commit` yet.
    pub(crate) fn lost(&mut self, seen: Option<V>, may_commit: bool) {
        self.doubt = may_commit.then_some(seen);
    }
}

/// Tells an attempt that the holder in its way seems expired in `value`.
fn mark_expired(answer: &mut Answer, value: &Value) {
    if let Answer::Attempt(attempt) = answer
        && let Attempt::Busy(Busy { holder, .. }) | Attempt::Queued(Queued { holder, .. }) = attempt
        && let Some(holder) = holder
    {
        let stamp = holder.owner().and_then(|owner| value.stamps.get(&owner));
        holder.seems_expired = stamp.is_some_and(|it| it.seemed_over);
    }
}

/// Whether `after` differs from `before` only in heartbeats that will do for a while.
fn is_much_like(before: &Entry, after: &Entry, now: Instant) -> bool {
    before.members == after.members && are_much_like(&before.queue, &after.queue, now)
}

/// The same for waiters alone.
pub(crate) fn are_much_like(before: &[Waiter], after: &[Waiter], now: Instant) -> bool {
    before.len() == after.len()
        && before.iter().zip(after).all(|(old, new)| {
            let same = old.owner == new.owner && old.ttl == new.ttl && old.min_hold == new.min_hold;
            same && (old == new || (old.alive_until - now) > (new.alive_until - now) * 3 / 4)
        })
}
