//! Listing a store in steps, each of which has its own call timeout.

use leasehold_core::Status;

use crate::{
    backend::{CallContext, Cursor},
    client::Client,
    error::{Error, Result},
};

/// What a scan has found.
#[derive(Default)]
pub(crate) struct Listing {
    /// Sorted by name, with each name once. Job records are among them.
    pub(crate) entries: Vec<Status>,
    /// Why a part of the store is left out.
    pub(crate) missing: Option<Error>,
    /// Whether the scan ran to its end.
    pub(crate) is_finished: bool,
}

impl Client {
    /// [`list_partial`](Self::list_partial), with the job records.
    pub(crate) async fn scan(&self, prefix: &str) -> Result<(Vec<Status>, Option<Error>)> {
        let listing = self.scan_until(prefix, |_| false).await?;
        Ok((listing.entries, listing.missing))
    }

    /// Scans to the end, or until the number of names that were read `is_enough`.
    pub(crate) async fn scan_until(
        &self,
        prefix: &str,
        is_enough: impl Fn(usize) -> bool + Send,
    ) -> Result<Listing> {
        let shared = &self.driver().shared;
        let mut listing = Listing::default();
        let mut may_restart = true;
        let (mut cursor, mut read): (Option<Cursor>, _) = (None, 0);
        loop {
            let from = cursor.as_ref();
            let scan = |cx| async move { shared.backend.scan(&cx, prefix, from).await };
            let call = shared.read(CallContext::NORMAL, scan);
            let step = match self.bounded(async { Ok(call.await) }, "list").await? {
                Ok(step) => step,
                Err(failure) => {
                    let is_bound = cursor.is_some_and(|it| !it.is_text());
                    if !(may_restart && is_bound && failure.is_transient()) {
                        return Err(shared.error(failure));
                    }
                    (listing, cursor, read, may_restart) = (Listing::default(), None, 0, false);
                    continue;
                }
            };
            read += step.entries.len() + step.free;
            listing.entries.extend(step.entries);
            listing.missing = step.missing.map(|it| shared.error(it)).or(listing.missing);
            listing.is_finished = step.next.is_none();
            if listing.is_finished || is_enough(read) {
                listing.entries.sort_by(|a, b| a.name.cmp(&b.name));
                listing.entries.dedup_by(|a, b| a.name == b.name);
                return Ok(listing);
            }
            cursor = step.next;
        }
    }
}
