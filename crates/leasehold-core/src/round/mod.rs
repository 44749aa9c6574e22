//! A round: the reads and compare-and-swaps that apply one batch of commands to one name.
//!
//! It goes from `begin` through `read` and `apply` to a write, and through `lost` back to either.
//! Three shortcuts save the read: a *claim* creates the value of a free name, a *hint* is the value
//! that came with a hand-off, and a process remembers what it wrote last.
//!
//! On SQL, a contended name is mostly changed by the edits of `edit.rs`, which do not defeat each other.
//!
//! A round that keeps losing pauses, and then takes in the calls that have arrived since. So one
//! successful write serves all calls of a process.

use alloc::{sync::Arc, vec, vec::Vec};
use core::{mem, time::Duration};

use crate::{
    Attempt, Instant, Owner,
    register::{Answer, Command, Draft, Known, LocalClocks, NameCache},
};

mod crowd;
mod edit;
mod editing;
mod last_read;
mod name;
mod pacing;
mod poll;
mod progress;
mod retry;
mod shedding;
#[cfg(test)]
mod tests;

pub use edit::{Append, Prefix};
pub use last_read::LastRead;
pub use name::NameState;
pub use pacing::Conditions;
pub use poll::Holds;
pub use retry::{Retries, longest_renewal};

/// How long a claim may take to arrive. A slower one costs a second round trip.
const CLAIM_TIMEOUT: Duration = Duration::from_millis(500);

/// The state machine. Its caller performs each [`Step`], and reports a request that fails to
/// [`failed`](Self::failed).
#[derive(Clone, Debug)]
pub struct Round<V> {
    pub commands: Arc<[Command]>,
    backoff_deadline: Instant,
    /// A repeat's own copy of the name's state.
    copy: Option<NameState<V>>,
    source: Source,
    /// The version that the last lost write expected.
    lost_version: Option<Option<V>>,
    edits: editing::Edits,
    /// It has retried since the last pause.
    has_retried: bool,
    /// When it began or last made a draft. Its next request is sent after that.
    stepped_at: Instant,
    retries: Retries,
}

/// Where a round's current value came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Source {
    /// Nowhere: a claim assumes that the name is free.
    Assumed,
    /// This process wrote it earlier.
    Remembered,
    /// A notification carried it, so the write must compare its text too.
    Hinted,
    /// The store returned it in this round, to a read, a claim or a lost write.
    Store,
}

/// What a round needs next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step<V> {
    /// Create the value of [`Round::claim`] by this deadline, and call [`NameState::claimed`].
    /// If a value exists, pass it to [`Round::read`].
    Claim(Instant),
    /// Wait until `at`, read the value (for a grant if `opens`), and call [`Round::read`].
    Read { at: Option<Instant>, opens: bool },
    /// Read the clocks, and call [`Round::apply`] with this value.
    Apply(Known<V>),
    /// Write the draft. A win ends the round with the draft's answers, and a loss goes to
    /// [`Round::lost`]. Except in a repeat, the caller must report a win to [`NameState::wrote`], and
    /// an unanswered or cancelled write to [`NameCache::unanswered`].
    Write(Draft<V>),
    /// Append these waiters to the value of that version or a later one, and call [`Round::edited`].
    Append(Append, Option<V>),
    /// The same to cut these waiters out.
    Cut(Vec<Owner>, Option<V>),
    /// As [`Write`](Self::Write), but only for the beginning of the value, so the draft's value has
    /// no queue. Except in a repeat, the caller reports a win to [`NameState::swapped`].
    Swap(Draft<V>, Prefix),
    /// Wait until then, call [`Round::retain`], and then [`Round::resume`].
    Pause(Instant),
    /// The round ends without a write.
    Done(Vec<Answer>),
    /// It fails, because every write has lost for so long.
    Contended(Duration),
    /// A repeat fails, because the row is locked. Retries would only add load.
    Locked,
}

impl<V: Clone + PartialEq> Round<V> {
    /// With a `copy` of the name's state, the round is a repeat: it runs beside an overdue round as
    /// another process would, and compare-and-swap orders the two.
    pub fn new(
        commands: Arc<[Command]>,
        backoff_deadline: Instant,
        copy: Option<NameState<V>>,
    ) -> Self {
        Self {
            retries: Retries::new(&commands),
            commands,
            backoff_deadline,
            copy,
            source: Source::Store,
            lost_version: None,
            edits: editing::Edits::default(),
            has_retried: false,
            stepped_at: Instant::ORIGIN,
        }
    }

