//! Keeps locks and jobs safe when a server restarts or fails over.
//!
//! `epoch.rs` reads what the server records of its process, and `grace.rs` concludes whether it is in
//! a grace period. `requests.rs` applies that to each script. This file has what a client remembers
//! across its connections, because a cluster's promoted primary gets a new one.

use std::{
    collections::VecDeque,
    sync::{
        MutexGuard,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use leasehold_core::Instant;

pub(super) use self::{epoch::Epoch, grace::Grace};
use super::{config::Config, release::Release};
use crate::{backend::Demand, clock::Clock, sync::Mutex};

mod epoch;
mod grace;
mod requests;

/// How many releases of readers and permits a client can repeat after a rollback.
const REMEMBERED: usize = 1024;

#[derive(Debug)]
pub(super) struct Recovery {
    clock: Clock,
    has_failed_call: AtomicBool,
    /// Until when a server may be in its grace period, in nanoseconds; 0 if none has been.
    grace_end: AtomicU64,
    /// The latest time before which a server may have lost writes, in microseconds since 1970; 0 if none.
    lost_before: AtomicU64,
    shared_releases: Mutex<VecDeque<Release>>,
}

impl Recovery {
    pub(super) fn new(clock: Clock) -> Self {
        Self {
            clock,
            has_failed_call: AtomicBool::new(false),
            grace_end: AtomicU64::new(0),
            lost_before: AtomicU64::new(0),
            shared_releases: Mutex::default(),
        }
    }

    /// Notes that a call has found no connection.
    pub(super) fn call_failed(&self) {
        self.has_failed_call.store(true, SeqCst);
    }

    /// Notes that the outage is over.
    pub(super) fn reconnected(&self) {
        self.has_failed_call.store(false, SeqCst);
    }

    /// Whether the outage has affected this client. An idle one is no witness, so a test suite that
    /// starts a new server for each test never waits.
    fn is_witness(&self, config: &Config) -> bool {
        self.has_failed_call.load(SeqCst) || config.activity.clients().stake() > Demand::Nothing
    }

    fn note_loss(&self, before_micros: Option<u64>) {
        self.lost_before
            .fetch_max(before_micros.unwrap_or(0), SeqCst);
    }

    pub(super) fn lost_before(&self) -> Option<Duration> {
        let micros = self.lost_before.load(SeqCst);
        (micros != 0).then(|| Duration::from_micros(micros))
    }

    fn expect_grace(&self, end: Instant) {
        self.grace_end.fetch_max(end.as_nanos(), SeqCst);
    }

    pub(super) fn note_shared_release(&self, release: Release) {
        let mut releases = self.releases();
        if releases.len() == REMEMBERED {
            releases.pop_front();
        }
        releases.push_back(release);
    }

    /// The oldest is first.
    fn shared_releases(&self) -> Vec<Release> {
        self.releases().clone().into()
    }

    fn releases(&self) -> MutexGuard<'_, VecDeque<Release>> {
        self.shared_releases.lock()
    }

    /// Whether a pushed grant may come from a server that lacks the rightful holder.
    pub(super) fn may_be_in_grace(&self) -> bool {
        let end = self.grace_end.load(SeqCst);
        end != 0 && self.clock.now().as_nanos() < end
    }
}
