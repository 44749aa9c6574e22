//! Keeps the writes of waiters from defeating a holder's compare-and-swap.
//!
//! A distant holder needs a round trip without another write. So the heartbeats of a long queue
//! are spread to about three writes per second, and they pause while a renewal is overdue. Both
//! only lengthen a waiter's patience, which every version honours. Nothing here affects a grant.

use std::{collections::HashMap, time::Duration};

use leasehold_core::{
    Instant, Owner, Request,
    entry::{Entry, Member},
    register::{Command, Desk, Here, Known, WRITTEN},
};

/// So many waiters may write each of their heartbeats.
const SHORT_QUEUE: usize = 8;

/// How much further apart each further waiter moves everybody's writes, at most.
const SPACING: Duration = Duration::from_millis(400);

/// The longest pause for an overdue holder.
const LONGEST_PAUSE: Duration = Duration::from_secs(15);

/// For how long after a withdrawal this process's waiters count as short-lived.
const CHURN: Duration = Duration::from_secs(10);

/// What one process knows about the load on a name.
#[derive(Debug, Default)]
pub(super) struct Pacer {
    /// The longest validity that each holder was seen with. A value does not record TTLs.
    ttls: HashMap<Owner, Duration>,
    withdrawn_at: Option<Instant>,
}

/// Whether `commands` are of interest to a [`Pacer`]: a waiter asks or withdraws behind a holder.
pub(super) fn has_waiter(stored: &Entry, commands: &[Command]) -> bool {
    let is_waiter = |command: &Command| match command {
        Command::Acquire(request) => request.wait.is_some(),
        Command::Release(owner, _) => !holds(stored, owner),
        _ => false,
    };
    !stored.members.is_empty() && commands.iter().any(is_waiter)
}

impl Pacer {
    /// Sets the patience of the heartbeats among `commands`, and returns the indexes of the
    /// attempts that must not join the queue yet.
    pub(super) fn plan<V: Clone + PartialEq>(
        &mut self,
        (desk, known): (&mut Desk<V>, &Known<V>),
        commands: &mut [Command],
        here: &mut Here,
    ) -> Vec<usize> {
        let (stored, now) = (&known.value.entry, here.now);
        self.observe(stored, commands, now);
        let has_churn = self.withdrawn_at.is_some_and(|it| now - it < CHURN);
        let is_queued =
            |it: &Command| matches!(it, Command::Acquire(it) if place(stored, &it.owner).is_some());
        if !has_churn && !commands.iter().any(is_queued) {
            return Vec::new();
        }
        let entry = desk.observe(known, now);
        let overdue = Vec::from_iter(entry.members.iter().filter(|it| self.is_overdue(it, now)));
        let pause = overdue.iter().map(|it| it.expires - now).max();
        let mut deferred = Vec::new();
        for (index, command) in commands.iter_mut().enumerate() {
            let Command::Acquire(Request {
                owner,
                mode,
                wait: Some(wait),
                ..
            }) = command
            else {
                continue;
            };
            let Some(place) = place(&entry, owner) else {
                // Joining and leaving are two writes, which no patience saves.
                let is_blocked = overdue.iter().any(|it| !mode.joins(it.mode));
                if has_churn && is_blocked && !holds(&entry, owner) {
                    deferred.push(index);
                }
                continue;
            };
            let margins = self.margins(wait.patience, entry.queue.len(), pause, here.write);
            let Some((enough, longer)) = margins else {
                continue;
            };
            let left = entry.queue[place].alive_until - now;
            if left >= enough {
                // A heartbeat that changes nothing is not written.
                (wait.patience, here.is_polled) = (left, true);
            } else {
                wait.patience = longer;
            }
        }
        deferred
    }

    fn observe(&mut self, stored: &Entry, commands: &[Command], now: Instant) {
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
