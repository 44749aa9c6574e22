//! Looking at one lock, and finding all in a keyspace that others may use too.

use std::sync::Arc;

use leasehold_core::{Name, Status};
use redis::Value;

use super::{
    Redis,
    connection::{Connection, Fault, Timeouts},
    failure,
    keys::{Keys, Prefix, name_of, pattern},
    reply::{self, array, data, string},
    script::{Call, INSPECT},
};
use crate::backend::{BoxFuture, CallContext, Cursor, Failure, ScanStep};

/// How many names a step of a scan should find. `SCAN` looks at no fewer keys.
const STEP: usize = 250;
/// The most keys that `SCAN` looks at, which takes the server a few milliseconds.
const MAX_COUNT: usize = 5000;
/// How many locks are inspected in one go.
const BATCH: usize = 100;

/// Runs scripts where their keys are.
type Ask<'a, 'b> = &'b (dyn Fn(Vec<Call>) -> BoxFuture<'a, Vec<Result<Value, Fault>>> + Sync);

/// The arguments of the next `SCAN`. Its cursor means nothing to another server.
#[derive(Clone, Debug)]
pub(super) struct Position {
    cursor: String,
    count: usize,
}

impl Default for Position {
    fn default() -> Self {
        Self {
            cursor: "0".into(),
            count: STEP,
        }
    }
}

/// The servers that a scan has not finished, and its position on the first.
struct Remaining(Vec<Arc<Connection>>, Position);

impl Redis {
    /// Who holds `name` and who waits for it.
    pub(super) async fn look(&self, cx: &CallContext, name: &Name) -> Result<Status, Failure> {
        let keys = self.keys(name);
        let call = Call::new(&INSPECT, &keys.all());
        let used = self.servers.current_for(keys.lock());
        let read = || async {
            let connection = self.servers.connection(cx, keys.lock()).await?;
            tokio::try_join!(biased; self.servers.run(cx, &call), connection.lost_before())
        };
        let (reply, lost_before) = match read().await {
            // A read can be repeated on the connection that replaces a dead one.
            Err(_) if used.is_some_and(|it| it.is_broken()) => read().await?,
            replies => replies?,
        };
        let (status, _) = reply::status(&reply, name.as_str())?;
        Ok(status.with_lost_before(lost_before))
    }

    /// One `SCAN`, and the locks that it finds.
    pub(super) async fn scan_step(
        &self,
        cx: &CallContext,
        prefix: &str,
        cursor: Option<&Cursor>,
    ) -> Result<ScanStep, Failure> {
        if let Some(cursor) = cursor {
            return self.advance(cx, prefix, cursor.position()?).await;
        }
        let (connections, missing) = match self.servers.probe(cx).await {
            (connections, Some(missing)) if connections.is_empty() => return Err(missing),
            probed => probed,
        };
        let start = Remaining(connections, Position::default());
        match self.advance(cx, prefix, &start).await {
            Ok(step) => Ok(ScanStep { missing, ..step }),
            Err(failure) => Err(missing.unwrap_or(failure)),
        }
    }

    async fn advance(
        &self,
        cx: &CallContext,
        prefix: &str,
        from: &Remaining,
    ) -> Result<ScanStep, Failure> {
        let Remaining(connections, position) = from;
        let Some((connection, others)) = connections.split_first() else {
            return Ok(ScanStep::default());
        };
        let (names, next) = scan(connection, self.prefix(), prefix, position).await?;
        let ask = |calls| -> BoxFuture<'_, _> {
            Box::pin(self.servers.run_all(cx, calls, Timeouts::CALL))
        };
        let lost_before = async { Ok(connection.lost_before().await?) };
        let (mut entries, lost_before) =
            tokio::try_join!(biased; statuses(&ask, self.prefix(), &names), lost_before)?;
        for status in &mut entries {
            status.lost_before = lost_before;
        }
        let next = match next {
            Some(position) => Some(Remaining(connections.clone(), position)),
            None if others.is_empty() => None,
            None => Some(Remaining(others.to_vec(), Position::default())),
        };
        Ok(ScanStep::new(entries, next.map(Cursor::new)))
    }
}

/// The names that one `SCAN` finds, and the next position unless it was the last.
pub(super) async fn scan(
    connection: &Connection,
    own: &Prefix,
    prefix: &str,
    position: &Position,
) -> Result<(Vec<Name>, Option<Position>), Failure> {
    let mut scan = redis::cmd("SCAN");
    scan.arg(&position.cursor)
        .arg("MATCH")
        .arg(pattern(&format!("{own}{prefix}")))
        .arg("COUNT")
        .arg(position.count);
    let reply = connection.ask(&scan).await?;
    let Some([next, keys]) = array(&reply) else {
        return Err(failure::garbage(&format!("SCAN: {reply:?}")));
    };
    let keys = array(keys).unwrap_or_default().iter().filter_map(data);
    let names: Vec<Name> = keys.filter_map(|key| name_of(own, key)).collect();
    // Keys come in the order of their hashes, so locks are as frequent in the next step.
    let count = (position.count * STEP / names.len().max(1)).clamp(STEP, MAX_COUNT);
    let next = string(next).filter(|it| *it != "0").map(String::from);
    Ok((names, next.map(|cursor| Position { cursor, count })))
}

/// Those of `names` that are held or waited for.
pub(super) async fn statuses(
    ask: Ask<'_, '_>,
    own: &Prefix,
    names: &[Name],
) -> Result<Vec<Status>, Failure> {
    let mut entries = Vec::new();
    for batch in names.chunks(BATCH) {
        let call = |name| Call::new(&INSPECT, &Keys::new(own, name).all());
        let replies = ask(batch.iter().map(call).collect()).await;
        entries.extend(read(own, batch, replies)?);
    }
    Ok(entries)
}

fn read(
    own: &Prefix,
    names: &[Name],
    replies: Vec<Result<Value, Fault>>,
) -> Result<Vec<Status>, Failure> {
    let mut entries = Vec::new();
    for (name, reply) in names.iter().zip(replies) {
        let (status, looks_like_a_lock) = reply::status(&reply?, name.as_str())?;
        // Under a prefix of its own everything is meant as a lock, also what is none.
        let shown = looks_like_a_lock || !own.as_str().is_empty();
        let gone = status.is_free() && status.waiters.is_empty();
        if shown && !gone {
            entries.push(status);
        }
    }
    Ok(entries)
}
