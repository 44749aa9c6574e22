#![doc = include_str!("README.md")]

use std::{fmt, sync::Arc, time::Duration};

use leasehold_core::{
    Attempt, ClientId, Grant, Name, Owner, Released, Renewal, Renewed, Request, Status,
};
use tokio_util::sync::DropGuard;

pub use self::config::Config;
pub(crate) use self::keyspace::Keyspace;
use self::{
    leases::Leases, members::Members, steps::Keys, store::Store, watch::Watcher, wire::RangeRequest,
};
use crate::{
    backend::{
        Backend, Capabilities, Events, Failure, Finding, Page,
        common::listeners::Listeners,
        line::{self, Line},
    },
    clock::Clock,
};

mod batch;
mod config;
mod failure;
mod health;
mod inspect;
mod keys;
mod keyspace;
mod leases;
mod members;
mod read;
mod steps;
mod store;
mod tls;
mod watch;
mod wire;

/// A store on an etcd cluster.
pub struct Etcd {
    config: Config,
    line: Arc<Line<Keys>>,
    /// Ends the tasks.
    _stop: DropGuard,
}

impl Etcd {
    /// Connects to the first member that answers.
    ///
    /// Needs a tokio runtime; what it has to do in the background runs there until it is dropped.
    ///
    /// # Errors
    ///
    /// `Unavailable` when no member answers or the cluster has no leader, `Denied` when the user is
    /// refused, `Invalid` when the configuration contradicts itself.
    ///
    /// # Cancel safety
    ///
    /// Dropped, it leaves nothing behind.
    pub async fn connect(config: Config) -> Result<Self, Failure> {
        let members = Members::new(&config, config.random.bits())?;
        let prefix = config.prefix.clone();
        let store = Arc::new(Store { members, prefix });
        let limit = config.connect_timeout;
        let answer = tokio::time::timeout(limit, health::check(&store)).await;
        answer.map_err(|_| Failure::unavailable("no member answers in time"))??;
        let (watcher, hearing) = Watcher::new();
        let (listeners, clock) = (Arc::new(Listeners::default()), Clock::system());
        tokio::spawn(hearing.run(Arc::clone(&store), Arc::clone(&listeners)));
        let keys = Keys {
            batcher: batch::Batcher::new(Arc::clone(&store)),
            store,
            leases: Leases::default(),
            watcher,
            clock: clock.clone(),
        };
        let line = Line::new(keys, listeners, clock);
        Ok(Self {
            _stop: line.stop.clone().drop_guard(),
            config,
            line,
        })
    }
}

impl Backend for Etcd {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            shared: true,
            permits: true,
            fair: true,
            hand_off: true,
            detach: true,
            min_hold: true,
            many: true,
            downgrade: true,
            notes: true,
            networked: true,
            ..Capabilities::new("etcd")
        }
    }

    fn attach(&self, client: &ClientId) -> Events {
        self.line.listeners.attach(client)
    }

    async fn acquire(&self, request: &Request) -> Result<Attempt, Failure> {
        line::acquire(&self.line, request).await
    }

    async fn renew(&self, renewals: &[Renewal]) -> Vec<Result<Renewed, Failure>> {
        line::renew(&self.line, renewals).await
    }

    async fn release(
        &self,
        name: &Name,
        owner: &Owner,
        min_hold: Option<Duration>,
    ) -> Result<Released, Failure> {
        line::release(&self.line, name, owner, min_hold).await
    }

    async fn detach(&self, renewal: &Renewal) -> Result<Renewed, Failure> {
        line::detach(&self.line, renewal).await
    }

    async fn acquire_all(&self, requests: &[Request]) -> Result<Option<Vec<Grant>>, Failure> {
        line::acquire_all(&self.line, requests).await
    }

    async fn downgrade(&self, renewal: &Renewal) -> Result<Renewed, Failure> {
        line::downgrade(&self.line, renewal).await
    }

    async fn annotate(&self, renewal: &Renewal, note: Option<&str>) -> Result<Renewed, Failure> {
        line::annotate(&self.line, renewal, note).await
    }

    async fn inspect(&self, name: &Name) -> Result<Status, Failure> {
        line::inspect(&self.line, name).await
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Page, Failure> {
        line::list(&self.line, prefix, after).await
    }

    async fn force(&self, name: &Name, observed: &str) -> Result<bool, Failure> {
        line::force(&self.line, name, observed).await
    }

    /// Reads, which takes a majority.
    async fn ping(&self) -> Result<(), Failure> {
        let store = &self.line.steps.store;
        let key = store.prefix.names("~").from;
        let nothing = RangeRequest {
            key,
            count_only: true,
            ..RangeRequest::default()
        };
        store.range(&nothing).await?;
        Ok(())
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, Failure> {
        Ok(health::examine(&self.line.steps.store).await)
    }

    fn clock(&self) -> Option<Clock> {
        None
    }

    #[cfg(unix)]
    fn session(&self) -> Option<std::os::fd::OwnedFd> {
        None
    }
}

impl fmt::Debug for Etcd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Etcd").field(&self.config).finish()
    }
}
