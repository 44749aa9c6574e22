//! What a client remembers of an outage across its connections, because a cluster's promoted primary
//! gets a new one.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

use leasehold_core::Instant;

use super::config::Config;
use crate::{backend::common::activity::Demand, clock::Clock};

#[derive(Debug)]
pub(super) struct Recovery {
    clock: Clock,
    has_failed_call: AtomicBool,
    /// Until when a server may be in its grace period, in nanoseconds; 0 if none has been.
    grace_end: AtomicU64,
}

impl Recovery {
    pub(super) fn new(clock: Clock) -> Self {
        Self {
            clock,
            has_failed_call: AtomicBool::new(false),
            grace_end: AtomicU64::new(0),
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
    pub(super) fn is_witness(&self, config: &Config) -> bool {
        self.has_failed_call.load(SeqCst) || config.activity.stake() > Demand::Nothing
    }

    pub(super) fn expect_grace(&self, end: Instant) {
        self.grace_end.fetch_max(end.as_nanos(), SeqCst);
    }

    /// Whether a pushed grant may come from a server that lacks the rightful holder.
    pub(super) fn may_be_in_grace(&self) -> bool {
        let end = self.grace_end.load(SeqCst);
        end != 0 && self.clock.now().as_nanos() < end
    }
}
