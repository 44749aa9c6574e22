//! Load shedding: a waiter stays out of a queue that it has no time to pass.
//!
//! Joining and leaving are two writes, and each can defeat a hand-off. If calls arrive faster than
//! the lock can serve them, those writes leave it no grants at all. A waiter that is shed only
//! reads, and joins if the queue becomes short enough. Nothing here affects a grant.
//!
//! A process sheds only after one of its waits has timed out in a long queue, so a queue that serves
//! everybody in time keeps its order. It goes on until it finds the queue empty, or has no more
//! calls to shed.

use alloc::{collections::BTreeMap, vec::Vec};
use core::{ops::Range, time::Duration};

use super::{
    Command, Conditions, Draft,
    pacing::SHORT_QUEUE,
    progress::{Progress, hand_offs},
};
use crate::{
    Instant, Owner,
    entry::{Entry, Waiter},
};

#[cfg(test)]
mod tests;

/// No hand-off is expected to take longer than so many writes. Waiters that have that much time
/// take at most a fifth of all writes to join and leave, however slow the queue is.
const SLOWEST_HAND_OFF: u32 = 10;

/// Appends can fill even a short queue with waiters that are about to give up. So with edits, a waiter
/// needs the time of so many writes for each of the first hand-offs.
const FRONT_HAND_OFF: u32 = 3;

/// How long a process goes on shedding after its last timeout or shed call.
const MEMORY: Duration = Duration::from_secs(30);

/// What one process knows about the waits for a name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Shedding {
    progress: Progress,
    /// Its own waiters in the stored queue, each from its join to the end of its wait.
    joined: BTreeMap<Owner, Range<Instant>>,
    /// The longest of its waits that have timed out.
    longest_timeout: Duration,
    /// Its first timeout since it has last been served in good time.
    failing_since: Option<Instant>,
    active_until: Instant,
}

/// What a waiter that is about to join has to expect.
#[derive(Clone, Copy, Debug)]
struct Outlook {
    /// The hand-offs before its turn.
    hand_offs: u32,
    /// They go to several clients. The waiters of one client share their writes, and so do no harm.
    has_several_clients: bool,
    pace: Duration,
    /// What each of the first hand-offs is expected to take at least.
    front_pace: Duration,
    longest_timeout: Duration,
}

impl Outlook {
    /// Whether a waiter with this much time `left` stays out of the queue.
    fn sheds(self, left: Duration) -> bool {
        let is_long = self.hand_offs as usize >= SHORT_QUEUE;
        let is_slow = is_long && left < self.pace * self.hand_offs;
        let is_hopeless = left < self.front_pace * self.hand_offs.min(SHORT_QUEUE as u32);
        self.has_several_clients
            && (is_slow || is_hopeless)
            && !is_much_shorter(self.longest_timeout, left)
    }
}

/// The fate of a much shorter `wait` says nothing about the `other`.
fn is_much_shorter(wait: Duration, other: Duration) -> bool {
    wait <= other / 2
}

impl Shedding {
    pub(super) fn is_active(&self, now: Instant) -> bool {
        now < self.active_until
    }

