//! How work learns that its guard is ending.

use std::{sync::OnceLock, time::Duration};

use leasehold_core::{lease::Loss, lifecycle::Event};
use tokio_util::sync::CancellationToken;

use super::Guard;
use crate::run::request_last_poll;

impl Guard {
    /// Waits until the lock is lost, and says why. It fires at the deadline at the latest, without
    /// any answer from the store. After [`Client::shutdown`](crate::Client::shutdown), and in a
    /// forked child, it answers [`Loss::Expired`].
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> leasehold::Result<()> {
    /// # let client = leasehold::Client::connect("memory:").await?;
    /// use std::time::Duration;
    /// # async fn work() {}
    ///
    /// let guard = client.lock("job").acquire().await?;
    /// tokio::select! {
    ///     biased; // in this order, so that the work does not resume after a loss
    ///     loss = guard.lost() => eprintln!("stopped: {loss}"),
    ///     () = work() => guard.release().await?,
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Safe; it may be called any number of times.
    pub async fn lost(&self) -> Loss {
        let _waiter = request_last_poll(self);
        self.caller.ended().await.loss().unwrap_or(Loss::Expired)
    }

    /// A token for spawned work, which is cancelled when this guard ends for any reason: a loss, a
    /// release, a drop, a hand-over, a downgrade, or a shutdown of the client or its runtime. That
    /// happens before the store is told, but nothing waits for the work to stop.
    ///
    /// Each call returns a child token, so cancelling it affects nobody else. After a pause of the
    /// process, a task can resume before the token is cancelled; only [`check`](Self::check) and
    /// [`lost`](Self::lost) read the clock themselves.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let client = leasehold::Client::connect("memory:").await?;
    /// # let consume_queue = std::future::pending::<()>;
    /// let guard = client.lock("consumer").acquire().await?;
    /// let ended = guard.ended_signal();
    /// let worker = tokio::spawn(async move {
    ///     tokio::select! {
    ///         biased;
    ///         () = ended.cancelled() => Err("stopped early"),
    ///         () = consume_queue() => Ok(()),
    ///     }
    /// });
    /// drop(guard);
    /// assert!(worker.await?.is_err());
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn ended_signal(&self) -> CancellationToken {
        Self::first_ended(std::slice::from_ref(self), &self.ended)
    }

    /// A child of `parent`, which is cancelled when one of `guards` ends.
    pub(crate) fn first_ended(
        guards: &[Self],
        parent: &OnceLock<CancellationToken>,
    ) -> CancellationToken {
        let parent = parent.get_or_init(|| {
            let token = CancellationToken::new();
            for guard in guards {
                guard.caller.cancel_at_end(&token);
            }
            token
        });
        let child = parent.child_token();
        if !guards.iter().all(Self::is_held) {
            child.cancel();
        }
        child
    }

    /// A token that is cancelled when the lock is lost, the client is shut down, or
    /// [a runtime's shutdown](crate::Client#threads) stops its renewal. A release or an ordinary drop
    /// does not cancel it, and all calls return the same token, so prefer
    /// [`ended_signal`](Self::ended_signal) for spawned work.
    #[must_use]
    pub fn lost_signal(&self) -> CancellationToken {
        self.caller.loss_signal()
    }

    /// Waits until less than `span` of validity is left, because renewals fail or none are made; at
    /// once when the lock is lost. If a hand-off has left less than `span`, this has the lease
    /// extended at once, and gives the store two seconds for that. If those pass, the caller learns of
    /// it with only four to seven seconds left, whatever `span` is.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> leasehold::Result<()> {
    /// # let client = leasehold::Client::connect("memory:").await?;
    /// use std::time::Duration;
    ///
    /// let guard = client.lock("job").acquire().await?;
    /// tokio::select! {
    ///     biased;
    ///     () = guard.remaining_below(Duration::from_secs(10)) => eprintln!("save what is done"),
    ///     () = tokio::time::sleep(Duration::from_millis(5)) => {} // the work
    /// }
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn remaining_below(&self, span: Duration) {
        // After a suspend a timer is late by as long as the machine slept, at most this much.
        const LONGEST_NAP: Duration = Duration::from_secs(1);
        let _waiter = request_last_poll(self);
        let clock = &self.caller.driver.shared.clock;
        self.caller.report(Event::Rely(span));
        while self.is_held() {
            let at = self.caller.lock().lifecycle.lease().warn_at(span);
            let now = clock.now();
            if now > at {
                return;
            }
            let at = (at.after(Duration::from_nanos(1))).min(now.after(LONGEST_NAP));
            // The deadline may move before then: look again rather than trust the first answer.
            let told = self.caller.ended();
            tokio::select! { biased;
                _ = told => return,
                () = clock.sleep_until(at) => {}
            }
        }
    }
}
