//! Locks on Redis or Valkey: standalone, behind Sentinel, or on a cluster.
//!
//! The URL is `redis://HOST`, `redis-sentinel://HOST,HOST/NAME` or `redis-cluster://HOST,HOST`.
//! For TLS, write `rediss` and enable the feature `redis-tls`.
//!
//! ```no_run
//! # async fn example() -> leasehold::Result<()> {
//! let url = "redis://10.0.0.1:6379";
//! let client = leasehold::Client::connect(url).await?;
//! let guard = client.lock("invoices/42").acquire().await?;
//! println!("token {}", guard.fencing_token());
//! guard.release().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Guarantees
//!
//! Mutual exclusion holds as long as the server keeps its data and its clock is not stepped.
//! After a restart or a failover, no lock is granted for 3 seconds, in which the holders restore
//! theirs. A holder that reconnects later can meet a second one, and so can one whose lock is
//! evicted. Fencing tokens rise even then, unless the clock goes back by more than the outage.
//!
//! `docs/stores/redis.md` in Leasehold's repository has the setup, the options and all limits.

use std::{
    fmt,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use leasehold_core::{Attempt, ClientId, Name, Owner, Released, Renewal, Renewed, Request, Status};

use self::{batcher::Batcher, contended::Contended, push::Router, servers::Servers};
pub use self::{
    config::Config,
    connection::{Dialed, Stream},
    keys::{Keys, Prefix},
    node::RedisNode,
    replication::Replicas,
    script::{Script, scripts},
};
use super::{
    Activity, Backend, Capabilities, Cursor, Events, Failure, Finding, MultiAttempt, Replies,
    ScanStep,
};
use crate::clock::Clock;

mod acquire;
mod batcher;
mod cluster;
mod config;
mod connection;
mod contended;
mod failure;
mod findings;
mod health;
mod inspect;
mod keys;
mod node;
mod push;
mod recovery;
mod release;
mod renew;
mod replication;
mod reply;
mod script;
mod sentinel;
mod servers;
mod topology;
mod wire;

/// Locks on Redis or Valkey: on one server, on the primary that Sentinels name, or on a cluster.
pub struct Redis {
    config: Config,
    servers: Arc<Servers>,
    router: Arc<Router>,
    /// Whether it was said that the clocks differ; once is enough.
    clocks_differ: AtomicBool,
    /// The server is a proxy in front of shards, and has refused keys of several slots.
    hides_shards: AtomicBool,
    contended: Contended,
    batcher: Batcher,
}

impl Redis {
    /// Connects to the servers that `config` describes, and checks that they can carry locks.
    ///
    /// From then on broken connections are replaced automatically.
    ///
    /// # Errors
    ///
    /// Within the connect timeout, and nothing was changed:
    /// [`Invalid`](crate::ErrorKind::Invalid) for a configuration that cannot be,
    /// [`Denied`](crate::ErrorKind::Denied) when password or rights are missing,
    /// [`Unavailable`](crate::ErrorKind::Unavailable) when nobody answers or a replica does,
    /// [`Protocol`](crate::ErrorKind::Protocol) when it is no Redis,
    /// [`Unsupported`](crate::ErrorKind::Unsupported) when it is too old, or part of a cluster and
    /// the URL does not say so.
    ///
    /// # Cancel safety
    ///
    /// Safe: the connection is closed.
    pub async fn connect(config: Config) -> Result<Self, Failure> {
        config.open(Self::open).await
    }

    async fn open(config: Config) -> Result<Self, Failure> {
        let router = Arc::new(Router::of(&config));
        let servers = Arc::new(Servers::open(config.clone(), Arc::clone(&router)).await?);
        Ok(Self {
            batcher: Batcher::new(&servers, config.prefix()),
            config,
            servers,
            router,
            clocks_differ: AtomicBool::new(false),
            hides_shards: AtomicBool::new(false),
            contended: Contended::default(),
        })
    }

    fn prefix(&self) -> &Prefix {
        self.config.prefix()
    }

    fn keys(&self, name: &Name) -> Keys {
        Keys::new(self.prefix(), name)
    }
}

impl Backend for Redis {
    fn capabilities(&self) -> Capabilities {
        let mut capabilities = Capabilities::new("redis");
        capabilities.shared = true;
        capabilities.permits = true;
        capabilities.fair = true;
        capabilities.tickets = true;
        capabilities.hand_off = true;
        capabilities.detach = true;
        capabilities.min_hold = true;
        capabilities.multi_lock = true;
        capabilities.downgrade = true;
        capabilities.notes = true;
        capabilities.release_requests = true;
        capabilities.networked = true;
        capabilities
    }

    fn attach(&self, client: &ClientId) -> Events {
        self.router.listeners.attach(client)
    }

    async fn acquire(&self, request: &Request) -> Result<Attempt, Failure> {
        self.take(request).await
    }

    async fn renew(&self, renewals: &[Renewal]) -> Replies<'_> {
        self.renew_by_shard(renewals).await
    }

    async fn release(
        &self,
        name: &Name,
        owner: &Owner,
        min_hold: Option<Duration>,
    ) -> Result<Released, Failure> {
        self.give_up(name, owner, min_hold).await
    }

    async fn detach(&self, renewal: &Renewal) -> Result<Renewed, Failure> {
        self.batcher.settle(&renewal.owner).await;
        // No lease hangs on a connection, so there is nothing else to do.
        let renewed = self.renew_one(renewal).await;
        self.forget(&renewal.owner).await;
        renewed
    }

    async fn acquire_all(&self, requests: &[Request]) -> Result<MultiAttempt, Failure> {
        self.take_all(requests).await
    }

    async fn downgrade(&self, renewal: &Renewal) -> Result<Renewed, Failure> {
        self.become_reader(renewal).await
    }

    async fn annotate(&self, renewal: &Renewal, note: Option<&str>) -> Result<Renewed, Failure> {
        self.set_note(renewal, note).await
    }

    async fn inspect(&self, name: &Name) -> Result<Status, Failure> {
        self.look(name).await
    }

    async fn scan(&self, prefix: &str, cursor: Option<&Cursor>) -> Result<ScanStep, Failure> {
        self.scan_step(prefix, cursor).await
    }

    async fn ask_to_release(&self, name: &Name, observed: &str) -> Result<bool, Failure> {
        self.tell(name, observed).await
    }

    async fn force_release(&self, name: &Name, observed: &str) -> Result<bool, Failure> {
        self.end_lease(name, observed).await
    }

    async fn ping(&self) -> Result<(), Failure> {
        for connection in self.servers.connections().await? {
            connection.ask(&redis::cmd("PING")).await?;
        }
        Ok(())
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, Failure> {
        self.examine().await
    }

    fn clock(&self) -> Option<Clock> {
        Some(self.config.clock.clone())
    }

    fn activities(&self) -> &[Activity] {
        std::slice::from_ref(&self.config.activity)
    }

    #[cfg(unix)]
    fn session(&self) -> Option<std::os::fd::OwnedFd> {
        None
    }
}

impl fmt::Debug for Redis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Redis").field(&self.config).finish()
    }
}
