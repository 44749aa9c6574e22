//! Listing names.

use std::sync::Arc;

use leasehold_core::Name;

use super::{keys, queue_store::Nodes, read, transport::Transport};
use crate::backend::{
    CallContext, Cursor, Failure,
    ordered_queue::{Queue, QueueStore as _},
};

/// How many names a step of a scan looks at.
const PAGE: usize = 200;

/// ZooKeeper lists only all children at once, so the cursor keeps them, with the index of the next.
pub(super) async fn scan(
    nodes: &Nodes<impl Transport>,
    prefix: &str,
    cursor: Option<&Cursor>,
) -> Result<(Vec<Queue>, Option<Cursor>), Failure> {
    let (names, from): (Arc<[Name]>, usize) = match cursor {
        Some(cursor) => cursor.position().cloned()?,
        None => (nodes.authorized(|| names(nodes, prefix)).await?.into(), 0),
    };
    let to = names.len().min(from + PAGE);
    let queues = nodes
        .read(CallContext::NORMAL, &names[from..to], true)
        .await?;
    let next = (to < names.len()).then(|| Cursor::new((names, to)));
    Ok((queues, next))
}

/// The names that begin with `prefix` and have a node, sorted.
async fn names(nodes: &Nodes<impl Transport>, prefix: &str) -> Result<Vec<Name>, Failure> {
    let session = nodes.sessions.current().await?;
    let children = read::children_now(&session, nodes.tree.root()).await?;
    let mut names: Vec<String> = children.iter().filter_map(|it| keys::decode(it)).collect();
    names.retain(|name| name.starts_with(prefix));
    names.sort_unstable();
    Ok(names
        .into_iter()
        .filter_map(|it| Name::new(it).ok())
        .collect())
}
