//! A client that validates its URL at once and connects on first use.

use std::{
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};

use leasehold_core::{Instant, backoff::Backoff};
use tokio::{runtime::Handle, task::JoinHandle};

use crate::{
    backend::without_password,
    builder::{ClientBuilder, RetryState},
    client::Client,
    clock::Clock,
    driver::millis,
    error::{Error, ErrorKind, Result},
    multi_guard::MultiGuard,
    random::Random,
    request::LockRequest,
    runtime,
    sync::Mutex,
    task::spawn,
    wait::Wait,
};

static CLOCK: Clock = Clock::system();

/// Lets an attempt that ends at the deadline report its own error, which names the cause. It only
/// lengthens the caller's wait, and the attempt goes on afterwards.
const GRACE: Duration = Duration::from_millis(250);

/// The shortest wait, the longest backoff and the delay of the first warning. It ends no attempt.
const SECOND: Duration = Duration::from_secs(1);

/// A [`Client`] that connects on first use, for a service that may start before its store.
/// Concurrent callers share one connection attempt, which goes on if they give up. Clones share
/// that attempt and the client.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> leasehold::Result<()> {
/// let locks = leasehold::Client::builder().connect_lazy("memory:")?;
/// let guard = locks.get().await?.lock("job").acquire().await?;
/// # guard.release().await
/// # }
/// ```
#[derive(Clone)]
pub struct LazyClient(Arc<Shared>);

struct Shared {
    builder: ClientBuilder,
    url: String,
    client: OnceLock<Client>,
    attempt: tokio::sync::Mutex<Option<JoinHandle<Result<Client>>>>,
    retry: Arc<tokio::sync::Mutex<RetryState>>,
    last_error: Mutex<Option<Error>>,
    /// Shared, so that many callers log one warning.
    next_warning: Mutex<Instant>,
}

impl ClientBuilder {
    /// Validates `url` and the settings without contacting the store. Needs no runtime.
    ///
    /// # Errors
    ///
    /// `Invalid` for a bad URL or setting.
    pub fn connect_lazy(self, url: &str) -> Result<LazyClient> {
        self.check(url)?;
        Ok(LazyClient(Arc::new(Shared {
            builder: self,
            url: url.into(),
            client: OnceLock::new(),
            attempt: None.into(),
            retry: Arc::default(),
            last_error: Mutex::default(),
            next_warning: Mutex::new(Instant::ORIGIN),
        })))
    }
}

impl LazyClient {
    /// The client, after one connection attempt if necessary.
    ///
    /// # Errors
    ///
    /// As [`ClientBuilder::connect`]. The next call tries again.
    pub async fn get(&self) -> Result<&Client> {
        self.get_within(Duration::ZERO).await
    }

    /// The client, retrying transient connection errors for up to `wait`. The first attempt is
    /// given at least a second; a `wait` of zero is [`get`](Self::get). It logs a warning after a
    /// second of failures. A rejected certificate or a server that speaks no TLS is not retried.
    ///
    /// # Errors
    ///
    /// The last error of [`ClientBuilder::connect`], or `Unavailable` on timeout.
    pub async fn get_within(&self, wait: Duration) -> Result<&Client> {
        if let Some(client) = self.connected() {
            return Ok(client);
        }
        runtime::require_runtime()?;
        let limit = match wait {
            Duration::ZERO => self.connect_timeout(),
            wait => wait.max(SECOND),
        };
        let began = CLOCK.now();
        let (last_try, deadline) = (began.after(wait), began.after(limit));
        let mut backoff = Backoff::new(Duration::from_millis(50), SECOND);
        loop {
            let outcome = tokio::select! { biased;
                outcome = self.attempt() => outcome,
                () = CLOCK.sleep_until(deadline.after(GRACE)) => {
                    let reason = format!("connection timed out after {limit:.1?}");
                    Err(self.last_error().unwrap_or_else(|| self.unavailable(reason)))
                }
            };
            match outcome {
                Err(error) if is_transient(&error) && CLOCK.now() < last_try => {
                    self.warn(&error, CLOCK.now() - began);
                }
                outcome => return outcome,
            }
            let retry = CLOCK.now().after(backoff.next(Random::system().dice()));
            CLOCK.sleep_until(retry.min(last_try)).await;
        }
    }

