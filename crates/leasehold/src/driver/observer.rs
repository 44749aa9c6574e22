//! Runs a background task beside a guard, without a say in the guard's lock.

use std::sync::Arc;

use leasehold_core::{
    Released,
    lease::{Loss, State},
    lifecycle::{Event, Phase, Refusal},
};

use super::{caller::Caller, progress::InFlightGuard, shared::Shared, state::LockState};
use crate::task::spawn_on;

/// Sees a guard end. Dropping it releases nothing. A shutdown waits until it is dropped, and so does
/// an exit once the guard has been dropped.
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
        self.lock().observers += 1;
        spawn_on(
            &self.driver.runtime,
            task(Observer {
                shared: Arc::clone(&self.driver.shared),
                state: Arc::clone(self.state()),
                _in_flight: InFlightGuard::new(&self.driver.shared.observers),
            }),
        );
    }
}

impl LockState {
    pub(super) async fn observers_finished(&self) {
        self.wait_for(|it| (it.observers == 0).then_some(())).await;
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        self.state.lock().observers -= 1;
        self.state.changed.notify_waiters();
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

    /// Waits for the reply to a release that is under way. Returns the loss that it has revealed.
    pub(crate) async fn released(&self) -> Option<Loss> {
        loop {
            let changed = self.state.changed.notified();
            {
                let inner = self.state.lock();
                match (inner.lifecycle.lease().state(), &inner.release) {
                    (State::Lost(loss), _) => return Some(loss),
                    (_, Some(Ok(Released::NotOurs))) => return Some(Loss::Missing),
                    (_, Some(Err(failure))) if !failure.is_transient() => return None,
                    _ if !matches!(inner.lifecycle.phase(), Phase::Releasing(_)) => return None,
                    _ => {}
                }
            }
            changed.await;
        }
    }

    /// Whether the client is shutting down.
    pub(crate) fn is_closing(&self) -> bool {
        self.shared
            .closing
            .load(std::sync::atomic::Ordering::Acquire)
    }
}
