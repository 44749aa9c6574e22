#![doc = include_str!("../rustdoc_links.txt")]
#![doc = include_str!("README.md")]

pub use self::{config::Config, objects::Objects};
use crate::backend::{Failure, common::warnings, hedge::Context, register::RegisterStore};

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
        let opened = config.clone().open(Self::open).await;
        let (Err(_), Some(store)) = (&opened, config.fallback.clone()) else {
            return opened;
        };
        let config = Config { store, ..config };
        let Ok(bucket) = config.open(Self::open).await else {
            return opened;
        };
        warnings::advise("AWS_REGION is ignored: the bucket is in the URL's default_region".into());
        Ok(bucket)
    }

    async fn open(config: Config) -> Result<Self, Failure> {
        let settings = config.settings();
        let (clock, limit) = (config.clock.clone(), config.connect_timeout);
        let objects = Objects::new(config);
        let proof = Context::connecting(limit).scope(canary::prove(&objects));
        let proved = clock.within(limit, Box::pin(proof)).await;
        proved
            .unwrap_or_else(|| Err(objects.timed_out()))
            .map_err(|it| failure::naming(it, &objects.config))?;
        Ok(Self::new(objects, settings))
    }
}
