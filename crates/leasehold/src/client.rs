use std::{sync::Arc, time::Duration};

use leasehold_core::{Name, Status, Ttl, lease::Renew};

use crate::{
    backend::{Backend, CallContext, Capabilities, Failure},
    builder::ClientBuilder,
    clock::Clock,
    driver::{Driver, adopt, adoption_marker},
    error::{Error, ErrorKind, Result},
    guard::Guard,
    lease::Lease,
    request::{Defaults, LockRequest},
};

/// A connection to a store of locks. Cheap to clone; clones share everything.
///
/// Dropping the last clone does not end guards that are still held.
///
/// # Threads
///
/// A client's connections and renewals are on a background thread, so a busy application cannot
/// delay them, and any executor can poll its futures. Clients share up to 16 such threads, or one
/// outside tokio.
///
/// A runtime's shutdown drops its tasks while its blocking work goes on. So their guards fire their
/// signals and are no longer renewed, but keep their locks until the process exits or the TTL has
/// passed.
///
/// The shutdown of the runtime that connected also signals and stops renewing the other guards,
/// unless another runtime acquired them. The client stays usable.
///
/// A client stays on the current tokio runtime, and ends with it, if it has a custom backend or a
/// virtual clock as `memory:` does, if tokio's time is paused when it connects, or after
/// [`ClientBuilder::caller_runtime`]. It also does if no thread can start.
///
/// Events go to the caller's `tracing` subscriber. A password callback runs on the runtime that
/// connected, for as long as that lives. A bucket that shares its `ObjectStore` with your code also
/// shares the connections that your runtime has opened, so give it one of its own.
///
/// In a child forked from this process every call is refused and nothing is released: the lock
/// belongs to the parent.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> leasehold::Result<()> {
/// let client = leasehold::Client::connect("memory:").await?; // once, for the whole program
/// let (one, another) = (client.clone(), client);
/// let guard = one.lock("job").acquire().await?;
/// assert!(another.lock("job").try_acquire().await.is_err());
/// guard.release().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Client {
    driver: Arc<Driver>,
    defaults: Arc<Defaults>,
    is_polling: bool,
}

impl Client {
    /// Connects to the store that `url` names. [`backend`](crate::backend) lists the stores.
    ///
    /// # Errors
    ///
    /// As [`ClientBuilder::connect`].
    ///
    /// # Cancel safety
    ///
    /// Safe: an unfinished connection is dropped.
    pub async fn connect(url: &str) -> Result<Self> {
        Self::builder().connect(url).await
    }

    /// Connects to the store that the environment variable `LEASEHOLD_URL` names, under the prefix
    /// in `LEASEHOLD_PREFIX` and with the [base](ClientBuilder::token_base) in
    /// `LEASEHOLD_TOKEN_BASE` if these are set.
    ///
    /// # Errors
    ///
    /// `Invalid` when `LEASEHOLD_URL` is unset or empty, `LEASEHOLD_PREFIX` is empty or padded, or
    /// `LEASEHOLD_TOKEN_BASE` is not a number; otherwise as [`ClientBuilder::connect`].
    ///
    /// # Cancel safety
    ///
    /// Safe: an unfinished connection is dropped.
    pub async fn from_env() -> Result<Self> {
        let url = std::env::var("LEASEHOLD_URL").unwrap_or_default();
        if url.is_empty() {
            return Err(Error::new(ErrorKind::Invalid, "LEASEHOLD_URL is not set")
                .with_hint("set it to the store, for example file: or redis://127.0.0.1:6379"));
        }
        let builder = match std::env::var("LEASEHOLD_PREFIX") {
            Ok(prefix) => {
                crate::backend::check_prefix_variable(&prefix)?;
                Self::builder().prefix(prefix)
            }
            Err(_) => Self::builder(),
        };
        let builder = match std::env::var("LEASEHOLD_TOKEN_BASE") {
            Ok(base) => builder.token_base(base.parse().map_err(|_| {
                let reason = format!("LEASEHOLD_TOKEN_BASE is not an integer: {base:?}");
                Error::new(ErrorKind::Invalid, reason)
            })?),
            Err(_) => builder,
        };
        builder.connect(&url).await
    }

    /// Sets up a client step by step.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> leasehold::Result<()> {
    /// use std::time::Duration;
    ///
    /// let client = leasehold::Client::builder()
    ///     .wait(Duration::from_secs(2))
    ///     .label("web")
    ///     .connect("memory:")
    ///     .await?;
    /// # client.ping().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }

