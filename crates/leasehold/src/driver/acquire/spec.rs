//! The parameters of one acquisition.

use std::{sync::Arc, time::Duration};

use leasehold_core::{
    Label, Mode, Name, Owner, Request, Ttl,
    lease::Renew,
    lifecycle::{Event, Terms},
};
use tokio::sync::Mutex;

use crate::{
    driver::{Driver, caller::Caller, telemetry::Telemetry},
    error::Result,
};

/// What a caller asks for.
#[derive(Clone, Debug)]
pub(crate) struct LockSpec {
    pub(crate) name: Name,
    pub(crate) mode: Mode,
    pub(crate) ttl: Ttl,
    pub(crate) renew: Renew,
    pub(crate) min_hold: Option<Duration>,
    /// The store gets it as a minimum hold, which the release then cuts to `min_hold`.
    pub(crate) crash_hold: Option<Duration>,
    /// Rivals, of which the caller keeps only the first to be granted, share this. Their requests that
    /// start a minimum hold take turns, so that no loser starts one.
    pub(crate) hold_turn: Option<Arc<Mutex<()>>>,
    /// The work must not start on a short lease, because it cannot simply be tried again.
    pub(crate) needs_full_ttl: bool,
    pub(crate) label: Label,
}

impl LockSpec {
    /// Registers a new owner before its first request, because a push can overtake the reply.
    pub(super) fn begin(&self, driver: &Arc<Driver>, telemetry: &Telemetry) -> Result<Caller> {
        // In a forked child, before the first mutex.
        driver.check_accepting()?;
        let terms = Terms {
            mode: self.mode,
            ttl: self.ttl,
            renew: self.renew,
            min_hold: self.min_hold,
            drift: driver.shared.settings.drift,
        };
        let owner = driver.shared.new_owner(&self.name, &self.label);
        let state = driver.begin((&self.name, &owner), terms, telemetry, Event::Acquire)?;
        if self.crash_hold.is_some() {
            // A release that fails must be retried for as long as the store keeps the lock.
            let longest = self.ttl.covering(self.crash_hold);
            state.lock().lifecycle.asks(longest);
        }
        Ok(Caller::new(driver, state))
    }

    pub(super) fn request(&self, owner: &Owner) -> Request {
        let mut request = Request::new(self.name.clone(), owner.clone(), self.mode, self.ttl);
        request.min_hold = self.min_hold.max(self.crash_hold);
        request
    }
}
