//! The same interface as [`Backend`], behind one pointer: the driver's code exists once, not once
//! per store.

use std::{fmt, future::Future, pin::Pin, sync::Arc, time::Duration};

use leasehold_core::Instant;
use tokio::runtime::Handle;

use super::{
    Activity, Attempt, Backend, Capabilities, ClientId, Cursor, Events, Failure, Finding, HandOff,
    Holder, MultiAttempt, Name, Owner, Released, Renewal, Renewed, Replies, Request, ScanStep,
    Status, common::activity::InUse,
};
use crate::{clock::Clock, runtime::boxed};

pub(crate) type Reply<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

pub(crate) trait ErasedBackend: fmt::Debug + Send + Sync + 'static {
    fn capabilities(&self) -> Capabilities;
    fn attach(&self, client: &ClientId) -> Events;
    fn acquire<'a>(&'a self, request: &'a Request) -> Reply<'a, Result<Attempt, Failure>>;
    fn renew<'a: 'b, 'b>(&'a self, renewals: &'b [Renewal]) -> Reply<'b, Replies<'a>>;
    fn release<'a>(
        &'a self,
        name: &'a Name,
        owner: &'a Owner,
        min_hold: Option<Duration>,
    ) -> Reply<'a, Result<Released, Failure>>;
    fn detach<'a>(&'a self, renewal: &'a Renewal) -> Reply<'a, Result<Renewed, Failure>>;
    fn acquire_all<'a>(
        &'a self,
        requests: &'a [Request],
    ) -> Reply<'a, Result<MultiAttempt, Failure>>;
    fn downgrade<'a>(&'a self, renewal: &'a Renewal) -> Reply<'a, Result<Renewed, Failure>>;
    fn annotate<'a>(
        &'a self,
        renewal: &'a Renewal,
        note: Option<&'a str>,
    ) -> Reply<'a, Result<Renewed, Failure>>;
    fn inspect<'a>(&'a self, name: &'a Name) -> Reply<'a, Result<Status, Failure>>;
    fn scan<'a>(
        &'a self,
        prefix: &'a str,
        cursor: Option<&'a Cursor>,
    ) -> Reply<'a, Result<ScanStep, Failure>>;
    fn ask_to_release<'a>(
        &'a self,
        name: &'a Name,
        observed: &'a str,
    ) -> Reply<'a, Result<bool, Failure>>;
    fn force_release<'a>(
        &'a self,
        name: &'a Name,
        observed: &'a str,
    ) -> Reply<'a, Result<bool, Failure>>;
    fn ping(&self) -> Reply<'_, Result<(), Failure>>;
    fn diagnose(&self) -> Reply<'_, Result<Vec<Finding>, Failure>>;
    fn clock(&self) -> Option<Clock>;
    fn session_timeout(&self) -> Option<Duration>;
    fn explain_timeout(&self, name: &Name) -> Option<Failure>;
    fn known_blocker(&self, request: &Request, since: Instant) -> Option<Holder>;
    fn expect_hand_off(&self, owner: &Owner) -> Option<HandOff>;
    fn activities(&self) -> &[Activity];
    fn runtime(&self) -> Option<Handle>;
    #[cfg(unix)]
    fn session(&self) -> Option<std::os::fd::OwnedFd>;
}

impl<B: Backend> ErasedBackend for B {
    fn capabilities(&self) -> Capabilities {
        Backend::capabilities(self)
    }
    fn attach(&self, client: &ClientId) -> Events {
        (Backend::activities(self).iter()).for_each(|it| it.attach(client));
        Backend::attach(self, client)
    }
    fn acquire<'a>(&'a self, request: &'a Request) -> Reply<'a, Result<Attempt, Failure>> {
        tracked(self, move || Backend::acquire(self, request))
    }
    fn renew<'a: 'b, 'b>(&'a self, renewals: &'b [Renewal]) -> Reply<'b, Replies<'a>> {
        tracked(self, move || Backend::renew(self, renewals))
    }
    fn release<'a>(
        &'a self,
        name: &'a Name,
        owner: &'a Owner,
        min_hold: Option<Duration>,
    ) -> Reply<'a, Result<Released, Failure>> {
        tracked(self, move || Backend::release(self, name, owner, min_hold))
    }
    fn detach<'a>(&'a self, renewal: &'a Renewal) -> Reply<'a, Result<Renewed, Failure>> {
        tracked(self, move || Backend::detach(self, renewal))
    }
    fn acquire_all<'a>(
        &'a self,
        requests: &'a [Request],
    ) -> Reply<'a, Result<MultiAttempt, Failure>> {
        tracked(self, move || Backend::acquire_all(self, requests))
    }
    fn downgrade<'a>(&'a self, renewal: &'a Renewal) -> Reply<'a, Result<Renewed, Failure>> {
        tracked(self, move || Backend::downgrade(self, renewal))
    }
    fn annotate<'a>(
        &'a self,
        renewal: &'a Renewal,
        note: Option<&'a str>,
    ) -> Reply<'a, Result<Renewed, Failure>> {
        tracked(self, move || Backend::annotate(self, renewal, note))
    }
    fn inspect<'a>(&'a self, name: &'a Name) -> Reply<'a, Result<Status, Failure>> {
        tracked(self, move || Backend::inspect(self, name))
    }
    fn scan<'a>(
        &'a self,
        prefix: &'a str,
        cursor: Option<&'a Cursor>,
    ) -> Reply<'a, Result<ScanStep, Failure>> {
        tracked(self, move || Backend::scan(self, prefix, cursor))
    }
    fn ask_to_release<'a>(
        &'a self,
        name: &'a Name,
        observed: &'a str,
    ) -> Reply<'a, Result<bool, Failure>> {
        tracked(self, move || Backend::ask_to_release(self, name, observed))
    }

    fn force_release<'a>(
        &'a self,
        name: &'a Name,
        observed: &'a str,
    ) -> Reply<'a, Result<bool, Failure>> {
        tracked(self, move || Backend::force_release(self, name, observed))
    }
    fn ping(&self) -> Reply<'_, Result<(), Failure>> {
        tracked(self, move || Backend::ping(self))
    }
    fn diagnose(&self) -> Reply<'_, Result<Vec<Finding>, Failure>> {
        tracked(self, move || Backend::diagnose(self))
    }
    fn clock(&self) -> Option<Clock> {
        Backend::clock(self)
    }
    fn session_timeout(&self) -> Option<Duration> {
        Backend::session_timeout(self)
    }
    fn explain_timeout(&self, name: &Name) -> Option<Failure> {
        Backend::explain_timeout(self, name)
    }
    fn known_blocker(&self, request: &Request, since: Instant) -> Option<Holder> {
        Backend::known_blocker(self, request, since)
    }
    fn expect_hand_off(&self, owner: &Owner) -> Option<HandOff> {
        Backend::expect_hand_off(self, owner)
    }
    fn activities(&self) -> &[Activity] {
        Backend::activities(self)
    }
    fn runtime(&self) -> Option<Handle> {
        Backend::runtime(self)
    }
    #[cfg(unix)]
    fn session(&self) -> Option<std::os::fd::OwnedFd> {
        Backend::session(self)
    }
}

