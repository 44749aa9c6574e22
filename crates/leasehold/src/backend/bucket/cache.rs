//! The objects that listings have read, so that a poller does not read an unchanged one again.

use std::{collections::HashMap, fmt, time::Duration};

use leasehold_core::Instant;

use super::objects::Version;
use crate::{backend::register::Found, sync::Mutex};

/// An object that no listing has shown for so long is forgotten.
const RETENTION: Duration = Duration::from_secs(3600);

/// Larger objects are long queues, which keep changing, or belong to other programs.
const MAX_BYTES: usize = 16 << 10;

/// Further objects are read by every listing. Evicting for them would make a scan miss all.
const MAX_OBJECTS: usize = 100_000;

#[derive(Default)]
pub(super) struct Cache(Mutex<HashMap<String, Slot>>);

struct Slot {
    listed_at: Instant,
    /// The value, and when it had arrived.
    read: Option<(Found<Version>, Instant)>,
}

impl Cache {
    /// The value of `key`, if it has the `ETag` that a listing shows. Its next read is kept.
    pub(super) fn listed(
        &self,
        key: &str,
        e_tag: Option<&str>,
        now: Instant,
    ) -> Option<Found<Version>> {
        let e_tag = e_tag?;
        let mut slots = self.0.lock();
        if slots.len() >= MAX_OBJECTS && !slots.contains_key(key) {
            return None;
        }
        let slot = slots.entry(key.into()).or_insert(Slot {
            listed_at: now,
            read: None,
        });
        slot.listed_at = now;
        let (found, arrived) = slot
            .read
            .as_ref()
            .filter(|it| it.0.version.has_tag(e_tag))?;
        Some(Found {
            age: found.age.map(|age| age + (now - *arrived)),
            ..found.clone()
        })
    }

    /// Keeps what a read has returned before `now`, if a listing has shown the key.
    pub(super) fn record(&self, key: &str, found: Option<&Found<Version>>, now: Instant) {
        if let Some(slot) = self.0.lock().get_mut(key) {
            let found = found.filter(|it| it.text.len() <= MAX_BYTES);
            slot.read = found.map(|it| (it.clone(), now));
        }
    }

    pub(super) fn prune(&self, now: Instant) {
        let mut slots = self.0.lock();
        slots.retain(|_, it| now - it.listed_at < RETENTION);
        slots.shrink_to_fit();
    }
}

impl fmt::Debug for Cache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Cache").field(&self.0.lock().len()).finish()
    }
}
