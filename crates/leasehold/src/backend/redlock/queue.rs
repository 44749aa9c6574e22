//! The client's side of the advisory queue: subscriptions, wake-ups and withdrawals.
//!
//! The queue only chooses whom to wake, and withholds votes briefly. A grant is still a majority
//! of votes for a new owner, so a lost or wrong queue costs time, and never safety.

use std::{
    sync::{Arc, MutexGuard},
    time::Duration,
};

use leasehold_core::{Instant, Name, Owner, Request, quorum::pause};
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    nodes::Nodes,
    round::{Round, Timeout},
    waiters::{Group, STAGGER, Waiters},
};
use crate::{
    backend::{Event, common::clients::listeners::Listeners, node::NodeEvent},
    sync::Mutex,
};

#[derive(Debug)]
pub(super) struct WaitQueue {
    pub(super) listeners: Listeners,
    nodes: Arc<Nodes>,
    waiters: Mutex<Waiters>,
}

impl WaitQueue {
    pub(super) fn new(nodes: Arc<Nodes>) -> Self {
        Self {
            listeners: Listeners::default(),
            nodes,
            waiters: Mutex::default(),
        }
    }

    pub(super) fn waiters(&self) -> MutexGuard<'_, Waiters> {
        self.waiters.lock()
    }

    /// Subscribes on a majority, which has a node in common with that of each release. A waiter
    /// that would not hear of its turn gives up its place.
    pub(super) async fn subscribe(&self, request: &Request, ticket: u64, timeout: Duration) {
        let shared = Arc::new(request.clone());
        let mut round = Round::voters(&self.nodes, &self.nodes.voters(), |_, session| {
            let request = Arc::clone(&shared);
            async move { session.listen(&request).await }
        });
        let mut timeout = Timeout::new(&self.nodes.settings.clock, timeout);
        for _ in 0..self.nodes.size.majority() {
            if let Some((_, Ok(false))) = round.within(&mut timeout).await {
                self.drop_place(&request.name, ticket);
            }
        }
    }

    /// Gives the waiter whose first `owner` this is a place, until the result is dropped.
    pub(super) fn take_place(self: &Arc<Self>, owner: &Owner) -> Option<DropGuard> {
        let (name, ticket) = self.waiters().take_place(owner)?;
        let wait = CancellationToken::new();
        let guard = wait.clone().drop_guard();
        let this = Arc::clone(self);
        self.nodes.spawn(async move {
            wait.cancelled().await;
            this.drop_place(&name, ticket);
            this.waiters().remove(&name, ticket);
        });
        Some(guard)
    }

    /// Ends a waiter's attempt, and delivers a wake-up that came during it.
    pub(super) fn lost(&self, name: &Name, ticket: u64, round_trip: Duration) {
        let woken = self
            .waiters()
            .group(name)
            .and_then(|it| it.lost(ticket, round_trip));
        if let Some(owner) = woken {
            self.listeners.tell(Event::Again { owner });
        }
    }

    /// Withdraws a waiter's place, if it has one.
    pub(super) fn drop_place(&self, name: &Name, ticket: u64) {
        let owner = self.waiters().drop_place(name, ticket);
        if let Some(owner) = owner {
            self.withdraw(name, &owner, ticket);
        }
    }

    /// Removes a place from the nodes, in the background. It expires on those that miss this.
    pub(super) fn withdraw(&self, name: &Name, owner: &Owner, ticket: u64) {
        let voters = self.nodes.responsive(self.nodes.voters());
        let round = Round::voters(&self.nodes, &voters, |_, session| {
            let (name, owner) = (name.clone(), owner.clone());
            async move { session.withdraw(&name, &owner, ticket).await }
        });
        round.send();
    }

    /// Handles the notifications of one node. Never returns.
    pub(super) async fn listen(self: &Arc<Self>, mut notifications: mpsc::Receiver<NodeEvent>) {
        let mut reserved = None;
        while let Some(notification) = notifications.recv().await {
            match notification {
                NodeEvent::Reserved(name) => reserved = Some(name),
                NodeEvent::Free(name, by) => {
                    let is_reserved = reserved.take().as_ref() == Some(&name);
                    self.update(&name, |group, now| {
                        group.released(by, is_reserved, now, |ticket| self.jitter(ticket));
                    });
                }
                NodeEvent::Turn(name, ticket, delay) => {
                    self.update(&name, |group, now| group.chosen(ticket, now, delay));
                }
                NodeEvent::Revoked(owner) => self.listeners.tell(Event::Revoked { owner }),
            }
        }
        std::future::pending().await
    }

    /// Applies a `change` to the waiters for `name`, and wakes each when it is due.
    pub(super) fn update(self: &Arc<Self>, name: &Name, change: impl FnOnce(&mut Group, Instant)) {
        let (due, timer) = {
            let mut waiters = self.waiters();
            let Some(group) = waiters.group(name) else {
                return;
            };
            let now = self.nodes.settings.clock.now();
            change(group, now);
            (
                group.due(now, |ticket| self.jitter(ticket)),
                group.new_timer(now),
            )
        };
        for owner in due {
            self.listeners.tell(Event::Again { owner });
        }
        if let Some(at) = timer {
            self.update_at(name.clone(), at);
        }
    }

    fn update_at(self: &Arc<Self>, name: Name, at: Instant) {
        let this = Arc::clone(self);
        self.nodes.spawn(async move {
            this.nodes.settings.clock.sleep_until(at).await;
            this.update(&name, |_, _| ());
        });
    }

    /// How long the waiter with this `ticket` has waited.
    pub(super) fn age(&self, ticket: u64) -> Duration {
        Duration::from_micros(
            self.nodes
                .settings
                .clock
                .wall_micros()
                .saturating_sub(ticket),
        )
    }

    fn jitter(&self, ticket: u64) -> Duration {
        pause::after_notification(STAGGER, self.age(ticket), self.nodes.settings.random.bits())
    }
}
