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
//! A new, restarted or promoted server grants no lock for 3 seconds, in which the holders restore
//! theirs. A holder that reconnects later can meet a second one, and so can one whose lock is
//! evicted. Fencing tokens rise even then, unless the clock goes back by more than the outage.
//!
//! `docs/stores/redis.md` in Leasehold's repository has the setup, the options and all limits.

use std::{
    fmt,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use leasehold_core::{Attempt, Name, Owner, Released, Renewal, Renewed, Request, Status};

use self::{
    batcher::Batcher, connection::Fault, contended::Contended, push::Router, servers::Servers,
};
pub use self::{
    config::Config,
    connection::{Dialed, Stream},
    keys::{Keys, Prefix},
    node::RedisNode,
    replication::Replicas,
    script::{Script, scripts},
};
use super::{
    Attachment, Backend, BoxFuture, CallContext, Capabilities, ClientHandle, Cursor, Failure,
    Finding, MultiAttempt, Replies, ScanStep, common::clients::activity::Activity,
};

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
            batcher: Batcher::new(&servers, &config),
            config,
            servers,
            router,
            clocks_differ: AtomicBool::new(false),
            hides_shards: AtomicBool::new(false),
            contended: Contended::default(),
        })
    }

    const fn activity(&self) -> &Activity {
        &self.config.activity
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
        capabilities.with_failover_ttl(self.config.topology.failover_ttl())
    }

    fn attach(&self, client: ClientHandle) -> Attachment {
        let events = self.router.listeners.attach(client.id());
        self.activity().attach(client, events)
    }

    fn acquire<'a>(
        &'a self,
        cx: &'a CallContext,
        request: &'a Request,
    ) -> BoxFuture<'a, Result<Attempt, Failure>> {
        self.activity().track(move || async move {
            match self.take(cx, request).await {
                Err(Fault::InGrace(until)) => Ok(Attempt::InGrace { until }),
                attempt => Ok(attempt?),
            }
        })
    }

    fn renew<'a: 'b, 'b>(
        &'a self,
        cx: &'b CallContext,
        renewals: &'b [Renewal],
    ) -> BoxFuture<'b, Replies<'a>> {
        self.activity()
            .track(move || self.renew_by_shard(cx, renewals))
    }

    fn release<'a>(
        &'a self,
        cx: &'a CallContext,
        name: &'a Name,
        owner: &'a Owner,
        min_hold: Option<Duration>,
    ) -> BoxFuture<'a, Result<Released, Failure>> {
        self.activity()
            .track(move || self.give_up(cx, name, owner, min_hold))
    }

    fn detach<'a>(
        &'a self,
        cx: &'a CallContext,
        renewal: &'a Renewal,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        self.activity().track(move || async move {
            self.batcher.settle(&renewal.owner).await;
            // No lease hangs on a connection, so there is nothing else to do.
            let renewed = self.renew_one(cx, renewal).await;
            self.forget(&renewal.owner).await;
            renewed
        })
    }

    fn acquire_all<'a>(
        &'a self,
        cx: &'a CallContext,
        requests: &'a [Request],
    ) -> BoxFuture<'a, Result<MultiAttempt, Failure>> {
        self.activity().track(move || async move {
            match self.take_all(cx, requests).await {
                Err(Fault::InGrace(until)) => Ok(MultiAttempt::InGrace { until }),
                attempt => Ok(attempt?),
            }
        })
    }

    fn downgrade<'a>(
        &'a self,
        cx: &'a CallContext,
        renewal: &'a Renewal,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        self.activity()
            .track(move || self.become_reader(cx, renewal))
    }

    fn annotate<'a>(
        &'a self,
        cx: &'a CallContext,
        renewal: &'a Renewal,
        note: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        self.activity()
            .track(move || self.set_note(cx, renewal, note))
    }

    fn inspect<'a>(
        &'a self,
        cx: &'a CallContext,
        name: &'a Name,
    ) -> BoxFuture<'a, Result<Status, Failure>> {
        self.activity().track(move || self.look(cx, name))
    }

    fn scan<'a>(
        &'a self,
        cx: &'a CallContext,
        prefix: &'a str,
        cursor: Option<&'a Cursor>,
    ) -> BoxFuture<'a, Result<ScanStep, Failure>> {
        self.activity()
            .track(move || self.scan_step(cx, prefix, cursor))
    }

    fn ask_to_release<'a>(
        &'a self,
        cx: &'a CallContext,
        name: &'a Name,
        observed: &'a str,
    ) -> BoxFuture<'a, Result<bool, Failure>> {
        self.activity().track(move || self.tell(cx, name, observed))
    }

    fn force_release<'a>(
        &'a self,
        cx: &'a CallContext,
        name: &'a Name,
        observed: &'a str,
    ) -> BoxFuture<'a, Result<bool, Failure>> {
        self.activity()
            .track(move || self.end_lease(cx, name, observed))
    }

    fn ping<'a>(&'a self, cx: &'a CallContext) -> BoxFuture<'a, Result<(), Failure>> {
        self.activity().track(move || async move {
            for connection in self.servers.connections(cx).await? {
                connection.ask(&redis::cmd("PING")).await?;
            }
            Ok(())
        })
    }

    fn diagnose<'a>(&'a self, cx: &'a CallContext) -> BoxFuture<'a, Result<Vec<Finding>, Failure>> {
        self.activity().track(move || self.examine(cx))
    }
}

impl fmt::Debug for Redis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Redis").field(&self.config).finish()
    }
}
