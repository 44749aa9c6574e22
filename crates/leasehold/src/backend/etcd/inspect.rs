//! Listing names, and asking how long entries are kept; changes nothing.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::Duration,
};

use super::{
    keys::Span,
    leases::told,
    queue_store::Keys,
    read,
    retry::CallError,
    store::{get, range_of, revision, whole},
    transport::Transport,
    wire::{KeyValue, RangeRequest, TxnRequest},
};
use crate::{
    backend::{CallContext, Failure, ordered_queue::Queue},
    error::ErrorKind,
};

/// How many keys are read for a page of a listing.
const PAGE: i64 = 500;
/// How many queues are read in one transaction.
const BATCH: usize = 100;
/// The revision that asks for the current state.
pub(super) const LATEST: i64 = 0;

/// A page of the names that begin with `prefix`.
///
/// All pages are read at the revision of the first, so a name is on exactly one of them: that of
/// its first key. Names that lie below another (`a/b` and `a`) have their keys in between.
pub(super) async fn list(
    cx: &CallContext,
    keys: &Keys<impl Transport>,
    prefix: &str,
    after: Option<&str>,
) -> Result<(Vec<Queue>, Option<String>), Failure> {
    let Span { from, to } = keys.prefix.names(prefix);
    let cursor = after.and_then(Cursor::read);
    let mut range = RangeRequest {
        key: cursor.as_ref().map_or_else(|| from.clone(), Cursor::start),
        range_end: to,
        limit: PAGE,
        revision: cursor.as_ref().map_or(LATEST, |cursor| cursor.revision),
        ..RangeRequest::default()
    };
    let answer = match keys.store.range(cx, &range).await {
        Err(CallError::Compacted) => {
            range.revision = LATEST;
            keys.store.range(cx, &range).await?
        }
        answer => answer?,
    };
    let at = match range.revision {
        LATEST => revision(answer.header.as_ref())?,
        fixed => fixed,
    };
    let next = answer.kvs.last().filter(|_| answer.more).map(|last| {
        let cursor = Cursor {
            revision: at,
            key: last.key.clone(),
        };
        cursor.write()
    });
    let seen = Window {
        from: &range.key,
        first_of_all: &from,
        last: answer
            .kvs
            .last()
            .filter(|_| answer.more)
            .map(|kv| &kv.key[..]),
    };
    let mut queues = queues(cx, keys, prefix, at, &answer.kvs, &seen).await?;
    add_remaining_times(cx, keys, &mut queues).await?;
    Ok((queues, next))
}

/// What a page has read of all keys.
struct Window<'a> {
    from: &'a [u8],
    first_of_all: &'a [u8],
    /// None when nothing comes behind it.
    last: Option<&'a [u8]>,
}

impl Window<'_> {
    /// Whether all keys of a span were read.
    fn covers(&self, span: &Span) -> bool {
        let begins = self.from == self.first_of_all || span.from.as_slice() >= self.from;
        begins && self.last.is_none_or(|last| span.to.as_slice() <= last)
    }
}

/// The queues of those names whose first key is on this page.
async fn queues(
    cx: &CallContext,
    keys: &Keys<impl Transport>,
    prefix: &str,
    at: i64,
    kvs: &[KeyValue],
    seen: &Window<'_>,
) -> Result<Vec<Queue>, Failure> {
    let mut by_name: BTreeMap<&str, Vec<KeyValue>> = BTreeMap::new();
    for kv in kvs {
        if let Some((name, _)) = keys.prefix.split(&kv.key)
            && name.starts_with(prefix)
        {
            by_name.entry(name).or_default().push(kv.clone());
        }
    }
    let mut queues = Vec::new();
    let mut partial = Vec::new();
    for (name, kvs) in by_name {
        if seen.covers(&keys.prefix.queue(name)) {
            queues.push(read::queue(&keys.prefix, name, at, kvs));
        } else {
            partial.push(name);
        }
    }
    for queue in read_queues(cx, keys, &partial, at).await? {
        let first = queue.entries.iter().map(|entry| entry.key.as_bytes()).min();
        if first.is_some_and(|first| first >= seen.from) {
            queues.push(queue);
        }
    }
    queues.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(queues)
}