/// Boxes a request, which keeps `backend` active while it is in flight. A connection that it opens
/// belongs to the store's runtime, because a renewal may reuse it.
fn tracked<'a, F: Future + Send + 'a>(
    backend: &'a impl Backend,
    request: impl FnOnce() -> F + Send + 'a,
) -> Reply<'a, F::Output> {
    let activities = Backend::activities(backend);
    let runtime = activities.first().and_then(Activity::runtime);
    boxed(runtime, || async move {
        let _in_use = InUse::new(activities);
        request().await
    })
}

/// Any backend behind one pointer, for code that need not exist once per store.
#[derive(Clone, Debug)]
pub struct AnyBackend(pub(crate) Arc<dyn ErasedBackend>);

impl AnyBackend {
    /// The same store, without its type.
    #[must_use]
    pub fn new(backend: impl Backend) -> Self {
        Self(Arc::new(backend))
    }
}

#[deny(clippy::missing_trait_methods)] // a new method must reach the store
impl Backend for AnyBackend {
    fn capabilities(&self) -> Capabilities {
        self.0.capabilities()
    }
    fn attach(&self, client: &ClientId) -> Events {
        self.0.attach(client)
    }
    async fn acquire(&self, request: &Request) -> Result<Attempt, Failure> {
        self.0.acquire(request).await
    }
    async fn renew(&self, renewals: &[Renewal]) -> Replies<'_> {
        self.0.renew(renewals).await
    }
    async fn release(
        &self,
        name: &Name,
        owner: &Owner,
        min_hold: Option<Duration>,
    ) -> Result<Released, Failure> {
        self.0.release(name, owner, min_hold).await
    }
    async fn detach(&self, renewal: &Renewal) -> Result<Renewed, Failure> {
        self.0.detach(renewal).await
    }
    async fn acquire_all(&self, requests: &[Request]) -> Result<MultiAttempt, Failure> {
        self.0.acquire_all(requests).await
    }
    async fn downgrade(&self, renewal: &Renewal) -> Result<Renewed, Failure> {
        self.0.downgrade(renewal).await
    }
    async fn annotate(&self, renewal: &Renewal, note: Option<&str>) -> Result<Renewed, Failure> {
        self.0.annotate(renewal, note).await
    }
    async fn inspect(&self, name: &Name) -> Result<Status, Failure> {
        self.0.inspect(name).await
    }
    async fn scan(&self, prefix: &str, cursor: Option<&Cursor>) -> Result<ScanStep, Failure> {
        self.0.scan(prefix, cursor).await
    }
    async fn ask_to_release(&self, name: &Name, observed: &str) -> Result<bool, Failure> {
        self.0.ask_to_release(name, observed).await
    }
    async fn force_release(&self, name: &Name, observed: &str) -> Result<bool, Failure> {
        self.0.force_release(name, observed).await
    }
    async fn ping(&self) -> Result<(), Failure> {
        self.0.ping().await
    }
    async fn diagnose(&self) -> Result<Vec<Finding>, Failure> {
        self.0.diagnose().await
    }
    fn clock(&self) -> Option<Clock> {
        self.0.clock()
    }
    fn session_timeout(&self) -> Option<Duration> {
        self.0.session_timeout()
    }
    fn explain_timeout(&self, name: &Name) -> Option<Failure> {
        self.0.explain_timeout(name)
    }
    fn known_blocker(&self, request: &Request, since: Instant) -> Option<Holder> {
        self.0.known_blocker(request, since)
    }
    fn expect_hand_off(&self, owner: &Owner) -> Option<HandOff> {
        self.0.expect_hand_off(owner)
    }
    fn activities(&self) -> &[Activity] {
        self.0.activities()
    }
    fn runtime(&self) -> Option<Handle> {
        self.0.runtime()
    }
    #[cfg(unix)]
    fn session(&self) -> Option<std::os::fd::OwnedFd> {
        self.0.session()
    }
}
