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
use crate::backend::Failure;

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
    pub(super) async fn connection(&self, key: &str) -> Result<Arc<Connection>, Failure> {
        match self {
            Self::One(manager) => manager.connection().await,
            Self::Cluster(cluster) => Box::pin(cluster.connection(key)).await,
        }
    }

    /// The connections to all of them.
    pub(super) async fn connections(&self) -> Result<Vec<Arc<Connection>>, Failure> {
        let (connections, missing) = self.probe().await;
        missing.map_or(Ok(connections), Err)
    }

    /// The connections to the primaries that respond, and a failure that names the others.
    pub(super) async fn probe(&self) -> (Vec<Arc<Connection>>, Option<Failure>) {
        match self {
            Self::One(manager) => match manager.connection().await {
                Ok(connection) => (vec![connection], None),
                Err(failure) => (Vec::new(), Some(failure)),
            },
            Self::Cluster(cluster) => Box::pin(cluster.probe()).await,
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
    pub(super) async fn run(&self, call: &Call) -> Result<Value, Failure> {
        match self {
            Self::One(manager) => Ok(manager.connection().await?.run(call).await?),
            Self::Cluster(cluster) => Box::pin(cluster.run(call)).await,
        }
    }

    /// The same once: a call whose keys move is refused.
    pub(super) async fn run_once(&self, call: &Call) -> Result<Value, Fault> {
        match self {
            Self::One(manager) => manager.connection().await?.run(call).await,
            Self::Cluster(cluster) => Box::pin(cluster.run_once(call)).await,
        }
    }

    /// Runs scripts, in one go at each server; one result for each.
    pub(super) async fn run_all(
        &self,
        calls: Vec<Call>,
        timeouts: Timeouts,
    ) -> Vec<Result<Value, Failure>> {
        match self {
            Self::One(manager) => match manager.connection().await {
                Ok(connection) => {
                    let replies = connection.run_all(&calls, timeouts).await.into_iter();
                    replies.map(|reply| reply.map_err(Into::into)).collect()
                }
                Err(failure) => vec![Err(failure); calls.len()],
            },
            Self::Cluster(cluster) => Box::pin(cluster.run_all(calls, timeouts)).await,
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
