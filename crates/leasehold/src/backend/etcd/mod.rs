//! Locks on an etcd cluster, in one queue with `etcdctl lock`.
//!
//! The URL lists the members. For TLS, use `etcds://` and the feature `etcd-tls`. The cluster
//! needs auto-compaction.
//!
//! ```no_run
//! # async fn example() -> leasehold::Result<()> {
//! let url = "etcd://10.0.0.1,10.0.0.2,10.0.0.3";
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
//! Mutual exclusion holds and fencing tokens rise across leader changes and restarts, as long as a
//! majority keeps its data. A deleted key, a restored backup, or a server version with known bugs
//! can admit a second holder.
//!
//! `docs/stores/etcd.md` in Leasehold's repository has the setup, the options and all limits.

use std::{fmt, sync::Arc};

use tokio_util::sync::DropGuard;

pub use self::config::Config;
pub(crate) use self::keyspace::Keyspace;
use self::{queue_store::Keys, store::Store};
use crate::{
    backend::{
        self, Attachment, Backend, BoxFuture, CallContext, Capabilities, ClientHandle, Failure,
        Finding,
        ordered_queue::{self, OrderedQueue},
    },
    clock::Clock,
    task::spawn,
};

mod batch;
mod cluster;
mod config;
mod connection;
mod enter;
mod failure;
mod health;
mod inspect;
#[allow(missing_docs, clippy::exhaustive_enums, clippy::exhaustive_structs)] // see `transport`
mod keys;
mod keyspace;
mod late;
mod lease_limit;
mod leases;
mod members;
mod queue_store;
mod read;
#[allow(missing_docs, clippy::exhaustive_enums, clippy::exhaustive_structs)] // see `transport`
mod retry;
mod revoker;
mod rpc;
mod store;
mod stream;
#[doc(hidden)] // public only for the simulated etcd of this project's tests
pub mod transport;
#[allow(missing_docs, clippy::exhaustive_enums, clippy::exhaustive_structs)] // see `transport`
mod watch;
#[doc(hidden)] // likewise
#[allow(clippy::exhaustive_enums, clippy::exhaustive_structs)]
pub mod wire;

/// A store on an etcd cluster.
pub struct Etcd {
    config: Config,
    ordered: Arc<OrderedQueue<Keys<Store>>>,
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
    /// `Unavailable` when no member answers or the cluster has no leader, `Denied` when the user or
    /// a certificate is refused, `Invalid` when the configuration contradicts itself or names
    /// different clusters, `Unsupported` when a required RPC is missing.
    ///
    /// # Cancel safety
    ///
    /// If dropped, it leaves at most some empty leases, which expire in a minute.
    pub async fn connect(config: Config) -> Result<Self, Failure> {
        config.open(Self::open).await
    }

    async fn open(config: Config) -> Result<Self, Failure> {
        let store = Arc::new(Store::new(&config)?);
        let limit = config.connect_timeout;
        let cx = &CallContext::connecting(limit);
        let check = health::check(cx, &store);
        let answer = tokio::time::timeout(limit, Box::pin(check)).await;
        answer.map_err(|_| Failure::unavailable("connecting timed out"))??;
        let (ordered, watch_task) = transport::start(Arc::clone(&store), &config, Clock::system());
        spawn(watch_task.run(store, Arc::clone(&ordered.listeners)));
        Ok(Self {
            _stop: ordered.stop.clone().drop_guard(),
            config,
            ordered,
        })
    }
}

#[doc(hidden)] // public only for the simulated etcd
#[must_use]
pub fn capabilities() -> Capabilities {
    Capabilities {
        shared: true,
        permits: true,
        fair: true,
        hand_off: true,
        detach: true,
        min_hold: true,
        multi_lock: true,
        downgrade: true,
        notes: true,
        reuses_keys: true,
        networked: true,
        ..Capabilities::new("etcd")
    }
}

impl Backend for Etcd {
    fn capabilities(&self) -> Capabilities {
        capabilities()
    }

    fn attach(&self, client: ClientHandle) -> Attachment {
        self.ordered.attach(client)
    }

    ordered_queue::delegate!();

    fn ping<'a>(&'a self, cx: &'a CallContext) -> BoxFuture<'a, Result<(), Failure>> {
        self.ordered
            .track(move || health::ping(cx, &self.ordered.store.store))
    }

    fn diagnose<'a>(&'a self, cx: &'a CallContext) -> BoxFuture<'a, Result<Vec<Finding>, Failure>> {
        self.ordered.track(move || async move {
            Ok(Box::pin(health::examine(cx, &self.ordered.store)).await)
        })
    }
}

impl fmt::Debug for Etcd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Etcd").field(&self.config).finish()
    }
}
