//! The data of a simulated store: keys with revisions, on leases that expire.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    future::pending,
    mem,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use leasehold::{
    backend::ordered_queue::{Entry, EntryValue, Queue, Who, unique},
    clock::Clock,
};
use leasehold_core::Instant;
use leasehold_testkit::checker::Violation;
use tokio::{
    sync::{Notify, Semaphore},
    time::sleep,
};

use super::ledger::Ledger;

/// How long ZooKeeper keeps an empty container.
const LINGER: Duration = Duration::from_secs(10);

/// A linearizable store. A ZooKeeper session is a lease with many keys.
#[derive(Debug)]
pub struct Server {
    clock: Clock,
    state: Mutex<State>,
    costs: OnceLock<Costs>,
    /// Requests queue for it. It holds the service time that was too short for a timer.
    processor: tokio::sync::Mutex<Duration>,
    /// Each permit lets one parked request arrive.
    pub(super) parked: Semaphore,
}

/// The service times of a [`Server`] with a limited capacity.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs)] // written by tests
pub struct Costs {
    /// For each request.
    pub request: Duration,
    /// For each key that it reads, lists or compares.
    pub key: Duration,
}

/// What a [`Server`] holds at one moment.
#[derive(Debug)]
pub struct State {
    now: Instant,
    /// Rises with every transaction that writes.
    pub revision: i64,
    /// The revision that the running transaction began at.
    began: i64,
    /// In the order of their creation.
    pub(super) keys: Vec<Key>,
    /// When ZooKeeper's container of each name was last created.
    containers: BTreeMap<String, Instant>,
    started: Instant,
    /// Each lease's TTL and expiry.
    leases: BTreeMap<i64, (Duration, Instant)>,
    last_lease: i64,
    /// The history that watches read.
    log: Vec<Change>,
    /// Wakes the watches of each name.
    watches: BTreeMap<String, Arc<Notify>>,
    /// Caches the first expiry in each name's queue, which all of its watches wait for.
    expiries: BTreeMap<String, Option<Instant>>,
    keys_read: Cell<u32>,
    /// How many times a client has asked for the remaining time of a lease.
    pub leases_read: usize,
    ledger: Ledger,
}

/// A key of etcd, or an ephemeral node of ZooKeeper.
#[derive(Debug)]
pub(super) struct Key {
    name: String,
    pub(super) entry: Entry,
    pub(super) value: Vec<u8>,
    /// How often it was rewritten.
    pub(super) rewrites: i32,
}

/// A put or a deletion.
#[derive(Debug)]
pub(super) struct Change {
    revision: i64,
    pub(super) key: String,
    pub(super) is_put: bool,
}

impl Server {
    pub(super) fn new(clock: Clock) -> Self {
        let state = State {
            now: clock.now(),
            revision: 1,
            began: 1,
            keys: Vec::new(),
            containers: BTreeMap::new(),
            started: clock.now(),
            leases: BTreeMap::new(),
            last_lease: 0,
            log: Vec::new(),
            watches: BTreeMap::new(),
            expiries: BTreeMap::new(),
            keys_read: Cell::new(0),
            leases_read: 0,
            ledger: Ledger::default(),
        };
        Self {
            clock,
            state: Mutex::new(state),
            costs: OnceLock::new(),
            processor: tokio::sync::Mutex::default(),
            parked: Semaphore::new(0),
        }
    }

    /// Serves one request at a time from now on, even if its caller has timed out.
    pub fn limit(&self, costs: Costs) {
        self.costs.set(costs).unwrap();
    }

    /// Runs a client's request when the server has time for it.
    pub(super) async fn serve<T: Send>(&self, request: impl FnOnce(&mut State) -> T + Send) -> T {
        let Some(costs) = self.costs.get() else {
            return self.with(request);
        };
        let mut busy = self.processor.lock().await;
        let result = self.with(|state| {
            let before = state.keys_read();
            let result = request(state);
            *busy += costs.request + costs.key * (state.keys_read() - before);
            result
        });
        let millis = Duration::from_millis(busy.as_millis() as u64);
        if !millis.is_zero() {
            *busy -= millis;
            sleep(millis).await;
        }
        result
    }

    /// Expires leases, then runs `transaction` atomically.
    pub fn with<T>(&self, transaction: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock().unwrap();
        let now = self.clock.now();
        if state.now != now {
            state.now = now;
            let expired = state.leases.iter().filter(|(_, it)| it.1 <= now);
            for id in expired.map(|(id, _)| *id).collect::<Vec<_>>() {
                state.began = state.revision;
                state.revoke(id);
            }
        }
        state.began = state.revision;
        let result = transaction(&mut state);
        // Only a write can break a promise that the state has backed.
        if state.revision != state.began {
            state.check_ledger();
        }
        result
    }

    /// Changes the ledger, and checks the state against it.
    pub(super) fn audit(&self, change: impl FnOnce(&mut Ledger)) {
        self.with(|state| {
            change(&mut state.ledger);
            state.check_ledger();
        });
    }

