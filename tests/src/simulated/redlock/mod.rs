//! Redlock clients and several simulated servers, with a network link for each client and node.
//!
//! It needs a runtime whose time is paused. Clients and nodes are numbered from 0. Time passes in
//! whole milliseconds, and a fault lasts until it is undone.

use std::{fmt, sync::Arc, time::Duration};

use leasehold::{
    Client, ClientBuilder,
    backend::{
        node::Node,
        redis::{Config, Prefix, RedisNode},
        redlock::{Redlock, Settings},
    },
    clock::Clock,
    random::Random,
};
use leasehold_core::{quorum::trust, validity::Drift};
use tokio::time::Instant;

use self::network::Network;
pub use self::{link::Link, request::Request};
use super::{Reply, Store};

mod link;
mod network;
mod progress;
mod request;
mod socket;

/// The nodes of one Redlock, and the network between them and their clients.
#[derive(Clone)]
pub struct Quorum {
    network: Arc<Network>,
    seed: u64,
    size: usize,
    max_ttl: Duration,
}

impl Quorum {
    /// Starts `size` nodes, in the state that `first-start` leaves.
    #[must_use]
    pub fn new(seed: u64, size: usize, max_ttl: Duration) -> Self {
        let network = Network::start(seed, size);
        let quorum = Self {
            network,
            seed,
            size,
            max_ttl,
        };
        for node in 0..size {
            let mark = format!("{}@0", quorum.run_id(node));
            quorum.command(node, &["HSET", &votes_key(), "mark", &mark]);
        }
        quorum
    }

    /// Connects the next client, with the same kind of `link` to every node.
    pub async fn connect(&self, link: Link) -> Client {
        let (builder, backend) = self.open(link, Clock::virtual_time()).await;
        builder.build(backend).unwrap()
    }

    /// The parts of the next client. Clients alternate between RESP2 and RESP3.
    pub async fn open(&self, link: Link, clock: Clock) -> (ClientBuilder, Redlock) {
        let client = self.network.change().add_client(link);
        let seeds = Random::seeded(self.seed.rotate_left(20) ^ client as u64);
        let random = || Random::seeded(seeds.bits());
        let resp = 2 + (self.seed ^ client as u64) % 2;
        let node = |node| -> Arc<dyn Node> {
            let network = Arc::clone(&self.network);
            let config = Config::from_url(&format!("redis://node{node}?resp={resp}"))
                .unwrap()
                .with_clock(clock.clone())
                .with_random(random())
                .with_dialer(move || Box::pin(socket::dial(Arc::clone(&network), client, node)));
            Arc::new(RedisNode::start(config))
        };
        let nodes = (0..self.size).map(node).collect();
        let settings = Settings::new()
            .with_max_ttl(self.max_ttl)
            .with_clock(clock)
            .with_random(random());
        let builder = Client::builder()
            .random(random())
            .process(client as u32)
            .wait(Duration::MAX)
            .ttl(self.max_ttl / 2);
        (builder, Redlock::connect(nodes, settings).await.unwrap())
    }

    /// The virtual time since the start.
    #[must_use]
    pub fn now(&self) -> Duration {
        self.network.state().began.elapsed()
    }

    /// Changes the link between a client and a node.
    pub fn link(&self, client: usize, node: usize, change: impl FnOnce(&mut Link)) {
        change(&mut self.network.change().links[client][node]);
    }

    /// Resets a client's connections to a node.
    pub fn disconnect(&self, client: usize, node: usize) {
        self.network.change().nodes[node]
            .host
            .process()
            .kill_all(client);
    }

    /// Holds back all that a client sends and receives. It stays connected and subscribed.
    pub fn freeze(&self, client: usize, is_frozen: bool) {
        for link in &mut self.network.change().links[client] {
            (link.holds_requests, link.holds_replies) = (is_frozen, is_frozen);
        }
    }

    /// Closes a client's connections, and lets it open no more. Its tasks keep running.
    pub fn kill(&self, client: usize) {
        self.network.change().killed.insert(client);
        (0..self.size).for_each(|node| self.disconnect(client, node));
    }

    /// Stops a node, which then refuses connections.
    pub fn stop(&self, node: usize) {
        let forever = Duration::from_secs(365 * 24 * 3600);
        let state = self.network.change();
        state.nodes[node]
            .host
            .process()
            .restart(forever, Duration::ZERO, false);
    }

    /// Starts a stopped node as a new process.
    pub fn start(&self, node: usize) {
        self.network.change().nodes[node].host.process().recover();
    }

    /// Deletes all keys of a node.
    pub fn flush_all(&self, node: usize) {
        self.store(node, |store| store.keys.clear());
    }

    /// Empties a node's script cache.
    pub fn flush_scripts(&self, node: usize) {
        self.network.state().nodes[node].host.process().flush();
    }

    /// A hung node accepts connections and requests, and executes them when it resumes.
    pub fn hang(&self, node: usize, is_hung: bool) {
        self.network.change().nodes[node].is_hung = is_hung;
    }

    /// Makes a node execute only one request per `service_time`, so that requests queue up.
    pub fn slow(&self, node: usize, service_time: Duration) {
        self.network.change().nodes[node].service_time = service_time;
    }

    /// Sets a node's clock ahead, and makes it faster by `drift` parts per million.
    pub fn skew(&self, node: usize, ahead: Duration, drift: i64) {
        let node = &self.network.state().nodes[node];
        node.clock.leap(ahead);
        node.host.process().drift = drift;
    }

    /// Steps a node's wall clock backwards.
    pub fn set_clock_back(&self, node: usize, step: Duration) {
        self.network.state().nodes[node].host.process().set_back += step;
    }

    /// Runs a command at once, even on a hung node. Its name is in upper case.
    pub fn command(&self, node: usize, words: &[&str]) -> Reply {
        let words = Vec::from_iter(words.iter().map(|it| it.as_bytes().to_vec()));
        self.network.change().nodes[node]
            .host
            .process()
            .command(&words)
    }

    /// Reads or changes a node's data. `access` must not call the quorum.
    pub fn store<T>(&self, node: usize, access: impl FnOnce(&mut Store) -> T) -> T {
        access(&mut self.network.state().nodes[node].host.process().store())
    }

    /// The requests that the nodes have executed since the last call.
    pub fn take_requests(&self) -> Vec<Request> {
        std::mem::take(&mut self.network.state().requests)
    }

    /// Whether the client has a working connection to the node, and no fault delays it.
    #[must_use]
    pub fn is_reachable(&self, client: usize, node: usize) -> bool {
        self.network
            .state()
            .is_reachable(client, node, Instant::now())
    }

    /// Whether the node has held its data for long enough to vote.
    #[must_use]
    pub fn may_vote(&self, node: usize) -> bool {
        let key = votes_key();
        let (mut votes, now) = self.store(node, |it| (it.hash(key.as_bytes()), it.now_ms()));
        let mark = String::from_utf8(votes.remove(&b"mark"[..]).unwrap_or_default()).unwrap();
        mark.split_once('@').is_some_and(|(run, since)| {
            let age = Duration::from_millis(now - since.parse::<u64>().unwrap());
            run == self.run_id(node) && age >= trust::wait(self.max_ttl, Drift::DEFAULT)
        })
    }

    fn run_id(&self, node: usize) -> String {
        format!(
            "{:040x}",
            self.network.state().nodes[node].host.process().run
        )
    }
}

impl fmt::Debug for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} nodes with seed {}", self.size, self.seed)
    }
}

fn votes_key() -> String {
    format!("{}~votes", Prefix::default())
}
