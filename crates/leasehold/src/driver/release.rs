//! Sends releases, in the caller's task or in the background.

use std::{
    mem,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use leasehold_core::{
    Instant, Released,
    backoff::Backoff,
    lease::{Loss, State},
    lifecycle::{Event, Phase},
};

use super::{
    caller::{Caller, lost},
    shared::Shared,
    state::LockState,
};
use crate::{
    backend::{Failure, Sent},
    error::Result,
};

/// Releases a guard's lock, and waits for the store's reply.
pub(crate) async fn release(guard: &Caller) -> Result<()> {
    let call = guard.call(Event::Release)?;
    let answer = send(&call, guard.driver.shared.settings.call_limit).await;
    if let State::Lost(loss) = guard.lock().lifecycle.lease().state() {
        return Err(lost(&guard.name, loss));
    }
    outcome(&guard.driver.shared, guard, answer)
}

/// What a caller is told of the store's reply to its release.
pub(super) fn outcome(
    shared: &Shared,
    state: &LockState,
    answer: Result<Released, Failure>,
) -> Result<()> {
    match answer {
        Ok(Released::Released | Released::Kept) => Ok(()),
        Ok(Released::NotOurs) => Err(lost(&state.name, Loss::Missing)),
        Err(failure) => {
            let is_retried = failure.is_passing() && state.lock().lifecycle.phase().is_pending();
            let mut error = shared.error(failure).with_lock_name(state.name.as_str());
            if is_retried {
                error = error
                    .with_hint("the release is retried in the background until the TTL expires");
            }
            Err(error)
        }
    }
}

/// Why the release of `state` is not confirmed yet, with the lock's name.
pub(super) fn last_failure(state: &LockState) -> String {
    let (name, inner) = (state.name.as_str(), state.lock());
    match (&inner.release, inner.lifecycle.phase()) {
        (Some(Err(failure)), _) => format!("lock {name:?}: {failure}"),
        (_, Phase::Releasing(_)) => format!("lock {name:?}: no reply to the release yet"),
        _ => format!("lock {name:?}: an earlier call is still in flight"),
    }
}

/// Sends the release that `call` has begun, and retries transient failures for at most `limit`.
/// An unconfirmed release goes on in the background once `call` is dropped.
pub(super) async fn send(call: &Caller, limit: Duration) -> Result<Released, Failure> {
    let shared = &call.driver.shared;
    let begun = shared.clock.now();
    let until = begun.after(limit);
    let mut attempts = Attempts::new(shared, call.state());
    let last_try = until.min(begun.after(attempts.lifetime));
    loop {
        let answer = attempts.next(until).await;
        if !answer.as_ref().is_err_and(Failure::is_passing) {
            return answer;
        }
        attempts.pause(last_try).await;
        if shared.clock.now() >= last_try {
            return answer;
        }
    }
}

/// The attempts of one release.
pub(super) struct Attempts<'a> {
    shared: &'a Arc<Shared>,
    state: &'a Arc<LockState>,
    min_hold: Option<Duration>,
    /// How long the store keeps the lease at most if nobody releases it.
    pub(super) lifetime: Duration,
    backoff: Backoff,
}

impl<'a> Attempts<'a> {
    pub(super) fn new(shared: &'a Arc<Shared>, state: &'a Arc<LockState>) -> Self {
        const BASE: Duration = Duration::from_millis(50);
        const CAP: Duration = Duration::from_secs(1);
        let lifecycle = &state.lock().lifecycle;
        Self {
            shared,
            state,
            min_hold: lifecycle.terms().min_hold,
            lifetime: lifecycle.lease().longest().get(),
            backoff: Backoff::new(BASE, CAP),
        }
    }

    /// Makes one attempt, which may take until `limit`.
    pub(super) async fn next(&mut self, limit: Instant) -> Result<Released, Failure> {
        let Self { shared, state, .. } = *self;
        // A renewal that was decided on before the lease ended goes first.
        shared.renewing.idle().await;
        let earlier = {
            let last = &mut state.lock().release;
            let earlier = last.take().and_then(std::result::Result::err);
            // What a caller is told who stops waiting during this attempt.
            *last = earlier.clone().map(|it| Err(it.maybe_sent()));
            earlier
        };
        let answer = self.request(limit).await;
        let answer = {
            let mut inner = state.lock();
            inner.release_attempts += 1;
            let may_be_done = earlier.as_ref().is_some_and(|it| it.sent() == Sent::Maybe);
            let answer = match answer {
                // An earlier attempt has released it.
                Ok(Released::NotOurs) if may_be_done => Ok(Released::Released),
                // An earlier failure tells the caller more than a timeout.
                Err(timeout) if shared.clock.now() >= limit => {
                    Err(earlier.unwrap_or(timeout).maybe_sent())
                }
                Err(failure) if may_be_done => Err(failure.maybe_sent()),
                answer => answer,
            };
            inner.release.insert(answer).clone()
        };
        if answer.is_ok() {
            shared.report(state, Event::Released);
        }
        state.changed.notify_waiters();
        answer
    }

    /// Sends the release, and repeats it while its reply is overdue. The lease was lost only if no
    /// copy can have released it.
    async fn request(&self, limit: Instant) -> Result<Released, Failure> {
        let Self { shared, state, .. } = *self;
        let (mut is_first, was_missing) = (true, &AtomicBool::new(false));
        // A failure that was not sent makes the hedge wait for the other copies.
        let skip = || Err(Failure::unavailable("nothing to release"));
        let answer = shared.hedged(limit, "the release", || {
            let is_first = mem::take(&mut is_first);
            Box::pin(async move {
                if was_missing.load(Ordering::Relaxed) {
                    return skip();
                }
                let release = shared
                    .backend
                    .release(&state.name, &state.owner, self.min_hold);
                match release.await {
                    Ok(Released::NotOurs) if is_first || was_missing.load(Ordering::Relaxed) => {
                        was_missing.store(true, Ordering::Relaxed);
                        skip()
                    }
                    Ok(Released::NotOurs) => Ok(Released::Released),
                    answer => answer,
                }
            })
        });
        match answer.await {
            Err(failure) if was_missing.load(Ordering::Relaxed) => Ok(match failure.sent() {
                Sent::No => Released::NotOurs,
                _ => Released::Released,
            }),
            answer => answer,
        }
    }

    /// Backs off, but not beyond `limit` or a reconnect.
    pub(super) async fn pause(&mut self, limit: Instant) {
        let shared = self.shared;
        let reconnected = shared.reconnected.notified();
        let pause = self.backoff.next(shared.random.dice());
        let until = shared.clock.now().after(pause).min(limit);
        tokio::select! { biased; () = reconnected => {} () = shared.clock.sleep_until(until) => {} }
    }
}
