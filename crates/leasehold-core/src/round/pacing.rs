//! Which attempts may enter a value, and a waiter's patience: how long it stays without a heartbeat.
//!
//! A distant holder needs a round trip without another write. So the heartbeats of a long queue
//! are spread to about three writes per second, and they pause while a renewal is overdue. Both
//! only lengthen a waiter's patience, which every version honours. Nothing here affects a grant.

use alloc::{borrow::Cow, collections::BTreeMap, vec::Vec};
use core::time::Duration;

use crate::{
    Instant, Owner,
    entry::{Entry, Member},
    register::{Command, LocalClocks, WRITTEN},
};

/// From this latency on, a read and a write take half the time between two heartbeats.
pub(super) const SLOW: Duration = Duration::from_millis(750);

/// The bytes of a holder or waiter in a value, besides its owner and its note.
const LINE: usize = 100;

/// So many waiters may write each of their heartbeats.
pub(super) const SHORT_QUEUE: usize = 8;

/// How much further apart each further waiter moves everybody's writes, at most.
const SPACING: Duration = Duration::from_millis(400);

/// The longest pause for an overdue holder.
const LONGEST_PAUSE: Duration = Duration::from_secs(15);

/// How long after its deadline a waiter may still take a hand-off.
const LATE_EXIT: Duration = Duration::from_secs(1);

/// For how long after a withdrawal this process's waiters count as short-lived.
pub(super) const CHURN: Duration = Duration::from_secs(10);

/// What a process knows about its store at one instant.
#[derive(Clone, Copy, Debug)]
pub struct Conditions {
    /// On the clock of timers and validity, whose origin differs from that of [`LocalClocks::now`].
    pub now: Instant,
    pub latency: Duration,
    pub last_latency: Duration,
    /// That of a successful write, which includes its commit.
    pub write_latency: Duration,
    pub waiters_poll: bool,
    pub can_claim: bool,
    /// The store makes the edits of `edit.rs`.
    pub can_edit: bool,
    /// Waiters poll for their grants, and a grant that a read shows is as durable as a write.
    pub reads_grants: bool,
    pub max_value_bytes: usize,
}

impl Conditions {
    /// The patience that an attempt starts with, on a store that wants at least `minimum`.
    pub fn patience(&self, requested: Duration, minimum: Duration) -> Duration {
        // If a slow store wrote every heartbeat, they would defeat the holder's writes.
        let round_trips = if self.latency > SLOW { 48 } else { 0 };
        requested.max(minimum).max(self.latency * round_trips)
    }
}

/// What one process knows about the load on a name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct QueuePacing {
    /// The longest validity that each holder was seen with. A value does not record TTLs.
    ttls: BTreeMap<Owner, Duration>,
    withdrawn_at: Option<Instant>,
}

impl QueuePacing {
    /// Sets the patience of the waiters among `commands`, and returns the indexes of the attempts
    /// to refuse. `observe` returns `stored` on this process's clock.
    pub(super) fn admit(
        &mut self,
        stored: &Entry,
        mut observe: impl FnMut() -> Entry,
        commands: &mut Cow<'_, [Command]>,
        conditions: &Conditions,
        clocks: &mut LocalClocks,
    ) -> Vec<usize> {
        clocks.is_polled |= conditions.latency > SLOW;
        if conditions.last_latency > SLOW {
            add_transit_time(commands.to_mut(), conditions.last_latency);
        }
        let is_waiter = |command: &Command| match command {
            Command::Acquire(request) => request.wait.is_some(),
            Command::Release(owner, _) => !holds(stored, owner),
            _ => false,
        };
        let mut refused = Vec::new();
        if !stored.members.is_empty() && commands.iter().any(is_waiter) {
            refused = self.pace(stored, &mut observe, commands.to_mut(), conditions, clocks);
        }
        // A value that grew too large to be written would stop all renewals.
        let limit = conditions.max_value_bytes;
        let lines = stored.members.len() + stored.queue.len() + commands.len();
        if lines * (Owner::MAX_BYTES + LINE) > limit / 2 {
            refused.extend(over_capacity(limit, &observe(), commands, clocks.now));
        }
        refused
    }

    /// Whether this process has lately withdrawn a waiter. `now` is that of [`Conditions`].
    pub(super) fn has_churn(&self, now: Instant) -> bool {
        self.withdrawn_at.is_some_and(|it| now - it < CHURN)
    }

