//! Looking at one lock, and finding all in a keyspace that others may use too.

use std::{collections::BTreeSet, sync::Arc};

use leasehold_core::{Name, Status};
use redis::Value;

use super::{
    Redis,
    connection::{Connection, Timeouts},
    failure,
    keys::{Keys, Prefix, name_of, pattern},
    reply::{self, array, data, string},
    script::{Call, INSPECT},
};
use crate::backend::{Failure, Page, node::Reply};

/// How many locks are on one page.
const PAGE: usize = 1000;
/// How many keys the server is asked to look at in one step.
const STEP: usize = 1000;
/// How many locks are inspected in one go.
const BATCH: usize = 100;

impl Redis {
    /// Who holds `name` and who waits for it.
    pub(super) async fn look(&self, name: &Name) -> Result<Status, Failure> {
        let keys = self.keys(name);
        let call = Call::new(&INSPECT, &keys.all());
        let used = self.servers.current_for(keys.lock());
        let reply = match self.servers.run(&call).await {
            // A read can be repeated on the connection that replaces a dead one.
            Err(_) if used.is_some_and(|it| it.is_broken()) => self.servers.run(&call).await?,
            reply => reply?,
        };
        Ok(reply::status(&reply, name.as_str())?.0)
    }

    /// The page behind `after`, by name.
    pub(super) async fn page(&self, prefix: &str, after: Option<&str>) -> Result<Page, Failure> {
        let (connections, missing) = self.servers.probe().await;
        let ask = |calls| -> Reply<'_, _> { Box::pin(self.servers.run_all(calls, Timeouts::CALL)) };
        match (
            page(&connections, &ask, self.prefix(), prefix, after).await,
            missing,
        ) {
            (page, None) => page,
            (Ok(page), Some(missing)) if !connections.is_empty() => Err(missing.with_partial(page)),
            (_, Some(missing)) => Err(missing),
        }
    }
}

/// The page behind `after`, by name, of all that these servers have; `ask` runs scripts where their
/// keys are. SCAN has no order and repeats itself, so a page takes a whole scan; what is kept of it
/// is one page of names.
pub(super) async fn page<'a>(
    connections: &[Arc<Connection>],
    ask: &(dyn Fn(Vec<Call>) -> Reply<'a, Vec<Result<Value, Failure>>> + Sync),
    own: &Prefix,
    prefix: &str,
    after: Option<&str>,
) -> Result<Page, Failure> {
    let mut names = BTreeSet::new();
    for connection in connections {
        scan(connection, own, prefix, after, &mut names).await?;
    }
    let names: Vec<Name> = names.into_iter().collect();
    let mut entries = Vec::new();
    for batch in names.chunks(BATCH) {
        let call = |name| Call::new(&INSPECT, &Keys::new(own, name).all());
        let replies = ask(batch.iter().map(call).collect()).await;
        entries.extend(read(own, batch, replies)?);
    }
    let next = names.last().filter(|_| names.len() == PAGE);
    Ok(Page::new(entries, next.map(|name| name.as_str().into())))
}

/// Adds the names that a server has to `names`, of which the first page is kept.
async fn scan(
    connection: &Connection,
    own: &Prefix,
    prefix: &str,
    after: Option<&str>,
    names: &mut BTreeSet<Name>,
) -> Result<(), Failure> {
    let pattern = pattern(&format!("{own}{prefix}"));
    let mut cursor = "0".to_owned();
    loop {
        let mut scan = redis::cmd("SCAN");
        scan.arg(&cursor)
            .arg("MATCH")
            .arg(&pattern)
            .arg("COUNT")
            .arg(STEP);
        let reply = connection.ask(&scan).await?;
        let Some([next, keys]) = array(&reply) else {
            return Err(failure::garbage(&format!("SCAN: {reply:?}")));
        };
        for key in array(keys).unwrap_or_default().iter().filter_map(data) {
            let name = name_of(own, key);
            let wanted = |name: &Name| after.is_none_or(|after| name.as_str() > after);
            if let Some(name) = name.filter(wanted) {
                names.insert(name);
                if names.len() > PAGE {
                    names.pop_last();
                }
            }
        }
        cursor = string(next).unwrap_or("0").to_owned();
        if cursor == "0" {
            return Ok(());
        }
    }
}

fn read(
    own: &Prefix,
    names: &[Name],
    replies: Vec<Result<Value, Failure>>,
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
