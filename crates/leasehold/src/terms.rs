//! What every way of holding has in common: the name, and how the lease is to live.

use std::time::Duration;

use leasehold_core::Mode;

use crate::{
    client::Client,
    driver::acquire::{self, spec::LockSpec},
    error::Result,
    guard::Guard,
    request::LockRequest,
    wait::Wait,
};

/// Who asks for a lock, and on what terms.
#[derive(Clone, Debug)]
pub(crate) struct Terms {
    pub(crate) client: Client,
    pub(crate) request: LockRequest,
}

impl Terms {
    pub(crate) fn new(client: &Client, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let (client, request) = (client.clone(), LockRequest::new(names));
        Self { client, request }
    }

    /// The name, as given.
    pub(crate) fn name(&self) -> &str {
        self.request.names().next().unwrap_or_default()
    }

    /// Takes the lock, waiting its turn.
    pub(crate) async fn take(&self, mode: Mode) -> Result<Guard> {
        let (client, ask) = (&self.client, self.ask(mode)?);
        let wait = Wait::of(&self.request, mode, client);
        let began = client.clock().now();
        let taken = take(client, &ask, wait.limit).await;
        taken.map_err(|error| wait.explain(error, client.clock().now() - began))
    }

    /// Takes the lock without waiting.
    pub(crate) async fn try_to_take(&self, mode: Mode) -> Result<Guard> {
        take(&self.client, &self.ask(mode)?, Duration::ZERO).await
    }

    /// Checks what was asked for, before anything is sent.
    pub(crate) fn ask(&self, mode: Mode) -> Result<LockSpec> {
        let ask = self.request.ask(0, Some(self.client.defaults()))?;
        Ok(LockSpec { mode, ..ask })
    }
}

/// Acquires one lock, waiting up to `wait`.
pub(crate) async fn take(client: &Client, ask: &LockSpec, wait: Duration) -> Result<Guard> {
    Ok(Guard::new(
        acquire::acquire(client.driver(), ask, wait).await?,
    ))
}

/// Tells a busy lock from the other errors of an attempt. It is not public, because an
/// `Option<Guard>` is too easily tested and dropped.
pub(crate) trait UnlessBusy<T> {
    fn unless_busy(self) -> Result<Option<T>>;
}

impl<T> UnlessBusy<T> for Result<T> {
    fn unless_busy(self) -> Result<Option<T>> {
        match self {
            Err(error) if error.kind().is_busy() => Ok(None),
            taken => taken.map(Some),
        }
    }
}

/// The settings that every way of holding has, in the same words.
macro_rules! terms {
    ($kind:ty) => {
        terms!(settings $kind);

        impl $kind {
            /// The name, as given.
            #[must_use]
            pub fn name(&self) -> &str {
                self.terms.name()
            }

            /// Who holds the name and who waits for it.
            ///
            /// # Errors
            ///
            /// As [`Client::inspect`](crate::Client::inspect).
            ///
            /// # Cancel safety
            ///
            /// Safe: it changes nothing.
            pub async fn inspect(&self) -> crate::Result<leasehold_core::Status> {
                self.terms.client.inspect(self.terms.name()).await
            }
        }
    };
    (settings $kind:ty) => {
        impl $kind {
            /// How long to wait for a busy lock or an unavailable store. `Duration::MAX` waits
            /// without a limit. Default: the client's setting, which elections ignore.
            ///
            /// If neither is set, a lock waits for 30 seconds, or for its TTL if that is longer,
            /// plus 10 to 20 percent. Semaphores and elections then wait without a limit.
            ///
            /// The client makes at least one attempt, and gives the store a second to respond. A
            /// limit of zero is therefore a non-blocking attempt.
            ///
            /// With any other limit, the call returns within 3 seconds of its end, or within 4 if
            /// the lock has a minimum hold. That does not cover a first call that still has to
            /// connect, or the request in which an election announces its leader. A call on several
            /// names can take longer while the store answers reads, even if it cannot write.
            pub const fn with_wait(mut self, limit: std::time::Duration) -> Self {
                self.terms.request.wait = Some(limit);
                self
            }

            /// How long the lease lives in the store when nobody renews it: 100 ms to 24 h, a
            /// fraction of a millisecond rounded up. Default: the client's setting, which defaults
            /// to 30 s on most stores.
            ///
            /// It bounds how long others wait for a holder that died, and how long an outage of the
            /// store may last before the lock is lost.
            pub const fn with_ttl(mut self, ttl: std::time::Duration) -> Self {
                self.terms.request.ttl = Some(ttl);
                self
            }

            /// How the lease is renewed. Default: the client's, until released.
            pub const fn with_renew(mut self, renew: leasehold_core::lease::Renew) -> Self {
                self.terms.request.renew = Some(renew);
                self
            }

            /// The label that inspection shows for the holder; at most 200 bytes. Default: the
            /// client's.
            pub fn with_label(mut self, label: impl Into<String>) -> Self {
                self.terms.request.label = Some(label.into());
                self
            }
        }
    };
}
pub(crate) use terms;