    /// Whether it may start from a hint, which is for the first call after a hand-off.
    pub fn wants_hint(&self, name: &NameState<V>, conditions: &Conditions) -> bool {
        let is_useful = match *self.commands {
            [Command::Renew(_)] => true,
            // A compare-and-swap would have to read the floor for its token.
            [Command::Release(..)] => conditions.can_edit,
            _ => false,
        };
        is_useful && !self.is_repeat() && name.claim_deadline.is_none()
    }

    /// The first step.
    pub fn begin(
        &mut self,
        name: &mut NameState<V>,
        conditions: &Conditions,
        hint: Option<Known<V>>,
    ) -> Step<V> {
        self.stepped_at = conditions.now;
        if self.is_repeat() {
            self.retries.start(conditions.now);
            return self.read_at(None);
        }
        // A claim compares no version, so only its deadline stops a late one. After that, an
        // opening read sees its grant, even one that is still committing.
        if let at @ Some(_) = name.claim_deadline {
            return Step::Read { at, opens: true };
        }
        // If the client dies, a late grant with a minimum hold would cost a scheduled run.
        let may_claim = matches!(&*self.commands, [Command::Acquire(it)] if it.min_hold.is_none());
        if may_claim && conditions.can_claim && !name.cache.matters() {
            self.source = Source::Assumed;
            let deadline = conditions.now.after(CLAIM_TIMEOUT);
            return Step::Claim(*name.claim_deadline.insert(deadline));
        }
        self.retries.start(conditions.now);
        let remembered = name.recall(&self.commands, conditions);
        match (hint.and_then(|it| name.cache.hinted(it)), remembered) {
            (Some(known), _) => self.take(known, Source::Hinted),
            (None, Some(known)) => self.take(known, Source::Remembered),
            (None, None) => self.read_at(None),
        }
    }

    /// The value that a claim creates if the store chooses `token`. A free name is always granted.
    pub fn claim(&self, token: u64, clocks: LocalClocks) -> Draft<V> {
        let mut free = Known::absent();
        free.floor = token.saturating_sub(1);
        NameCache::default().draft(free, &self.commands, clocks)
    }

    /// A read or a claim has returned `known`.
    pub fn read(&mut self, name: &mut NameState<V>, known: Known<V>) -> Step<V> {
        if !self.is_repeat() {
            name.claim_deadline = None;
            name.cache.recall();
        } else if self.lost_version.as_ref() == Some(&known.version) {
            return Step::Locked;
        }
        self.take(known, Source::Store)
    }

    /// Runs the commands on `known`. New holders get fencing tokens above `base`.
    pub fn apply(
        &mut self,
        name: &mut NameState<V>,
        mut known: Known<V>,
        base: u64,
        conditions: &Conditions,
        mut clocks: LocalClocks,
    ) -> Step<V> {
        let may_edit = self.may_edit(&known, conditions) && clocks.grace.is_none();
        self.retries.start(conditions.now);
        let asked_at = mem::replace(&mut self.stepped_at, conditions.now);
        if let Some(read) = self.await_append(name, &known, asked_at) {
            return read;
        }
        if may_edit && let Some(cut) = self.cut(&known) {
            return cut;
        }
        let state = self.copy.as_mut().unwrap_or(name);
        let has_raced = self.has_retried || self.retries.pauses > 0;
        if has_raced && self.lost_version.as_ref() != Some(&known.version) {
            state.overtaken_at = Some(conditions.now);
        }
        let last_token = known.value.last_token;
        let (stored, now) = (may_edit.then(|| known.clone()), clocks.now);
        if may_edit {
            edit::date_holds(&mut known);
        }
        // The attempt that has just appended its line needs no heartbeat.
        clocks.is_polled |= self.edits.has_appended;
        let mut draft = state.draft(known, &self.commands, base, conditions, clocks);
        if self.edits.has_cut_watcher {
            draft.wake_first(now);
        }
        if self.source == Source::Store {
            // A holder's renewal can cause one pause. After more, the contention is what to report.
            let is_starved = self.retries.pauses > 1;
            state.last_read = (!is_starved).then(|| LastRead::new(asked_at, &draft));
        }
        if let Some(stored) = stored
            && let Some(step) = self.edit(name, stored, &mut draft, now, conditions)
        {
            return step;
        }
        let mints_token = draft.value.last_token != last_token;
        match self.source {
            Source::Store if draft.matters => Step::Write(draft),
            Source::Store => Step::Done(draft.answers),
            // Any other value proves nothing until a write has replaced it. A new token also needs
            // the store's current floor, because a failover may have lost commits.
            _ if draft.matters && !mints_token && !self.opens() => Step::Write(draft),
            _ => self.read_at(None),
        }
    }

