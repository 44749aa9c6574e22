//! Which primary of a cluster has which slot, as far as is known.
//!
//! The members are asked every second, and at once when one turned out not to have what it should.
//! A member that is cut off from the others goes on naming the former primaries, and is told by its
//! epoch, which is behind. An idle client does not ask, so its next call waits for a new map.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::sync::{Notify, watch};

use super::{
    slot::SLOTS,
    view::{View, inquire, questions, read},
};
use crate::{
    backend::{
        CallContext, Event, Failure,
        common::connection::stall,
        hedge,
        latency::Latency,
        redis::{
            config::Config,
            connection::{ConnectionManager, Fault},
            push::Router,
            topology::{Address, Shard, Topology},
        },
    },
    sync::Mutex,
    task::JoinSet,
};

/// How often the members are asked although nothing has happened.
const RECHECK: Duration = Duration::from_secs(1);
/// How long the other seed nodes may take once one has answered, or as long again as that took.
const SLACK: Duration = Duration::from_millis(250);
/// After so many answers of an older epoch, it is the cluster that began anew.
const ANEW: u32 = 10;
/// No primary has the slot.
const NOBODY: u16 = u16::MAX;

/// A primary.
#[derive(Debug)]
pub(super) struct Node {
    address: Address,
    pub(super) manager: ConnectionManager,
    shard: Arc<Shard>,
    is_replaced: AtomicBool,
}

impl Node {
    /// Its `answer`, unless it has been replaced meanwhile: the successor may lack what it did.
    pub(super) fn accept<T>(&self, answer: Result<T, Fault>) -> Result<T, Fault> {
        if answer.is_ok() && self.is_replaced.load(Ordering::SeqCst) {
            let message = format!("{} is no longer a primary", self.address);
            return Err(Failure::no_answer(message).into());
        }
        answer
    }

    /// Fails the requests in flight, so that they are retried at the successor.
    fn replace(&self) {
        self.is_replaced.store(true, Ordering::SeqCst);
        self.manager.current().inspect(|it| it.close());
    }
}

#[derive(Debug)]
pub(super) struct SlotMap {
    config: Config,
    router: Arc<Router>,
    map: Mutex<Map>,
    doubted: Notify,
    /// The client was idle since the last answer, and may have missed a failover.
    is_stale: AtomicBool,
    /// Why the last poll failed, if it did.
    polled: watch::Sender<Option<Failure>>,
    latency: Latency,
}

#[derive(Debug, Default)]
struct Map {
    nodes: Vec<Arc<Node>>,
    /// The place in `nodes` of the owner of each slot.
    owners: Vec<u16>,
    epoch: u64,
    /// How many answers in a row were older than that.
    older: u32,
}

impl SlotMap {
    /// Asks the members that `config` names, and begins to connect to the primaries.
    pub(super) async fn find(config: Config, router: Arc<Router>) -> Result<Self, Failure> {
        let this = Self {
            config,
            router,
            map: Mutex::default(),
            doubted: Notify::new(),
            is_stale: AtomicBool::new(false),
            polled: watch::Sender::new(None),
            latency: Latency::default(),
        };
        let view = this.ask_seeds().await?;
        this.take_in(view);
        Ok(this)
    }

    /// Asks again and again.
    pub(super) async fn watch(&self) {
        const BREATH: Duration = Duration::from_millis(50);
        let clock = &self.config.clock;
        let activity = &self.config.activity;
        loop {
            let _ = clock.within(RECHECK, self.doubted.notified()).await;
            if activity.is_idle() {
                self.is_stale.store(true, Ordering::SeqCst);
                activity.until_active().await;
            }
            let view = tokio::select! { biased;
                view = self.poll() => view,
                () = activity.until_idle() => continue,
            };
            match view {
                Ok(view) => {
                    self.take_in(view);
                    self.is_stale.store(false, Ordering::SeqCst);
                    self.polled.send_replace(None);
                }
                Err(failure) => {
                    tracing::debug!(%failure, "no member says who has the slots");
                    self.polled.send_replace(Some(failure));
                }
            }
            clock.sleep_until(clock.now().after(BREATH)).await;
        }
    }

