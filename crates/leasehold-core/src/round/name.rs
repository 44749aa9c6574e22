//! What a process knows of a name between rounds.

use alloc::{borrow::Cow, string::String, vec::Vec};
use core::time::Duration;

use super::{
    Answer, Command, Conditions, Draft, Holds, Known, LastRead, LocalClocks, NameCache, crowd,
    edit, pacing::QueuePacing, shedding::Shedding,
};
use crate::{Attempt, Busy, Grant, Instant, Request, entry::Entry, register::Everyone};

/// When a refused waiter tries again. No other process knows of it, so none notifies it.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// One name in one process.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct NameState<V> {
    pub cache: NameCache<V>,
    /// Until when an unanswered claim may still be granted.
    pub claim_deadline: Option<Instant>,
    /// Until when an unanswered append may still add a waiter.
    pub append_deadline: Instant,
    /// When a retry last found another's write, unless a write has succeeded since.
    pub overtaken_at: Option<Instant>,
    /// How many races it has lost in a row, up to the count that shows a crowd.
    pub losses: u8,
    pub last_read: Option<LastRead>,
    pub holds: Holds,
    pacing: QueuePacing,
    shedding: Shedding,
}

impl<V> Default for NameState<V> {
    fn default() -> Self {
        Self {
            cache: NameCache::default(),
            claim_deadline: None,
            append_deadline: Instant::ORIGIN,
            overtaken_at: None,
            losses: 0,
            last_read: None,
            holds: Holds::default(),
            pacing: QueuePacing::default(),
            shedding: Shedding::default(),
        }
    }
}

impl<V: Clone + PartialEq> NameState<V> {
    /// As [`NameCache::draft_above`], but attempts that are not admitted find the name busy.
    pub fn draft(
        &mut self,
        known: Known<V>,
        commands: &[Command],
        base: u64,
        conditions: &Conditions,
        mut clocks: LocalClocks,
    ) -> Draft<V> {
        let now = clocks.now;
        let mut commands = Cow::Borrowed(commands);
        let stored = &known.value.entry;
        let observe = || self.cache.observe(&known, now);
        let refused = (self.pacing).admit(stored, observe, &mut commands, conditions, &mut clocks);
        for &index in &refused {
            commands.to_mut()[index] = Command::EXPIRE;
        }
        let mut found = Vec::new();
        if conditions.reads_grants && known.age.is_some() && clocks.grace.is_none() {
            found = self.found_grants(&known, &commands, base, now);
        }
        for &(index, _) in &found {
            commands.to_mut()[index] = Command::EXPIRE;
        }
        // Only a draft tells who would have to queue, and behind whom.
        let is_shedding = self.is_shedding(conditions.now);
        let is_in_crowd = conditions.can_edit
            && self.losses == crowd::LOSSES
            && self.pacing.has_churn(conditions.now);
        let spare = (is_shedding || is_in_crowd).then(|| (known.clone(), clocks.clone()));
        let is_fresh = known.age.is_some();
        let mut draft = self.cache.draft_above(base, known, &commands, clocks);
        if is_fresh {
            (self.shedding).observe(&draft.before, &commands, now, conditions);
        }
        let mut shed = Vec::new();
        if let Some((known, clocks)) = spare {
            if is_in_crowd {
                shed = crowd::shed(&draft, &commands, now, conditions.now);
            }
            if shed.is_empty() && is_shedding {
                shed = self.shedding.shed(&draft, &commands, now, conditions);
            }
            for &(index, _) in &shed {
                commands.to_mut()[index] = Command::EXPIRE;
            }
            if !shed.is_empty() {
                draft = self.cache.draft_above(base, known, &commands, clocks);
            }
        }
        if !refused.is_empty() || !shed.is_empty() {
            let status = draft.entry.status(String::new(), now, &mut Everyone);
            let refused = refused.into_iter().map(|it| (it, RETRY_AFTER, false));
            let shed = shed.into_iter().map(|(it, pause)| (it, pause, true));
            for (index, change_in, is_shed) in refused.chain(shed) {
                let holder = status.holders.first().cloned();
                let busy = Busy {
                    change_in,
                    holder,
                    is_shed,
                };
                draft.answers[index] = Answer::Attempt(Attempt::Busy(busy));
            }
        }
        for (index, grant) in found {
            draft.answers[index] = Answer::Attempt(Attempt::Granted(grant));
        }
        draft
    }

    /// The waiters among `commands` to whom `known` shows a hand-off. Like a notification, that
    /// needs no write, unless a failover may have lost a greater token than theirs.
    fn found_grants(
        &mut self,
        known: &Known<V>,
        commands: &[Command],
        base: u64,
        now: Instant,
    ) -> Vec<(usize, Grant)> {
        let grant = |entry: &Entry, request: &Request| {
            let member = entry.members.iter().find(|it| it.owner == request.owner)?;
            let has_queued = request.wait?.ticket.is_some() && request.min_hold.is_none();
            let is_newest = entry.members.iter().all(|it| it.token <= member.token);
            let is_held = !member.kept && member.mode == request.mode && member.expires > now;
            (has_queued && is_held && is_newest && member.token.get() > base)
                .then(|| Grant::found(member.token, request.ttl))
        };
        let mut found = Vec::new();
        for (index, command) in commands.iter().enumerate() {
            if let Command::Acquire(request) = command
                && (known.value.entry.members.iter()).any(|it| it.owner == request.owner)
            {
                found.extend(grant(&self.cache.observe(known, now), request).map(|it| (index, it)));
            }
        }
        found
    }

    /// The store has granted the claim that `draft` describes.
    pub fn claimed(&mut self, draft: &Draft<V>, version: V) {
        self.claim_deadline = None;
        self.cache.wrote(draft, Some(version));
    }

    /// The store has written `draft`. With `forget`, the value's age will tell its expiry again.
    pub fn wrote(&mut self, draft: &Draft<V>, version: Option<V>, forget: bool) {
        (self.overtaken_at, self.losses) = (None, 0);
        match forget {
            true => self.cache = NameCache::default(),
            false => self.cache.wrote(draft, version),
        }
    }

    /// The store has swapped in the beginning of `draft`, and may have returned the value by `now`.
    pub fn swapped(&mut self, draft: &Draft<V>, known: Option<Known<V>>, now: Instant) {
        self.wrote(draft, None, false);
        if let Some(known) = known {
            self.cache.observe(&known, now);
            self.cache.keep(known);
        }
    }

    pub(super) fn is_shedding(&self, now: Instant) -> bool {
        self.shedding.is_active(now)
    }

    /// Takes the value that this process wrote or read last, if `commands` should start from it.
    pub(super) fn recall(
        &mut self,
        commands: &[Command],
        conditions: &Conditions,
    ) -> Option<Known<V>> {
        let last = self.cache.recall()?;
        let queue = &last.value.entry.queue;
        // Only a read tells whether a join must stay out of the queue.
        let is_careful = self.is_shedding(conditions.now) || self.pacing.has_churn(conditions.now);
        let needs_read = |command: &Command| match command {
            Command::Acquire(_) if conditions.can_edit => is_careful || !edit::joins(command),
            Command::Release(..) if conditions.can_edit => false,
            // Otherwise the last writer would win every race.
            Command::Acquire(_) => true,
            // Another process has probably handed the lock to this waiter since.
            Command::Release(owner, _) => queue.iter().any(|it| it.owner == *owner),
            _ => false,
        };
        let has_heartbeats = conditions.waiters_poll && !conditions.can_edit && !queue.is_empty();
        (!has_heartbeats && !commands.iter().any(needs_read)).then_some(last)
    }
}
