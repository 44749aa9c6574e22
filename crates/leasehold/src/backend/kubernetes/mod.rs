//! Locks in the Leases of a Kubernetes namespace.
//!
//! The URL is `kubernetes://` or `kubernetes://NAMESPACE`. The client logs in with the pod's
//! service account or a kubeconfig.
//!
//! ```no_run
//! # async fn example() -> leasehold::Result<()> {
//! let url = "kubernetes://";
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
//! Mutual exclusion holds as long as nobody deletes, replaces or restores a held Lease. Fencing
//! tokens rise with every grant; after such a change, that depends on the clocks.
//!
//! `docs/stores/kubernetes.md` in Leasehold's repository has the setup, the options and all
//! limits.

pub use self::{config::Config, leases::Leases};
use crate::backend::{CallContext, Failure, register::RegisterStore};

mod api;
mod config;
mod credentials;
mod exec;
mod failure;
mod health;
mod keys;
mod leases;
mod proxy;
mod server_name;
mod session;
mod watch;
mod wire;
mod yaml;

/// Locks on the Leases of a Kubernetes namespace.
pub type Kubernetes = RegisterStore<Leases>;

impl Kubernetes {
    /// Finds the cluster and the credentials, and checks that the API server accepts them.
    ///
    /// # Errors
    ///
    /// There are no usable credentials, the API server is unreachable or rejects them, or the
    /// namespace does not exist.
    ///
    /// # Cancel safety
    ///
    /// Safe: nothing is written.
    pub async fn connect(config: Config) -> Result<Self, Failure> {
        config.open(Self::open).await
    }

    async fn open(config: Config) -> Result<Self, Failure> {
        let settings = config.settings();
        let clock = config.clock.clone();
        let limit = config.connect_timeout;
        let api = api::Api::open(config).await?;
        let timed_out = format!("{} did not respond within {limit:?}", api.server());
        let cx = &CallContext::connecting(limit);
        let leases = Leases::connect(cx, api);
        let leases = clock.within(limit, Box::pin(leases)).await;
        let leases = leases.unwrap_or_else(|| Err(Failure::unavailable(timed_out)))?;
        Ok(Self::new(leases, settings))
    }
}
