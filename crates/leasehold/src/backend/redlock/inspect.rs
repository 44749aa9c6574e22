//! What the nodes together say about names.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc, time::Duration};

use leasehold_core::{FencingToken, Holder, Name, NodeView, Status};

use super::{
    nodes::Nodes,
    round::{Round, Timeout},
    voter::Voter,
};
use crate::backend::{CallContext, Failure, Priority, node::Session};

/// What each node answered, in their order; `None` where there was no answer.
pub(super) type Answers<T> = Vec<Option<Result<T, Failure>>>;

/// Asks every node that is there. All are waited for, for a while: what only some say is easily
/// taken for what a majority says. Fails unless a majority answers.
pub(super) async fn ask<T, F>(
    cx: &CallContext,
    nodes: &Arc<Nodes>,
    question: impl Fn(Arc<dyn Session>) -> F + Send + Sync,
) -> Result<Answers<T>, Failure>
where
    T: Send + 'static,
    F: Future<Output = Result<T, Failure>> + Send + 'static,
{
    let sessions = connected(cx, nodes).await;
    ask_among(cx, nodes, sessions, |_, session| question(session)).await
}

/// The sessions of the nodes that are there, or come in time.
pub(super) async fn connected(cx: &CallContext, nodes: &Nodes) -> Vec<Option<Arc<dyn Session>>> {
    /// For those that are being connected to. They are left out afterwards, and go on connecting.
    const COMING: Duration = Duration::from_millis(300);
    if cx.priority() == Priority::ConnectionCheck {
        nodes.await_voters(COMING).await;
    } else {
        nodes.settle(COMING).await;
    }
    if nodes.sessions().iter().flatten().count() < nodes.size.majority() {
        nodes.settle(nodes.round_timeout).await;
    }
    nodes.sessions()
}

/// [`ask`] with these `sessions`. The question also gets the node's index.
pub(super) async fn ask_among<T, F>(
    cx: &CallContext,
    nodes: &Arc<Nodes>,
    sessions: Vec<Option<Arc<dyn Session>>>,
    question: impl Fn(usize, Arc<dyn Session>) -> F + Send + Sync,
) -> Result<Answers<T>, Failure>
where
    T: Send + 'static,
    F: Future<Output = Result<T, Failure>> + Send + 'static,
{
    let mut round = Round::ask(nodes, sessions, question);
    let mut limit = Timeout::new(&nodes.settings.clock, nodes.round_timeout);
    let mut said = 0;
    let mut answers: Answers<T> = nodes.members.iter().map(|_| None).collect();
    while let Some((at, answer)) = round.within(&mut limit).await {
        said += usize::from(answer.is_ok());
        answers[at] = Some(answer);
        if said >= nodes.size.majority() {
            if cx.priority() == Priority::ConnectionCheck && has_quorum(nodes, &answers) {
                break;
            }
            limit.shorten();
        }
    }
    if said >= nodes.size.majority() {
        return Ok(answers);
    }
    let cause = |(voter, answer): (&Voter, &Option<Result<T, Failure>>)| match (answer, voter) {
        (Some(Ok(_)), _) => None,
        (Some(Err(failure)), _) => Some(failure.to_string()),
        (None, Err(exclusion)) => Some(exclusion.to_string()),
        (None, Ok(_)) => Some("no response".into()),
    };
    let voters = nodes.voters();
    let causes = voters.iter().zip(&answers).map(cause);
    Err(nodes.failure("responds", causes).maybe_sent())
}

/// Whether a majority has answered, not counting the nodes that are excluded from the quorum.
fn has_quorum<T>(nodes: &Nodes, answers: &Answers<T>) -> bool {
    let pairs = nodes.voters().into_iter().zip(answers);
    pairs
        .filter(|it| matches!(it, (Ok(_), Some(Ok(_)))))
        .count()
        >= nodes.size.majority()
}

