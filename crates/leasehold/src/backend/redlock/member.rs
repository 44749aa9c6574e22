//! One node, and what is known of it.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use leasehold_core::{Instant, Name, Owner};

use super::traffic::Traffic;
use crate::backend::{
    Failure,
    node::{Node, Session},
};

#[derive(Debug)]
pub(super) struct Member {
    pub(super) node: Arc<dyn Node>,
    pub(super) address: String,
    standing: Mutex<Standing>,
    is_hopeless: AtomicBool,
    pub(super) traffic: Traffic,
    debts: Mutex<VecDeque<Debt>>,
}

#[derive(Clone, Debug)]
pub(super) enum Standing {
    /// It is being connected to.
    Coming,
    /// It has not been contacted since the client was idle.
    Resting,
    Away(Failure),
    /// It has refused a connection, after so many calls had begun.
    Refused(u64, Failure),
    Here(Met),
}

/// A node that has been greeted.
#[derive(Clone, Debug)]
pub(super) struct Met {
    pub(super) session: Arc<dyn Session>,
    /// How far its clock is ahead of this machine's, in microseconds.
    pub(super) offset: i64,
    /// From when on nothing that it may have forgotten is in force; `None` while nobody counts.
    pub(super) votes_from: Option<Instant>,
}

/// A release that a node has missed.
#[derive(Clone, Debug)]
struct Debt {
    name: Name,
    owner: Owner,
    until: Instant,
}

impl Member {
    pub(super) fn new(node: Arc<dyn Node>) -> Self {
        Self {
            address: node.address(),
            node,
            standing: Mutex::new(Standing::Coming),
            is_hopeless: AtomicBool::new(false),
            traffic: Traffic::default(),
            debts: Mutex::default(),
        }
    }

    pub(super) fn standing(&self) -> Standing {
        lock(&self.standing).clone()
    }

    pub(super) fn set_standing(&self, standing: Standing) {
        *lock(&self.standing) = standing;
    }

    /// Whether its standing says nothing about what the call with this number will find.
    pub(super) fn is_outdated(&self, call: u64) -> bool {
        match *lock(&self.standing) {
            Standing::Resting => true,
            Standing::Refused(before, _) => before < call,
            _ => false,
        }
    }

    pub(super) fn has_debts(&self, now: Instant) -> bool {
        (lock(&self.debts).back()).is_some_and(|debt| debt.until > now)
    }

    /// Notes whether it can never vote, and answers what was noted before.
    pub(super) fn was_hopeless(&self, is_hopeless: bool) -> bool {
        self.is_hopeless.swap(is_hopeless, Ordering::Relaxed)
    }

    /// Notes a release that the node has missed, of a lease that is over at `until`.
    pub(super) fn owe(&self, name: &Name, owner: &Owner, now: Instant, until: Instant) {
        /// What is beyond ends with its TTL.
        const MOST: usize = 4096;
        let mut debts = lock(&self.debts);
        if debts.len() >= MOST {
            debts.retain(|debt| debt.until > now);
        }
        // Every retry of a release comes here.
        if debts.len() < MOST && debts.iter().all(|debt| debt.owner != *owner) {
            let (name, owner) = (name.clone(), owner.clone());
            debts.push_back(Debt { name, owner, until });
        }
    }

    /// Tells the node of the releases that it has missed.
    pub(super) async fn pay(&self, session: &dyn Session, now: Instant) {
        loop {
            let Some(debt) = lock(&self.debts).front().cloned() else {
                return;
            };
            let is_over = debt.until <= now;
            if !is_over && session.leave(&debt.name, &debt.owner, true).await.is_err() {
                return;
            }
            lock(&self.debts).retain(|other| other.owner != debt.owner);
        }
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