    /// A client on a store that is already open, with the default settings.
    ///
    /// # Errors
    ///
    /// `Unavailable` when there is no runtime and no thread can be started for one.
    pub fn new(backend: impl Backend) -> Result<Self> {
        Self::builder().build(backend)
    }

    pub(crate) fn assemble(driver: Arc<Driver>, defaults: Defaults) -> Self {
        Self {
            driver,
            defaults: Arc::new(defaults),
            is_polling: false,
        }
    }

    /// The same client for a loop of reads. After a refused login they back off, while any other
    /// call gets an attempt.
    #[doc(hidden)]
    #[must_use]
    pub fn polling(mut self) -> Self {
        self.is_polling = true;
        self
    }

    /// Who holds `name` and who waits for it.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> leasehold::Result<()> {
    /// # let client = leasehold::Client::connect("memory:").await?;
    /// let guard = client.lock("job").with_label("deploy").acquire().await?;
    /// for holder in client.inspect("job").await?.holders {
    ///     println!("{holder} since {:?}", holder.held_for); // process 7 on web-1 (deploy) since …
    /// }
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// `Invalid` for a name that is not allowed, `Unavailable`, `Denied`.
    ///
    /// # Cancel safety
    ///
    /// Safe: it changes nothing.
    pub async fn inspect(&self, name: &str) -> Result<Status> {
        let checked = Name::new(name)?;
        let shared = &self.driver.shared;
        let call = shared.inspect(&checked);
        let answer = self.bounded(call, "inspect").await;
        answer.map_err(|error| error.with_lock_name(name))
    }

    /// The names that begin with `prefix` and are held or waited for, sorted. `prefix` is taken
    /// literally; empty lists all. [Job records](Self::jobs) are left out. The call timeout applies
    /// to each step, so a large store takes longer.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> leasehold::Result<()> {
    /// # let client = leasehold::Client::connect("memory:").await?;
    /// let guard = client.lock("invoices/42").acquire().await?;
    /// let held = client.list("invoices/").await?;
    /// assert_eq!(held[0].name, "invoices/42");
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// `Unavailable`, `Denied`.
    ///
    /// # Cancel safety
    ///
    /// Safe: it changes nothing.
    pub async fn list(&self, prefix: &str) -> Result<Vec<Status>> {
        let (entries, missing) = self.list_partial(prefix).await?;
        missing.map_or(Ok(entries), Err)
    }

    /// Like [`Client::list`], but if only some shards of a Redis Cluster are unavailable, returns
    /// the locks of the others together with an error that names the missing slots.
    ///
    /// # Errors
    ///
    /// `Unavailable`, `Denied`: nothing could be listed.
    ///
    /// # Cancel safety
    ///
    /// Safe: it changes nothing.
    pub async fn list_partial(&self, prefix: &str) -> Result<(Vec<Status>, Option<Error>)> {
        let (mut entries, missing) = self.scan(prefix).await?;
        entries.retain(|it| {
            !crate::jobs::is_companion(it) && !it.name.starts_with(adoption_marker::PREFIX)
        });
        Ok((entries, missing))
    }

    /// Takes over a lease that another process gave out with [`Guard::into_lease`]: it is set to
    /// its full TTL and renewed from here on. Only one guard at a time can adopt a lease.
    ///
    /// # Errors
    ///
    /// `Busy` while another client has adopted it, also if that client has crashed; `Conflict` when
    /// this client has; `Lost` when the lease is over; `Unavailable`, `Ambiguous`, `Denied`. After an
    /// error the lease is as it was, or renewed.
    ///
    /// # Cancel safety
    ///
    /// Safe: the lease may have been renewed. It can be adopted again as soon as the clean-up in the
    /// background has reached the store.
    pub async fn adopt(&self, lease: Lease) -> Result<Guard> {
        self.adopt_with(lease, self.defaults.renew).await
    }

    /// Like [`adopt`](Self::adopt), with this renewal policy in place of the client's default.
    ///
    /// # Errors
    ///
    /// As [`adopt`](Self::adopt), and `Invalid` for a policy that is not allowed.
    ///
    /// # Cancel safety
    ///
    /// As [`adopt`](Self::adopt).
    pub async fn adopt_with(&self, lease: Lease, renew: Renew) -> Result<Guard> {
        let mut request = LockRequest::new([lease.name().as_str()]);
        request.renew = Some(renew);
        request.validate()?;
        let named = |error: Error| error.with_lock_name(lease.name().as_str());
        let held = adopt::adopt(&self.driver, &lease, renew).await;
        Ok(Guard::new(held.map_err(named)?))
    }