    /// The write or edit that expected the version `seen` has lost, to `winner` if the store returned it.
    pub fn lost(
        &mut self,
        name: &mut NameState<V>,
        seen: Option<V>,
        winner: Option<Known<V>>,
        conditions: &Conditions,
        random: impl Fn() -> u64,
    ) -> Step<V> {
        // Until the version changes, a copy of this write may still be committing. The retry may
        // have other commands, and only its write can stop that copy.
        let may_commit = winner.as_ref().is_none_or(|it| it.version == seen);
        self.edits.answered(name, false);
        let is_again = self.lost_version.as_ref() == Some(&seen);
        self.edits.refusals = u8::from(may_commit) * (1 + u8::from(is_again));
        let state = self.copy.as_mut().unwrap_or(name);
        state.cache.lost(seen.clone(), may_commit);
        self.lost_version = Some(seen);
        // An outdated memory or hint is no sign of a race.
        let is_race = self.source == Source::Store;
        state.losses = (state.losses + u8::from(is_race)).min(crowd::LOSSES);
        match winner {
            None if !is_race => return self.read_at(None),
            // One retry needs no read. After a pause, the value would be outdated.
            Some(winner) if !is_race || !mem::replace(&mut self.has_retried, true) => {
                return self.take(winner, Source::Store);
            }
            Some(it) if !may_commit && retry::has_room(&it.value.entry, &self.commands) => {
                let (entry, deadline) = (&it.value.entry, self.backoff_deadline);
                if let Some(pause) = retry::backoff(entry, deadline, conditions, &random) {
                    let answer = Answer::Attempt(Attempt::Undecided(pause));
                    return Step::Done(vec![answer; self.commands.len()]);
                }
            }
            _ => {}
        }
        self.has_retried = false;
        match self.retries.pause(conditions, random) {
            Ok(until) if self.is_repeat() => self.read_at(Some(until)),
            Ok(until) => Step::Pause(until),
            Err(spent) => Step::Contended(spent),
        }
    }

    /// After a pause, removes each command for which `stays` is false. It is told the time spent
    /// if the command's budget was used up under the `conditions` at the start of the pause. The
    /// outcome of a removed command is unknown.
    pub fn retain(
        &mut self,
        conditions: &Conditions,
        mut stays: impl FnMut(&Command, Option<Duration>) -> bool,
    ) {
        let age = self.retries.start(conditions.now);
        let calls = self.commands.iter().zip(&self.retries.budgets);
        let calls = calls.filter(|(it, budget)| stays(it, budget.overrun(age, conditions.latency)));
        let (commands, budgets): (Vec<_>, _) = calls.map(|(it, left)| (it.clone(), *left)).unzip();
        (self.commands, self.retries.budgets) = (commands.into(), budgets);
    }

    /// Ends a pause, and takes in the commands that have `arrived` since the round began. The next
    /// step is a read, so none of them is answered from a value that is older than its call.
    pub fn resume(
        &mut self,
        arrived: &[Command],
        backoff_deadline: Instant,
        now: Instant,
    ) -> Step<V> {
        if !arrived.is_empty() {
            self.commands = self.commands.iter().chain(arrived).cloned().collect();
            self.backoff_deadline = self.backoff_deadline.min(backoff_deadline);
            self.edits.made = 0;
            self.retries.extend(arrived, now);
        }
        match self.commands.is_empty() {
            true => Step::Done(Vec::new()),
            false => self.read_at(None),
        }
    }

    /// Ends the round after a failure, and returns whether its outcome is unknown. It is after any
    /// lost write, because a proxy may send a write twice and report how the second ended.
    pub fn failed(&self, name: &mut NameState<V>, maybe_sent: bool) -> bool {
        if self.source == Source::Assumed && !maybe_sent {
            name.claim_deadline = None;
        }
        maybe_sent || self.lost_version.is_some() || self.edits.has_appended || self.is_repeat()
    }

    pub const fn source(&self) -> Source {
        self.source
    }

    pub const fn is_repeat(&self) -> bool {
        self.copy.is_some()
    }

    /// Whether its reads are for a grant, and so create a missing value.
    pub fn opens(&self) -> bool {
        (self.commands.iter()).any(|it| matches!(it, Command::Acquire(_)))
    }

    fn read_at(&self, at: Option<Instant>) -> Step<V> {
        let opens = self.opens();
        Step::Read { at, opens }
    }

    const fn take(&mut self, known: Known<V>, source: Source) -> Step<V> {
        self.source = source;
        Step::Apply(known)
    }
}
