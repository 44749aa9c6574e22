//! Keeps a call that takes many steps within its wait.

use std::{future::pending, time::Duration};

use leasehold_core::{Instant, Name};

use crate::{client::Client, driver::acquire::spec::LockSpec, error::Result};

/// How long after the end of its wait a call waits for an answer. The manual promises three
/// seconds, and the rest is for timers that fire late.
const OVERTIME: Duration = Duration::from_millis(2900);

/// So long before its deadline, a step that has not ended probes whether the store still answers.
const PROBE: Duration = Duration::from_millis(2500);

/// The probe still gets this long if its task wakes late, because the store is not to blame for that.
const MIN_PROBE: Duration = Duration::from_secs(1);

/// The wait of a call on several names, which all its steps share.
///
/// A stall ends the call within [`OVERTIME`]. A step that begins after the wait has ended gets that
/// time anew. Once the store has answered a step's probe, only the step's own timeouts apply, even
/// if the store stalls afterwards.
pub(crate) struct WaitBudget<'a> {
    pub(crate) client: &'a Client,
    /// The lock that is read to see whether the store answers.
    probed: &'a Name,
    began: Instant,
    /// If it is zero, only the call timeout limits a step.
    wait: Duration,
}

impl<'a> WaitBudget<'a> {
    pub(crate) fn new(client: &'a Client, asks: &'a [LockSpec], wait: Duration) -> Self {
        Self {
            client,
            probed: &asks[0].name,
            began: client.clock().now(),
            wait,
        }
    }

    fn give_up(&self) -> Instant {
        if self.wait.is_zero() {
            return self.began;
        }
        let extension = self.client.driver().shared.grace_since(self.began);
        self.began.after(self.wait).after(extension)
    }

    pub(crate) fn left(&self) -> Duration {
        self.give_up() - self.client.clock().now()
    }

    /// When a step that begins now must end.
    pub(crate) fn step_deadline(&self) -> Instant {
        let shared = &self.client.driver().shared;
        if self.wait.is_zero() || !shared.settings.bounds_waits {
            return Instant::MAX;
        }
        self.give_up().max(shared.clock.now()).after(OVERTIME)
    }

    pub(crate) async fn bound<T>(&self, step: impl Future<Output = Result<T>>) -> Result<T> {
        self.bound_by(self.step_deadline(), step).await
    }

    /// Cancels `step` at the `deadline` if the store has stalled. That releases its locks in the
    /// background.
    pub(crate) async fn bound_by<T>(
        &self,
        deadline: Instant,
        step: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let shared = &self.client.driver().shared;
        tokio::select! { biased;
            outcome = step => outcome,
            () = Box::pin(self.stalled(deadline)) => {
                Err(shared.error(shared.no_answer("the request")))
            }
        }
    }

    /// Ends at the `deadline`, unless the store answers a read before. A step can take many round
    /// trips, so its own silence does not tell a slow store from a stalled one.
    async fn stalled(&self, deadline: Instant) {
        let shared = &self.client.driver().shared;
        let least = MIN_PROBE.min(deadline - shared.clock.now());
        shared.clock.sleep_until(deadline.before(PROBE)).await;
        let now = shared.clock.now();
        let deadline = deadline.max(now.after(least));
        let read = shared
            .clock
            .within(deadline - now, shared.inspect(self.probed));
        if let Some(Ok(_)) = read.await {
            pending::<()>().await;
        }
        shared.clock.sleep_until(deadline).await;
    }
}
