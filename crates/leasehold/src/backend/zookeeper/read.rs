//! Reading nodes, several in one request, and the queue that they make.

use leasehold_core::{Mode, store::ordered_queue};
use zookeeper_client::{Error, MultiReadResult, Stat};

use super::{
    failure::{from_error, protocol},
    keys::Child,
    transport::Requests,
};
use crate::backend::{
    Failure,
    common::text::one_line,
    ordered_queue::{Entry, EntryValue, Queue, Who, unique},
};

/// How many nodes one request reads: its answer stays far below what servers and clients take.
const BATCH: usize = 200;

/// From how many nodes on a round trip takes no further queue. A session answers in order, so its
/// renewals wait behind these reads.
const IN_FLIGHT: usize = 2 * BATCH;

/// How many of those that hold are read, if one of them says what their fencing token is.
const ENOUGH: usize = 32;

/// A node as it was read.
#[derive(Clone, Debug)]
pub(super) struct Seen {
    pub(super) stat: Stat,
    value: Option<EntryValue>,
    note: Option<String>,
}

impl Seen {
    pub(super) fn new(data: &[u8], stat: Stat) -> Self {
        let value = EntryValue::read(data);
        let text = one_line(&String::from_utf8_lossy(data)).trim().to_owned();
        let note = Some(text).filter(|text| value.is_none() && !text.is_empty());
        Self { stat, value, note }
    }

    /// Whether nothing was written since `entry` was read. One that was not, because it only
    /// waited, had written nothing: a writer that became a reader has, and a permit that came in.
    pub(super) fn is_as_in(&self, entry: &Entry) -> bool {
        match entry.who {
            Who::Unread => self.value.as_ref().is_none_or(|value| {
                value.phase.is_none() && (value.mode != Mode::Read || entry.mode == Mode::Read)
            }),
            _ => i64::from(self.stat.version) == entry.version && self.stat.czxid == entry.created,
        }
    }

    pub(super) fn put_into(self, entry: &mut Entry) {
        let Self { stat, value, note } = self;
        entry.created = stat.czxid;
        entry.version = i64::from(stat.version);
        entry.session = stat.ephemeral_owner;
        entry.left = value.as_ref().and_then(|value| Some(value.session?.get()));
        entry.who = match value {
            Some(value) => {
                // Other programs go by the name, and wait for a writer that became a reader.
                if value.mode == Mode::Read {
                    entry.mode = Mode::Read;
                }
                Who::Ours(value)
            }
            None => {
                let shown = entry.key.rsplit('/').next().unwrap_or_default().to_owned();
                Who::Foreign { shown, note }
            }
        };
    }
}

/// An entry that was created just now.
pub(super) fn own(path: String, value: EntryValue, stat: &Stat) -> Entry {
    Entry {
        key: path,
        unique: Some(unique(&value.owner).into()),
        mode: value.mode,
        created: stat.czxid,
        version: i64::from(stat.version),
        session: stat.ephemeral_owner,
        left: None,
        who: Who::Ours(value),
    }
}

/// The queue that these children of `parent` make, first come, first served. Those that hold are
/// read, all if it is wanted `in_full`; `own` need not be.
///
/// The numbers in the nodes' names give the order, until the counter behind them comes to its end.
/// From there on it is asked when each was created.
pub(super) async fn queue(
    session: &impl Requests,
    parent: &str,
    children: Vec<String>,
    own: Option<&Entry>,
    in_full: bool,
) -> Result<Queue, Failure> {
    let draft = Draft::new(parent, children, own, in_full);
    Ok(queues(session, vec![draft]).await?.remove(0))
}

/// A [`queue`] for each of `drafts`, in their order. They share their round trips.
pub(super) async fn queues(
    session: &impl Requests,
    mut drafts: Vec<Draft>,
) -> Result<Vec<Queue>, Failure> {
    loop {
        let (mut counts, mut paths) = (Vec::new(), Vec::new());
        for next in drafts.iter().map(Draft::next_paths) {
            counts.push(next.len());
            paths.extend(next);
            if paths.len() >= IN_FLIGHT {
                break;
            }
        }
        if paths.is_empty() {
            return Ok(drafts.into_iter().map(Draft::finish).collect());
        }
        let mut results = paths.iter().zip(nodes(session, &paths).await?);
        for (draft, count) in drafts.iter_mut().zip(counts) {
            for (path, seen) in results.by_ref().take(count) {
                draft.fill(path, seen);
            }
        }
    }
}

/// A queue whose nodes are being read.
pub(super) struct Draft {
    entries: Vec<Entry>,
    reads_all: bool,
}

