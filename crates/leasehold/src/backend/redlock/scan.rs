//! Listing in steps. The nodes are scanned side by side, and each has its own order, so a name is
//! inspected on all of them when the first has found it.

use std::{collections::BTreeSet, sync::Arc};

use leasehold_core::Name;

use super::{
    inspect::{self, Answers},
    nodes::Nodes,
};
use crate::{
    backend::{CallContext, Cursor, Failure, ScanStep, node::Session},
    sync::Mutex,
};

#[derive(Clone)]
enum Progress {
    Start,
    At(Cursor),
    Done,
}

struct Position {
    /// The nodes that have answered every step. They are a majority, so one of them has each lock.
    sessions: Vec<Option<Arc<dyn Session>>>,
    progress: Vec<Progress>,
    /// The names of the steps before the last.
    seen: Arc<Mutex<BTreeSet<Name>>>,
    /// Those of the last step. Only the next adds them to `seen`, because a step may be repeated.
    latest: Arc<[Name]>,
}

pub(super) async fn step(
    cx: &CallContext,
    nodes: &Arc<Nodes>,
    prefix: &str,
    cursor: Option<&Cursor>,
) -> Result<ScanStep, Failure> {
    if let Some(cursor) = cursor {
        return advance(cx, nodes, prefix, cursor.position()?).await;
    }
    let sessions = inspect::connected(cx, nodes).await;
    let start = Position {
        progress: vec![Progress::Start; sessions.len()],
        sessions,
        seen: Arc::default(),
        latest: Arc::default(),
    };
    advance(cx, nodes, prefix, &start).await
}

async fn advance(
    cx: &CallContext,
    nodes: &Arc<Nodes>,
    prefix: &str,
    from: &Position,
) -> Result<ScanStep, Failure> {
    let found = inspect::ask_among(cx, nodes, from.sessions.clone(), |at, session| {
        let prefix = prefix.to_owned();
        let progress = from.progress[at].clone();
        async move {
            match progress {
                Progress::Start => session.scan(&prefix, None).await,
                Progress::At(it) => session.scan(&prefix, Some(&it)).await,
                Progress::Done => Ok((Vec::new(), None)),
            }
        }
    });
    let found = found.await?;
    let mut sessions = answering(&from.sessions, &found);
    let mut names = BTreeSet::new();
    let mut progress = Vec::new();
    for answer in found {
        let (some, next) = answer.and_then(Result::ok).unwrap_or_default();
        names.extend(some);
        progress.push(next.map_or(Progress::Done, Progress::At));
    }
    let latest: Arc<[Name]> = {
        let mut seen = from.seen.lock();
        seen.extend(from.latest.iter().cloned());
        names.into_iter().filter(|it| !seen.contains(it)).collect()
    };
    let mut entries = Vec::new();
    if !latest.is_empty() {
        let statuses = inspect::ask_among(cx, nodes, sessions.clone(), |_, session| {
            let names = Arc::clone(&latest);
            async move { session.statuses(&names).await }
        });
        let statuses = statuses.await?;
        sessions = answering(&sessions, &statuses);
        entries = inspect::merge(nodes, statuses);
    }
    let mut states = sessions.iter().zip(&progress);
    let goes_on = states.any(|it| matches!(it, (Some(_), Progress::At(_))));
    let next = Position {
        sessions,
        progress,
        seen: Arc::clone(&from.seen),
        latest,
    };
    Ok(ScanStep::new(entries, goes_on.then(|| Cursor::new(next))))
}

/// Leaves out the nodes that have failed, or each further step would wait for them.
fn answering<T>(
    sessions: &[Option<Arc<dyn Session>>],
    answers: &Answers<T>,
) -> Vec<Option<Arc<dyn Session>>> {
    let pairs = sessions.iter().zip(answers);
    let kept = pairs.map(|(it, answer)| it.clone().filter(|_| matches!(answer, Some(Ok(_)))));
    kept.collect()
}
