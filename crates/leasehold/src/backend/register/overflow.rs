//! Waiters of this process for which a name's value has no room wait here, in FIFO order.
//!
//! Each gets a ticket on arrival. Only the first few ask the store, and their tickets put them
//! ahead of those who came later in other processes. So nobody starves, and the value, which every
//! hand-off rewrites, shrinks again. Nothing here grants a lock: it only delays attempts.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use leasehold_core::{Attempt, Holder, Instant, Mode, Name, Owner, Queued, Request};

use crate::{
    backend::{Event, common::clients::listeners::Listeners},
    sync::Mutex,
};

/// How many of a queue ask the store.
const FRONT: usize = 8;

#[derive(Debug)]
pub(super) struct Overflow {
    queues: Mutex<HashMap<Name, Queue>>,
    listeners: Arc<Listeners>,
}

#[derive(Debug, Default)]
struct Queue {
    waiters: BTreeMap<u64, Waiter>,
    tickets: HashMap<Owner, u64>,
    /// The modes of those that found the stored queue full when they last asked, by ticket.
    refused: BTreeMap<u64, Mode>,
    /// As the store last reported it.
    holder: Option<Holder>,
}

#[derive(Debug)]
struct Waiter {
    owner: Owner,
    alive_until: Instant,
    /// It is neither in the stored queue nor on its way there.
    is_parked: bool,
}

impl Overflow {
    pub(super) fn new(listeners: Arc<Listeners>) -> Self {
        let queues = Mutex::default();
        Self { queues, listeners }
    }

    /// The answer to an attempt that has to wait here. One that may go on gets its ticket.
    pub(super) fn intercept(&self, request: &mut Request, now: Instant) -> Option<Attempt> {
        let wait = request.wait.as_mut()?;
        let mut queues = self.queues.lock();
        let queue = queues.get_mut(&request.name)?;
        let is_new = wait.seq == 0 && wait.ticket.is_none();
        if !is_new && !queue.tickets.contains_key(&request.owner) {
            // It may have a place in the stored queue.
            return None;
        }
        let refused = queue.refused_ahead(&request.owner, now);
        let ticket = queue.park(&request.owner, now, now.after(wait.patience));
        queue.drop_silent(now);
        let in_front = queue.front().find(|it| it.owner == request.owner);
        if let Some(waiter) = in_front {
            if refused.is_empty() {
                waiter.is_parked = false;
                wait.ticket = Some(ticket);
                return None;
            }
            // A value keeps room for writers that readers cannot use, so a writer must not wait
            // for them to enter. It asks right after them.
            if !request.mode.is_shared() && refused.iter().all(|it| it.is_shared()) {
                self.wake_front(queue);
            }
        }
        // Its exact place is unknown.
        let place = u32::try_from(queue.waiters.len()).unwrap_or(u32::MAX);
        let queued = Queued::new(place, ticket, wait.patience, queue.holder.clone());
        Some(Attempt::Queued(queued))
    }

    /// Takes in what the store answered.
    pub(super) fn answered(&self, request: &Request, answer: &Attempt, now: Instant) {
        let Some(wait) = request.wait else { return };
        match answer {
            // The stored queue is full. A waiter that is shed instead must not hold up later ones.
            Attempt::Busy(busy) if !busy.is_shed => {
                let mut queues = self.queues.lock();
                let queue = queues.entry(request.name.clone()).or_default();
                let ticket = queue.park(&request.owner, now, now.after(wait.patience));
                queue.refused.insert(ticket, request.mode);
                queue.holder.clone_from(&busy.holder);
            }
            Attempt::Queued(queued) => {
                if let Some(queue) = self.queues.lock().get_mut(&request.name) {
                    queue.holder.clone_from(&queued.holder);
                    let ticket = queue.tickets.get(&request.owner);
                    if ticket.and_then(|it| queue.refused.remove(it)).is_some() {
                        self.wake_front(queue);
                    }
                }
            }
            _ => self.leave(&request.name, &request.owner),
        }
    }

    /// Passes on an event of the store. A grant makes room.
    pub(super) fn tell(&self, event: Event) {
        self.listeners.tell(event.clone());
        if let Event::Granted { name, owner, .. } = &event {
            self.leave(name, owner);
        }
    }

    /// `owner` no longer waits, here or in the store: those in front try to take its place.
    pub(super) fn leave(&self, name: &Name, owner: &Owner) {
        let mut queues = self.queues.lock();
        let Some(queue) = queues.get_mut(name) else {
            return;
        };
        queue.remove(owner);
        self.wake_front(queue);
        if queue.waiters.is_empty() {
            queues.remove(name);
        }
    }

    fn wake_front(&self, queue: &mut Queue) {
        for waiter in queue.front().filter(|it| it.is_parked) {
            waiter.is_parked = false;
            let owner = waiter.owner.clone();
            self.listeners.tell(Event::Again { owner });
        }
    }
}

impl Queue {
    /// Adds a waiter or notes its heartbeat, and returns its ticket: a time, as in the store.
    fn park(&mut self, owner: &Owner, now: Instant, alive_until: Instant) -> u64 {
        let next = self.waiters.last_key_value().map_or(0, |(it, _)| it + 1);
        let fresh = next.max(now.as_nanos() / 1000);
        let ticket = *self.tickets.entry(owner.clone()).or_insert(fresh);
        let waiter = Waiter {
            owner: owner.clone(),
            alive_until,
            is_parked: true,
        };
        self.waiters.insert(ticket, waiter);
        ticket
    }

    /// The modes of the refused waiters ahead of `owner`, unless it was woken with them. It would
    /// overtake them if it were the first to find that the stored queue has expired.
    fn refused_ahead(&self, owner: &Owner, now: Instant) -> Vec<Mode> {
        let ticket = self.tickets.get(owner).copied().unwrap_or(u64::MAX);
        let is_parked = self.waiters.get(&ticket).is_none_or(|it| it.is_parked);
        let is_alive = |it| self.waiters.get(it).is_some_and(|it| it.alive_until >= now);
        let ahead = self.refused.range(..ticket);
        let ahead = ahead.filter(|(it, _)| is_parked && is_alive(it));
        ahead.map(|(_, mode)| *mode).collect()
    }

    fn front(&mut self) -> impl Iterator<Item = &mut Waiter> {
        self.waiters.values_mut().take(FRONT)
    }

    /// A future that is no longer polled must not block those behind it.
    fn drop_silent(&mut self, now: Instant) {
        while let Some(first) = self.waiters.first_entry()
            && first.get().alive_until < now
        {
            self.refused.remove(first.key());
            self.tickets.remove(&first.remove().owner);
        }
    }

    fn remove(&mut self, owner: &Owner) {
        if let Some(ticket) = self.tickets.remove(owner) {
            self.waiters.remove(&ticket);
            self.refused.remove(&ticket);
        }
    }
}
