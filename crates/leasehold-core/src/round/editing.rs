//! When a round makes an [edit](super::edit), and what it remembers of those that it has made.

use core::mem;

use super::{
    Command, Conditions, Draft, Known, NameState, Round, Source, Step, edit,
    pacing::{SHORT_QUEUE, SLOW},
};
use crate::{Attempt, Instant, Owner, acquisition::WATCHFUL, register::Answer};

/// A batch needs one cut and one append.
const MOST: u8 = 2;

/// The edits of one round.
#[derive(Clone, Debug, Default)]
pub(super) struct Edits {
    /// The append or cut that has no reply yet.
    in_flight: Option<InFlight>,
    /// Appends and cuts since calls last joined. Calls for one owner could undo each other's for ever.
    pub(super) made: u8,
    /// How many writes in a row have lost although their version was still the current one.
    pub(super) refusals: u8,
    pub(super) has_appended: bool,
    /// It has cut a waiter that was watching the holders, which those behind it may rely on.
    pub(super) has_cut_watcher: bool,
}

#[derive(Clone, Copy, Debug)]
enum InFlight {
    /// With the name's [`NameState::append_deadline`] before it.
    Append(Instant),
    Cut {
        is_watcher: bool,
    },
}

impl Edits {
    /// The store has answered, so an append that was in flight cannot arrive any more.
    pub(super) const fn answered<V>(&mut self, name: &mut NameState<V>, is_made: bool) {
        match self.in_flight.take() {
            Some(InFlight::Append(before)) => {
                name.append_deadline = before;
                self.has_appended |= is_made;
            }
            Some(InFlight::Cut { is_watcher }) => self.has_cut_watcher |= is_made && is_watcher,
            None => {}
        }
    }
}

impl<V: Clone + PartialEq> Round<V> {
    /// An append or a cut was made, and the store may have returned the value that it has since.
    pub fn edited(&mut self, name: &mut NameState<V>, known: Option<Known<V>>) -> Step<V> {
        self.edits.answered(name, true);
        self.edits.made += 1;
        (name.overtaken_at, name.losses, self.has_retried) = (None, 0, false);
        match known {
            Some(known) => self.take(known, Source::Store),
            None => self.read_at(None),
        }
    }

    /// Whether `known` is contended, and not a value whose edits the store keeps refusing.
    pub(super) fn may_edit(&self, known: &Known<V>, conditions: &Conditions) -> bool {
        let entry = &known.value.entry;
        let has_rivals = self.opens() || self.lost_version.is_some() || self.edits.made > 0;
        let is_contended = !entry.queue.is_empty() || has_rivals && !entry.members.is_empty();
        let is_refused =
            self.edits.refusals > 1 && self.lost_version.as_ref() == Some(&known.version);
        conditions.can_edit && is_contended && !is_refused
    }

    /// The read that a release needs after an unanswered append, unless `known`, which was asked for
    /// at `asked_at`, is that read. An append compares no version, so only its deadline stops it.
    pub(super) fn await_append(
        &mut self,
        name: &mut NameState<V>,
        known: &Known<V>,
        asked_at: Instant,
    ) -> Option<Step<V>> {
        let releases = (self.commands.iter()).any(|it| matches!(it, Command::Release(..)));
        // The round that a repeat passes may have cleared the name's deadline since.
        let deadline =
            (self.copy.as_ref().unwrap_or(name).append_deadline).max(name.append_deadline);
        if !releases || deadline == Instant::ORIGIN {
            return None;
        }
        if asked_at < deadline || self.source != Source::Store {
            self.stepped_at = self.stepped_at.max(deadline);
            return Some(self.read_at(Some(self.stepped_at)));
        }
        if !self.is_repeat() {
            name.append_deadline = Instant::ORIGIN;
        }
        // It may still be committing. Then the row is locked, which only a write notices.
        if known.version.is_some() {
            (self.copy.as_mut().unwrap_or(name).cache).lost(known.version.clone(), true);
        }
        None
    }

    /// The cut of the waiters in `known` that withdraw.
    pub(super) fn cut(&mut self, known: &Known<V>) -> Option<Step<V>> {
        let entry = &known.value.entry;
        let owners = edit::cut(entry, &self.commands).filter(|_| self.may_add_or_cut())?;
        let mut watchers = entry.queue.iter().take(WATCHFUL as usize);
        let is_watcher = watchers.any(|it| owners.contains(&it.owner));
        self.edits.in_flight = Some(InFlight::Cut { is_watcher });
        Some(Step::Cut(owners, known.version.clone()))
    }

    /// The append or prefix swap that brings `stored` nearer to `draft`, which was made at `now`.
    pub(super) fn edit(
        &mut self,
        name: &mut NameState<V>,
        stored: Known<V>,
        draft: &mut Draft<V>,
        now: Instant,
        conditions: &Conditions,
    ) -> Option<Step<V>> {
        if !draft.matters {
            // A waiter that has found its grant drafts its release from this value.
            if self.source == Source::Store && !self.is_repeat() {
                name.cache.keep(stored);
            }
            return None;
        }
        if self.may_add_or_cut()
            && let Some(mut append) = edit::append(&stored, draft, conditions)
        {
            if name.is_shedding(conditions.now) {
                // Otherwise all that have been shed would join a queue that they have seen short.
                let seen = draft.before.members.len() + draft.before.queue.len();
                append.max_lines = append.max_lines.min(seen.max(SHORT_QUEUE));
            }
            let deadline = append.deadline.max(name.append_deadline);
            let before = mem::replace(&mut name.append_deadline, deadline);
            self.edits.in_flight = Some(InFlight::Append(before));
            return Some(Step::Append(append, stored.version));
        }
        if !self.may_swap(&stored, draft) {
            return None;
        }
        let mut prefix = edit::prefix(stored.value, draft, now)?;
        // A swap can reach another server than its read did. It may grant only under a token that the
        // store raises, and MySQL does that only soon after a read.
        let grants =
            |it: &Answer| matches!(it, Answer::Attempt(Attempt::Granted(it)) if !it.is_found);
        if !prefix.mints && draft.answers.iter().any(grants)
            || prefix.mints && conditions.latency > SLOW
        {
            return None;
        }
        let is_first_try = self.lost_version.is_none() && !self.is_repeat();
        if let Some(former) =
            (draft.before.members.first()).filter(|_| prefix.mints && is_first_try)
        {
            prefix.rest = edit::rest(now - former.granted, conditions.latency, draft.value.write);
        }
        draft.value.entry.queue.clear();
        Some(Step::Swap(draft.clone(), prefix))
    }

    /// Whether the commands allow `draft` to be a prefix swap of `stored`.
    fn may_swap(&self, stored: &Known<V>, draft: &Draft<V>) -> bool {
        let has_min_hold = |it: &Command| match it {
            Command::Acquire(it) => it.min_hold.is_some(),
            it => matches!(it, Command::Release(_, Some(_))),
        };
        let holds = |owner: &Owner| draft.before.members.iter().any(|it| it.owner == *owner);
        let owners = || self.commands.iter().filter_map(Command::owner);
        // A swap proves nothing of the waiters that it keeps, so only a read can answer for them.
        let is_proven = self.source == Source::Store || owners().all(holds);
        // It also makes them look young again. Only a holder needs that on a quiet name.
        let is_needed = owners().any(holds) || edit::age(stored) < edit::BUSY;
        is_proven && is_needed && !self.commands.iter().any(has_min_hold)
    }

    const fn may_add_or_cut(&self) -> bool {
        self.edits.made < MOST && !self.is_repeat()
    }
}
