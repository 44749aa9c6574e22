use std::{
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};

use leasehold_core::{
    FencingToken, Instant, Mode, Name, Owner, Ttl,
    lease::Renew,
    lifecycle::{Event, Phase},
};
use tokio_util::sync::CancellationToken;

use crate::{
    driver::{adoption_marker, caller::Caller, convert, release, renew::extend},
    error::{Error, Result},
    jobs::RunState,
    lease::Lease,
    run::{self, Hold, RunError},
    shared_guard::SharedGuard,
};

mod loss;

/// A lock that is held.
///
/// It is renewed in the background until it is released or lost. Loss is final: whatever happens
/// afterwards, this guard never becomes valid again. Ask with [`check`](Self::check) before each
/// step that needs the lock, listen with [`lost`](Self::lost) meanwhile, and pass the
/// [`fencing_token`](Self::fencing_token) to the resource for the case that this process is stopped
/// between the two.
///
/// Dropping it releases the lock in the background, and never panics or blocks. An exiting process
/// waits up to a second for that. Call [`release`](Self::release) to learn the result. If
/// [a runtime's shutdown](crate::Client#threads) drops it, the release waits for the exit or the TTL.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> leasehold::Result<()> {
/// # let client = leasehold::Client::connect("memory:").await?;
/// # async fn step(_: u32) {}
/// let guard = client.lock("invoices/42").acquire().await?;
/// for part in 0..3 {
///     guard.check()?; // reads the local clock, and sends no request
///     step(part).await;
/// }
/// guard.release().await?;
/// # Ok(())
/// # }
/// ```
#[must_use = "if unused, the lock is released at once"]
pub struct Guard {
    pub(crate) caller: Caller,
    /// Copies, which a forked child can read without a mutex.
    token: FencingToken,
    mode: Mode,
    ended: OnceLock<CancellationToken>,
    /// Only for the lock of a scheduled job.
    pub(crate) run: Option<Arc<RunState>>,
}

impl Guard {
    pub(crate) fn new(caller: Caller) -> Self {
        if !caller.driver.shared.settings.defers_delivery {
            caller.report(Event::Deliver);
        }
        let (token, mode) = {
            let lifecycle = &caller.lock().lifecycle;
            (lifecycle.token(), lifecycle.terms().mode)
        };
        Self {
            caller,
            token,
            mode,
            ended: OnceLock::new(),
            run: None,
        }
    }

    /// For language bindings: see [`ClientBuilder::defer_delivery`](crate::ClientBuilder).
    #[doc(hidden)]
    pub fn deliver(&self) {
        self.caller.report(Event::Deliver);
        if let Some(run) = &self.run {
            run.report(&self.caller, leasehold_core::run::Event::Deliver);
        }
    }

