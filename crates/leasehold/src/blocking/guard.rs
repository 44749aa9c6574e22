use std::time::Duration;

use leasehold_core::{FencingToken, Instant, Mode, Name, Owner, Ttl, lease::Loss};

use super::wrap::{block_on, forward, wrapper};
use crate::{
    CancellationToken, Lease,
    error::{Error, Result},
    run::{self, RunError},
};

macro_rules! runs_work {
    ($($kind:ident),+) => {$(
        impl $kind {
            /// Runs `work` under the lock and releases it, as [`Lock::run`](super::Lock::run) does.
            ///
            /// # Errors
            ///
            /// [`RunError::Lost`] if the lock is lost already, and then the work does not start.
            /// [`RunError::LostAfter`], with its result, if the lock was lost before it ended.
            pub fn run<T>(self, work: impl FnOnce(&Self) -> T) -> Result<T, RunError<T>> {
                self.check().map_err(RunError::Lost)?;
                let done = work(&self);
                match block_on(run::finish(&self.0)) {
                    Err(error) => Err(RunError::LostAfter(done, error)),
                    Ok(()) => Ok(done),
                }
            }

            /// [`run`](Self::run) for work that returns a `Result`, with one error type for both.
            ///
            /// # Errors
            ///
            /// As [`crate::Lock::run_fallible`].
            pub fn run_fallible<T, E: From<Error>>(
                self,
                work: impl FnOnce(&Self) -> Result<T, E>,
            ) -> Result<T, E> {
                run::flatten(self.run(work))
            }
        }
    )+};
}
runs_work!(Guard, MultiGuard, Leadership);

wrapper! { #[must_use = "if unused, the lock is released at once"] Guard }

impl Guard {
    /// Waits until the lock is lost, for `limit` at most; `None` when it still is held then.
    #[must_use]
    pub fn lost_within(&self, limit: Duration) -> Option<Loss> {
        block_on(async { tokio::time::timeout(limit, self.0.lost()).await })
            .ok()
            .or_else(|| self.check().err()?.loss())
    }

    forward! { Guard:
        #[must_use] fn name(&self) -> &Name;
        #[must_use] fn owner(&self) -> &Owner;
        #[must_use] fn mode(&self) -> Mode;
        #[must_use] fn ttl(&self) -> Ttl;
        #[must_use] fn fencing_token(&self) -> FencingToken;
        #[must_use] fn deadline(&self) -> Instant;
        #[must_use] fn remaining(&self) -> Duration;
        #[must_use] fn is_held(&self) -> bool;
        #[must_use] fn lost_signal(&self) -> CancellationToken;
        #[must_use] fn ended_signal(&self) -> CancellationToken;
        fn check(&self) -> Result<()>;
        fn progress(&self);
    }
    forward! { Guard: async fn extend(&self, ttl: Duration) -> Instant; }
    forward! { Guard:
        async fn downgrade(self) -> Self => Self;
        async fn release(self) -> ();
        async fn into_lease(self) -> Lease;
    }
}

wrapper! { #[must_use = "if unused, the locks are released at once"] MultiGuard }

impl MultiGuard {
    /// The fencing token of the lock `name`; none when it is not among them.
    #[must_use]
    pub fn fencing_token(&self, name: &str) -> Option<FencingToken> {
        self.0.guard(name).map(crate::Guard::fencing_token)
    }

    forward! { MultiGuard:
        #[must_use] fn deadline(&self) -> Instant;
        #[must_use] fn remaining(&self) -> Duration;
        #[must_use] fn ended_signal(&self) -> CancellationToken;
        fn check(&self) -> Result<()>;
    }
    forward! { MultiGuard: async fn release(self) -> (); }
}

wrapper! { #[must_use = "if unused, the leadership is resigned at once"] Leadership }

impl Leadership {
    forward! { Leadership:
        #[must_use] fn term(&self) -> FencingToken;
        #[must_use] fn ended_signal(&self) -> CancellationToken;
        fn check(&self) -> Result<()>;
    }
    forward! { Leadership: async fn proclaim(&self, value: impl Into<String>) -> (); }
    forward! { Leadership: async fn resign(self) -> (); }
}