impl Draft {
    pub(super) fn new(
        parent: &str,
        children: Vec<String>,
        own: Option<&Entry>,
        in_full: bool,
    ) -> Self {
        let mut claims: Vec<Child> = children.into_iter().filter_map(Child::read).collect();
        let reads_all = in_full || claims.iter().any(Child::is_past_counting);
        claims.sort_by_key(|child| child.number);
        let entry = |child: Child| {
            let key = format!("{parent}/{}", child.node);
            match own.filter(|own| own.key == key) {
                Some(own) => own.clone(),
                None => unread(key, &child),
            }
        };
        let entries = claims.into_iter().map(entry).collect();
        Self { entries, reads_all }
    }

    /// The nodes to read next; none once enough is known.
    fn next_paths(&self) -> Vec<String> {
        let unread = |entries: &[Entry]| -> Vec<String> {
            let unread = entries.iter().filter(|entry| entry.who == Who::Unread);
            unread.map(|entry| entry.key.clone()).collect()
        };
        if self.reads_all {
            return unread(&self.entries);
        }
        let modes: Vec<Mode> = self.entries.iter().map(|entry| entry.mode).collect();
        let holders = ordered_queue::holders(&modes);
        let mut paths = unread(&self.entries[..holders]);
        let phase = |entry: &Entry| entry.value().is_some_and(|value| value.phase.is_some());
        // A waiter watches the last holder, and could not tell from an unread node what is new.
        let last = unread(&self.entries[holders.saturating_sub(1)..holders]);
        if holders - paths.len() >= ENOUGH && self.entries.iter().any(phase) {
            return last;
        }
        if paths.len() > ENOUGH {
            paths.truncate(ENOUGH);
            paths.extend(last);
        }
        paths
    }

    fn fill(&mut self, path: &str, seen: Option<Seen>) {
        let at = self.entries.iter().position(|entry| entry.key == path);
        match (at, seen) {
            (Some(at), Some(seen)) => seen.put_into(&mut self.entries[at]),
            // It has left since.
            (Some(at), None) => drop(self.entries.remove(at)),
            (None, _) => {}
        }
    }

    fn finish(mut self) -> Queue {
        if self.reads_all {
            self.entries.sort_by_key(|entry| entry.created);
        }
        Queue {
            entries: self.entries,
            ..Queue::default()
        }
    }
}

fn unread(key: String, child: &Child) -> Entry {
    Entry {
        key,
        unique: child.unique().map(Into::into),
        mode: child.mode,
        created: 0,
        version: 0,
        session: 0,
        who: Who::Unread,
        left: None,
    }
}

/// The nodes at these paths in their order; none for one that is gone.
pub(super) async fn nodes(
    session: &impl Requests,
    paths: &[String],
) -> Result<Vec<Option<Seen>>, Failure> {
    // All are on their way before the first is awaited.
    let answers = Vec::from_iter(paths.chunks(BATCH).map(|it| session.get_all(it)));
    let mut seen = Vec::with_capacity(paths.len());
    for answer in answers {
        for result in answer.await.map_err(from_error)? {
            seen.push(match result {
                MultiReadResult::Data { data, stat } => Some(Seen::new(&data, stat)),
                MultiReadResult::Error { err: Error::NoNode } => None,
                MultiReadResult::Error { err } => return Err(from_error(err)),
                _ => return Err(protocol("unexpected response to getData")),
            });
        }
    }
    if seen.len() != paths.len() {
        return Err(protocol("wrong number of results in a multi-read"));
    }
    Ok(seen)
}

/// The children of the nodes at these paths in their order; none for a node that is not there.
pub(super) async fn children(
    session: &impl Requests,
    paths: &[String],
) -> Result<Vec<Vec<String>>, Failure> {
    let answers = Vec::from_iter(paths.chunks(BATCH).map(|it| session.list_all(it)));
    let mut lists = Vec::with_capacity(paths.len());
    for answer in answers {
        for result in answer.await.map_err(from_error)? {
            lists.push(match result {
                MultiReadResult::Children { children } => children,
                MultiReadResult::Error { err: Error::NoNode } => Vec::new(),
                MultiReadResult::Error { err } => return Err(from_error(err)),
                _ => return Err(protocol("unexpected response to getChildren")),
            });
        }
    }
    if lists.len() != paths.len() {
        return Err(protocol("wrong number of results in a multi-read"));
    }
    Ok(lists)
}

/// The children of one node; none if it is not there.
pub(super) async fn children_of(
    session: &impl Requests,
    path: &str,
) -> Result<Vec<String>, Failure> {
    match session.list(path).await {
        Ok(children) => Ok(children),
        Err(Error::NoNode) => Ok(Vec::new()),
        Err(error) => Err(from_error(error)),
    }
}

/// As [`children_of`], not older than this call: other clients' changes that were answered before
/// it are in.
pub(super) async fn children_now(
    session: &impl Requests,
    path: &str,
) -> Result<Vec<String>, Failure> {
    // `sync` is sent by the call, and the listing when it is first polled.
    let (sync, children) = tokio::join!(session.sync(path), children_of(session, path));
    sync.map_err(from_error).and(children)
}