    /// Spreads heartbeats, and returns the attempts that must not join the queue yet.
    fn pace(
        &mut self,
        stored: &Entry,
        observe: impl FnOnce() -> Entry,
        commands: &mut [Command],
        conditions: &Conditions,
        clocks: &mut LocalClocks,
    ) -> Vec<usize> {
        let now = clocks.now;
        self.record(stored, commands, conditions.now);
        let has_churn = self.has_churn(conditions.now);
        let is_queued =
            |it: &Command| matches!(it, Command::Acquire(it) if place(stored, &it.owner).is_some());
        if !has_churn && !commands.iter().any(is_queued) {
            return Vec::new();
        }
        let entry = observe();
        let overdue = Vec::from_iter(entry.members.iter().filter(|it| self.is_overdue(it, now)));
        let pause = overdue.iter().map(|it| it.expires - now).max();
        let mut deferred = Vec::new();
        for (index, command) in commands.iter_mut().enumerate() {
            let Command::Acquire(request) = command else {
                continue;
            };
            let (owner, Some(wait)) = (&request.owner, &mut request.wait) else {
                continue;
            };
            let Some(place) = place(&entry, owner) else {
                // Joining and leaving are two writes, which no patience saves.
                let is_blocked = overdue.iter().any(|it| !request.mode.joins(it.mode));
                if has_churn && is_blocked && !holds(&entry, owner) {
                    deferred.push(index);
                }
                continue;
            };
            let margins = self.margins(wait.patience, entry.queue.len(), pause, clocks.write);
            let Some((enough, longer)) = margins else {
                continue;
            };
            let left = entry.queue[place].alive_until - now;
            let outlasts_wait = left > (wait.give_up - conditions.now).saturating_add(LATE_EXIT);
            // A reserve can wait for the first heartbeat.
            let is_new = (wait.patience * 3 / 4..=wait.patience).contains(&left);
            if left >= enough || outlasts_wait || is_new && conditions.can_edit && clocks.is_polled
            {
                // A heartbeat that changes nothing is not written.
                (wait.patience, clocks.is_polled) = (left, true);
            } else {
                wait.patience = longer;
            }
        }
        deferred
    }

    fn record(&mut self, stored: &Entry, commands: &[Command], now: Instant) {
        let ttl = |it: &Member| {
            let before = self.ttls.get(&it.owner).copied().unwrap_or_default();
            (it.owner.clone(), before.max(it.expires - WRITTEN))
        };
        self.ttls = (stored.members.iter().filter(|it| !it.kept).map(ttl)).collect();
        let withdraws = |it: &Command| matches!(it, Command::Release(it, _) if !holds(stored, it));
        if commands.iter().any(withdraws) {
            self.withdrawn_at = Some(now);
        }
    }

    fn is_overdue(&self, holder: &Member, now: Instant) -> bool {
        let ttl = self.ttls.get(&holder.owner).copied().unwrap_or_default();
        holder.expires > now && holder.expires - now < overdue_at(ttl)
    }

    /// What the entry of a waiter with this `patience` must have left to need no write, and what a
    /// write gives it. A long queue keeps a reserve for the `pause`, because it could not add one
    /// without a burst of writes.
    fn margins(
        &self,
        patience: Duration,
        waiters: usize,
        pause: Option<Duration>,
        dice: u64,
    ) -> Option<(Duration, Duration)> {
        let excess = u32::try_from(waiters.saturating_sub(SHORT_QUEUE)).unwrap_or(u32::MAX);
        let spread = (SPACING * excess).mul_f64(0.5 + (dice % 1000) as f64 / 2000.0);
        if let Some(pause) = pause {
            return Some((patience / 2, patience + pause.min(LONGEST_PAUSE) + spread));
        }
        let ttl = self.ttls.values().max().copied().unwrap_or_default();
        let enough = patience + overdue_at(ttl).min(LONGEST_PAUSE);
        (excess > 0).then_some((enough, enough + spread))
    }
}

/// After a slow read, a waiter must not expire before its entry is written and read back.
fn add_transit_time(commands: &mut [Command], latency: Duration) {
    for command in commands {
        if let Command::Acquire(request) = command
            && let Some(wait) = &mut request.wait
        {
            // The bound is for a process that was paused during the read.
            wait.patience = (latency * 8).clamp(wait.patience, wait.patience.saturating_mul(4));
        }
    }
}

/// The indexes of the attempts for which there is no room. Shared locks may fill half of `limit`.
/// Writers get another eighth, so that readers cannot keep them out of the queue.
fn over_capacity(limit: usize, entry: &Entry, commands: &[Command], now: Instant) -> Vec<usize> {
    let size = |owner: &Owner| owner.as_str().len() + LINE;
    let holders = entry.members.iter().filter(|it| it.expires > now);
    // An expired waiter keeps its line until it is first in the queue.
    let waiters = entry.queue.iter().skip_while(|it| it.alive_until <= now);
    let mut owners: Vec<&Owner> = holders
        .map(|it| &it.owner)
        .chain(waiters.map(|it| &it.owner))
        .collect();
    let mut used: usize = owners.iter().copied().map(size).sum();
    let mut refused = Vec::new();
    for (index, command) in commands.iter().enumerate() {
        if let Command::Acquire(request) = command
            && !owners.contains(&&request.owner)
        {
            let eighths = if request.mode.is_shared() { 4 } else { 5 };
            if used + size(&request.owner) > limit / 8 * eighths {
                refused.push(index);
            } else {
                used += size(&request.owner);
                owners.push(&request.owner);
            }
        }
    }
    refused
}

/// The validity below which a renewal is overdue. It is sent with about two thirds left.
fn overdue_at(ttl: Duration) -> Duration {
    ttl * 3 / 5
}

fn holds(entry: &Entry, owner: &Owner) -> bool {
    entry.members.iter().any(|it| it.owner == *owner)
}

fn place(entry: &Entry, owner: &Owner) -> Option<usize> {
    entry.queue.iter().position(|it| it.owner == *owner)
}