    /// Waits until the map has been read since the client was last idle.
    pub(super) async fn refreshed(&self, cx: &CallContext) -> Result<(), Failure> {
        if !self.is_stale.load(Ordering::SeqCst) {
            return Ok(());
        }
        let mut polled = self.polled.subscribe();
        self.doubt();
        if self.is_stale.load(Ordering::SeqCst) {
            let limit = cx.timeout(self.config.call_timeout);
            Box::pin(self.config.clock.within(limit, polled.changed())).await;
        }
        let silent = || Failure::unavailable("no cluster node responds");
        match self.is_stale.load(Ordering::SeqCst) {
            true => Err(polled.borrow().clone().unwrap_or_else(silent)),
            false => Ok(()),
        }
    }

    async fn poll(&self) -> Result<View, Failure> {
        if self.is_stale.load(Ordering::SeqCst)
            && let Some(view) = self.ask_primaries().await
        {
            return Ok(view);
        }
        self.look().await
    }

    /// The newest view of the known primaries. Any single one may have been cut off and replaced.
    async fn ask_primaries(&self) -> Option<View> {
        let ask = |node: Arc<Node>| async move {
            let connection = node.manager.connection(CallContext::NORMAL).await.ok()?;
            read(&connection.ask_all(&questions()).await.ok()?, &node.address).ok()
        };
        let mut asked: JoinSet<_> = self.nodes().into_iter().map(ask).collect();
        let clock = &self.config.clock;
        let count = asked.len();
        let began = clock.now();
        let mut views = Vec::new();
        let mut limit = self.config.call_timeout / 2;
        while let Some(Some(view)) = clock.within(limit, asked.join_next()).await {
            views.extend(view.ok().flatten());
            // A failover needs the votes of a majority, so one of these knows of it.
            if views.len() > count / 2 {
                limit = SLACK.max(clock.now() - began).min(limit);
            }
        }
        views.into_iter().max_by_key(|view| view.epoch)
    }

    pub(super) const fn config(&self) -> &Config {
        &self.config
    }

    /// Somebody did not have what it should: the members are asked at once.
    pub(super) fn doubt(&self) {
        self.doubted.notify_one();
    }

    /// The primaries, with or without slots.
    pub(super) fn nodes(&self) -> Vec<Arc<Node>> {
        self.map.lock().nodes.clone()
    }

    /// The primary that has `slot`, and its number.
    pub(super) fn owner(&self, slot: u16) -> Result<(usize, Arc<Node>), Failure> {
        let map = self.map.lock();
        let number = map.owners.get(usize::from(slot)).copied();
        let number = usize::from(number.unwrap_or(NOBODY));
        let node = map.nodes.get(number).map(Arc::clone);
        drop(map);
        node.map(|node| (number, node)).ok_or_else(|| {
            self.doubt();
            Failure::unavailable(format!("no primary of the cluster has slot {slot}"))
                .with_hint("CLUSTER INFO and CLUSTER SLOTS say what is missing")
        })
    }

    /// The address of a primary with its slots, for messages.
    pub(super) fn describe(&self, node: &Node) -> String {
        let map = self.map.lock();
        let mut ranges = Vec::new();
        let mut first = 0;
        for run in map.owners.chunk_by(u16::eq) {
            let owner = map.nodes.get(usize::from(run[0]));
            if owner.is_some_and(|owner| owner.address == node.address) {
                ranges.push(format!("{first}-{}", first + run.len() - 1));
            }
            first += run.len();
        }
        if ranges.len() > 8 {
            ranges.splice(8.., ["...".to_owned()]);
        }
        format!("{} (slots {})", node.address, ranges.join(", "))
    }

