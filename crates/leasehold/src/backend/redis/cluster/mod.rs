//! The primaries of a cluster: which of them has which slot, and what to do while slots move.
//!
//! A request that is refused because its keys are elsewhere was not carried out, so it is safe to
//! send it there. Each primary has a connection of its own, which reconnects by itself.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use leasehold_core::backoff::Backoff;
use redis::{RedisError, Value};
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use self::slot_map::{Node, SlotMap};
use super::{
    config::Config,
    connection::{Connection, Fault, Timeouts},
    push::Router,
    script::Call,
};
use crate::{
    backend::{CallContext, Failure, Sent},
    task::{JoinSet, spawn},
};

mod shards;
pub(super) mod slot;
mod slot_map;
mod view;

/// For how long a call is tried again whose keys are on the move. Longer waits are the driver's.
const PATIENCE: Duration = Duration::from_millis(500);
/// How often the calls of a batch are sent after their keys.
const PASSES: usize = 3;

/// Connections to the primaries of a cluster.
#[derive(Debug)]
pub(super) struct Cluster {
    slots: Arc<SlotMap>,
    watcher: JoinHandle<()>,
    /// Ends the task that watches where slots are.
    _stop: DropGuard,
}

/// Where a request that was refused belongs.
enum Elsewhere {
    /// From now on there.
    Moved(String),
    /// This one there; the slot is on its way.
    Ask(String),
    /// Some of its keys are here and some there.
    Between,
}

impl Elsewhere {
    fn read(error: &RedisError) -> Option<Self> {
        let there = || error.redirect_node().map(|(address, _)| address.to_owned());
        match error.code()? {
            // The member has no hostname for the target. The next refresh has its IP.
            "MOVED" | "ASK" if there()?.starts_with("?:") => Some(Self::Between),
            "MOVED" => there().map(Self::Moved),
            "ASK" => there().map(Self::Ask),
            "TRYAGAIN" => Some(Self::Between),
            _ => None,
        }
    }
}

impl Fault {
    /// Whether the request was refused because its slot is elsewhere, or on the move.
    pub(super) fn is_elsewhere(&self) -> bool {
        matches!(self, Self::Refused(error) if Elsewhere::read(error).is_some())
    }
}

/// The fault of a call that is at home nowhere for now.
fn unsettled(fault: Fault) -> Fault {
    match fault {
        Fault::Refused(error) if Elsewhere::read(&error).is_some() => {
            Failure::unavailable(format!("the slot is being migrated: {error}")).into()
        }
        fault => fault,
    }
}

impl Cluster {
    /// Finds the primaries, and connects to them: one is enough to begin with.
    pub(super) async fn open(config: Config, router: Arc<Router>) -> Result<Self, Failure> {
        let limit = config.connect_timeout;
        let clock = config.clock.clone();
        let opened = clock.within(limit, async {
            // The first call of a password callback may take longer than a seed node may.
            config.current_password().await?;
            let slots = Arc::new(SlotMap::find(config, router).await?);
            let mut connecting = JoinSet::new();
            for node in slots.nodes() {
                let cx = CallContext::connecting(limit);
                connecting.spawn(async move { node.manager.connection(&cx).await.map(drop) });
            }
            let mut failure = Failure::unavailable("no primary of the cluster has a slot");
            while let Some(connected) = connecting.join_next().await {
                match connected {
                    Ok(Ok(())) => return Ok(slots),
                    Ok(Err(refused)) if failure.is_transient() => failure = refused,
                    _ => {}
                }
            }
            Err(failure)
        });
        let slots = opened.await.unwrap_or_else(|| {
            let message = format!("no connection to a primary of the cluster within {limit:?}");
            Err(Failure::unavailable(message))
        })?;
        let stop = CancellationToken::new();
        let watcher = spawn({
            let slots = Arc::clone(&slots);
            let stop = stop.clone();
            async move {
                tokio::select! { biased; () = stop.cancelled() => {} () = slots.watch() => {} }
            }
        });
        Ok(Self {
            slots,
            watcher,
            _stop: stop.drop_guard(),
        })
    }

