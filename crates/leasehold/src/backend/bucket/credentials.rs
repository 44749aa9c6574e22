//! Keeps using temporary credentials while the service that refreshes them is down or slow.
//!
//! `object_store` starts to refresh credentials five minutes before they expire, and fails every
//! request until that succeeds.

use std::{fmt, sync::Arc, time::Duration};

use async_trait::async_trait;
use leasehold_core::Instant;
use object_store::{CredentialProvider, Error, Result};

use super::failure;
use crate::{
    backend::{
        Sent,
        common::{login::fetcher::Fetcher, settings::setters::TIMEOUT},
    },
    clock::Clock,
    sync::Mutex,
};

/// For how long credentials are used after their source last returned them.
const GRACE: Duration = Duration::from_secs(300);
/// How long a request waits for a refresh, which then continues in the background. Fixed, because
/// it fails nothing.
const WAIT: Duration = Duration::from_millis(250);
/// The pause after a failed refresh.
const RETRY_AFTER: Duration = Duration::from_secs(1);

type Source<T> = Arc<dyn CredentialProvider<Credential = T>>;

/// `source`, falling back on the credentials that it returned last.
pub(super) fn with_fallback<T: Send + Sync + 'static>(
    source: &Source<T>,
    clock: Clock,
) -> Source<T> {
    Arc::new(Fallback {
        source: Arc::clone(source),
        fetcher: Fetcher::new("the bucket's credential service".into(), clock.clone()),
        clock,
        retry_at: Mutex::new(Instant::ORIGIN),
    })
}

struct Fallback<T> {
    source: Source<T>,
    fetcher: Fetcher<Arc<T>>,
    clock: Clock,
    retry_at: Mutex<Instant>,
}

#[async_trait]
impl<T: Send + Sync + 'static> CredentialProvider for Fallback<T> {
    type Credential = T;

    async fn get_credential(&self) -> Result<Arc<T>> {
        let (source, now) = (Arc::clone(&self.source), self.clock.now());
        let fetch = move || {
            let source = Arc::clone(&source);
            async move {
                let fetched = source.get_credential().await;
                fetched.map_err(|error| failure::from(error, Sent::No))
            }
        };
        // With the default timeout: the provider is built before the client's settings are known.
        let call = || self.fetcher.call(TIMEOUT, fetch);
        let Some(recent) = self.fetcher.last().filter(|it| now - it.at < GRACE) else {
            let fetched = call().wait(Duration::MAX).await;
            return fetched.map_err(|failure| Error::Generic {
                store: "credentials",
                source: failure.into(),
            });
        };
        let retry_at = || self.retry_at.lock();
        if now < *retry_at() {
            return Ok(recent.value);
        }
        let call = call();
        let limit = call.started.after(WAIT) - now;
        Ok(call.wait(limit).await.unwrap_or_else(|_| {
            *retry_at() = self.clock.now().after(RETRY_AFTER);
            recent.value
        }))
    }
}

impl<T> fmt::Debug for Fallback<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Fallback")
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// Responds after so many seconds, with credentials or an error.
    #[derive(Debug)]
    struct Service(Mutex<(u64, Option<u8>)>);

    #[async_trait]
    impl CredentialProvider for Service {
        type Credential = u8;

        async fn get_credential(&self) -> Result<Arc<u8>> {
            let (latency, credential) = *self.0.lock();
            sleep(Duration::from_secs(latency)).await;
            let (store, source) = ("S3", "down".into());
            credential
                .map(Arc::new)
                .ok_or(Error::Generic { store, source })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_first_credentials_serve_the_next_attempt() {
        let service: Source<u8> = Arc::new(Service(Mutex::new((7, Some(1)))));
        let clock = Clock::virtual_time();
        let provider = with_fallback(&service, clock.clone());
        let attempt = || clock.within(TIMEOUT, provider.get_credential());
        assert!(attempt().await.is_none());
        assert_eq!(*attempt().await.unwrap().unwrap(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn old_credentials_bridge_a_slow_or_failing_refresh_for_five_minutes() {
        let service = Arc::new(Service(Mutex::default()));
        let provider = with_fallback(&(Arc::clone(&service) as Source<u8>), Clock::virtual_time());
        for (response, expected) in [
            ((0, None), None),
            ((0, Some(1)), Some(1)),
            ((0, Some(2)), Some(2)),
            ((3, Some(3)), Some(2)),
            ((9999, None), Some(3)),
            ((0, None), Some(3)),
            ((0, None), None),
            ((0, Some(4)), Some(4)),
        ] {
            *service.0.lock() = response;
            let got = provider.get_credential().await.ok();
            assert_eq!(got.as_deref(), expected.as_ref(), "{response:?}");
            sleep(Duration::from_secs(120)).await;
        }
    }
}
