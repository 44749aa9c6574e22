//! Listing the names of a register.

use std::sync::Arc;

use leasehold_core::{Holder, HolderKind};

use super::{
    interface::{Found, Register},
    store::{Shared, closed},
};
use crate::{
    backend::{
        CallContext, Cursor, Failure, Name, ScanStep, Status, common::warnings::is_reserved,
    },
    error::ErrorKind,
    task::spawn_on,
};

/// How many names are read at a time.
const AT_A_TIME: usize = 64;

impl<R: Register> Shared<R> {
    pub(super) async fn scan_step(
        self: &Arc<Self>,
        cx: &CallContext,
        prefix: &str,
        cursor: Option<&Cursor>,
    ) -> Result<ScanStep, Failure> {
        let prefix = format!("{}{prefix}", self.prefix);
        let (keys, next) = self.register.scan(cx, &prefix, cursor).await?;
        let count = keys.len();
        let mut step = ScanStep::new(self.in_use(keys).await?, next);
        step.free = count - step.entries.len();
        Ok(step)
    }

    /// The names that are held or waited for. A key without a value is read.
    async fn in_use(
        self: &Arc<Self>,
        keys: Vec<(String, Option<Found<R::Version>>)>,
    ) -> Result<Vec<Status>, Failure> {
        let mut entries = Vec::new();
        let mut unread = Vec::new();
        for (key, found) in keys {
            let Some(Ok(name)) = key.strip_prefix(&*self.prefix).map(Name::new) else {
                continue;
            };
            let Some(found) = found else {
                unread.push(name);
                continue;
            };
            // It bypasses the check for rollbacks, because this process may have written since.
            let age = found.age;
            let known = self.parse(Some(found));
            let status = known.map(|it| self.status_of(&name, &it, age));
            entries.extend(listed(&name, status)?);
        }
        for names in unread.chunks(AT_A_TIME) {
            let read = |name: &Name| {
                spawn_on(
                    &self.runtime,
                    Arc::clone(self).status(CallContext::NORMAL.clone(), name.clone()),
                )
            };
            for (name, read) in names.iter().zip(Vec::from_iter(names.iter().map(read))) {
                entries.extend(listed(name, read.await.unwrap_or_else(|_| Err(closed())))?);
            }
        }
        Ok(entries)
    }
}

fn listed(name: &Name, status: Result<Status, Failure>) -> Result<Option<Status>, Failure> {
    match status {
        Ok(status) => Ok(Some(status).filter(|it| !it.is_free() || !it.waiters.is_empty())),
        // What others keep there is no lock, but a check of all jobs must see a damaged record.
        // A rejected read has a source.
        Err(it) if it.kind() == ErrorKind::Invalid && it.source().is_none() => {
            let holder = Holder::foreign(HolderKind::WrongType, String::new(), None);
            let damaged = Status::new(name.as_str().into(), vec![holder], Vec::new());
            Ok(is_reserved(name.as_str()).then_some(damaged))
        }
        Err(failure) => Err(failure),
    }
}