    /// The connection to the primary that has `key`.
    pub(super) async fn connection(
        &self,
        cx: &CallContext,
        key: &str,
    ) -> Result<Arc<Connection>, Failure> {
        Ok(self.reach(cx, slot::of(key.as_bytes())).await?.1)
    }

    /// Pings all primaries at once: the connections to those that respond, and a failure that
    /// names the others.
    pub(super) async fn probe(&self, cx: &CallContext) -> (Vec<Arc<Connection>>, Option<Failure>) {
        // The pings say more than its failure.
        let _ = self.slots.refreshed(cx).await;
        let config = self.slots.config();
        let nodes = self.slots.nodes();
        // Leaves the caller time to use those that respond.
        let limit = config.call_timeout / 5 * 2;
        let mut pings = Vec::new();
        for node in &nodes {
            let node = Arc::clone(node);
            let clock = config.clock.clone();
            let ping = async move {
                let connection = node.manager.connection(CallContext::NORMAL).await?;
                match connection.ask(&redis::cmd("PING")).await {
                    Err(Fault::Disconnected(failure)) => Err(failure),
                    _ => Ok(connection),
                }
            };
            pings.push(spawn(async move { clock.within(limit, ping).await }));
        }
        let mut connections = Vec::new();
        let mut causes = Vec::new();
        let mut kind = None;
        for (node, ping) in nodes.iter().zip(pings) {
            let failure = match ping.await {
                Ok(Some(Ok(connection))) => {
                    connections.push(connection);
                    continue;
                }
                Ok(Some(Err(failure))) => failure,
                Ok(None) => Failure::unavailable(format!("no response within {limit:?}")),
                Err(_) => Failure::panicked(),
            };
            kind = Some(failure.kind());
            causes.push(format!("shard {}: {failure}", self.slots.describe(node)));
        }
        (
            connections,
            kind.map(|kind| Failure::new(kind, Sent::No, causes.join("; "))),
        )
    }

    pub(super) fn current_for(&self, key: &str) -> Option<Arc<Connection>> {
        let (_, node) = self.slots.owner(slot::of(key.as_bytes())).ok()?;
        node.manager.current()
    }

    pub(super) fn current(&self) -> Vec<Arc<Connection>> {
        let nodes = self.slots.nodes().into_iter();
        nodes.filter_map(|node| node.manager.current()).collect()
    }

    pub(super) fn slots_of_nobody(&self) -> usize {
        self.slots.of_nobody()
    }

    /// Runs a script where its keys are, for a moment also while they move.
    pub(super) async fn run(&self, cx: &CallContext, call: &Call) -> Result<Value, Fault> {
        const BASE: Duration = Duration::from_millis(5);
        const CAP: Duration = Duration::from_millis(100);
        let config = self.slots.config();
        let until = config.clock.now().after(PATIENCE);
        let mut backoff = Backoff::new(BASE, CAP);
        loop {
            match self.run_once(cx, call).await {
                Err(fault) if fault.is_elsewhere() && config.clock.now() < until => {
                    let pause = backoff.next(config.random.bits());
                    config
                        .clock
                        .sleep_until(config.clock.now().after(pause))
                        .await;
                }
                answer => return answer.map_err(unsettled),
            }
        }
    }

    /// Runs a script where its keys are, and sends it after them once.
    pub(super) async fn run_once(&self, cx: &CallContext, call: &Call) -> Result<Value, Fault> {
        let slot = slot::of(call.key());
        let answer = self.run_at(cx, slot, call).await;
        let Err(Fault::Refused(error)) = &answer else {
            return answer;
        };
        match Elsewhere::read(error) {
            Some(Elsewhere::Moved(there)) => {
                self.slots.moved(slot, &there);
                self.run_at(cx, slot, call).await
            }
            Some(Elsewhere::Ask(there)) => {
                let node = self.slots.at(slot, &there);
                node.accept(node.manager.connection(cx).await?.run_asking(call).await)
            }
            Some(Elsewhere::Between) => {
                self.slots.doubt();
                answer
            }
            None => answer,
        }
    }

    async fn run_at(&self, cx: &CallContext, slot: u16, call: &Call) -> Result<Value, Fault> {
        let (node, connection) = self.reach(cx, slot).await?;
        node.accept(connection.run(call).await)
    }

