//! Extends a lease and publishes a leader's value, beside the background renewals.

use leasehold_core::{Instant, Renewed, Ttl, lifecycle::Event};

use crate::{
    backend::{CallContext, Failure},
    driver::{caller::Caller, progress::InFlightGuard},
    error::Result,
};

/// Extends the lease once, and returns the new deadline.
pub(crate) async fn extend(guard: &Caller, ttl: Ttl) -> Result<Instant> {
    // In a forked child, before the first mutex.
    guard.apply(Event::Check)?;
    let shared = &guard.driver.shared;
    let renewal = guard.capped_renewal(ttl, shared.clock.now());
    guard.apply(Event::Extend(renewal.ttl))?;
    let request = shared.retried(|| {
        shared.hedged(Instant::MAX, "the extension", |cx| {
            Box::pin(if_held(guard, shared.renew(cx, &renewal)))
        })
    });
    send(guard, "the extension", request).await?;
    Ok(guard.deadline())
}

/// Publishes `note` about the holder, now and with every renewal.
pub(crate) async fn publish(guard: &Caller, note: String) -> Result<()> {
    guard.apply(Event::Check)?;
    guard.lock().note = Some(note.clone());
    let shared = &guard.driver.shared;
    let check = shared.check_connection(&guard.name, guard.deadline());
    let checked = while_held(guard, check).await?;
    let renewal = guard.capped_renewal(guard.ttl(), shared.clock.now());
    let request = async {
        checked?;
        let cx = CallContext::NORMAL;
        let annotate = async { shared.backend.annotate(cx, &renewal, Some(&note)).await };
        if_held(guard, annotate).await
    };
    send(guard, "the note", request).await
}

/// Sends `request` ahead of any release or hand-over, or not at all.
async fn if_held(
    guard: &Caller,
    request: impl Future<Output = Result<Renewed, Failure>>,
) -> Result<Renewed, Failure> {
    let decided = InFlightGuard::new(&guard.driver.shared.renewing);
    if let Err(error) = guard.apply(Event::Check) {
        return Err(Failure::unavailable(error.to_string()));
    }
    decided.until_polled(request).await
}

/// The reply counts as a renewal's, from before the request was sent.
async fn send(
    guard: &Caller,
    what: &str,
    request: impl Future<Output = Result<Renewed, Failure>>,
) -> Result<()> {
    let shared = &guard.driver.shared;
    let sent = shared.clock.now();
    let until = sent.after(shared.settings.call_timeout);
    let answer = while_held(guard, shared.timeout(until, what, request)).await?;
    if let Ok(answer) = answer {
        guard.report(Event::Extended { sent, answer });
    }
    guard.apply(Event::Check)?;
    answer.map_err(|it| shared.error(it).with_lock_name(guard.name.as_str()))?;
    Ok(())
}

/// A shutdown ends `work` too: a caller that waits for it goes on as if it held the lock.
async fn while_held<T>(guard: &Caller, work: impl Future<Output = T>) -> Result<T> {
    tokio::select! { biased;
        done = work => Ok(done),
        error = guard.ended() => Err(error),
    }
}
