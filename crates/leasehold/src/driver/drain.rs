//! Lets running work finish before a shutdown.

use std::{sync::atomic::Ordering, time::Duration};

use leasehold_core::{
    Name,
    lifecycle::{Event, Notification, Phase},
};

use super::{Driver, state::Inner};
use crate::error::{Error, ErrorKind, Result};

impl Driver {
    /// Refuses new acquisitions, and waits for at most `limit` until no guard is valid. Returns the
    /// names that are still held.
    pub(crate) async fn quiesce(&self, limit: Duration) -> Result<Vec<Name>> {
        let shared = &self.shared;
        if shared.is_forked() {
            self.check_usable()?;
        }
        shared.draining.store(true, Ordering::Release);
        shared.broadcast(Event::Notified(Notification::Retry));
        let ended = async {
            // No owner can become held once it has been seen in another phase: see `hold`.
            for state in shared.registry.all() {
                state.wait_for(|it| (!is_in_use(it)).then_some(())).await;
            }
        };
        if shared.clock.within(limit, ended).await.is_none() {
            let mut held = shared.registry.all();
            held.retain(|it| is_in_use(&it.lock()));
            let mut names = Vec::from_iter(held.iter().map(|it| it.name.clone()));
            names.sort();
            names.dedup();
            if !names.is_empty() {
                return Ok(names);
            }
        }
        // Otherwise a run that has just failed could be recorded as terminated by the shutdown.
        let recorded = shared.observers.idle();
        (shared.clock.within(shared.settings.call_limit, recorded)).await;
        Ok(Vec::new())
    }

    /// [`check_usable`](Self::check_usable) for an acquisition or an adoption.
    pub(crate) fn check_accepting(&self) -> Result<()> {
        self.check_usable()?;
        self.check_not_draining()
    }

    pub(super) fn check_not_draining(&self) -> Result<()> {
        if self.shared.draining.load(Ordering::Acquire) {
            let refused = "this client is shutting down, and acquires no more locks";
            return Err(Error::new(ErrorKind::Unavailable, refused));
        }
        Ok(())
    }
}

/// A downgrade has no valid guard while it is in flight, but its work goes on.
const fn is_in_use(inner: &Inner) -> bool {
    inner.lifecycle.is_held() || matches!(inner.lifecycle.phase(), Phase::Converting(_))
}
