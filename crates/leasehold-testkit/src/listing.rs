//! Listing a backend without a client.

use leasehold::backend::{Backend, CallContext, Failure, Status};

/// What a whole scan of `prefix` finds, sorted and with each name once.
///
/// # Errors
///
/// If a step fails, or leaves out a part of the store.
///
/// # Panics
///
/// If the scan has no end.
pub async fn scan_all(backend: &impl Backend, prefix: &str) -> Result<Vec<Status>, Failure> {
    let (mut entries, mut cursor) = (Vec::new(), None);
    for _ in 0..10_000 {
        let step = backend
            .scan(CallContext::NORMAL, prefix, cursor.as_ref())
            .await?;
        if let Some(missing) = step.missing {
            return Err(missing);
        }
        entries.extend(step.entries);
        cursor = step.next;
        if cursor.is_none() {
            entries.sort_by(|a, b| a.name.cmp(&b.name));
            entries.dedup_by(|a, b| a.name == b.name);
            return Ok(entries);
        }
    }
    panic!("the scan has no end")
}