/// The word of each node, of those too that have no vote.
fn words(nodes: &Nodes, answers: &Answers<Status>) -> Vec<NodeView> {
    let voters = nodes.voters();
    let view = |at: usize| {
        let address = nodes.members[at].address.clone();
        let voter = &voters[at];
        let (holders, failure) = match &answers[at] {
            Some(Ok(status)) => (Some(status.holders.clone()), None),
            Some(Err(failure)) => (None, Some(failure.to_string())),
            None => (None, Some("no response".to_owned())),
        };
        let view = NodeView::new(address, holders);
        match (voter, failure) {
            (Err(exclusion), _) => view.without_vote(exclusion.to_string(), exclusion.left()),
            (Ok(_), Some(failure)) => view.without_vote(failure, None),
            (Ok(_), None) => view,
        }
    };
    (0..answers.len()).map(view).collect()
}

/// Who holds: those that a majority of the nodes names, or may name together with nodes whose word
/// is missing or cannot be trusted. Others have not got it, or not any more.
fn holders(nodes: &Nodes, views: &[NodeView]) -> Vec<Holder> {
    let majority = nodes.size.majority();
    let mut named: BTreeMap<&str, Vec<&Holder>> = BTreeMap::new();
    for holder in views
        .iter()
        .filter_map(|view| view.holders.as_ref())
        .flatten()
    {
        named.entry(&holder.value).or_default().push(holder);
    }
    let holds = |(owner, mut named): (&str, Vec<&Holder>)| {
        let silent = views.iter().filter(|view| view.may_have(owner)).count();
        if named.len() + silent < majority {
            return None;
        }
        // The lease lasts as long as a majority has it.
        named.sort_unstable_by_key(|holder| Reverse(holder.remaining));
        let mut holder = Holder::clone(named[0]);
        holder.remaining = named[named.len().min(majority) - 1].remaining;
        holder.token = common(&named);
        Some(holder)
    };
    named.into_iter().filter_map(holds).collect()
}

/// The fencing token that most nodes have: those that won the lock have the same. One that was late
/// has another, which may be greater.
fn common(named: &[&Holder]) -> Option<FencingToken> {
    let tokens = || named.iter().filter_map(|holder| holder.token);
    let frequency = |token: &FencingToken| tokens().filter(|other| other == token).count();
    tokens().max_by_key(|token| (frequency(token), *token))
}

pub(super) async fn one(
    cx: &CallContext,
    nodes: &Arc<Nodes>,
    name: &Name,
) -> Result<Status, Failure> {
    let answers = ask(cx, nodes, |session| {
        let name = name.clone();
        async move { session.inspect(&name).await }
    });
    let views = words(nodes, &answers.await?);
    let holders = holders(nodes, &views);
    Ok(Status::new(name.as_str().into(), holders, Vec::new()).with_nodes(views))
}

/// The names that a majority holds, by the statuses that each node has `found`.
pub(super) fn merge(nodes: &Nodes, found: Answers<Vec<Status>>) -> Vec<Status> {
    // A node that has not found a name says that it is free.
    let free =
        |it: &Result<_, Failure>| it.as_ref().map(|_| Status::default()).map_err(Clone::clone);
    let silent: Answers<Status> = found.iter().map(|it| it.as_ref().map(free)).collect();
    let silent = words(nodes, &silent);
    let mut views: BTreeMap<String, Vec<NodeView>> = BTreeMap::new();
    for (at, statuses) in found.into_iter().enumerate() {
        for status in statuses.into_iter().flatten().flatten() {
            let views = views.entry(status.name);
            views.or_insert_with(|| silent.clone())[at].holders = Some(status.holders);
        }
    }
    let entry = |(name, views): (String, Vec<NodeView>)| {
        Status::new(name, holders(nodes, &views), Vec::new())
    };
    let entries = views.into_iter().map(entry);
    entries.filter(|it| !it.is_free()).collect()
}