    /// For language bindings: whether it has been delivered, and is still valid.
    #[doc(hidden)]
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        self.is_held() && self.caller.lock().lifecycle.phase() == Phase::Held
    }

    /// Keeps later acquisitions from reusing this one's key.
    #[cfg(feature = "etcd")]
    pub(crate) fn retire_key(&self) {
        self.caller
            .driver
            .shared
            .retire_key(self.name(), self.owner());
    }

    /// The lock's name.
    #[must_use]
    pub fn name(&self) -> &Name {
        &self.caller.name
    }

    /// The unique id of this acquisition.
    #[must_use]
    pub fn owner(&self) -> &Owner {
        &self.caller.owner
    }

    /// How the lock is held.
    #[must_use]
    pub fn mode(&self) -> Mode {
        self.mode
    }

    /// The TTL in effect, which a store may have rounded up.
    #[must_use]
    pub fn ttl(&self) -> Ttl {
        self.caller.ttl()
    }

    /// The number for the protected resource to check: greater than that of every holder before.
    #[must_use]
    pub fn fencing_token(&self) -> FencingToken {
        self.token
    }

    /// The instant at which validity ends unless a renewal moves it, on the clock of
    /// [`Client::clock`](crate::Client::clock).
    #[must_use]
    pub fn deadline(&self) -> Instant {
        self.caller.deadline()
    }

    /// How much validity is left; zero once the lock is lost. After a brief wait, that can be as
    /// little as six seconds, until the lease is extended to its TTL 100 ms later.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        if self.is_held() {
            self.deadline() - self.caller.driver.shared.clock.now()
        } else {
            Duration::ZERO
        }
    }

    /// Runs `work` under the lock and releases it, as [`Lock::run`](crate::Lock::run) does.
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

    /// Whether the lock is held. It compares the deadline with the local clock, and sends no
    /// request.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.check().is_ok()
    }

    /// Fails if the lock is no longer held. It compares the deadline with the local clock, and
    /// sends no request.
    ///
    /// # Errors
    ///
    /// `Lost`, with the reason in [`Error::loss`](crate::Error::loss).
    pub fn check(&self) -> Result<()> {
        self.caller.apply(Event::Check)
    }

    /// Reports progress, which [`Renew::WhileProgress`](crate::Renew::WhileProgress) renews for;
    /// without effect on other leases.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> leasehold::Result<()> {
    /// # let client = leasehold::Client::connect("memory:").await?;
    /// use std::time::Duration;
    ///
    /// let renew = leasehold::Renew::WhileProgress(Duration::from_secs(60));
    /// let guard = client.lock("import").with_renew(renew).acquire().await?;
    /// for _row in 0..1000 {
    ///     guard.progress(); // an import that hangs for a minute loses its lock
    /// }
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn progress(&self) {
        self.caller.report(Event::Progress);
    }

    /// Raises the minimum hold that the release leaves, which counts from the grant.
    #[doc(hidden)] // for the Java package's schedulers
    pub fn hold_at_least(&self, hold: Duration) {
        self.caller.report(Event::Hold(hold));
    }

    /// Replaces the renewal policy, whose limit then counts from now.
    #[doc(hidden)] // for the Python package's transactions
    pub fn set_renew(&self, renew: Renew) {
        self.caller.report(Event::SetRenew(renew));
    }

    /// The same lock for several tasks: released when the last clone is dropped, or by
    /// [`SharedGuard::release`]. This is what this crate has in place of re-entrancy.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> leasehold::Result<()> {
    /// # let client = leasehold::Client::connect("memory:").await?;
    /// let guard = client.lock("report").acquire().await?.share();
    /// let other = guard.clone();
    /// tokio::spawn(async move { other.check() }).await.expect("no panic")?;
    /// guard.release().await?; // the last of them releases the lock
    /// # Ok(())
    /// # }
    /// ```
    #[must_use = "if unused, the lock is released at once"]
    pub fn share(self) -> SharedGuard {
        SharedGuard::new(self)
    }

    /// Extends the lease once, to `ttl` from now, and returns the new deadline. It never shortens
    /// the lease, and does not go beyond a [maximum hold](crate::Renew::AtMost).
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> leasehold::Result<()> {
    /// # let client = leasehold::Client::connect("memory:").await?;
    /// use std::time::Duration;
    ///
    /// let lock = client.lock("job").with_renew(leasehold::Renew::Never);
    /// let guard = lock.acquire().await?;
    /// guard.extend(Duration::from_secs(120)).await?;
    /// assert!(guard.remaining() > Duration::from_secs(100));
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// `Invalid` for a TTL out of range, and then nothing changed; `Lost` when the lock is lost,
    /// also by an answer that came after the deadline; `Unavailable`, `Ambiguous`: the old deadline
    /// runs on.
    ///
    /// # Cancel safety
    ///
    /// Safe: the store may have lengthened the lease, the deadline here is then the earlier one.
    pub async fn extend(&self, ttl: Duration) -> Result<Instant> {
        let ttl = Ttl::new(ttl)?;
        adoption_marker::cover(&self.caller, ttl).await?;
        extend::extend(&self.caller, ttl).await
    }

    /// Publishes `note` about this holder, now and with every renewal.
    pub(crate) async fn publish(&self, note: String) -> Result<()> {
        crate::request::check_value(&note)?;
        extend::publish(&self.caller, note).await
    }

    /// Stops renewal and releases the lock, with retries while the store is unavailable. It waits
    /// for the store's response for at most the client's call timeout. Writing a job's record can
    /// add half of that.
    ///
    /// # Errors
    ///
    /// `Lost` when the lock was lost before, so the work may have overlapped with another holder's.
    /// `Ambiguous` or `Unavailable` when the store did not answer: the release is tried again in
    /// the background until the TTL has passed.
    ///
    /// # Cancel safety
    ///
    /// Safe: the release goes on in the background.
    pub async fn release(self) -> Result<()> {
        let released = release::release(&self.caller).await;
        self.flush().await;
        released
    }

    /// Turns a write lock into a read lock atomically, so that no other writer comes in between.
    /// Other readers can then join, with the same fencing token. The lease keeps its extension and
    /// its minimum hold. A reader or a permit stays as it is.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> leasehold::Result<()> {
    /// # let client = leasehold::Client::connect("memory:").await?;
    /// let catalogue = client.rw_lock("catalogue");
    /// let writer = catalogue.write().await?;
    /// // … write, and then let others read what was written, oneself too
    /// let reader = writer.downgrade().await?;
    /// catalogue.read().await?.release().await?;
    /// reader.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// `Lost` when the lock was lost before; `Unsupported` where the store cannot; `Unavailable`,
    /// `Ambiguous`. After an error the lock is released.
    ///
    /// # Cancel safety
    ///
    /// Safe: the lock is released in the background.
    pub async fn downgrade(self) -> Result<Self> {
        if self.mode().is_shared() {
            return Ok(self);
        }
        Ok(Self::new(convert::downgrade(self.caller).await?))
    }

    /// Stops renewal without releasing the lock, so that another process can
    /// [adopt](crate::Client::adopt) it. The lease expires after its TTL unless it is adopted or
    /// renewed.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> leasehold::Result<()> {
    /// # let client = leasehold::Client::connect("memory:").await?;
    /// let guard = client.lock("deploy").acquire().await?;
    /// let text = guard.into_lease().await?.to_string(); // through a pipe, a queue, a file
    /// let guard = client.adopt(text.parse()?).await?;
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// `Lost` when the lock was lost before; `Unsupported` where a lease cannot outlive its
    /// process; `Unavailable`, `Ambiguous`. After an error the lock is released.
    ///
    /// # Cancel safety
    ///
    /// Safe: the lock is released in the background.
    pub async fn into_lease(self) -> Result<Lease> {
        self.hand_over().await
    }

    /// [`into_lease`](Self::into_lease) through a shared reference. Afterwards this guard reports
    /// `Lost`, and dropping it releases nothing.
    ///
    /// # Errors
    ///
    /// As [`into_lease`](Self::into_lease).
    ///
    /// # Cancel safety
    ///
    /// Safe: once polled, the lock is released in the background.
    pub async fn hand_over(&self) -> Result<Lease> {
        convert::hand_over(&self.caller).await
    }
}

impl Hold for Guard {
    fn guards(&self) -> &[Self] {
        std::slice::from_ref(self)
    }

    async fn over(&self) {
        self.lost().await;
    }

    async fn flush(&self) {
        if let Some(run) = &self.run
            && !self.caller.driver.shared.is_forked()
        {
            run.flushed().await;
        }
    }

    async fn give_back(&self) -> Result<()> {
        match &self.run {
            Some(run) => Box::pin(run.release(&self.caller)).await,
            None => release::release(&self.caller).await,
        }
    }
}

impl fmt::Debug for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Guard")
            .field("name", &self.caller.name)
            .field("fencing_token", &self.fencing_token())
            .field("remaining", &self.remaining())
            .finish_non_exhaustive()
    }
}
