//! Extends a lease and publishes a leader's value, beside the background renewals.

use leasehold_core::{Instant, Renewed, Ttl, lifecycle::Event};

use super::{caller::Caller, progress::InFlightGuard};
use crate::{backend::Failure, error::Result};

/// Extends the lease once, and returns the new deadline.
pub(crate) async fn extend(guard: &Caller, ttl: Ttl) -> Result<Instant> {
    guard.apply(Event::Extend(ttl))?;
    let (shared, renewal) = (&guard.driver.shared, [guard.renewal(ttl)]);
    let request = async {
        let answer = shared.backend.renew(&renewal).await.pop();
        answer.unwrap_or_else(|| Err(shared.no_answer("the extension")))
    };
    send(guard, "the extension", request).await?;
    Ok(guard.deadline())
}

/// Publishes `note` about the holder, now and with every renewal.
pub(crate) async fn publish(guard: &Caller, note: String) -> Result<()> {
    guard.apply(Event::Check)?;
    guard.lock().note = Some(note.clone());
    let (backend, renewal) = (&guard.driver.shared.backend, guard.renewal(guard.ttl()));
    send(guard, "the note", backend.annotate(&renewal, Some(&note))).await
}

/// The reply counts as a renewal's, from before the request was sent.
async fn send(
    guard: &Caller,
    what: &str,
    request: impl Future<Output = Result<Renewed, Failure>>,
) -> Result<()> {
    let shared = &guard.driver.shared;
    let sent = shared.clock.now();
    let until = sent.after(shared.settings.call_limit);
    let decided = InFlightGuard::new(&shared.renewing);
    guard.apply(Event::Check)?;
    let answer = tokio::select! { biased;
        answer = shared.timeout(until, what, decided.until_polled(request)) => answer,
        // Also by a shutdown: a caller that waits here goes on as if it held the lock.
        error = guard.ended() => return Err(error),
    };
    if let Ok(answer) = answer {
        guard.report(Event::Extended { sent, answer });
    }
    guard.apply(Event::Check)?;
    answer.map_err(|it| shared.error(it).with_lock_name(guard.name.as_str()))?;
    Ok(())
}