    /// Asks a holder to release its lock: from now on its guard counts as lost, and the lock stays
    /// taken until the holder has released it or its lease is over. So nobody else holds while it
    /// stops its work. `owner` is the [`Holder::value`](crate::Holder::value) that inspection
    /// showed.
    ///
    /// Returns `false` if nobody was notified: the lock has another owner by now, the holder is not
    /// listening, or the store cannot notify holders. A client that adopted the lease this very
    /// moment may miss the message, so ask again while the lock stays held.
    ///
    /// # Errors
    ///
    /// `Invalid` for a name that is not allowed, `Unavailable`, `Ambiguous`, `Denied`.
    ///
    /// # Cancel safety
    ///
    /// Not safe: the holder may have been told.
    pub async fn ask_to_release(&self, name: &str, owner: &str) -> Result<bool> {
        let checked = Name::new(name)?;
        self.driver.check_connection(&checked).await?;
        let backend = &self.driver.shared.backend;
        let call = backend.ask_to_release(CallContext::NORMAL, &checked, owner);
        let answer = self.bounded(call, "the request").await;
        answer.map_err(|error| error.with_lock_name(name))
    }

    /// Renews a lease that another process gave out with [`Guard::into_lease`], without taking it
    /// over: it lives for its TTL from now on, or for `ttl` if that is longer. Answers the lease as
    /// it is then.
    ///
    /// # Errors
    ///
    /// `Lost` when the lease is over; `Conflict` when this client has adopted it; `Invalid` for a
    /// TTL that is not allowed; `Unavailable`, `Ambiguous`, `Denied`: the lease is as it was, or
    /// lengthened.
    ///
    /// # Cancel safety
    ///
    /// Safe: the lease may have been lengthened.
    pub async fn renew(&self, lease: &Lease, ttl: Duration) -> Result<Lease> {
        let ttl = Ttl::new(ttl)?;
        let renewed = adopt::renew(&self.driver, lease, ttl).await;
        renewed.map_err(|error| error.with_lock_name(lease.name().as_str()))
    }

    /// Releases a lease that another process gave out with [`Guard::into_lease`], without adopting
    /// it, so the lease is never extended. While the store is unavailable, it retries for at most
    /// the client's call timeout.
    ///
    /// # Errors
    ///
    /// `Lost` when the lease is over; `Conflict` when this client has adopted it: release the
    /// guard; `Unavailable`, `Ambiguous`, `Denied`: it is tried again in the background until the
    /// TTL has passed.
    ///
    /// # Cancel safety
    ///
    /// Safe: the release goes on in the background.
    pub async fn release(&self, lease: Lease) -> Result<()> {
        let released = adopt::release(&self.driver, &lease).await;
        released.map_err(|error| error.with_lock_name(lease.name().as_str()))
    }

    /// Force-releases a lock: an operator's last resort, for a holder that hangs. `owner` is the
    /// [`Holder::value`](crate::Holder::value) that inspection showed; if another holds by now,
    /// nothing happens and the answer is `false`.
    ///
    /// The former holder may still be running: only fencing stops its writes.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> leasehold::Result<()> {
    /// # let client = leasehold::Client::connect("memory:").await?;
    /// let guard = client.lock("job").acquire().await?;
    /// let holder = client.inspect("job").await?.holders.remove(0);
    /// assert!(client.force_release("job", &holder.value).await?);
    /// assert_eq!(guard.lost().await, leasehold::Loss::Revoked);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// `Invalid` for a name that is not allowed, `Unavailable`, `Ambiguous`, `Denied`.
    ///
    /// # Cancel safety
    ///
    /// Not safe: the lease may have been ended.
    pub async fn force_release(&self, name: &str, owner: &str) -> Result<bool> {
        let checked = Name::new(name)?;
        self.driver.check_connection(&checked).await?;
        let backend = &self.driver.shared.backend;
        let call = backend.force_release(CallContext::NORMAL, &checked, owner);
        let answer = self.bounded(call, "force").await;
        answer.map_err(|error| error.with_lock_name(name))
    }

