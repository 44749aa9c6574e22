//! Who waits for what, and who is told when it may be free.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use leasehold_core::{Instant, Name, Owner, quorum::pause};
use tokio::sync::mpsc;

use super::config::Settings;
use crate::{
    backend::{Event, common::listeners::Listeners, node::News},
    task::spawn,
};

/// What separates those of one process who are told, so that they do not split the votes.
const TURN: Duration = Duration::from_millis(1);

/// By when all of them have been told.
const LAST_TURN: Duration = Duration::from_millis(50);

/// The clients of this process, and what they wait for.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    pub(super) listeners: Listeners,
    lines: Mutex<Lines>,
    last_ticket: AtomicU64,
}

#[derive(Debug, Default)]
struct Lines {
    by_name: HashMap<Name, Line>,
    /// When those were forgotten last who have long given up.
    swept: Option<Instant>,
}

/// Those who wait for one name.
#[derive(Debug, Default)]
struct Line {
    waiters: Vec<Waiter>,
    /// Who gave it up last, as far as is known: each node tells the same.
    freed: Option<Owner>,
}

/// An owner that asked and was not granted.
#[derive(Clone, Debug)]
struct Waiter {
    owner: Owner,
    /// Since when its caller has been waiting, in microseconds of the wall clock; no other of this
    /// process has the same.
    ticket: u64,
    /// When it has surely asked again.
    until: Instant,
}

impl Waiters {
    /// A ticket for one that comes at `now`, in microseconds of the wall clock, and no other's.
    pub(super) fn ticket(&self, now: u64) -> u64 {
        let next = |last: u64| Some(now.max(last + 1));
        let last = self
            .last_ticket
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, next);
        now.max(last.unwrap_or(now) + 1)
    }

    /// Notes that `owner` wants to hear of `name`, until it has surely asked again.
    pub(super) fn add(
        &self,
        name: &Name,
        owner: &Owner,
        ticket: u64,
        now: Instant,
        until: Instant,
    ) {
        const SWEEP: Duration = Duration::from_secs(10);
        let mut lines = lock(&self.lines);
        if lines.swept.is_none_or(|swept| now - swept > SWEEP) {
            lines.swept = Some(now);
            lines.by_name.retain(|_, line| {
                line.waiters.retain(|waiter| waiter.until > now);
                !line.waiters.is_empty()
            });
        }
        let line = lines.by_name.entry(name.clone()).or_default();
        // It asks under a new owner each time.
        line.waiters.retain(|waiter| waiter.ticket != ticket);
        let owner = owner.clone();
        line.waiters.push(Waiter {
            owner,
            ticket,
            until,
        });
    }

    /// One of those who wait has the lock: the others wait for the next news.
    pub(super) fn won(&self, name: &Name, owner: &Owner) {
        let mut lines = lock(&self.lines);
        let Some(line) = lines.by_name.get_mut(name) else {
            return;
        };
        line.waiters.retain(|waiter| waiter.owner != *owner);
        line.freed = None;
        if line.waiters.is_empty() {
            lines.by_name.remove(name);
        }
    }

    /// Passes on what one node tells, for as long as it is polled.
    pub(super) async fn listen(
        self: Arc<Self>,
        mut news: mpsc::Receiver<News>,
        settings: Settings,
    ) {
        while let Some(told) = news.recv().await {
            match told {
                News::Free(name, by) => {
                    let waiters = self.free(&name, &by);
                    if !waiters.is_empty() {
                        let this = Arc::clone(&self);
                        spawn(this.wake(name, by, waiters, settings.clone()));
                    }
                }
                News::Revoked(owner) => self.listeners.tell(Event::Revoked { owner }),
            }
        }
        std::future::pending().await
    }

    /// Those to be told that `by` gave the name up, the longest waiting first; none if they know.
    fn free(&self, name: &Name, by: &Owner) -> Vec<Waiter> {
        let mut lines = lock(&self.lines);
        let Some(line) = lines.by_name.get_mut(name) else {
            return Vec::new();
        };
        if line.freed.as_ref() == Some(by) {
            return Vec::new();
        }
        line.freed = Some(by.clone());
        line.waiters.sort_unstable_by_key(|waiter| waiter.ticket);
        line.waiters.clone()
    }

    /// Tells them one after another, until one of them has the lock.
    async fn wake(
        self: Arc<Self>,
        name: Name,
        by: Owner,
        waiters: Vec<Waiter>,
        settings: Settings,
    ) {
        let began = settings.clock.now();
        for (rank, waiter) in (0..).zip(waiters) {
            let age = settings.clock.wall_micros().saturating_sub(waiter.ticket);
            let pause = pause::news(TURN, Duration::from_micros(age), settings.random.bits());
            let turn = TURN.saturating_mul(rank).min(LAST_TURN);
            settings.clock.sleep_until(began.after(turn + pause)).await;
            let is_news = {
                let lines = lock(&self.lines);
                let line = lines.by_name.get(&name);
                line.is_some_and(|line| line.freed.as_ref() == Some(&by))
            };
            if !is_news {
                return;
            }
            let owner = waiter.owner;
            self.listeners.tell(Event::Again { owner });
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use leasehold_core::{ClientId, Label};

    use super::*;

    fn owner(number: u64) -> Owner {
        let client = ClientId::new(7);
        Owner::new(number.into(), &client, "host", 1, &Label::default())
    }

    fn waiters(tickets: &[u64]) -> (Waiters, Name) {
        let (waiters, name) = (Waiters::default(), Name::new("a").unwrap());
        for &ticket in tickets {
            let until = Instant::ORIGIN.after(Duration::from_secs(9));
            waiters.add(&name, &owner(ticket), ticket, Instant::ORIGIN, until);
        }
        (waiters, name)
    }

    #[test]
    fn the_same_news_from_every_node_wake_once_the_oldest_first() {
        let (waiters, name) = waiters(&[3, 1, 2]);
        let woken = waiters.free(&name, &owner(90));
        let tickets: Vec<u64> = woken.iter().map(|it| it.ticket).collect();
        assert_eq!(tickets, [1, 2, 3]);
        assert!(waiters.free(&name, &owner(90)).is_empty());
        waiters.won(&name, &owner(1));
        assert_eq!(waiters.free(&name, &owner(1)).len(), 2);
    }

    #[test]
    fn whoever_asks_again_waits_once_and_is_forgotten_when_it_does_not() {
        let (waiters, name) = waiters(&[5]);
        let at = |seconds| Instant::ORIGIN.after(Duration::from_secs(seconds));
        waiters.add(&name, &owner(8), 5, at(0), at(9));
        assert_eq!(waiters.free(&name, &owner(90)).len(), 1);
        let other = Name::new("b").unwrap();
        waiters.add(&other, &owner(9), 6, at(11), at(20));
        assert!(waiters.free(&name, &owner(91)).is_empty());
    }

    #[test]
    fn tickets_of_one_moment_differ() {
        let waiters = Waiters::default();
        let tickets = [waiters.ticket(7), waiters.ticket(7), waiters.ticket(3)];
        assert_eq!(tickets, [7, 8, 9]);
        assert_eq!(waiters.ticket(20), 20);
    }
}
