//! Locks in Amazon S3, Google Cloud Storage or Azure Blob Storage.
//!
//! The URL is `s3://BUCKET/FOLDER`, `gs://BUCKET/FOLDER` or `az://CONTAINER/FOLDER`, and
//! credentials come from the environment.
//!
//! ```no_run
//! # async fn example() -> leasehold::Result<()> {
//! let url = "s3://company/locks";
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
//! Mutual exclusion holds as long as the provider keeps acknowledged writes, and nobody deletes or
//! restores a held lock's object. Fencing tokens rise with every grant; after a deletion, that
//! depends on the clients' clocks.
//!
//! `docs/stores/bucket.md` in Leasehold's repository has the setup, the options and all limits.

pub use self::{config::Config, objects::Objects};
use crate::backend::{CallContext, Failure, register::RegisterStore};

mod cache;
mod canary;
mod config;
mod connector;
mod credentials;
mod environment;
mod failure;
mod key_file;
mod keys;
mod listing;
mod objects;
mod provider;
#[cfg(test)]
mod tests;
mod token_file;

/// Locks in a bucket.
pub type Bucket = RegisterStore<Objects>;

impl Bucket {
    /// Connects, and makes sure that the store refuses a write whose condition is not met.
    ///
    /// # Errors
    ///
    /// The bucket cannot be reached, does not exist or refuses these credentials, or the store
    /// ignores conditions.
    ///
    /// # Cancel safety
    ///
    /// Safe: the object `~canary` may have been written.
    pub async fn connect(config: Config) -> Result<Self, Failure> {
        config.open(Self::open).await
    }

    async fn open(config: Config) -> Result<Self, Failure> {
        let settings = config.settings();
        let clock = config.clock.clone();
        let limit = config.connect_timeout;
        let objects = Objects::new(config);
        let cx = &CallContext::connecting(limit);
        let proof = canary::prove(cx, &objects);
        let proved = clock.within(limit, Box::pin(proof)).await;
        proved
            .unwrap_or_else(|| Err(objects.timed_out()))
            .map_err(|it| failure::naming(it, &objects.config))?;
        Ok(Self::new(objects, settings))
    }
}
