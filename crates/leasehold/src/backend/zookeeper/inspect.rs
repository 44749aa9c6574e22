//! Listing names.

use leasehold_core::Name;

use super::{keys, read, steps::Nodes, transport::Transport};
use crate::backend::{
    Failure,
    line::{Queue, Steps as _},
};

/// How many names a page of a listing looks at.
const PAGE: usize = 200;

pub(super) async fn list(
    nodes: &Nodes<impl Transport>,
    prefix: &str,
    after: Option<&str>,
) -> Result<(Vec<Queue>, Option<String>), Failure> {
    let session = nodes.sessions.current().await?;
    let children = read::children_now(&session, nodes.tree.root()).await?;
    let mut names: Vec<String> = children.iter().filter_map(|it| keys::decode(it)).collect();
    names.retain(|name| name.starts_with(prefix) && after.is_none_or(|after| **name > *after));
    names.sort_unstable();
    let more = names.len() > PAGE;
    names.truncate(PAGE);
    let next = names.last().filter(|_| more).cloned();
    let names = names.into_iter().filter_map(|name| Name::new(name).ok());
    let names: Vec<Name> = names.collect();
    Ok((nodes.read(&names, true).await?, next))
}