/// The queues of `names` at revision `at`, which may be [`LATEST`].
pub(super) async fn read_queues(
    cx: &CallContext,
    keys: &Keys<impl Transport>,
    names: &[&str],
    at: i64,
) -> Result<Vec<Queue>, Failure> {
    let mut queues = Vec::with_capacity(names.len());
    for names in names.chunks(BATCH) {
        let range = |name: &&str| {
            let mut range = whole(keys.prefix.queue(name));
            range.revision = at;
            get(range)
        };
        let txn = TxnRequest {
            success: names.iter().map(range).collect(),
            ..TxnRequest::default()
        };
        let answer = keys.store.txn(cx, &txn).await?.value;
        let at = match at {
            LATEST => revision(answer.header.as_ref())?,
            fixed => fixed,
        };
        for (index, name) in names.iter().enumerate() {
            let kvs = range_of(&answer.responses, index)?.kvs.clone();
            queues.push(read::queue(&keys.prefix, name, at, kvs));
        }
    }
    Ok(queues)
}

/// Where the next page begins, and the revision all pages are read at.
struct Cursor {
    revision: i64,
    key: Vec<u8>,
}

impl Cursor {
    fn write(&self) -> String {
        let hex: String = self.key.iter().map(|byte| format!("{byte:02x}")).collect();
        format!("{}:{hex}", self.revision)
    }

    fn read(text: &str) -> Option<Self> {
        let (revision, hex) = text.split_once(':')?;
        let byte = |at: usize| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
        Some(Self {
            revision: revision.parse().ok().filter(|&revision| revision > 0)?,
            key: (0..hex.len()).step_by(2).map(byte).collect::<Option<_>>()?,
        })
    }

    /// The first key behind it.
    fn start(&self) -> Vec<u8> {
        let mut start = self.key.clone();
        start.push(0);
        start
    }
}

/// Fills in the remaining time of each entry. If a lease is gone, its entry has ended or moved to
/// another lease since it was read, so that queue is read once more.
pub(super) async fn add_remaining_times(
    cx: &CallContext,
    keys: &Keys<impl Transport>,
    queues: &mut [Queue],
) -> Result<(), Failure> {
    let gone = ask_leases(cx, &*keys.store, queues).await?;
    let is_stale = |queue: &&mut Queue| queue.entries.iter().any(|it| gone.contains(&it.session));
    let stale: Vec<&mut Queue> = queues.iter_mut().filter(is_stale).collect();
    if stale.is_empty() {
        return Ok(());
    }
    let names: Vec<&str> = stale.iter().map(|queue| queue.name.as_str()).collect();
    let mut current = read_queues(cx, keys, &names, LATEST).await?;
    ask_leases(cx, &*keys.store, &mut current).await?;
    for (stale, current) in stale.into_iter().zip(current) {
        *stale = current;
    }
    Ok(())
}

/// Gives each timed entry the remaining time of its lease, and returns the leases that are gone.
async fn ask_leases(
    cx: &CallContext,
    store: &impl Transport,
    queues: &mut [Queue],
) -> Result<BTreeSet<i64>, Failure> {
    let entries = queues.iter().flat_map(Queue::timed_entries);
    let leases: BTreeSet<i64> = entries
        .map(|entry| entry.session)
        .filter(|&it| it != 0)
        .collect();
    let leases = Vec::from_iter(leases);
    let answers = match store.times_to_live(cx, &leases).await {
        Err(failure) if failure.kind() == ErrorKind::Unsupported => return Ok(BTreeSet::new()),
        answers => answers?,
    };
    let left = answers.iter().map(|answer| {
        // Servers cut off what is less than a second.
        let seconds = answer.ttl.saturating_add(1).min(answer.granted);
        Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
    });
    let left: HashMap<i64, Duration> = leases.iter().copied().zip(left).collect();
    for entry in queues.iter_mut().flat_map(|queue| &mut queue.entries) {
        let left = left.get(&entry.session).copied();
        entry.left = match entry.value() {
            Some(value) => left.map(|left| told(left, value.ttl)),
            None => left,
        };
    }
    let gone = leases
        .into_iter()
        .zip(&answers)
        .filter(|it| it.1.granted <= 0);
    Ok(gone.map(|(lease, _)| lease).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_is_read_back_and_anything_else_is_none() {
        let cursor = Cursor {
            revision: 7,
            key: vec![0, 255, b'a'],
        };
        let read = Cursor::read(&cursor.write()).unwrap();
        assert_eq!((read.revision, read.key), (7, vec![0, 255, b'a']));
        for text in ["", "7", "x:00", "7:0", "7:zz", "-1:00", "7:é"] {
            assert!(Cursor::read(text).is_none(), "{text}");
        }
    }
}
