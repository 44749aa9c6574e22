//! A simulated etcd and ZooKeeper in virtual time, under the shipped steps of both stores.

// Part of tests: panics when it is asked for what it is not made for.
#![allow(clippy::unwrap_used, clippy::missing_panics_doc)]

use std::{
    marker::PhantomData,
    sync::{Arc, Weak},
    time::Duration,
};

use leasehold::{
    backend::{
        self, Attachment, Backend, BoxFuture, CallContext, Capabilities, ClientHandle, Failure,
        ordered_queue::{self, OrderedQueue, QueueStore},
    },
    clock::Clock,
};
use leasehold_testkit::{
    conformance::Topology,
    sim::{self, Event, Faults, Lives, Outcome, Plan, Setting, Stage, Weather},
};
use tokio_util::sync::DropGuard;

use self::audited::AuditedCluster;
pub use self::{
    etcd::Etcd,
    link::{Fault, Link, Rpc},
    server::{Costs, Server, State},
    zookeeper::ZooKeeper,
};

pub mod explorer;

mod audited;
mod etcd;
mod ledger;
mod link;
mod server;
mod zookeeper;

/// Plays `plan` on a simulated store, whose state must back every valid guard after each step.
#[must_use]
pub fn play<P: Protocol>(mut plan: Plan) -> Outcome {
    // A call takes several round trips, and the checker's bounds are meant for one.
    let slowest = plan.call_timeout.as_millis() as u64 / 20;
    let slowest = if plan.is_calm() { 2 } else { slowest };
    plan.faults.latency = plan.faults.latency.min(slowest);
    // etcd rounds a TTL up to two seconds, and the checker's bounds follow the longest.
    if P::MOVES && plan.longest() < Duration::from_secs(2) {
        plan.ttls.push(2000);
    }
    let mut expect = plan.expect();
    if !expect.calm {
        let more = plan.call_timeout * 4 + longest_lease(&plan);
        expect.idle = expect.idle.map(|idle| idle + more);
    }
    let mut server = None;
    let mut outcome = sim::run_on(plan, &expect, None, |setting| {
        let cluster = Cluster::<P>::new(setting);
        server = Some(Arc::clone(&cluster.server));
        AuditedCluster(cluster)
    });
    outcome.violations.extend(server.unwrap().violation());
    outcome
}

/// The longest lease or session of `plan`, with what the store adds to a TTL.
fn longest_lease(plan: &Plan) -> Duration {
    let seconds = plan.longest().as_secs().max(2) + 1;
    Duration::from_secs(seconds + seconds.div_ceil(10))
}

/// The shipped client of a simulated store: [`Etcd`] or [`ZooKeeper`].
pub trait Protocol: QueueStore {
    /// Those of the real store.
    fn capabilities() -> Capabilities;

    /// A client on `link`. Its sessions, if it has any, time out after `session`.
    fn connect(link: Arc<Link>, session: Duration) -> Arc<OrderedQueue<Self>>;
}

/// One simulated store and its network. Client 0 is an observer, free of faults and latency.
#[derive(Debug)]
pub struct Cluster<P = Etcd> {
    /// The store's data.
    pub server: Arc<Server>,
    network: link::Network,
    /// The server's clock, then each client's. Further clients share the server's.
    clocks: Vec<Clock>,
    session: Duration,
    protocol: PhantomData<P>,
}

impl<P: Protocol> Cluster<P> {
    /// An empty store under the faults of `setting`.
    #[must_use]
    pub fn new(setting: &Setting) -> Self {
        Self {
            server: Arc::new(Server::new(setting.clocks[0].clone())),
            network: link::Network {
                weather: Arc::clone(&setting.weather),
                lives: Arc::clone(&setting.lives),
                seed: setting.plan.seed,
                timeout: setting.plan.call_timeout,
            },
            clocks: setting.clocks.clone(),
            session: longest_lease(&setting.plan),
            protocol: PhantomData,
        }
    }

    /// An empty store without random faults, whose requests time out after a second.
    #[must_use]
    pub fn calm() -> Self {
        let clock = Clock::virtual_time();
        Self {
            server: Arc::new(Server::new(clock.clone())),
            network: link::Network {
                weather: Arc::new(Weather::new(Faults::default())),
                lives: Arc::new(Lives::default()),
                seed: 0,
                timeout: Duration::from_secs(1),
            },
            clocks: vec![clock],
            session: Duration::from_secs(300),
            protocol: PhantomData,
        }
    }

    /// The same with another timeout for the requests of new handles.
    #[must_use]
    pub const fn with_timeout(mut self, timeout: Duration) -> Self {
        self.network.timeout = timeout;
        self
    }

    /// The handle of a new process.
    #[must_use]
    pub fn handle(&self, client: usize) -> Handle<P> {
        let clock = self.clocks.get(client).unwrap_or(&self.clocks[0]).clone();
        let (server, network) = (Arc::clone(&self.server), self.network.clone());
        let link = Arc::new(Link::new(client, clock, server, network));
        let ordered = P::connect(Arc::clone(&link), self.session);
        let weak = Arc::downgrade(&ordered);
        link.attach(ordered.stop.clone(), move |event| {
            if let Some(ordered) = Weak::upgrade(&weak) {
                ordered.notify(event);
            }
        });
        Handle {
            _stop: ordered.stop.clone().drop_guard(),
            ordered,
            link,
        }
    }
}

impl<P: Protocol> Stage for Cluster<P> {
    type Way = Handle<P>;

    async fn enter(&self, client: usize) -> Handle<P> {
        self.handle(client)
    }

    async fn befall(&self, event: &Event) -> Vec<String> {
        let (Event::Vanish(name) | Event::Revoke(name)) = event else {
            return Vec::new();
        };
        self.server.with(|state| {
            let queue = state.queue(name);
            let count = match event {
                Event::Vanish(_) => queue.entries.len(),
                _ => queue.holders(),
            };
            for entry in &queue.entries[..count] {
                state.force_release(entry);
            }
        });
        vec![(*name).to_owned()]
    }

    async fn trouble(&self) {}

    fn clear(&self) {
        self.network.weather.clear();
    }

    /// Waits for the last lease of a crashed client, and for a minimum hold, which are rounded up.
    async fn left(&self) -> Vec<(String, String)> {
        tokio::time::sleep(Duration::from_secs(4)).await;
        let queues = self.server.with(|state| state.queues()).into_iter();
        queues
            .map(|queue| (queue.name, format!("{:?}", queue.entries)))
            .collect()
    }
}

impl<P: Protocol> Topology for Cluster<P> {
    type Backend = Handle<P>;

    const VIRTUAL: bool = true;

    async fn start() -> Self {
        Self::calm()
    }

    async fn connect(&self) -> Handle<P> {
        let handle = self.handle(1);
        // Cases assume that a request takes some time.
        let latency = Fault::Delayed(Duration::from_millis(1));
        handle.link.script(move |_| Some(latency));
        handle
    }
}

/// One process's handle on a simulated store.
#[derive(Debug)]
pub struct Handle<P: Protocol> {
    /// Its connection, for scripted faults.
    pub link: Arc<Link>,
    ordered: Arc<OrderedQueue<P>>,
    _stop: DropGuard,
}

impl<P: Protocol> Backend for Handle<P> {
    fn capabilities(&self) -> Capabilities {
        P::capabilities()
    }

    fn attach(&self, client: ClientHandle) -> Attachment {
        self.ordered.attach(client)
    }

    ordered_queue::delegate!();

    fn ping<'a>(&'a self, _: &'a CallContext) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move { self.link.call(Rpc::Read, |_| ()).await })
    }
}
