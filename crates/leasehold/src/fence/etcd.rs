//! Keys in etcd, written in one transaction with their marks.
//!
//! ```no_run
//! # async fn charge(guard: &leasehold::Guard) -> Result<(), Box<dyn std::error::Error>> {
//! use leasehold::fence::{Claim, Fence, etcd::{Config, Keys}};
//!
//! let keys = Keys::connect(&Config::from_url("etcd://10.0.0.1,10.0.0.2")?).await?;
//! let mut claim = keys.claim("invoices/42", guard).await?; // older ones are now refused
//! claim.write(b"charged").await?; // the key invoices/42
//! # Ok(())
//! # }
//! ```
//!
//! The content is the key that has the resource's name. The mark is the key
//! `PREFIX~fence/RESOURCE`, without a lease: it stays when the other one is deleted.
//!
//! A transaction of your own, with any client, is fenced by one comparison: that the mark was not
//! written since [`Claimed::condition`]. In `etcdctl txn`: `mod("lock/~fence/invoices/42") = "97"`.
//! Where locks and data are in one etcd, the lock's own entry does as well, without a claim: see
//! [`Keys::entry`].

use std::sync::Arc;

use super::{
    Error, Result,
    versioned::{self, Found, Versioned},
};
pub use crate::backend::etcd::Config;
use crate::{
    backend::{Failure, etcd::Keyspace},
    error::ErrorKind,
    guard::Guard,
};

/// The keys of one etcd.
#[derive(Clone, Debug)]
pub struct Keys(Arc<Keyspace>);

/// A claimed key.
pub type Claimed = versioned::Claimed<Keys>;

/// What a transaction has to compare to be fenced: that `key` was last modified at `revision`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Condition {
    /// The key of the mark.
    pub key: Vec<u8>,
    /// The revision of its last write.
    pub revision: i64,
}

impl Keys {
    /// Fences keys in the etcd of `config`, whose prefix is that of the marks. Needs a tokio
    /// runtime.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] when the configuration contradicts itself, [`Error::Store`] when no
    /// member answers within the call timeout.
    ///
    /// # Cancel safety
    ///
    /// Safe: it changes nothing.
    pub async fn connect(config: &Config) -> Result<Self> {
        let keyspace = Keyspace::connect(config).await.map_err(failed)?;
        Ok(Self(Arc::new(keyspace)))
    }

    /// The key of the entry by which `guard` holds its lock, for locks in this etcd under this
    /// prefix. It is there until nobody is kept out by it any more, so a transaction that compares
    /// its create revision to be greater than 0 takes place while no other holds, or not at all.
    ///
    /// No later acquisition reuses this key, so it slows its lock down until the next compaction.
    #[must_use]
    pub fn entry(&self, guard: &Guard) -> Vec<u8> {
        guard.retire_key();
        self.0.entry(guard.name(), guard.owner())
    }
}

impl Claimed {
    /// What a transaction of your own has to compare. A write through this claim changes it. When a
    /// transaction fails on it, read: that tells whether another has claimed the resource.
    #[must_use]
    pub fn condition(&self) -> Condition {
        Condition {
            key: self.store.0.mark(&self.resource),
            revision: self.version,
        }
    }
}

impl Versioned for Keys {
    type Version = i64;

    async fn read(&self, resource: &str) -> Result<Found<i64>> {
        let found = self.0.read(resource).await.map_err(failed)?;
        Ok(Found {
            version: found.modified,
            line: String::from_utf8_lossy(&found.mark).into(),
            content: found.value,
        })
    }

    async fn replace(
        &self,
        resource: &str,
        seen: &i64,
        line: &str,
        content: Option<&[u8]>,
    ) -> Result<Option<i64>> {
        let replaced = self.0.replace(resource, *seen, line, content);
        replaced.await.map_err(failed)
    }
}

fn failed(failure: Failure) -> Error {
    if failure.kind() == ErrorKind::Invalid {
        Error::invalid(failure.message(), failure.hint().unwrap_or_default())
    } else {
        Error::store(failure)
    }
}
