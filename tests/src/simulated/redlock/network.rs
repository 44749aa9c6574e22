//! One task that moves all packets and runs all nodes.
//!
//! Requests that arrive in the same millisecond are executed in the order of their clients, so a
//! trace does not depend on which client's task ran first.

use std::{
    collections::{BTreeSet, VecDeque},
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use leasehold::{backend::redis::scripts, clock::Clock, random::Random};
use tokio::{
    sync::{
        Notify,
        mpsc::{self, error::TryRecvError},
    },
    time::{Instant, timeout_at},
};
use tokio_util::sync::CancellationToken;

use super::{
    link::{Link, Pipe},
    request::{Request, readable},
};
use crate::simulated::host::{Host, Outgoing, Turns};

type Words = Vec<Vec<u8>>;

pub(super) struct Network {
    state: Mutex<State>,
    changed: Notify,
}

pub(super) struct State {
    seed: u64,
    pub(super) began: Instant,
    pub(super) nodes: Vec<Node>,
    /// By client, and then by node.
    pub(super) links: Vec<Vec<Link>>,
    pub(super) killed: BTreeSet<usize>,
    pub(super) requests: Vec<Request>,
    /// Sorted by id.
    connections: Vec<Connection>,
}

pub(super) struct Node {
    pub(super) host: Host,
    pub(super) clock: Clock,
    pub(super) is_hung: bool,
    pub(super) service_time: Duration,
    /// How many connections it has accepted, and how many requests were sent to it.
    pub(super) accepted: u64,
    pub(super) sent: u64,
    busy_until: Instant,
    /// What has arrived and is not yet executed. `None` closes the connection.
    backlog: VecDeque<(Id, Option<Words>)>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id {
    client: usize,
    node: usize,
    /// The host's key for the connection.
    key: u64,
}

struct Connection {
    id: Id,
    requests: Pipe<Words>,
    replies: Pipe<Vec<u8>>,
    from_node: mpsc::UnboundedReceiver<Outgoing>,
    to_client: Option<mpsc::UnboundedSender<Vec<u8>>>,
}

impl Network {
    pub(super) fn start(seed: u64, size: usize) -> Arc<Self> {
        let state = Mutex::new(State {
            seed,
            began: Instant::now(),
            nodes: (0..size).map(Node::new).collect(),
            links: Vec::new(),
            killed: BTreeSet::new(),
            requests: Vec::new(),
            connections: Vec::new(),
        });
        let network = Arc::new(Self {
            state,
            changed: Notify::new(),
        });
        tokio::spawn(Arc::clone(&network).run());
        network
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The state, for a change that the network's task must react to.
    pub(super) fn change(&self) -> MutexGuard<'_, State> {
        self.changed.notify_one();
        self.state()
    }

    async fn run(self: Arc<Self>) {
        loop {
            let next = self.state().step(Instant::now());
            match next {
                Some(next) => drop(timeout_at(next, self.changed.notified()).await),
                None => self.changed.notified().await,
            }
        }
    }
}

impl State {
    pub(super) fn add_client(&mut self, link: Link) -> usize {
        self.links.push(vec![link; self.nodes.len()]);
        self.links.len() - 1
    }

    pub(super) fn accept(
        &mut self,
        client: usize,
        node: usize,
        to_client: mpsc::UnboundedSender<Vec<u8>>,
    ) -> io::Result<Id> {
        let mut process = self.nodes[node].host.process();
        if process.is_unavailable() || self.killed.contains(&client) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let (outbox, from_node) = mpsc::unbounded_channel();
        let key = process.accept(client, outbox, CancellationToken::new());
        drop(process);
        self.nodes[node].accepted += 1;
        let id = Id { client, node, key };
        let seeds = Random::seeded(self.seed.rotate_left(32) ^ ((client << 8) | node) as u64);
        let connection = Connection {
            id,
            requests: Pipe::new(seeds.bits(), self.began),
            replies: Pipe::new(seeds.bits(), self.began),
            from_node,
            to_client: Some(to_client),
        };
        let at = self.connections.partition_point(|it| it.id < id);
        self.connections.insert(at, connection);
        Ok(id)
    }

    /// Sends a request, or closes the connection.
    pub(super) fn send(&mut self, id: Id, words: Option<Words>) {
        let link = &self.links[id.client][id.node];
        if let Ok(at) = self.connections.binary_search_by_key(&id, |it| it.id) {
            self.nodes[id.node].sent += u64::from(words.is_some());
            // Never zero, or a client's loop could keep virtual time from advancing.
            let latency = link.round_trip.div_ceil(2).max(1);
            self.connections[at].requests.send(words, link, latency);
        }
    }

    pub(super) fn is_reachable(&self, client: usize, node: usize, now: Instant) -> bool {
        let is_own =
            |it: &&Connection| it.id.client == client && it.id.node == node && it.is_open();
        let mut own = self.connections.iter().filter(is_own).peekable();
        own.peek().is_some()
            && own.all(|it| it.requests.is_healthy(now) && it.replies.is_healthy(now))
            && !self.links[client][node].is_partitioned()
            && !self.nodes[node].is_hung
            && self.nodes[node].service_time.is_zero()
    }

    /// Does all that is due, and returns when more will be.
    fn step(&mut self, now: Instant) -> Option<Instant> {
        let mut due = Vec::new();
        for Connection { id, requests, .. } in &mut self.connections {
            if requests.due().is_some() && !self.links[id.client][id.node].holds_requests {
                while let Some(words) = requests.receive(now) {
                    self.nodes[id.node].backlog.push_back((*id, words));
                }
                due.extend(requests.due());
            }
        }
        for node in self.nodes.iter_mut().filter(|it| !it.is_hung) {
            while node.busy_until <= now
                && let Some((id, words)) = node.backlog.pop_front()
            {
                self.requests
                    .extend(node.execute(id, words, now - self.began));
                node.busy_until = now + node.service_time;
            }
            if !node.backlog.is_empty() {
                due.push(node.busy_until);
            }
        }
        self.connections.retain_mut(|connection| {
            let link = &self.links[connection.id.client][connection.id.node];
            let is_served = connection.send_replies(link);
            if connection.replies.due().is_some() && !link.holds_replies {
                connection.deliver_replies(now);
                due.extend(connection.replies.due());
            }
            is_served || connection.is_open()
        });
        due.into_iter().min()
    }
}

impl Node {
    fn new(number: usize) -> Self {
        let clock = Clock::virtual_time();
        let host = Host::new(clock.clone(), None, Turns::default());
        host.process().run += (number as u64) << 32;
        for script in scripts() {
            host.process().load(script.text());
        }
        Self {
            host,
            clock,
            is_hung: false,
            service_time: Duration::ZERO,
            accepted: 0,
            sent: 0,
            busy_until: Instant::now(),
            backlog: VecDeque::new(),
        }
    }

    fn execute(&self, id: Id, words: Option<Words>, at: Duration) -> Option<Request> {
        let mut process = self.host.process();
        let Some(words) = words else {
            process.forget(id.key);
            return None;
        };
        let bytes = process.answer(id.key, &words)?;
        let reply = String::from_utf8_lossy(&bytes).into_owned();
        let outgoing = Outgoing {
            at: Instant::now(),
            bytes,
            is_push: false,
        };
        let _ = process.connections.get(&id.key)?.outbox.send(outgoing);
        Some(Request {
            at,
            client: id.client,
            node: id.node,
            words: readable(words),
            reply,
        })
    }
}

impl Connection {
    /// Whether the client still has it.
    fn is_open(&self) -> bool {
        self.to_client.as_ref().is_some_and(|it| !it.is_closed())
    }

    /// Sends what the node has written, and returns whether the node still has the connection.
    fn send_replies(&mut self, link: &Link) -> bool {
        let latency = link.round_trip / 2;
        loop {
            match self.from_node.try_recv() {
                Ok(reply) => self.replies.send(Some(reply.bytes), link, latency),
                Err(TryRecvError::Empty) => return true,
                Err(TryRecvError::Disconnected) => {
                    self.replies.send(None, link, latency);
                    return false;
                }
            }
        }
    }

    fn deliver_replies(&mut self, now: Instant) {
        while let Some(packet) = self.replies.receive(now) {
            match (packet, &self.to_client) {
                (Some(bytes), Some(client)) => drop(client.send(bytes)),
                _ => self.to_client = None,
            }
        }
    }
}
