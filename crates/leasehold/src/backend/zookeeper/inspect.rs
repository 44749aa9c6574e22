//! Listing names.

use std::sync::Arc;

use leasehold_core::Name;

use super::{keys, read, steps::Nodes, transport::Transport};
use crate::backend::{
    Cursor, Failure, ScanStep,
    ordered_queue::{self, OrderedQueue, Queue, QueueStore as _},
};

/// How many names a page of a listing looks at.
const PAGE: usize = 200;

pub(super) async fn list(
    nodes: &Nodes<impl Transport>,
    prefix: &str,
    after: Option<&str>,
) -> Result<(Vec<Queue>, Option<String>), Failure> {
    let mut names = names(nodes, prefix).await?;
    names.retain(|name| Some(name.as_str()) > after);
    let more = names.len() > PAGE;
    names.truncate(PAGE);
    let next = names.last().filter(|_| more).map(|it| it.as_str().into());
    Ok((nodes.read(&names, true).await?, next))
}

/// ZooKeeper lists only all children at once, so the cursor keeps them, with the index of the next.
pub(super) async fn scan(
    line: &OrderedQueue<Nodes<impl Transport>>,
    prefix: &str,
    cursor: Option<&Cursor>,
) -> Result<ScanStep, Failure> {
    let nodes = &line.steps;
    let (names, from): (Arc<[Name]>, usize) = match cursor {
        Some(cursor) => cursor.position().cloned()?,
        None => (nodes.authorized(|| names(nodes, prefix)).await?.into(), 0),
    };
    let to = names.len().min(from + PAGE);
    let entries = ordered_queue::statuses(line, &names[from..to]).await?;
    let next = (to < names.len()).then(|| Cursor::new((names, to)));
    Ok(ScanStep::new(entries, next))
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
