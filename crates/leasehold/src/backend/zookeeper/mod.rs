//! Locks on Apache ZooKeeper, compatible with the recipes of Curator and kazoo.
//!
//! The URL lists the servers. For TLS, use `zookeepers://` and the feature `zookeeper-tls`.
//!
//! ```no_run
//! # async fn example() -> leasehold::Result<()> {
//! let url = "zookeeper://10.0.0.1,10.0.0.2,10.0.0.3";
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
//! Mutual exclusion holds through server crashes and partitions, and fencing tokens rise with
//! every grant. If the servers' `syncLimit` or session limits were changed, exclusion also needs
//! the URL option `sync_window`. A crashed holder keeps its lock for the session timeout.
//!
//! `docs/stores/zookeeper.md` in Leasehold's repository has the setup, the options and all limits.

use std::{fmt, sync::Arc, time::Duration};

use tokio_util::sync::DropGuard;

pub use self::config::Config;
pub(crate) use self::keys::Tree;
use self::{
    failure::from_error,
    queue_store::Nodes,
    session::{Change, Sessions},
};
use super::{
    Backend, Capabilities, Event, Failure, Finding,
    ordered_queue::{self, OrderedQueue},
};
use crate::{
    backend::{self, Attachment, BoxFuture, CallContext, ClientHandle},
    task::spawn,
};

mod config;
mod failure;
mod health;
mod inspect;
mod keys;
mod queue_store;
mod read;
mod session;
#[doc(hidden)] // public only for the simulated ZooKeeper of this project's tests
pub mod transport;

/// An open session needs pings, so an idle client is silent only without one. Servers check no
/// password, and the next session inherits its identities, so closing it loses nothing.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Locks as ephemeral nodes of a ZooKeeper.
pub struct ZooKeeper {
    ordered: Arc<OrderedQueue<Nodes<Sessions>>>,
    /// Ends the tasks, and with them the session.
    _stop: DropGuard,
}

impl ZooKeeper {
    /// Opens a session.
    ///
    /// # Errors
    ///
    /// Within the connect timeout: [`Invalid`](crate::ErrorKind::Invalid) for a configuration that
    /// cannot be, different ensembles, or sessions so short that they have no validity;
    /// [`Denied`](crate::ErrorKind::Denied) when the login or a certificate is refused;
    /// [`Unavailable`](crate::ErrorKind::Unavailable) when no server gives a session.
    ///
    /// # Cancel safety
    ///
    /// Safe: the session is closed.
    pub async fn connect(mut config: Config) -> Result<Self, Failure> {
        config.idle_timeout.get_or_insert(IDLE_TIMEOUT);
        config.open(Self::open).await
    }

    async fn open(config: Config) -> Result<Self, Failure> {
        config.check()?;
        config.tree()?;
        let sessions = Arc::new(Sessions::open(config.clone()).await?);
        let ordered = transport::start(Arc::clone(&sessions), &config, config.clock.clone())?;
        let listeners = Arc::clone(&ordered.listeners);
        let stop = ordered.stop.clone();
        spawn(async move {
            let tell = |change| match change {
                Change::Over => listeners.tell(Event::SessionLost),
                Change::Reconnected | Change::Replaced => listeners.tell(Event::Reconnected),
            };
            tokio::select! { biased;
                () = stop.cancelled() => {}
                () = sessions.keep(tell) => {}
            }
        });
        Ok(Self {
            _stop: ordered.stop.clone().drop_guard(),
            ordered,
        })
    }
}

impl fmt::Debug for ZooKeeper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ZooKeeper")
            .field("config", self.ordered.store.sessions.config())
            .finish_non_exhaustive()
    }
}

#[doc(hidden)] // public only for the simulated ZooKeeper
#[must_use]
pub fn capabilities() -> Capabilities {
    let mut capabilities = Capabilities::new("zookeeper");
    capabilities.shared = true;
    capabilities.permits = true;
    capabilities.fair = true;
    capabilities.hand_off = true;
    capabilities.multi_lock = true;
    capabilities.downgrade = true;
    capabilities.notes = true;
    capabilities.networked = true;
    capabilities
}

impl Backend for ZooKeeper {
    fn capabilities(&self) -> Capabilities {
        capabilities()
    }

    fn attach(&self, client: ClientHandle) -> Attachment {
        let sessions = Arc::downgrade(&self.ordered.store.sessions);
        self.ordered
            .attach(client)
            .with_session_timeout(move || sessions.upgrade()?.timeout())
    }

    ordered_queue::delegate!();

    fn ping<'a>(&'a self, _: &'a CallContext) -> BoxFuture<'a, Result<(), Failure>> {
        self.ordered.track(move || async move {
            let nodes = &self.ordered.store;
            let session = nodes.sessions.current().await?;
            let answer = session.client.check_stat(nodes.tree.root()).await;
            answer.map(drop).map_err(from_error)
        })
    }

    fn diagnose<'a>(&'a self, _: &'a CallContext) -> BoxFuture<'a, Result<Vec<Finding>, Failure>> {
        self.ordered
            .track(move || health::examine(&self.ordered.store.sessions))
    }
}