    /// Connects if necessary and acquires. The request's `wait` covers both.
    ///
    /// # Errors
    ///
    /// As [`get_within`](Self::get_within) and [`Client::acquire`].
    pub async fn acquire(&self, request: &LockRequest) -> Result<MultiGuard> {
        if let Some(client) = self.connected() {
            return client.acquire(request).await;
        }
        request.validate()?;
        let (builder, began) = (&self.0.builder, CLOCK.now());
        let wait = Wait::chosen(request, request.mode, builder.wait).unwrap_or_else(|| {
            let ttl = request.ttl.or(builder.ttl).unwrap_or_default();
            Wait::outlasting(ttl, request, &Random::system())
        });
        match self.get_within(wait.limit).await {
            Ok(client) => client.acquire_after(request, CLOCK.now() - began).await,
            Err(error) => Err(wait.explain(error, CLOCK.now() - began)),
        }
    }

    /// The timeout of one connection attempt: the builder's, or else the URL's.
    pub fn connect_timeout(&self) -> Duration {
        crate::connect::timeout(&self.0.url, self.0.builder.connect_timeout)
    }

    /// The client, if it has connected.
    pub fn connected(&self) -> Option<&Client> {
        self.0.client.get()
    }

    /// Why the latest connection attempt failed, if it did.
    pub fn last_error(&self) -> Option<Error> {
        self.0.last_error.lock().clone()
    }

    async fn attempt(&self) -> Result<&Client> {
        let mut attempt = self.0.attempt.lock().await;
        loop {
            if let Some(client) = self.connected() {
                return Ok(client);
            }
            // An abandoned attempt may have failed long ago.
            let is_stale = attempt.as_ref().is_some_and(JoinHandle::is_finished);
            let task = attempt.get_or_insert_with(|| {
                let (builder, url) = (self.0.builder.clone(), self.0.url.clone());
                let retry = Arc::clone(&self.0.retry);
                let _context = runtime::fallback().map(Handle::enter);
                spawn(async move { builder.attempt(&url, &mut *retry.lock().await).await })
            });
            let outcome = task
                .await
                .unwrap_or_else(|it| Err(self.unavailable(it.to_string())));
            *attempt = None;
            *self.0.last_error.lock() = outcome.as_ref().err().cloned();
            if outcome.is_ok() || !is_stale {
                return outcome.map(|client| self.0.client.get_or_init(|| client));
            }
        }
    }

    /// Explains a wait after a second, and then at ten times the interval.
    fn warn(&self, error: &Error, waited: Duration) {
        const HINT: &str = "check the address, and that the URL and the server agree on TLS";
        let mut next = self.0.next_warning.lock();
        if waited < SECOND || CLOCK.now() < *next {
            return;
        }
        *next = CLOCK.now().after(waited * 9);
        drop(next);
        let (hint, waited_ms) = (error.hint().unwrap_or(HINT), millis(waited));
        tracing::warn!(target: "leasehold", %error, %hint, waited_ms, "still waiting");
    }

    fn unavailable(&self, reason: String) -> Error {
        let store = without_password(&self.0.url).into();
        Error::new(ErrorKind::Unavailable, reason)
            .with_store(Some(&store))
            .with_hint("check the server and the network, or wait longer")
    }
}

/// The stores' client libraries pass on rustls's errors only as text.
fn is_transient(error: &Error) -> bool {
    const PERMANENT: [&str; 2] = ["invalid peer certificate", "received corrupt message"];
    let message = error.to_string();
    error.is_retryable() && !PERMANENT.iter().any(|it| message.contains(it))
}

impl fmt::Debug for LazyClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LazyClient({:?})", without_password(&self.0.url))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::terms::UnlessBusy;

    /// Each connection to `memory:` is a separate store.
    #[tokio::test]
    async fn clones_of_a_lazy_client_share_one_connection() {
        let first = Client::builder().connect_lazy("memory:").unwrap();
        let second = first.clone();
        let (one, other) = tokio::join!(first.get(), second.get());
        let guard = one.unwrap().lock("job").acquire().await.unwrap();
        let lock = other.unwrap().lock("job");
        drop(first);
        assert!(lock.try_acquire().await.unless_busy().unwrap().is_none());
        guard.release().await.unwrap();
        assert!(lock.try_acquire().await.unless_busy().unwrap().is_some());
    }
}
