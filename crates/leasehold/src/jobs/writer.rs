//! The requests that change a record or a marker.
//!
//! They bypass the driver's lifecycle: a record excludes nobody, and must not show up in the logs,
//! metrics and hooks of locks.

use std::{
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use leasehold_core::{
    Attempt, Grant, Label, Mode, Name, Owner, Renewal, Renewed, Request, Status, Ttl,
    backoff::Backoff,
};

use crate::{
    backend::{CallContext, Failure, Sent},
    driver::Shared,
    error::{ErrorKind, Result},
};

#[derive(Clone)]
pub(super) struct Writer {
    pub(super) shared: Arc<Shared>,
    pub(super) name: Name,
    pub(super) ttl: Ttl,
}

impl Writer {
    pub(super) fn new(shared: &Arc<Shared>, name: Name, ttl: Ttl) -> Self {
        let shared = Arc::clone(shared);
        Self { shared, name, ttl }
    }

    /// The wall clock, since 1970.
    pub(super) fn now(&self) -> Duration {
        let wall = self.shared.clock.wall();
        wall.duration_since(UNIX_EPOCH).unwrap_or_default()
    }

    /// A new owner that carries `label`.
    pub(super) fn owner(&self, label: &Label) -> Owner {
        let owner = self.shared.new_owner(&self.name, label);
        // Its key may stay in the store after this process has forgotten it.
        self.shared.retire_key(&self.name, &owner);
        owner
    }

    /// A new owner that carries `label`, with the host and the process of `original`.
    pub(super) fn owner_like(&self, original: &Owner, label: &Label) -> Owner {
        let random = self.shared.random.wide();
        let client = self.shared.client.id();
        Owner::new(random, client, &original.host(), original.pid(), label)
    }

    /// Stores `owner` for `retention`. It is safe to repeat.
    pub(super) async fn store(&self, owner: &Owner, retention: Duration) -> Result<(), Failure> {
        self.join(owner, Some(retention)).await?;
        self.release(owner, Some(retention)).await
    }

    /// Adds `owner` as a reader; `None` if it was released before.
    pub(super) async fn join(
        &self,
        owner: &Owner,
        min_hold: Option<Duration>,
    ) -> Result<Option<Grant>, Failure> {
        self.join_in(CallContext::NORMAL, owner, min_hold).await
    }

    /// The same in the context `cx`.
    pub(super) async fn join_in(
        &self,
        cx: &CallContext,
        owner: &Owner,
        min_hold: Option<Duration>,
    ) -> Result<Option<Grant>, Failure> {
        let mut request = Request::new(self.name.clone(), owner.clone(), Mode::Read, self.ttl);
        request.min_hold = min_hold;
        let acquire = || self.call(self.shared.backend.acquire(cx, &request));
        let grace_end = |answer: &Result<Attempt, Failure>| match answer {
            Ok(Attempt::InGrace { until }) => Some(*until),
            _ => None,
        };
        match self.shared.across_grace(acquire, grace_end).await? {
            Attempt::Granted(grant) => Ok(Some(grant)),
            Attempt::Ended => Ok(None),
            Attempt::InGrace { .. } => Err(Failure::in_grace()),
            _ => {
                let message = format!("{:?} is in use as a lock", self.name);
                Err(Failure::new(ErrorKind::Busy, Sent::No, message))
            }
        }
    }

    /// Returns whether the lease was still there.
    pub(super) async fn renew(&self, owner: &Owner, grant: Grant) -> Result<bool, Failure> {
        let Self { shared, name, ttl } = self;
        let renewal = Renewal::new(name.clone(), owner.clone(), Mode::Read, grant.token, *ttl);
        let until = shared.clock.now().after(ttl.get());
        let renewed = shared.hedged(until, "the heartbeat", |cx| {
            Box::pin(shared.renew(cx, &renewal))
        });
        Ok(matches!(renewed.await?, Renewed::Renewed(_)))
    }

    pub(super) async fn release(
        &self,
        owner: &Owner,
        min_hold: Option<Duration>,
    ) -> Result<(), Failure> {
        let release = self
            .shared
            .backend
            .release(CallContext::NORMAL, &self.name, owner, min_hold);
        self.call(release).await.map(drop)
    }

    pub(super) async fn read(&self) -> Result<Status, Failure> {
        self.call(self.shared.inspect(&self.name)).await
    }

    /// Removes the last of `owners` first, so that an older entry never outlives its successor.
    pub(super) async fn remove(&self, owners: &[&Owner]) -> Result<(), Failure> {
        for owner in owners.iter().rev() {
            self.call(self.shared.backend.force_release(
                CallContext::NORMAL,
                &self.name,
                owner.as_str(),
            ))
            .await?;
        }
        Ok(())
    }

    /// Retries while the store is unavailable; `None` if it refuses.
    pub(super) async fn retry<T: Send, F>(&self, request: impl Fn() -> F + Send) -> Option<T>
    where
        F: Future<Output = Result<T, Failure>> + Send,
    {
        let shared = &self.shared;
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
        loop {
            match request().await {
                Ok(answer) => return Some(answer),
                Err(failure) if failure.is_transient() => {}
                Err(failure) => {
                    self.log(&failure);
                    return None;
                }
            }
            let pause = backoff.next(shared.random.dice());
            shared
                .clock
                .sleep_until(shared.clock.now().after(pause))
                .await;
        }
    }

    /// Not a warning, which cron would mail after every run.
    pub(super) fn log(&self, failure: &Failure) {
        let name = &self.name;
        tracing::info!(target: "leasehold", %name, error = %failure, "job record or marker not written");
    }

    async fn call<T>(
        &self,
        request: impl Future<Output = Result<T, Failure>> + Send,
    ) -> Result<T, Failure> {
        let shared = &self.shared;
        let answer = shared
            .clock
            .within(shared.settings.call_timeout, request)
            .await;
        answer.unwrap_or_else(|| Err(shared.no_answer("the request")))
    }
}
