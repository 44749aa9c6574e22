//! The requests under the queue operations. This project's simulator implements them too, because the client
//! library has its own sockets and timers, and cannot run in virtual time.

use std::{fmt, sync::Arc};

use leasehold_core::Ttl;
use zookeeper_client::{Error, MultiReadResult, MultiWriteResult, Stat};

use super::Config;
pub use super::{
    keys::{Tree, decode},
    queue_store::Nodes,
};
use crate::{
    backend::{
        Failure,
        ordered_queue::{self, OrderedQueue},
    },
    clock::Clock,
};

/// The reply to a request.
pub trait Reply<T, E = Error>: Future<Output = Result<T, E>> + Send {}

impl<T, E, F: Future<Output = Result<T, E>> + Send> Reply<T, E> for F {}

/// Keeps one session at a time.
pub trait Transport: fmt::Debug + Send + Sync + 'static {
    type Session: Requests;

    /// The session, once it is connected; a failure with nothing sent when it takes too long.
    fn current(&self) -> impl Reply<Self::Session, Failure>;
}

/// The requests of a session, which are executed in the order of sending. Those that the steps
/// pipeline are sent by the call: `sync`, `list`, `list_all`, `get_all`, `create` and
/// `create_containers`.
pub trait Requests: ordered_queue::Session {
    /// How long the servers keep the session's nodes after they last heard from it.
    fn timeout(&self) -> Ttl;

    fn exists(&self, path: &str) -> impl Reply<Option<Stat>>;

    fn sync(&self, path: &str) -> impl Reply<()>;

    fn list(&self, path: &str) -> impl Reply<Vec<String>>;

    fn list_all(&self, paths: &[String]) -> impl Reply<Vec<MultiReadResult>>;

    fn get_all(&self, paths: &[String]) -> impl Reply<Vec<MultiReadResult>>;

    /// Reads a node. The returned future completes at its next change.
    fn get_and_watch(
        &self,
        path: &str,
    ) -> impl Future<Output = Result<(Vec<u8>, Stat, impl Future + Send), Error>> + Send;

    /// Lists a node's children. The returned future completes when one is added or deleted.
    fn list_and_watch(
        &self,
        path: &str,
    ) -> impl Future<Output = Result<(Vec<String>, impl Future + Send), Error>> + Send;

    /// Creates an ephemeral sequential node, and returns its path.
    fn create<'a>(&'a self, stem: &'a str, data: &[u8]) -> impl Reply<(String, Stat)>;

    /// Creates several in one transaction.
    fn create_all(&self, nodes: &[(String, Vec<u8>)]) -> impl Reply<Vec<MultiWriteResult>>;

    /// Creates `path` and its ancestors as containers, which the servers delete once they are empty.
    /// The reply only has to be awaited to learn why a child found no parent.
    fn create_containers<'a>(&'a self, path: &'a str) -> impl Reply<(), Failure>;

    /// Writes a node, if it and the node `check` have these versions.
    fn set(
        &self,
        node: (&str, i32),
        data: &[u8],
        check: Option<(&str, i32)>,
    ) -> impl Reply<Vec<MultiWriteResult>>;

    fn delete(&self, path: &str) -> impl Reply<()>;

    /// Fails if the sync window leaves no validity, as the replies so far show it.
    fn check_window(&self, _tree: &Tree) -> impl Reply<(), Failure> {
        async { Ok(()) }
    }

    /// Fails if a new node has no validity, or if other users may delete it against the URL's wish.
    fn check_node(&self, _parent: &str, _node: &ordered_queue::Entry) -> impl Reply<(), Failure> {
        async { Ok(()) }
    }

    /// Shows the current password, after a request was denied. Returns whether a retry may succeed.
    fn refresh_login(&self) -> impl Future<Output = bool> + Send {
        async { false }
    }
}

/// Starts a client on `transport`.
pub fn start<T: Transport>(
    transport: Arc<T>,
    config: &Config,
    clock: Clock,
) -> Result<Arc<OrderedQueue<Nodes<T>>>, Failure> {
    let nodes = Nodes {
        sessions: transport,
        tree: config.tree()?,
        layout: config.layout,
        clock: clock.clone(),
    };
    Ok(OrderedQueue::new(nodes, clock, config.activity.clone()))
}
