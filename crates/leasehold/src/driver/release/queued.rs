//! Keeps a call without a wait from overtaking its own client's release of the same name, which a
//! drop has left to the background. For a semaphore, this applies to the retry after a refusal.

use std::{
    collections::BTreeMap,
    slice,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use leasehold_core::{Instant, Mode, Name};

use crate::{
    driver::{
        acquire::spec::LockSpec,
        shared::Shared,
        state::{Inner, LockState},
    },
    sync::Mutex,
};

/// How long after it was queued a release can delay a call. Counting from then also bounds a call
/// that tries several names.
pub(super) const MAX_DELAY: Duration = Duration::from_secs(1);

/// The background releases, by name.
#[derive(Debug, Default)]
pub(in crate::driver) struct QueuedReleases {
    entries: Mutex<BTreeMap<Key, Entry>>,
    next_ticket: AtomicU64,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::driver) struct Key {
    name: Name,
    is_reader: bool,
    ticket: u64,
}

#[derive(Clone, Debug)]
struct Entry {
    state: Arc<LockState>,
    queued_at: Instant,
    /// Shared by the permits of one name; `None` for other lock types.
    retries: Option<Retries>,
}

/// One retry for each dropped permit, so that a full semaphore does not get every try twice.
#[derive(Clone, Debug, Default)]
pub(in crate::driver) struct Retries(Arc<AtomicU32>);

impl Retries {
    fn add(&self, weight: u32, limit: u32) {
        let add = |left: u32| Some(left.saturating_add(weight).min(limit));
        let _ = self.0.try_update(Relaxed, Relaxed, add);
    }

    pub(in crate::driver) fn take(self) -> bool {
        let take = |left: u32| left.checked_sub(1);
        self.0.try_update(Relaxed, Relaxed, take).is_ok()
    }
}

impl QueuedReleases {
    pub(in crate::driver) fn insert(
        &self,
        state: &Arc<LockState>,
        mode: Mode,
        now: Instant,
    ) -> Key {
        let key = Key {
            name: state.name.clone(),
            is_reader: mode == Mode::Read,
            ticket: self.next_ticket.fetch_add(1, Relaxed),
        };
        let mut entries = self.entries.lock();
        let retries = match mode {
            Mode::Permit { limit, weight } => {
                let earlier = first(&entries, &key.name, false, u64::MAX);
                let retries = earlier.and_then(|it| it.1.retries.clone());
                let retries = retries.unwrap_or_default();
                retries.add(weight, limit);
                Some(retries)
            }
            _ => None,
        };
        let entry = Entry {
            state: Arc::clone(state),
            queued_at: now,
            retries,
        };
        entries.insert(key.clone(), entry);
        key
    }

    pub(in crate::driver) fn remove(&self, key: &Key) {
        self.entries.lock().remove(key);
    }

    #[cfg(test)]
    pub(in crate::driver) fn is_empty(&self) -> bool {
        self.entries.lock().is_empty()
    }

    /// A release with a ticket below `end` that can be in the way of `spec`.
    fn conflicting(&self, spec: &LockSpec, end: u64) -> Option<(Key, Entry)> {
        let entries = self.entries.lock();
        let first = |is_reader| first(&entries, &spec.name, is_reader, end);
        let (key, entry) = match spec.mode {
            Mode::Read => first(false),
            _ => first(false).or_else(|| first(true)),
        }?;
        Some((key.clone(), entry.clone()))
    }
}

/// The oldest entry of that name and kind with a ticket below `end`.
fn first<'a>(
    entries: &'a BTreeMap<Key, Entry>,
    name: &Name,
    is_reader: bool,
    end: u64,
) -> Option<(&'a Key, &'a Entry)> {
    let key = |ticket| Key {
        name: name.clone(),
        is_reader,
        ticket,
    };
    entries.range(key(0)..key(end)).next()
}

impl Shared {
    /// Waits for the releases that can be in the way of a try.
    ///
    /// Returns `Some` at once if `spec` asks for part of a semaphore while a permit's release is
    /// queued. Other permits are often free, so such a try waits only after a refusal.
    pub(in crate::driver) async fn prepare_try(&self, spec: &LockSpec) -> Option<Retries> {
        let is_partial = matches!(spec.mode, Mode::Permit { limit, weight } if weight < limit);
        if is_partial && !self.is_forked() {
            let retries = self.queued.conflicting(spec, u64::MAX)?.1.retries;
            if retries.is_some() {
                return retries;
            }
        }
        self.await_own_releases(slice::from_ref(spec)).await;
        None
    }

    /// Waits for the first attempt of each release that is queued now and can be in the way of
    /// `specs`. It fails nothing: the store still decides whether they are free.
    pub(crate) async fn await_own_releases(&self, specs: &[LockSpec]) {
        if self.is_forked() {
            // A thread of the parent may have held the mutex.
            return;
        }
        let end = self.queued.next_ticket.load(Relaxed);
        let limit = MAX_DELAY.min(self.settings.call_timeout);
        let attempted = |it: &mut Inner| {
            (it.release_attempts > 0 || !it.lifecycle.phase().is_pending()).then_some(())
        };
        for spec in specs {
            while let Some((key, entry)) = self.queued.conflicting(spec, end) {
                let left = entry.queued_at.after(limit) - self.clock.now();
                Box::pin(self.clock.within(left, entry.state.wait_for(attempted))).await;
                self.queued.remove(&key);
            }
        }
    }
}
