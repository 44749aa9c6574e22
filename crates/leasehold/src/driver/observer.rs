//! Runs a background task beside a guard, without a say in the guard's lock.

use std::sync::Arc;

use leasehold_core::{
    lease::Loss,
    lifecycle::{Event, Refusal},
};

use super::{caller::Caller, progress::InFlightGuard, shared::Shared, state::LockState};

/// Sees a guard end. Dropping it releases nothing, and a shutdown waits until it is dropped.
#[derive(Debug)]
pub(crate) struct Observer {
    shared: Arc<Shared>,
    state: Arc<LockState>,
    _in_flight: InFlightGuard,
}

impl Caller {
    /// Spawns `task` on the runtime that renews this lock.
    pub(crate) fn observe<F>(&self, task: impl FnOnce(Observer) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.driver.runtime.spawn(task(Observer {
            shared: Arc::clone(&self.driver.shared),
            state: Arc::clone(self.state()),
            _in_flight: InFlightGuard::new(&self.driver.shared.observers),
        }));
    }
}

impl Observer {
    /// Waits until the guard is no longer valid. Returns the loss, if that is the reason.
    pub(crate) async fn ended(&self) -> Option<Loss> {
        loop {
            let changed = self.state.changed.notified();
            match self.shared.apply(&self.state, Event::Check) {
                Ok(()) => {}
                Err(Refusal::Lost(loss)) => return Some(loss),
                Err(_) => return None,
            }
            let deadline = self.shared.clock.sleep_until(self.state.deadline());
            tokio::select! { biased; () = changed => {} () = deadline => {} }
        }
    }

    /// Whether the client is shutting down.
    pub(crate) fn is_closing(&self) -> bool {
        self.shared
            .closing
            .load(std::sync::atomic::Ordering::Acquire)
    }
}
