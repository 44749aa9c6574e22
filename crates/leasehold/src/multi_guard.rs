use std::{future::poll_fn, sync::OnceLock, task::Poll, time::Duration};

use leasehold_core::{Instant, Name, Ttl, lease::Loss};
use tokio_util::sync::CancellationToken;

use crate::{
    driver::release,
    error::{Error, Result},
    guard::Guard,
    run::{self, Hold, RunError},
};

/// One or more held locks under one handle, which is lost as soon as any of them is.
#[derive(Debug)]
#[must_use = "if unused, the locks are released at once"]
pub struct MultiGuard {
    pub(crate) guards: Vec<Guard>,
    ended: OnceLock<CancellationToken>,
}

impl From<Guard> for MultiGuard {
    fn from(guard: Guard) -> Self {
        Self::new(vec![guard])
    }
}

impl MultiGuard {
    pub(crate) const fn new(guards: Vec<Guard>) -> Self {
        Self {
            guards,
            ended: OnceLock::new(),
        }
    }

    /// The guard of each lock, in the order of their names: each has a fencing token of its own.
    pub fn guards(&self) -> &[Guard] {
        &self.guards
    }

    /// The guard of the lock `name`.
    #[must_use]
    pub fn guard(&self, name: &str) -> Option<&Guard> {
        self.guards
            .iter()
            .find(|guard| guard.name().as_str() == name)
    }

    /// Runs `work` under the locks and releases them, as [`Lock::run`](crate::Lock::run) does. The
    /// work is dropped as soon as one of them is lost.
    ///
    /// # Errors
    ///
    /// As [`Lock::run`](crate::Lock::run).
    ///
    /// # Cancel safety
    ///
    /// As [`Lock::run`](crate::Lock::run).
    pub async fn run<T, F>(self, work: F) -> Result<T, RunError<T>>
    where
        F: AsyncFnOnce(&Self) -> T,
    {
        run::run(self, work).await
    }

    /// [`run`](Self::run) for work that returns a `Result`, with one error type for both.
    ///
    /// # Errors
    ///
    /// As [`Lock::run_fallible`](crate::Lock::run_fallible).
    ///
    /// # Cancel safety
    ///
    /// As [`run`](Self::run).
    pub async fn run_fallible<T, E, F>(self, work: F) -> Result<T, E>
    where
        E: From<Error>,
        F: AsyncFnOnce(&Self) -> Result<T, E>,
    {
        run::flatten(self.run(work).await)
    }

    /// The earliest deadline.
    #[must_use]
    pub fn deadline(&self) -> Instant {
        self.guards
            .iter()
            .map(Guard::deadline)
            .min()
            .unwrap_or(Instant::ORIGIN)
    }

    /// The least validity left.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.guards
            .iter()
            .map(Guard::remaining)
            .min()
            .unwrap_or_default()
    }

    /// The shortest TTL in effect.
    #[must_use]
    pub fn ttl(&self) -> Ttl {
        self.guards.iter().map(Guard::ttl).min().unwrap_or(Ttl::MIN)
    }

    /// Whether all locks are held.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.check().is_ok()
    }

    /// Makes sure all locks are held, by the holder's own clock.
    ///
    /// # Errors
    ///
    /// `Lost`, with the name of one that is lost.
    pub fn check(&self) -> Result<()> {
        self.guards.iter().try_for_each(Guard::check)
    }

    /// Waits until one of the locks is lost, and says which and why.
    ///
    /// # Cancel safety
    ///
    /// Safe; it may be called any number of times.
    pub async fn lost(&self) -> (Name, Loss) {
        let mut losses: Vec<_> = self
            .guards
            .iter()
            .map(|guard| Box::pin(guard.lost()))
            .collect();
        poll_fn(|context| {
            for (loss, guard) in losses.iter_mut().zip(&self.guards) {
                if let Poll::Ready(loss) = loss.as_mut().poll(context) {
                    return Poll::Ready((guard.name().clone(), loss));
                }
            }
            Poll::Pending
        })
        .await
    }

    /// As [`Guard::ended_signal`], for the first of the guards to end.
    #[must_use]
    pub fn ended_signal(&self) -> CancellationToken {
        Guard::first_ended(&self.guards, &self.ended)
    }

    /// Releases all locks at the same time, each whether or not another was lost.
    ///
    /// # Errors
    ///
    /// That of the first lock, by name, whose release did not end well, as
    /// [`Guard::release`]; the others are released all the same.
    ///
    /// # Cancel safety
    ///
    /// Safe: the releases go on in the background.
    pub async fn release(self) -> Result<()> {
        let released = self.give_back().await;
        self.flush().await;
        released
    }

    /// Releases through a shared reference, as [`run`](Self::run) does after its work: it waits up
    /// to the call timeout for the store, then logs a warning and retries in the background.
    ///
    /// # Errors
    ///
    /// Only if a lock was no longer held, as [`check`](Self::check).
    ///
    /// # Cancel safety
    ///
    /// Safe: once polled, the releases go on in the background.
    pub async fn finish(&self) -> Result<()> {
        run::finish(self).await
    }

    /// For the CLI: about how long the locks stay taken if no release arrives.
    #[doc(hidden)]
    #[must_use]
    pub fn remainder(&self) -> Duration {
        let callers = self.guards.iter().map(|it| &it.caller);
        let each = callers.map(|it| release::remainder(&it.driver.shared, it));
        each.max().unwrap_or_default()
    }

    /// Publishes `value` as the leader of each name.
    ///
    /// # Errors
    ///
    /// As [`Leadership::proclaim`](crate::Leadership::proclaim).
    ///
    /// # Cancel safety
    ///
    /// Safe: the value may have been published.
    pub async fn proclaim(&self, value: &str) -> Result<()> {
        for guard in &self.guards {
            guard.publish(value.into()).await?;
        }
        Ok(())
    }
}

impl Hold for MultiGuard {
    fn guards(&self) -> &[Guard] {
        &self.guards
    }

    async fn over(&self) {
        self.lost().await;
    }

    async fn flush(&self) {
        for guard in &self.guards {
            guard.flush().await;
        }
    }

    async fn give_back(&self) -> Result<()> {
        release_all(&self.guards).await
    }
}

/// Releases all `guards` side by side, so that a store that hangs delays them once and not once
/// each. Answers the error of the first that has one.
async fn release_all(guards: &[Guard]) -> Result<()> {
    let begin = |guard| (Box::pin(Guard::give_back(guard)), None);
    let mut releases: Vec<_> = guards.iter().map(begin).collect();
    poll_fn(|context| {
        for (release, outcome) in &mut releases {
            if outcome.is_none()
                && let Poll::Ready(released) = release.as_mut().poll(context)
            {
                *outcome = Some(released);
            }
        }
        if releases.iter().all(|(_, outcome)| outcome.is_some()) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;
    releases
        .into_iter()
        .filter_map(|(_, outcome)| outcome)
        .collect()
}
