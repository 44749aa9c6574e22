//! The data of a simulated store: keys with revisions, on leases that expire.

use std::{
    collections::BTreeMap,
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};

use leasehold::{
    backend::line::{Entry, Form, Queue, Who, unique},
    clock::Clock,
};
use leasehold_core::Instant;
use tokio::sync::Notify;

/// A linearizable store. A ZooKeeper session is a lease with many keys.
#[derive(Debug)]
pub struct Server {
    clock: Clock,
    state: Mutex<State>,
}

/// What a [`Server`] holds at one moment.
#[derive(Debug)]
pub struct State {
    now: Instant,
    /// Rises with every put and deletion.
    pub revision: i64,
    /// The keys with their lock names, in the order of their creation.
    keys: Vec<(String, Entry)>,
    /// Each lease's TTL and expiry.
    leases: BTreeMap<i64, (Duration, Instant)>,
    last_lease: i64,
    /// The history that watches read.
    log: Vec<Change>,
    /// Wakes the watches of each name.
    watches: BTreeMap<String, Arc<Notify>>,
}

/// A put or a deletion.
#[derive(Debug)]
pub(super) struct Change {
    revision: i64,
    pub(super) name: String,
    pub(super) key: String,
    pub(super) is_put: bool,
}

impl Server {
    pub(super) fn new(clock: Clock) -> Self {
        let state = State {
            now: clock.now(),
            revision: 1,
            keys: Vec::new(),
            leases: BTreeMap::new(),
            last_lease: 0,
            log: Vec::new(),
            watches: BTreeMap::new(),
        };
        Self {
            clock,
            state: Mutex::new(state),
        }
    }

    /// Expires leases, then runs `transaction` atomically.
    pub fn with<T>(&self, transaction: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock().unwrap();
        state.now = self.clock.now();
        let expired = state.leases.iter().filter(|(_, it)| it.1 <= state.now);
        for id in expired.map(|(id, _)| *id).collect::<Vec<_>>() {
            state.revoke(id);
        }
        transaction(&mut state)
    }

    /// Waits for a change of `name` after `revision` that `matches`.
    pub(super) async fn change(
        &self,
        name: &str,
        revision: i64,
        matches: impl Fn(&Change) -> bool + Sync,
    ) {
        let notify = self.with(|it| Arc::clone(it.watches.entry(name.into()).or_default()));
        loop {
            let changed = notify.notified();
            let (is_found, expiry) = self.with(|state| {
                let mut new = state
                    .log
                    .iter()
                    .rev()
                    .take_while(|it| it.revision > revision);
                let keys = state.keys.iter().filter(|(of, _)| of == name);
                let expiries = keys.filter_map(|(_, it)| Some(state.leases.get(&it.session)?.1));
                (new.any(&matches), expiries.min())
            });
            if is_found {
                return;
            }
            let expiry = async {
                match expiry {
                    Some(at) => self.clock.sleep_until(at).await,
                    None => pending().await,
                }
            };
            tokio::select! { biased; () = changed => {} () = expiry => {} }
        }
    }
}

impl State {
    /// The keys of `name`.
    #[must_use]
    pub fn queue(&self, name: &str) -> Queue {
        let keys = self.keys.iter().filter(|(of, _)| of == name);
        Queue {
            name: name.into(),
            revision: self.revision,
            entries: keys.map(|(_, entry)| entry.clone()).collect(),
        }
    }

    /// The queues whose names begin with `prefix`.
    pub(super) fn queues(&self, prefix: &str) -> Vec<Queue> {
        let names = self.keys.iter().map(|(name, _)| name);
        let mut names: Vec<_> = names.filter(|name| name.starts_with(prefix)).collect();
        names.sort();
        names.dedup();
        names.into_iter().map(|name| self.queue(name)).collect()
    }

    pub(super) fn get(&self, key: &str) -> Option<&Entry> {
        self.keys.iter().map(|it| &it.1).find(|it| it.key == key)
    }

    pub(super) fn is_unchanged(&self, entry: &Entry) -> bool {
        self.get(&entry.key)
            .is_some_and(|it| it.version == entry.version)
    }

    /// Creates or overwrites keys, each with its name, value and lease, at one revision.
    pub(super) fn put(&mut self, keys: &[(&str, &str, &Form, i64)]) {
        self.revision += 1;
        for &(name, key, form, lease) in keys {
            assert!(self.leases.contains_key(&lease), "the caller checks that");
            let entry = Entry {
                key: key.into(),
                unique: Some(unique(&form.owner).into()),
                mode: form.mode,
                created: self.get(key).map_or(self.revision, |old| old.created),
                version: self.revision,
                session: lease,
                who: Who::Ours(Form::read(&form.write()).unwrap()),
                left: None,
            };
            match self.keys.iter_mut().find(|(_, old)| old.key == key) {
                Some((_, old)) => *old = entry,
                None => self.keys.push((name.into(), entry)),
            }
            self.record(name.into(), key.into(), true);
        }
    }

    /// Deletes the key of `entry`, unless it was created anew; whether it did.
    pub fn delete(&mut self, entry: &Entry) -> bool {
        let is_it = |it: &Entry| it.key == entry.key && [0, it.created].contains(&entry.created);
        let Some(at) = self.keys.iter().position(|(_, it)| is_it(it)) else {
            return false;
        };
        let (name, entry) = self.keys.remove(at);
        self.revision += 1;
        self.record(name, entry.key, false);
        true
    }

    pub(super) fn grant(&mut self, ttl: Duration) -> i64 {
        self.last_lease += 1;
        self.leases
            .insert(self.last_lease, (ttl, self.now.after(ttl)));
        self.last_lease
    }

    /// Restarts a lease. Returns its TTL, or `None` if it has ended.
    pub(super) fn keep_alive(&mut self, id: i64) -> Option<Duration> {
        let (ttl, expiry) = self.leases.get_mut(&id)?;
        *expiry = self.now.after(*ttl);
        Some(*ttl)
    }

    /// A lease's TTL and remaining time, or `None` if it has ended.
    #[must_use]
    pub fn lease(&self, id: i64) -> Option<(Duration, Duration)> {
        let &(ttl, expiry) = self.leases.get(&id)?;
        Some((ttl, expiry - self.now))
    }

    /// Ends a lease and deletes its keys.
    pub fn revoke(&mut self, id: i64) {
        self.leases.remove(&id);
        let attached = self.keys.iter().filter(|(_, it)| it.session == id);
        for entry in attached.map(|it| it.1.clone()).collect::<Vec<_>>() {
            self.delete(&entry);
        }
    }

    /// Ends a session, while a lagging server still shows its nodes.
    pub fn end_but_show(&mut self, id: i64) {
        self.leases.remove(&id);
    }

    fn record(&mut self, name: String, key: String, is_put: bool) {
        if let Some(watches) = self.watches.get(&name) {
            watches.notify_waiters();
        }
        self.log.push(Change {
            revision: self.revision,
            name,
            key,
            is_put,
        });
    }
}

/// The lock name in a key `NAME/SUFFIX`.
pub(super) fn name_of(key: &str) -> &str {
    key.rsplit_once('/').unwrap().0
}
