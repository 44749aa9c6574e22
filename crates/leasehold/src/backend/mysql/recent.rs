//! The keys that this process has acquired lately. An acquire of any other key inserts the row
//! with its first read. A wrong guess costs only a few statements, or two more round trips.

use std::{collections::HashSet, hash::BuildHasher, time::Duration};

use leasehold_core::Instant;

use crate::sync::Mutex;

/// Half the time after which a free name's row is deleted.
const MAX_AGE: Duration = Duration::from_secs(300);
const MAX_KEYS: usize = 50_000;

/// Their hashes, and since when they have been collected.
#[derive(Debug, Default)]
pub(super) struct RecentKeys(Mutex<(HashSet<u64>, Option<Instant>)>);

impl RecentKeys {
    /// Returns whether `key` is new.
    pub(super) fn insert(&self, key: &str, now: Instant) -> bool {
        let (hashes, since) = &mut *self.0.lock();
        if hashes.len() == MAX_KEYS || since.is_none_or(|it| now - it > MAX_AGE) {
            (*hashes, *since) = (HashSet::new(), Some(now));
        }
        hashes.insert(hashes.hasher().hash_one(key))
    }
}