    /// What the store can do.
    #[must_use]
    pub fn capabilities(&self) -> Capabilities {
        self.driver.shared.backend.capabilities()
    }

    /// Checks that the store responds.
    ///
    /// # Errors
    ///
    /// `Unavailable`, `Denied`.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn ping(&self) -> Result<()> {
        let shared = &self.driver.shared;
        let ping = |cx| async move { shared.backend.ping(&cx).await };
        let call = shared.read(CallContext::NORMAL, ping);
        self.bounded(call, "ping").await
    }

    /// The clock that deadlines are read on.
    #[must_use]
    pub fn clock(&self) -> Clock {
        self.driver.shared.clock.clone()
    }

    /// A descriptor that keeps this client's leases alive while any process has it open, where the
    /// store binds leases to processes (the file store); `None` elsewhere. For supervisors that
    /// outlive the holder. It is closed on exec unless its owner changes that.
    #[cfg(unix)]
    #[must_use]
    pub fn session(&self) -> Option<std::os::fd::OwnedFd> {
        (self.driver.shared.session.descriptor)()
    }

    /// Refuses new locks, releases what is held, and waits until the store has confirmed every
    /// release, for `limit` at most. Guards that were held answer `Lost` from here on.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> leasehold::Result<()> {
    /// # let client = leasehold::Client::connect("memory:").await?;
    /// let guard = client.lock("job").acquire().await?;
    /// client.shutdown(std::time::Duration::from_secs(5)).await?; // at the end of the program
    /// assert!(guard.check().is_err());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// `Ambiguous` when releases were not confirmed, or not in time: what they held ends with its
    /// TTL. `Unavailable` in a forked child.
    ///
    /// # Cancel safety
    ///
    /// Safe: releases that began go on in the background.
    pub async fn shutdown(&self, limit: Duration) -> Result<()> {
        self.driver.shut_down(limit).await
    }

    /// Shuts down once running work has finished. It refuses new acquisitions and fails waiting
    /// ones with `Unavailable`, waits for at most `limit` until no guard is held, and then calls
    /// [`shutdown`](Self::shutdown) with the call timeout.
    ///
    /// If guards remain, it returns their names and does not shut down: they stay held and renewed
    /// until they are released or the process ends. New acquisitions stay refused.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> leasehold::Result<()> {
    /// # let client = leasehold::Client::connect("memory:").await?;
    /// let guard = client.lock("job").acquire().await?;
    /// let limit = std::time::Duration::from_millis(10);
    /// assert_eq!(client.drain(limit).await?[0].as_str(), "job");
    /// guard.release().await?;
    /// assert!(client.drain(limit).await?.is_empty());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As [`shutdown`](Self::shutdown).
    ///
    /// # Cancel safety
    ///
    /// Safe: no guard ends, and new acquisitions stay refused.
    pub async fn drain(&self, limit: Duration) -> Result<Vec<Name>> {
        let held = self.quiesce(limit).await?;
        if held.is_empty() {
            (self.shutdown(self.driver.shared.settings.call_timeout)).await?;
        }
        Ok(held)
    }

    /// For the language bindings: [`drain`](Self::drain) without the shutdown.
    #[doc(hidden)]
    pub async fn quiesce(&self, limit: Duration) -> Result<Vec<Name>> {
        self.driver.quiesce(limit).await
    }

    /// For the CLI and language bindings: how long a shutdown needs, by the store's latency.
    #[doc(hidden)]
    #[must_use]
    pub fn cleanup_timeout(&self) -> Duration {
        self.driver.shared.cleanup_timeout()
    }

    pub(crate) const fn driver(&self) -> &Arc<Driver> {
        &self.driver
    }

    pub(crate) fn defaults(&self) -> &Defaults {
        &self.defaults
    }

    /// One call to the store within the call's time limit.
    pub(crate) async fn bounded<T>(
        &self,
        call: impl Future<Output = Result<T, Failure>>,
        what: &str,
    ) -> Result<T> {
        self.driver.check_usable()?;
        let shared = &self.driver.shared;
        if !self.is_polling {
            shared.count_call();
        }
        let until = shared.clock.now().after(shared.settings.call_timeout);
        tokio::select! { biased;
            answer = call => answer.map_err(|it| shared.error(it)),
            () = shared.clock.sleep_until(until) => Err(shared.error(shared.no_answer(what))),
        }
    }
}
