//! The store and the clients of one run of a scene, and the checks at its end.

// A scene runs on one thread.
#![allow(clippy::future_not_send)]

use std::{
    any::Any,
    cell::RefCell,
    ops::Deref,
    rc::Rc,
    sync::{Arc, Mutex},
    time::Duration,
};

use leasehold::{
    Client, Error,
    backend::{Backend, ordered_queue::Entry},
    random::Random,
};
use leasehold_core::Instant;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{
    injector::{Injector, OUTAGE},
    schedule::Trace,
};
use crate::ordered_queue::{Cluster, Etcd, Fault, Protocol, Rpc, audited::Audited};

/// The clients' TTL. It exceeds the 9 s of a waiter's lease, so that etcd's waiters move.
pub const TTL: Duration = Duration::from_secs(10);

/// The timeout of a ZooKeeper session.
pub(super) const SESSION: Duration = Duration::from_secs(12);

/// The lock names of which nothing may be left. Deletions hit the first.
pub(super) const NAMES: [&str; 2] = ["a", "b"];

/// How long faults go on after a scene, so that they hit the first retry of a clean-up too.
const CLEAN_UP: Duration = Duration::from_millis(1500);

/// How soon after that the store must be empty and the clients silent.
const SETTLE: Duration = Duration::from_secs(90);

/// What a scene runs in.
#[derive(Debug)]
pub struct World<P = Etcd> {
    cluster: Cluster<P>,
    trace: Arc<Mutex<Trace>>,
    /// They outlive the scene, because closing a session would hide what it has left.
    clients: RefCell<Vec<Rc<dyn Any>>>,
}

/// A client or a backend whose calls the explorer can cancel.
#[derive(Debug)]
pub struct Actor<C = Client> {
    client: Rc<C>,
    injector: Arc<Injector>,
    crash: CancellationToken,
}

impl<P: Protocol> World<P> {
    /// A client in a new process.
    pub fn actor(&self) -> Actor {
        self.connect(|store, number| {
            let builder = Client::builder().random(Random::seeded(number as u64));
            builder.ttl(TTL).wait(Duration::MAX).build(store).unwrap()
        })
    }

    /// A backend in a new process, without a driver. The scene has to release its owners.
    pub fn backend(&self) -> Actor<impl Backend + use<P>> {
        self.connect(|store, _| store)
    }

    /// The queue of `name` on the server.
    pub fn entries(&self, name: &str) -> Vec<Entry> {
        self.cluster.server.with(|it| it.queue(name).entries)
    }

    /// Deletes the first entry of `name`, as an operator would.
    pub fn delete_first(&self, name: &str) {
        let first = self.entries(name).remove(0);
        self.cluster.server.with(|it| it.force_release(&first));
    }

    /// Ends the lease or session of the first entry of `name`. Its entries stay visible for `lag`.
    pub fn end_session(&self, name: &str, lag: Duration) {
        let first = self.entries(name).remove(0);
        let server = Arc::clone(&self.cluster.server);
        server.with(|it| it.end_but_show(&first));
        tokio::spawn(async move {
            sleep(lag).await;
            server.with(|it| it.revoke(first.session));
        });
    }

    /// Ends the set-up. Each request is a choice point from now on.
    pub fn begin_faults(&self) {
        self.trace.lock().unwrap().is_exploring = true;
    }

    /// Spares the rest of the scene, which other scenes cover.
    pub fn end_faults(&self) {
        self.trace.lock().unwrap().is_exploring = false;
    }

    /// Ends the faults, and checks that the invariant held, requests stop and nothing is left.
    pub async fn settle(&self) {
        sleep(CLEAN_UP).await;
        self.end_faults();
        let clock = &self.cluster.clocks[0];
        let limit = clock.now().after(SETTLE);
        loop {
            if let Some(violation) = self.cluster.server.violation() {
                panic!("{violation}");
            }
            let last_request = Instant::ORIGIN.after(self.trace.lock().unwrap().last_request);
            let is_silent = clock.now() - last_request >= OUTAGE;
            let left = NAMES.map(|name| self.entries(name)).concat();
            if is_silent && left.is_empty() {
                return;
            }
            if clock.now() >= limit {
                assert!(is_silent, "requests do not stop");
                panic!("entries are left: {left:?}");
            }
            sleep(OUTAGE / 2).await;
        }
    }

    pub(super) fn new(trace: Arc<Mutex<Trace>>) -> Self {
        let mut cluster = Cluster::calm();
        cluster.session = SESSION;
        Self {
            cluster,
            trace,
            clients: RefCell::default(),
        }
    }

    fn connect<C: 'static>(&self, build: impl FnOnce(Audited<P>, usize) -> C) -> Actor<C> {
        let mut clients = self.clients.borrow_mut();
        let number = clients.len() + 1;
        let handle = self.cluster.handle(number);
        let actor = Actor {
            injector: Injector::attach(&handle.link, P::MOVES, Arc::clone(&self.trace)),
            crash: handle.link.crash.clone(),
            client: Rc::new(build(Audited::new(handle), number)),
        };
        clients.push(Rc::<C>::clone(&actor.client));
        actor
    }
}

impl<C> Actor<C> {
    /// Makes a call; `None` if it fails or is cancelled, or if the client has crashed.
    pub async fn call<T, E>(&self, call: impl Future<Output = Result<T, E>>) -> Option<T> {
        self.interruptible(call).await?.ok()
    }

    /// The same for a waiting call, which no fault may fail.
    pub async fn wait<T>(&self, call: impl Future<Output = Result<T, Error>>) -> Option<T> {
        Some(self.interruptible(call).await?.expect("a waiter is served"))
    }

    /// Whether a fault has killed its process.
    #[must_use]
    pub fn has_crashed(&self) -> bool {
        self.crash.is_cancelled()
    }

    /// Applies `fault` to the set-up's next request of this kind, in every schedule.
    pub fn fail_next(&self, rpc: Rpc, fault: Fault) {
        self.injector.scripted.lock().unwrap().push((rpc, fault));
    }

    async fn interruptible<T>(&self, call: impl Future<Output = T>) -> Option<T> {
        let cancel = self.crash.child_token();
        *self.injector.call.lock().unwrap() = Some(cancel.clone());
        let result = tokio::select! { biased;
            () = cancel.cancelled() => None,
            result = Box::pin(call) => Some(result),
        };
        *self.injector.call.lock().unwrap() = None;
        result
    }
}

impl<C> Deref for Actor<C> {
    type Target = C;

    fn deref(&self) -> &C {
        &self.client
    }
}