    /// Runs scripts, in one go at each primary; one result for each.
    pub(super) async fn run_all(
        &self,
        cx: &CallContext,
        calls: Vec<Call>,
        timeouts: Timeouts,
    ) -> Vec<Result<Value, Fault>> {
        if let Err(failure) = self.slots.refreshed(cx).await {
            return vec![Err(failure.into()); calls.len()];
        }
        let calls: Arc<[Call]> = calls.into();
        let mut answers: Vec<Result<Value, Fault>> = Vec::new();
        answers.resize_with(calls.len(), || {
            Err(Fault::Disconnected(Failure::no_answer(
                "no response from the shard",
            )))
        });
        let mut left: Vec<usize> = (0..calls.len()).collect();
        let mut nodes = vec![None; calls.len()];
        for _ in 0..PASSES {
            for (index, node, answer) in self.run_some(&calls, &left, timeouts).await {
                nodes[index] = node;
                answers[index] = answer;
            }
            left.retain(|&index| match &answers[index] {
                Err(Fault::Refused(error)) => match Elsewhere::read(error) {
                    Some(Elsewhere::Moved(there)) => {
                        self.slots.moved(slot::of(calls[index].key()), &there);
                        true
                    }
                    elsewhere => elsewhere.is_some(),
                },
                _ => false,
            });
            if left.is_empty() {
                break;
            }
        }
        // Few: their slots are on the move at this moment.
        for index in left {
            answers[index] = self.run_once(cx, &calls[index]).await;
            nodes[index] = None;
        }
        // Only now: a primary may have been replaced while another shard was awaited.
        let answers = answers
            .into_iter()
            .zip(nodes)
            .map(|(answer, node)| match node {
                Some(node) => node.accept(answer),
                None => answer,
            });
        answers.map(|answer| answer.map_err(unsettled)).collect()
    }

    /// The answers to those of `calls` that are `chosen`, with their nodes.
    async fn run_some(
        &self,
        calls: &Arc<[Call]>,
        chosen: &[usize],
        timeouts: Timeouts,
    ) -> Vec<(usize, Option<Arc<Node>>, Result<Value, Fault>)> {
        let mut groups: BTreeMap<usize, (Arc<Node>, Vec<usize>)> = BTreeMap::new();
        let mut answers = Vec::new();
        for &index in chosen {
            match self.slots.owner(slot::of(calls[index].key())) {
                Ok((number, node)) => {
                    let group = groups.entry(number).or_insert_with(|| (node, Vec::new()));
                    group.1.push(index);
                }
                Err(failure) => answers.push((index, None, Err(Fault::Disconnected(failure)))),
            }
        }
        let mut asked = JoinSet::new();
        for (node, group) in groups.into_values() {
            let calls = Arc::clone(calls);
            asked.spawn(async move {
                let some: Vec<&Call> = group.iter().map(|&index| &calls[index]).collect();
                let answers = match node.manager.connection(CallContext::NORMAL).await {
                    Ok(connection) => connection.run_all(&some, timeouts).await,
                    Err(failure) => vec![Err(Fault::Disconnected(failure)); group.len()],
                };
                (node, Vec::from_iter(group.into_iter().zip(answers)))
            });
        }
        while let Some(done) = asked.join_next().await {
            let Ok((node, group)) = done else { continue };
            let group = group.into_iter();
            answers.extend(group.map(|(at, it)| (at, Some(Arc::clone(&node)), it)));
        }
        answers
    }

    /// The primary that has the slot, and the connection to it. When that fails, another
    /// may have taken its place.
    async fn reach(
        &self,
        cx: &CallContext,
        slot: u16,
    ) -> Result<(Arc<Node>, Arc<Connection>), Failure> {
        if self.watcher.is_finished() {
            return Err(Failure::panicked());
        }
        self.slots.refreshed(cx).await?;
        loop {
            let (_, node) = self.slots.owner(slot)?;
            match node.manager.connection(cx).await {
                Err(failure) => {
                    self.slots.doubt();
                    if Arc::ptr_eq(&node, &self.slots.owner(slot)?.1) {
                        return Err(failure);
                    }
                }
                Ok(connection) => return Ok((node, connection)),
            }
        }
    }
}
