//! Keeps using temporary credentials while the service that refreshes them is down or slow.
//!
//! `object_store` starts to refresh credentials five minutes before they expire, and fails every
//! request until that succeeds.

use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use async_trait::async_trait;
use leasehold_core::Instant;
use object_store::{CredentialProvider, Result};
use tokio::sync::{Semaphore, oneshot};

use crate::clock::Clock;

/// For how long credentials are used after their source last returned them.
const GRACE: Duration = Duration::from_secs(300);
/// How long a request waits for a refresh, which then continues in the background.
const WAIT: Duration = Duration::from_millis(250);
const REFRESH_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_AFTER: Duration = Duration::from_secs(1);

type Source<T> = Arc<dyn CredentialProvider<Credential = T>>;

/// `source`, falling back on the credentials that it returned last.
pub(super) fn with_fallback<T: Send + Sync + 'static>(
    source: &Source<T>,
    clock: Clock,
) -> Source<T> {
    Arc::new(Fallback(Arc::new(State {
        source: Arc::clone(source),
        clock,
        last: Mutex::new(None),
        refreshing: Semaphore::new(1),
    })))
}

struct Fallback<T>(Arc<State<T>>);

struct State<T> {
    source: Source<T>,
    clock: Clock,
    last: Mutex<Option<(Instant, Arc<T>)>>,
    refreshing: Semaphore,
}

impl<T: Send + Sync> State<T> {
    fn recent(&self) -> Option<Arc<T>> {
        let last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let (at, credential) = last.as_ref()?;
        (self.clock.now() - *at < GRACE).then(|| Arc::clone(credential))
    }

    async fn fetch(&self) -> Result<Arc<T>> {
        let credential = self.source.get_credential().await?;
        let last = (self.clock.now(), Arc::clone(&credential));
        *self.last.lock().unwrap_or_else(PoisonError::into_inner) = Some(last);
        Ok(credential)
    }

    async fn refresh(self: Arc<Self>, reply: oneshot::Sender<Arc<T>>) {
        let Ok(_only_one) = self.refreshing.try_acquire() else {
            return;
        };
        if let Some(Ok(fresh)) = self.clock.within(REFRESH_TIMEOUT, self.fetch()).await {
            let _ = reply.send(fresh);
        } else {
            drop(reply);
            tracing::warn!(target: "leasehold", "cannot refresh the bucket's credentials");
            self.clock
                .sleep_until(self.clock.now().after(RETRY_AFTER))
                .await;
        }
    }
}

#[async_trait]
impl<T: Send + Sync + 'static> CredentialProvider for Fallback<T> {
    type Credential = T;

    async fn get_credential(&self) -> Result<Arc<T>> {
        let Some(recent) = self.0.recent() else {
            return self.0.fetch().await;
        };
        let (reply, fresh) = oneshot::channel();
        tokio::spawn(Arc::clone(&self.0).refresh(reply));
        let fresh = self.0.clock.within(WAIT, fresh).await;
        Ok(fresh.and_then(Result::ok).unwrap_or(recent))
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
            let (latency, credential) = *self.0.lock().unwrap();
            sleep(Duration::from_secs(latency)).await;
            let (store, source) = ("S3", "down".into());
            credential
                .map(Arc::new)
                .ok_or(object_store::Error::Generic { store, source })
        }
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
            *service.0.lock().unwrap() = response;
            let got = provider.get_credential().await.ok();
            assert_eq!(got.as_deref(), expected.as_ref(), "{response:?}");
            sleep(Duration::from_secs(120)).await;
        }
    }
}
