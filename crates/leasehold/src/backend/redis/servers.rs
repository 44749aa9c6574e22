//! Which connection leads to a lock: there is one, or one for each primary of a cluster.

use std::sync::Arc;

use redis::Value;

use super::{
    cluster::Cluster,
    config::Config,
    connection::{Connection, ConnectionManager, Fault, Timeouts},
    push::Router,
    script::Call,
    sentinel::Watch,
    topology::Topology,
};
use crate::backend::{CallContext, Failure};

/// The servers that have the locks.
#[derive(Debug)]
pub(super) enum Servers {
    /// One has them all; which one may change.
    One(ConnectionManager),
    /// Each has some.
    Cluster(Cluster),
}

impl Servers {
    /// Connects for the first time, so that a wrong address or password is found at once.
    pub(super) async fn open(config: Config, router: Arc<Router>) -> Result<Self, Failure> {
        // On the heap, as all that only a cluster needs: each wait would carry room for it.
        Ok(match config.topology {
            Topology::Cluster(_) => Self::Cluster(Box::pin(Cluster::open(config, router)).await?),
            _ => Self::One(Box::pin(ConnectionManager::open(config, router)).await?),
        })
    }

    /// The connection to the server that has `key`.
    pub(super) async fn connection(
        &self,
        cx: &CallContext,
        key: &str,
    ) -> Result<Arc<Connection>, Failure> {
        match self {
            Self::One(manager) => manager.connection(cx).await,
            Self::Cluster(cluster) => Box::pin(cluster.connection(cx, key)).await,
        }
    }

    /// The connections to all of them.
    pub(super) async fn connections(
        &self,
        cx: &CallContext,
    ) -> Result<Vec<Arc<Connection>>, Failure> {
        let (connections, missing) = self.probe(cx).await;
        missing.map_or(Ok(connections), Err)
    }

    /// The connections to the primaries that respond, and a failure that names the others.
    pub(super) async fn probe(&self, cx: &CallContext) -> (Vec<Arc<Connection>>, Option<Failure>) {
        match self {
            Self::One(manager) => match manager.connection(cx).await {
                Ok(connection) => (vec![connection], None),
                Err(failure) => (Vec::new(), Some(failure)),
            },
            Self::Cluster(cluster) => Box::pin(cluster.probe(cx)).await,
        }
    }

    /// Those that can be used at this moment.
    pub(super) fn current(&self) -> Vec<Arc<Connection>> {
        match self {
            Self::One(manager) => manager.current().into_iter().collect(),
            Self::Cluster(cluster) => cluster.current(),
        }
    }

    /// The connection to the server that has `key`, if it is up.
    pub(super) fn current_for(&self, key: &str) -> Option<Arc<Connection>> {
        match self {
            Self::One(manager) => manager.current(),
            Self::Cluster(cluster) => cluster.current_for(key),
        }
    }

    /// Runs a script where its keys are. While these move, that is tried again for a moment.
    pub(super) async fn run(&self, cx: &CallContext, call: &Call) -> Result<Value, Fault> {
        match self {
            Self::One(manager) => manager.connection(cx).await?.run(call).await,
            Self::Cluster(cluster) => Box::pin(cluster.run(cx, call)).await,
        }
    }

    /// The same once: a call whose keys move is refused.
    pub(super) async fn run_once(&self, cx: &CallContext, call: &Call) -> Result<Value, Fault> {
        match self {
            Self::One(manager) => manager.connection(cx).await?.run(call).await,
            Self::Cluster(cluster) => Box::pin(cluster.run_once(cx, call)).await,
        }
    }

    /// Runs scripts, in one go at each server; one result for each.
    pub(super) async fn run_all(
        &self,
        cx: &CallContext,
        calls: Vec<Call>,
        timeouts: Timeouts,
    ) -> Vec<Result<Value, Fault>> {
        match self {
            Self::One(manager) => match manager.connection(cx).await {
                Ok(connection) => connection.run_all(&calls, timeouts).await,
                Err(failure) => vec![Err(failure.into()); calls.len()],
            },
            Self::Cluster(cluster) => Box::pin(cluster.run_all(cx, calls, timeouts)).await,
        }
    }

    pub(super) fn sentinels(&self) -> Option<Arc<Watch>> {
        match self {
            Self::One(manager) => manager.sentinels.clone(),
            Self::Cluster(_) => None,
        }
    }

    /// How many slots of a cluster have no primary.
    pub(super) fn slots_of_nobody(&self) -> Option<usize> {
        match self {
            Self::One(_) => None,
            Self::Cluster(cluster) => Some(cluster.slots_of_nobody()),
        }
    }

    /// Whether locks of several names can be in different servers.
    pub(super) const fn are_apart(&self) -> bool {
        matches!(self, Self::Cluster(_))
    }
}
