//! Looking at what is held and waited for, and ending a lease as an operator.

use std::time::Duration;

use leasehold_core::{Name, Status};

use super::{Entry, OrderedQueue, Queue, QueueStore};
use crate::backend::{CallContext, Cursor, Failure, ScanStep, Sent};

/// Who holds `name` and who waits for it.
pub async fn inspect<S: QueueStore>(
    cx: &CallContext,
    ordered: &OrderedQueue<S>,
    name: &Name,
) -> Result<Status, Failure> {
    let queues = ordered
        .store
        .read(cx, std::slice::from_ref(name), true)
        .await?;
    let queue = queues.into_iter().next().unwrap_or_default();
    Ok(status(ordered, &queue))
}

/// One step of a scan of the names that begin with `prefix`.
pub async fn scan<S: QueueStore>(
    cx: &CallContext,
    ordered: &OrderedQueue<S>,
    prefix: &str,
    cursor: Option<&Cursor>,
) -> Result<ScanStep, Failure> {
    let (queues, next) = ordered.store.scan(cx, prefix, cursor).await?;
    let taken = queues.iter().filter(|queue| !queue.entries.is_empty());
    let entries = taken.map(|queue| status(ordered, queue)).collect();
    Ok(ScanStep::new(entries, next))
}

/// Ends the lease of a holder that is called `observed`.
pub async fn force_release<S: QueueStore>(
    cx: &CallContext,
    ordered: &OrderedQueue<S>,
    name: &Name,
    observed: &str,
) -> Result<bool, Failure> {
    let queues = ordered
        .store
        .read(cx, std::slice::from_ref(name), true)
        .await?;
    let queue = queues.into_iter().next().unwrap_or_default();
    let holders = &queue.entries[..queue.holders()];
    let Some(victim) = holders.iter().find(|entry| entry.is_called(observed)) else {
        return Ok(false);
    };
    // A removal spares a later entry with the same key, so this is what was observed.
    match ordered.store.remove(cx, victim, false, false).await {
        Ok(removed) => Ok(removed.was_there),
        // Its reply may have been lost. It does not matter who has removed the entry.
        Err(failure) if failure.sent() == Sent::Maybe => {
            match ordered.reread(cx, name, victim).await {
                Ok(None) => Ok(true),
                _ => Err(failure),
            }
        }
        Err(failure) => Err(failure),
    }
}

/// The remaining time of this client's entries is known exactly: their tasks end them.
fn status<S: QueueStore>(ordered: &OrderedQueue<S>, queue: &Queue) -> Status {
    let mut status = queue.status(ordered.clock.wall_micros());
    let name = Name::new(queue.name.clone()).ok();
    let left = |entry: &Entry| -> Option<Duration> {
        let handle = ordered
            .registry
            .find(name.as_ref()?, &entry.value()?.owner)?;
        let shared = handle.shared();
        (shared.session == Some(entry.session)).then(|| shared.deadline - ordered.clock.now())
    };
    // Wall clocks count only for a minimum hold whose session the store has restarted.
    let left_of_hold = |entry: &Entry| {
        let (until, _) = entry
            .value()?
            .until
            .filter(|it| it.1 < ordered.store.term())?;
        Some(Duration::from_micros(
            until.saturating_sub(ordered.clock.wall_micros()),
        ))
    };
    let (holders, waiters) = queue.entries.split_at(status.holders.len());
    for (holder, entry) in status.holders.iter_mut().zip(holders) {
        holder.remaining = left(entry)
            .or_else(|| left_of_hold(entry))
            .or(holder.remaining);
    }
    for (waiter, entry) in status.waiters.iter_mut().zip(waiters) {
        waiter.alive_for = left(entry).unwrap_or(waiter.alive_for);
    }
    status
}