    /// How many slots no primary has.
    pub(super) fn of_nobody(&self) -> usize {
        let map = self.map.lock();
        map.owners.iter().filter(|it| **it == NOBODY).count()
    }

    /// A member says that `slot` is at `there` now.
    pub(super) fn moved(&self, slot: u16, there: &str) {
        let address = self.read(slot, there);
        let mut map = self.map.lock();
        // Until the next poll, it is taken for the successor of the slot's last owner.
        let former = map.owner(slot).map(|it| it.shard.slot());
        let lowest = former.unwrap_or(slot);
        let number = map.place(&address, |address| self.connect(address, lowest));
        if let Some(owner) = map.owners.get_mut(usize::from(slot)) {
            *owner = number;
        }
        drop(map);
        self.doubt();
    }

    /// The primary at `there`, which gets `slot`.
    pub(super) fn at(&self, slot: u16, there: &str) -> Arc<Node> {
        let address = self.read(slot, there);
        let mut map = self.map.lock();
        let number = map.place(&address, |address| self.connect(address, slot));
        Arc::clone(&map.nodes[usize::from(number)])
    }

    fn connect(&self, address: &Address, lowest_slot: u16) -> Arc<Node> {
        let mut config = self.config.at(address.clone());
        config.shard = Arc::new(Shard {
            lowest_slot: lowest_slot.into(),
        });
        Arc::new(Node {
            shard: Arc::clone(&config.shard),
            address: address.clone(),
            manager: ConnectionManager::start(config, Arc::clone(&self.router)),
            is_replaced: AtomicBool::new(false),
        })
    }

    fn take_in(&self, view: View) {
        let mut map = self.map.lock();
        if view.epoch < map.epoch && map.older < ANEW {
            map.older += 1;
            return;
        }
        let mut fresh = Map {
            owners: vec![NOBODY; SLOTS.into()],
            epoch: view.epoch,
            ..Map::default()
        };
        for (from, to, address) in &view.ranges {
            let known = map.nodes.iter().find(|node| node.address == *address);
            let known = known.map(Arc::clone);
            let number = fresh.place(address, |address| {
                let own = view.ranges.iter().filter(|range| range.2 == *address);
                let lowest = own.map(|range| range.0).fold(*from, u16::min);
                let node = known.unwrap_or_else(|| self.connect(address, lowest));
                node.shard.lowest_slot.store(lowest, Ordering::SeqCst);
                node
            });
            if let Some(owners) = fresh.owners.get_mut(usize::from(*from)..=usize::from(*to)) {
                owners.fill(number);
            }
        }
        let old = std::mem::replace(&mut *map, fresh);
        let is_there = |node: &Arc<Node>| map.nodes.iter().any(|it| Arc::ptr_eq(it, node));
        // One without slots is the target of a migration.
        let had_slots = |at: usize| old.owners.iter().any(|it| usize::from(*it) == at);
        let nodes = old.nodes.iter().enumerate();
        let gone = Vec::from_iter(nodes.filter(|(at, node)| !is_there(node) && had_slots(*at)));
        drop(map);
        for (_, node) in &gone {
            tracing::info!(former = %node.address, "another server is the primary");
            node.replace();
        }
        if !gone.is_empty() {
            self.router.listeners.tell(Event::Reconnected);
        }
    }

