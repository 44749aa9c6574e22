//! Ends a lease that an operator has seen.

use std::sync::Arc;

use leasehold_core::Name;

use super::{inspect, nodes::Nodes, round::Round};
use crate::backend::{CallContext, Failure, node::Session};

/// Deletes `observed` on every node, and returns whether it held the lock.
///
/// The deletions cannot tell a lease from the remains of one, because the first of them notifies
/// the holder, whose release may overtake the others. So an inspection comes first.
pub(super) async fn run(
    cx: &CallContext,
    nodes: &Arc<Nodes>,
    name: &Name,
    observed: &str,
) -> Result<bool, Failure> {
    let status = inspect::one(cx, nodes, name).await?;
    let delete = |_, session: Arc<dyn Session>| {
        let name = name.clone();
        let observed = observed.to_owned();
        async move { session.force_release(&name, &observed).await }
    };
    let sessions = |has_answered: bool| {
        let all = nodes.sessions().into_iter().zip(&status.nodes);
        Vec::from_iter(all.map(|(it, view)| it.filter(|_| view.holders.is_some() == has_answered)))
    };
    // The call has no time to wait for a silent node again.
    Round::ask(nodes, sessions(false), delete).send();
    let answers = inspect::ask_among(cx, nodes, sessions(true), delete).await?;
    let has_deleted = answers.iter().any(|it| matches!(it, Some(Ok(true))));
    Ok(has_deleted && status.holders.iter().any(|it| it.value == observed))
}