    /// The first time that the state did not back the ledger.
    pub(super) fn violation(&self) -> Option<Violation> {
        self.state.lock().unwrap().ledger.violation.clone()
    }

    /// Waits for a change of `name` after `revision` that `matches`.
    pub(super) async fn change(
        &self,
        name: &str,
        mut revision: i64,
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
                let is_found = new.any(&matches);
                revision = state.revision;
                (is_found, state.first_expiry(name))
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
        let keys = self.keys.iter().filter(|it| it.name == name);
        Queue {
            name: name.into(),
            revision: self.revision,
            entries: keys.map(|it| it.entry.clone()).collect(),
        }
    }

    /// How many keys all requests have read, listed or compared.
    #[must_use]
    pub fn keys_read(&self) -> u32 {
        self.keys_read.get()
    }

    pub(super) fn count_read(&self) {
        self.keys_read.set(self.keys_read.get() + 1);
    }

    /// The queues of all names.
    pub(super) fn queues(&self) -> Vec<Queue> {
        let names = BTreeSet::from_iter(self.keys.iter().map(|it| &it.name));
        names.into_iter().map(|name| self.queue(name)).collect()
    }

    pub(super) fn get(&self, key: &str) -> Option<&Key> {
        self.keys.iter().find(|it| it.entry.key == key)
    }

    /// Creates or overwrites a key of the lock `name`.
    pub(super) fn put(&mut self, name: &str, key: &str, value: &[u8], lease: i64) {
        self.record(name, key.into(), true);
        let (entry_value, old) = (EntryValue::read(value).unwrap(), self.get(key));
        let new = Key {
            name: name.into(),
            value: value.into(),
            rewrites: old.map_or(0, |it| it.rewrites + 1),
            entry: Entry {
                key: key.into(),
                unique: Some(unique(&entry_value.owner).into()),
                mode: entry_value.mode,
                created: old.map_or(self.revision, |it| it.entry.created),
                version: self.revision,
                session: lease,
                who: Who::Ours(entry_value),
                left: None,
            },
        };
        match self.keys.iter_mut().find(|it| it.entry.key == key) {
            Some(old) => *old = new,
            None => self.keys.push(new),
        }
    }

    /// Deletes the key of `entry`, unless it was created anew; whether it did.
    pub fn delete(&mut self, entry: &Entry) -> bool {
        let key = self.get(&entry.key);
        key.is_some_and(|it| it.entry.created == entry.created) && self.remove(&entry.key)
    }

    /// Deletes `entry` as an operator would, which voids what its owner has been promised.
    pub(super) fn force_release(&mut self, entry: &Entry) {
        self.delete(entry);
        let owner = &entry.value().unwrap().owner;
        self.ledger.void(owner.as_str(), self.revision);
    }

    pub(super) fn has_entry(&self, name: &str) -> bool {
        self.keys.iter().any(|it| it.name == name)
    }

    pub(super) fn remove(&mut self, key: &str) -> bool {
        let at = self.keys.iter().position(|it| it.entry.key == key);
        let key = at.map(|at| self.keys.remove(at));
        key.map(|it| self.record(&it.name, it.entry.key, false))
            .is_some()
    }

    pub(super) fn create_container(&mut self, name: String) {
        self.containers.insert(name, self.now);
    }

    /// A new store has the containers of all names.
    pub(super) fn has_container(&self, name: &str) -> bool {
        let created = self.containers.get(name).unwrap_or(&self.started);
        self.now - *created < LINGER || self.has_entry(name)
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
        self.expiries.clear();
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
        let attached = self.keys.iter().filter(|it| it.entry.session == id);
        for entry in attached.map(|it| it.entry.clone()).collect::<Vec<_>>() {
            self.delete(&entry);
        }
    }

    /// Ends the session of `entry` and its owner's promises, while a lagging server still shows it.
    pub fn end_but_show(&mut self, entry: &Entry) {
        let owner = &entry.value().unwrap().owner;
        self.ledger.void(owner.as_str(), self.revision);
        self.leases.remove(&entry.session);
        self.expiries.clear();
    }

    fn check_ledger(&mut self) {
        let mut ledger = mem::take(&mut self.ledger);
        ledger.check(self);
        self.ledger = ledger;
    }

    fn first_expiry(&mut self, name: &str) -> Option<Instant> {
        *self.expiries.entry(name.into()).or_insert_with(|| {
            let keys = self.keys.iter().filter(|it| it.name == name);
            let expiries = keys.filter_map(|it| Some(self.leases.get(&it.entry.session)?.1));
            expiries.min()
        })
    }

    fn record(&mut self, name: &str, key: String, is_put: bool) {
        self.revision = self.began + 1;
        self.expiries.clear();
        if let Some(watches) = self.watches.get(name) {
            watches.notify_waiters();
        }
        self.log.push(Change {
            revision: self.revision,
            key,
            is_put,
        });
    }
}