    /// What one of the members says: one that there is a connection to, or any.
    async fn look(&self) -> Result<View, Failure> {
        let clock = &self.config.clock;
        let questions = questions();
        let mut nodes = self.nodes();
        if !nodes.is_empty() {
            let first = self.config.random.bits() % nodes.len() as u64;
            nodes.rotate_left(usize::try_from(first).unwrap_or(0));
        }
        let connections = Vec::from_iter(nodes.iter().filter_map(|node| node.manager.current()));
        let addresses = Vec::from_iter(
            self.seeds()
                .iter()
                .chain(nodes.iter().map(|node| &node.address)),
        );
        let connections = &connections;
        let addresses = &addresses;
        let questions = &questions;
        let ask = |at: usize| async move {
            match connections.get(at) {
                Some(connection) => {
                    let replies = self.latency.measure(clock, connection.ask_all(questions));
                    read(&replies.await?, &connection.address)
                }
                None => inquire(self.config.at(addresses[at - connections.len()].clone())).await,
            }
        };
        let view = hedge::staggered(
            clock,
            hedge::DELAY.max(stall::normal_silence(self.latency.smoothed())),
            connections.len() + addresses.len(),
            ask,
        )
        .await;
        view.map_err(|last| {
            last.unwrap_or_else(|| Failure::unavailable("no cluster node responds"))
        })
    }

    /// The newest view of the seed nodes. Refuses seeds of different clusters: clients would lock in
    /// whichever answers.
    async fn ask_seeds(&self) -> Result<View, Failure> {
        let ask = |address: &Address| {
            let (address, view) = (address.clone(), inquire(self.config.at(address.clone())));
            async move { view.await.map(|view| (address, view)) }
        };
        let mut asked: JoinSet<_> = self.seeds().iter().map(ask).collect();
        let mut failure = Failure::unavailable("no cluster node responds");
        let mut views = Vec::<(Address, View)>::new();
        let mut limit = Duration::MAX;
        let began = self.config.clock.now();
        let elapsed = || self.config.clock.now() - began;
        while let Some(Some(answer)) = self.config.clock.within(limit, asked.join_next()).await {
            let (address, view) = match answer.unwrap_or_else(|_| Err(Failure::panicked())) {
                Ok(answer) => answer,
                Err(refused) => {
                    if !refused.is_transient() {
                        limit = limit.min(hedge::DELAY.max(elapsed()));
                    }
                    // A permanent error says more than a transient one.
                    failure = if failure.is_transient() {
                        refused
                    } else {
                        failure
                    };
                    continue;
                }
            };
            let is_foreign = |(_, other): &&(Address, View)| {
                let have_slots = !view.members.is_empty() && !other.members.is_empty();
                have_slots && view.members.is_disjoint(&other.members)
            };
            if let Some((other, _)) = views.iter().find(is_foreign) {
                let message = format!("{other} and {address} belong to different clusters");
                return Err(Failure::invalid(message).with_hint("list the nodes of one cluster"));
            }
            views.push((address, view));
            limit = SLACK.max(elapsed());
        }
        let views = views.into_iter().map(|(_, view)| view);
        views
            .max_by_key(|view| (!view.ranges.is_empty(), view.epoch))
            .ok_or(failure)
    }

    fn seeds(&self) -> &[Address] {
        match &self.config.topology {
            Topology::Cluster(seeds) => seeds,
            _ => &[],
        }
    }

    /// The address in a refusal. Without a host it is that of the member which refused.
    fn read(&self, slot: u16, there: &str) -> Address {
        let (host, port) = there.rsplit_once(':').unwrap_or((there, ""));
        let port = port.parse().unwrap_or(6379);
        match self.owner(slot) {
            Ok((_, node)) if host.is_empty() => node.address.with_port(port),
            _ => self.config.address.with_host(host, port),
        }
    }
}

impl Map {
    fn owner(&self, slot: u16) -> Option<&Arc<Node>> {
        self.nodes
            .get(usize::from(*self.owners.get(usize::from(slot))?))
    }

    /// The number of the node at `address`, which is made by `connect` if it is not there yet.
    fn place(&mut self, address: &Address, connect: impl FnOnce(&Address) -> Arc<Node>) -> u16 {
        let place = self.nodes.iter().position(|node| node.address == *address);
        let place = place.unwrap_or_else(|| {
            self.nodes.push(connect(address));
            self.nodes.len() - 1
        });
        u16::try_from(place).unwrap_or(NOBODY)
    }
}
