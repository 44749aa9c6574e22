//! The latest releases and withdrawals of a store's clients, which a crash or a failover may undo.
//!
//! A restored holder or waiter blocks its name until it expires, so the store repeats them. A repeat
//! compares the owner, as every release does. It is safe because nobody can use that owner again, which
//! [the driver](crate::backend::ClientHandle::final_release) knows.

use std::{collections::VecDeque, time::Duration};

use leasehold_core::{Instant, Name, Owner, Released};

use super::attached::Clients;
use crate::sync::Mutex;

/// How many releases a [`Ring`] holds.
const REMEMBERED: usize = 1024;

/// The arguments of a release or a withdrawal.
#[derive(Clone, Debug)]
pub(crate) struct Release {
    pub(crate) name: Name,
    pub(crate) owner: Owner,
    pub(crate) min_hold: Option<Duration>,
}

/// A release that the store has answered.
#[derive(Clone, Debug)]
pub(crate) struct Repeat {
    pub(crate) release: Release,
    pub(crate) answered: Instant,
    /// When its lease would have expired at the latest.
    pub(crate) expiry: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct Releases {
    /// On Redis, a new reader or permit would join a restored one, and get its old token.
    pub(crate) shared: Ring,
    /// Mutexes have a ring of their own, because there are many more of them.
    pub(crate) exclusive: Ring,
}

/// The oldest is first.
#[derive(Debug, Default)]
pub(crate) struct Ring(Mutex<VecDeque<Repeat>>);

impl Release {
    pub(crate) fn new(name: &Name, owner: &Owner, min_hold: Option<Duration>) -> Self {
        Self {
            name: name.clone(),
            owner: owner.clone(),
            min_hold,
        }
    }
}

impl Releases {
    /// Remembers a `release` that has got its `answer` by `now`, if it may be repeated.
    pub(crate) fn note(
        &self,
        mut release: Release,
        answer: Released,
        clients: &Clients,
        now: Instant,
    ) {
        let Some(lease) = clients.final_release(&release.owner) else {
            return;
        };
        // A restored row can understate how long its lock was held, and so begin the hold again.
        release.min_hold.take_if(|_| answer == Released::Released);
        let ring = match lease.mode.is_shared() {
            true => &self.shared,
            false => &self.exclusive,
        };
        let mut ring = ring.0.lock();
        if ring.len() == REMEMBERED {
            ring.pop_front();
        }
        ring.push_back(Repeat {
            release,
            answered: now,
            expiry: now.after(lease.lifetime),
        });
    }
}

impl Ring {
    /// What to repeat at `now`, the latest first.
    pub(crate) fn repeats(&self, now: Instant) -> Vec<Repeat> {
        let mut repeats = Vec::from_iter(self.0.lock().iter().rev().cloned());
        for it in &mut repeats {
            // It counts from the release at the latest, so it has certainly ended by then.
            (it.release.min_hold).take_if(|hold| it.answered.after(*hold) <= now);
        }
        repeats
    }
}