    /// Takes in the `entry` that the store has returned, and the `commands` that are applied to it.
    /// `queue_now` is on the clock of that entry.
    pub(super) fn observe(
        &mut self,
        entry: &Entry,
        commands: &[Command],
        queue_now: Instant,
        conditions: &Conditions,
    ) {
        let live = Vec::from_iter(entry.queue.iter().filter(|it| it.alive_until > queue_now));
        let (now, was_active) = (conditions.now, self.is_active(conditions.now));
        if live.is_empty() || !was_active && live.len() < SHORT_QUEUE {
            return *self = Self::default();
        }
        if !was_active {
            (self.longest_timeout, self.failing_since) = (Duration::ZERO, None);
        }
        let limit = |wait: &Range<Instant>| self.longest_timeout.min(wait.end - wait.start);
        let mut served = (entry.members.iter()).filter_map(|it| self.joined.get(&it.owner));
        if served.any(|wait| now - wait.start < limit(wait) * 3 / 4) {
            self.failing_since = None;
        }
        // A waiter that withdraws may have cut its line out already.
        let is_holder = |owner: &Owner| entry.members.iter().any(|it| it.owner == *owner);
        let withdraws = |owner: &Owner| {
            let is_it = |it: &Command| matches!(it, Command::Release(it, _) if it == owner);
            conditions.can_edit && commands.iter().any(is_it) && !is_holder(owner)
        };
        (self.joined).retain(|it, _| live.iter().any(|live| live.owner == *it) || withdraws(it));
        let has_stayed = !self.joined.is_empty();
        let slowest = conditions.write_latency * SLOWEST_HAND_OFF;
        (self.progress).observe(&live, has_stayed, self.longest_timeout, slowest, now);
        let mut pace = self.progress.pace();
        let waited = self.track(commands, now);
        if !is_much_shorter(waited, self.longest_timeout) {
            self.longest_timeout = self.longest_timeout.max(waited);
            self.active_until = now.after(MEMORY);
            // A stall ends many waits at once. If timeouts go on, much of what looks like progress
            // is waiters that give up.
            if now - *self.failing_since.get_or_insert(now) > waited / 2 {
                pace *= 2;
            }
        }
        self.progress.set_pace(pace.min(slowest));
    }

    /// Notes the joins among `commands`, and returns the longest wait that they end by a timeout.
    fn track(&mut self, commands: &[Command], now: Instant) -> Duration {
        let mut longest = Duration::ZERO;
        for command in commands {
            if let Command::Acquire(request) = command
                && let Some(wait) = request.wait
            {
                (self.joined.entry(request.owner.clone())).or_insert(now..wait.give_up);
            } else if let Command::Release(owner, _) = command
                && let Some(wait) = self.joined.remove(owner).filter(|it| it.end <= now)
            {
                longest = longest.max(wait.end - wait.start);
            }
        }
        longest
    }

    /// The indexes of the `commands` that `draft` adds to the queue and that must stay out of it,
    /// each with the time until it should look again.
    pub(super) fn shed<V>(
        &mut self,
        draft: &Draft<V>,
        commands: &[Command],
        now: Instant,
        conditions: &Conditions,
    ) -> Vec<(usize, Duration)> {
        let (mut ahead, mut shed) = (Vec::<&Waiter>::new(), Vec::new());
        for waiter in draft.entry.queue.iter().filter(|it| it.alive_until > now) {
            if let Some((index, give_up)) = join_of(&waiter.owner, commands)
                && (draft.before.queue.iter()).all(|it| it.owner != waiter.owner)
            {
                let left = give_up - conditions.now;
                let differ = |it: &[&Waiter]| it[0].owner.client() != it[1].owner.client();
                let outlook = Outlook {
                    hand_offs: hand_offs(ahead.iter().copied()),
                    has_several_clients: ahead.windows(2).any(differ),
                    pace: self.progress.pace(),
                    front_pace: conditions.write_latency
                        * FRONT_HAND_OFF
                        * u32::from(conditions.can_edit),
                    longest_timeout: self.longest_timeout,
                };
                if outlook.sheds(left) {
                    self.joined.remove(&waiter.owner);
                    // Nobody notifies it, so it must be back before the lock can stand idle.
                    let writes = if conditions.can_edit { 1 } else { 2 };
                    let drained = conditions.write_latency * writes * outlook.hand_offs;
                    shed.push((index, drained.min(left / 2)));
                    if !is_much_shorter(left, self.longest_timeout) {
                        self.active_until = conditions.now.after(MEMORY);
                    }
                    continue;
                }
            }
            ahead.push(waiter);
        }
        shed
    }
}

/// The index of the command with which `owner` waits, and when that wait ends.
pub(super) fn join_of(owner: &Owner, commands: &[Command]) -> Option<(usize, Instant)> {
    let join = |(index, command): (usize, &Command)| match command {
        Command::Acquire(it) if it.owner == *owner => Some((index, it.wait?.give_up)),
        _ => None,
    };
    commands.iter().enumerate().find_map(join)
}
