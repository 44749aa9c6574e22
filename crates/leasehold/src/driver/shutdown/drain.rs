//! Lets running work finish before a shutdown.

use std::{sync::atomic::Ordering, time::Duration};

use leasehold_core::{
    Name,
    lease::{Loss, State},
    lifecycle::{Event, Notification, Phase},
};

use crate::{
    driver::{Driver, state::Inner},
    error::{Error, ErrorKind, Result},
};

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
        // The last release has only begun. And a run that has just failed must not be recorded as
        // terminated by the shutdown.
        let settled = async {
            shared.pending.idle().await;
            shared.observers.idle().await;
        };
        (shared.clock.within(shared.settings.call_timeout, settled)).await;
        Ok(Vec::new())
    }

    /// [`check_usable`](Self::check_usable) for an acquisition or an adoption.
    pub(crate) fn check_accepting(&self) -> Result<()> {
        self.check_usable()?;
        self.check_not_draining()
    }

    pub(in crate::driver) fn check_not_draining(&self) -> Result<()> {
        if self.shared.draining.load(Ordering::Acquire) {
            let refused = "this client is shutting down, and acquires no more locks";
            return Err(Error::new(ErrorKind::Unavailable, refused));
        }
        Ok(())
    }
}

/// Two phases keep others out without a valid guard: a downgrade in flight, and a holder that was
/// asked to release and whose work is still stopping.
pub(in crate::driver) const fn is_in_use(inner: &Inner) -> bool {
    let lifecycle = &inner.lifecycle;
    match lifecycle.phase() {
        _ if inner.is_adoption_marker => false,
        Phase::Converting(_) => true,
        Phase::Lost => matches!(lifecycle.lease().state(), State::Lost(Loss::Revoked)),
        _ => lifecycle.is_held(),
    }
}
