//! Sends releases, in the caller's task or in the background.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use leasehold_core::{
    Instant, Released,
    backoff::Backoff,
    lease::{Loss, State},
    lifecycle::{Event, Phase, Terms},
    release::{Reply, Verdict},
};
use tokio::sync::Notify;

use self::retry_budget::Priority;
use super::{
    caller::{Caller, lost},
    shared::Shared,
    state::{Inner, LockState},
};
use crate::{
    backend::{CallContext, Failure, Sent, common::settings::duration::rounded, hedge},
    error::Result,
    sync::Mutex,
};

pub(super) mod pending;
pub(super) mod reaper;
pub(super) mod retry_budget;

/// For so long, the retries of a lease's release go before the backlog.
const RECENT: Duration = Duration::from_secs(5);

/// A withdrawal seldom finds a lock, so it is retried after a lease with up to so many more copies.
const WITHDRAWAL_RANK: u64 = 32;

/// Releases a guard's lock, and waits for the store's reply.
pub(crate) fn release(guard: &Caller) -> impl Future<Output = Result<()>> + Send {
    release_after(guard, std::future::ready(()))
}

/// [`release`], which ends the guard at once, but tells the store only when `ready` has completed.
pub(crate) async fn release_after(
    guard: &Caller,
    ready: impl Future<Output = ()> + Send,
) -> Result<()> {
    let call = guard.call(Event::Release)?;
    let deadline = guard.deadline();
    guard.lock().await_verdict(deadline);
    ready.await;
    let answer = send(&call, guard.driver.shared.settings.call_timeout).await;
    let state = guard.lock().lifecycle.lease().state();
    if let State::Lost(loss) = state {
        return Err(guard.driver.explain_loss(lost(guard, loss)));
    }
    outcome(&guard.driver.shared, guard, answer).map_err(|error| guard.driver.explain_loss(error))
}

/// Waits for a release that goes on in the background, and returns whether the store has answered.
pub(super) async fn answered(caller: &Caller) -> bool {
    let answered = |it: &mut Inner| {
        let is_done = !it.lifecycle.phase().is_pending();
        is_done.then_some(matches!(it.release, Some(Ok(_))))
    };
    caller.wait_for(answered).await
}

/// [`answered`] for a guard. It logs a warning if the lock was gone by then.
pub(crate) async fn settled(guard: &Caller) -> bool {
    let is_answered = answered(guard).await;
    let answer = guard.lock().release.clone().filter(|_| is_answered);
    if let Some(Err(error)) = answer.map(|it| outcome(&guard.driver.shared, guard, it)) {
        tracing::warn!(target: "leasehold", %error, "the lock was gone when the store answered again");
    }
    is_answered
}

/// What a caller is told of the store's reply to its release.
pub(super) fn outcome(
    shared: &Shared,
    state: &LockState,
    answer: Result<Released, Failure>,
) -> Result<()> {
    if state.lock().copies.verdict() == Verdict::Unknown {
        tracing::warn!(
            target: "leasehold", name = %state.name,
            "the release's outcome is unknown: its reply did not arrive in time, so the lock may \
             have been lost earlier"
        );
        return Ok(());
    }
    match answer {
        Ok(Released::Released | Released::Kept) => Ok(()),
        Ok(Released::NotOurs) => Err(lost(state, Loss::Missing)),
        Err(failure) => {
            let is_retried = failure.is_transient() && state.lock().lifecycle.phase().is_pending();
            let mut error = shared.error(failure).with_lock_name(state.name.as_str());
            if is_retried {
                error = error.with_hint(format!(
                    "the release is retried in the background; without it, the lock stays taken \
                     for about {:?}",
                    rounded(remainder(shared, state))
                ));
            }
            Err(error)
        }
    }
}

/// About how long the lock stays taken if no release arrives: its session's timeout, its TTL, or its
/// minimum hold.
pub(crate) fn remainder(shared: &Shared, state: &LockState) -> Duration {
    if let Some(timeout) = (shared.session.timeout)() {
        return timeout;
    }
    let lifecycle = &state.lock().lifecycle;
    let min_hold = lifecycle.terms().min_hold.unwrap_or_default();
    lifecycle.lease().longest().get().max(min_hold)
}

/// Why the release of `state` is not confirmed yet, with the lock's name.
pub(super) fn last_failure(state: &LockState) -> String {
    let name = state.name.as_str();
    let inner = state.lock();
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
        if !answer.as_ref().is_err_and(Failure::is_transient) {
            return answer;
        }
        attempts.pause(last_try).await;
        if !attempts.wait_for_turn(last_try).await {
            return answer;
        }
    }
}

/// Withdraws the failed attempt of a call without a wait, and says whether a second one may follow:
/// only if the first is provably unsent, or withdrawn.
pub(super) async fn clear_for_retry(callers: &[Caller], failure: &Failure, begun: Instant) -> bool {
    let Some(shared) = callers.first().map(|it| &it.driver.shared) else {
        return false;
    };
    if !failure.is_transient() {
        return false;
    }
    // The background task withdraws them side by side.
    callers.iter().for_each(|it| it.report(Event::CallerGone));
    let withdrawn = async {
        for caller in callers {
            let is_done = |it: &mut Inner| (!it.lifecycle.phase().is_pending()).then_some(());
            caller.wait_for(is_done).await;
        }
    };
    let left = begun.after(shared.settings.call_timeout) - shared.clock.now();
    let limit = left.max(shared.cleanup_timeout());
    let is_done = shared.clock.within(limit, withdrawn).await.is_some();
    let results = Vec::from_iter(callers.iter().filter_map(|it| it.lock().release.clone()));
    if is_done && results.iter().any(std::result::Result::is_err) {
        // A refusal right after a failure may be part of the same incident.
        callers.iter().for_each(withdraw_again);
    }
    if !is_done || !results.is_empty() {
        return is_done && results.iter().all(std::result::Result::is_ok);
    }
    let is_early = shared.is_worth_a_retry(failure, begun);
    if is_early {
        shared
            .pause(hedge::RECONNECT.max(failure.retry_after()))
            .await;
    }
    is_early
}

/// Withdraws a first attempt once more, in the background. If the second found the lock busy, the
/// first may have arrived after its withdrawal.
pub(super) fn withdraw_again(first: &Caller) {
    let terms = *first.lock().lifecycle.terms();
    let terms = Terms {
        min_hold: None,
        ..terms
    };
    let owner = (&first.name, &first.owner);
    let _ = (first.driver).begin(owner, terms, &first.telemetry, Event::ReleaseLease);
}

/// The attempts of one release.
pub(super) struct Attempts<'a> {
    shared: &'a Arc<Shared>,
    state: &'a Arc<LockState>,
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
            lifetime: lifecycle.lease().longest().get(),
            backoff: Backoff::new(BASE, CAP),
        }
    }

    /// Whether the retry budget allows a request before `limit`. The first needs no token.
    pub(super) async fn wait_for_turn(&self, limit: Instant) -> bool {
        let Shared {
            clock,
            retry_budget,
            ..
        } = &**self.shared;
        let copies_sent = self.state.lock().copies_sent;
        if copies_sent == 0 {
            return true;
        }
        let given_up_at = self.state.lock().given_up_at;
        let rank = copies_sent + given_up_at.map_or(WITHDRAWAL_RANK, |_| 0);
        let recent_until = given_up_at.map_or(Instant::ORIGIN, |it| it.after(RECENT));
        for (is_backlog, until) in [(false, recent_until.min(limit)), (true, limit)] {
            if until <= clock.now() {
                continue;
            }
            let turn = async {
                tokio::select! { biased;
                    () = retry_budget.take(Priority { is_backlog, rank }) => true,
                    () = self.state.expedited() => true,
                    () = clock.sleep_until(until) => false,
                }
            };
            if Box::pin(turn).await {
                return true;
            }
        }
        false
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
            let answer = match (inner.copies.verdict(), answer) {
                (Verdict::Lost, _) => Ok(Released::NotOurs),
                (Verdict::Released | Verdict::Unknown, _) => Ok(Released::Released),
                // An earlier failure tells the caller more than a timeout.
                (_, Err(timeout)) if shared.clock.now() >= limit => {
                    Err(earlier.unwrap_or(timeout).maybe_sent())
                }
                (Verdict::Unconfirmed, answer) => answer.map_err(Failure::maybe_sent),
                (Verdict::Unsent, answer) => answer,
            };
            inner.release.insert(answer).clone()
        };
        if answer.is_ok() {
            shared.report(state, Event::Released);
        }
        state.changed.notify_waiters();
        answer
    }

    /// Sends the release, and repeats it while its reply is overdue.
    async fn request(&self, limit: Instant) -> Result<Released, Failure> {
        const TIMER_SLACK: Duration = Duration::from_millis(5);
        let shared = self.shared;
        let began = shared.clock.now();
        let is_answered = &AtomicBool::new(false);
        let failure = &Mutex::new(None);
        let failed = &Notify::new();
        let cx = &CallContext::NORMAL.with_send_by(limit.before(TIMER_SLACK));
        let mut copies = hedge::Hedged::new(cx, began, shared.repeat_delay(), |cx| {
            Box::pin(async move {
                let is_repeat = cx.is_repeat();
                let failure = || failure.lock();
                if is_repeat && !self.state.lock().copies.is_undecided() {
                    // A repeat that is still unsent must not hide the end of an earlier copy.
                    tokio::select! { biased;
                        () = failed.notified() => failure().clone().map_or(Ok(()), Err)?,
                        _ = self.wait_for_turn(Instant::MAX) => {}
                    }
                }
                let answer = self.copy(&cx).await;
                is_answered.fetch_or(!is_repeat, Relaxed);
                if let Err(cause) = &answer {
                    *failure() = Some(cause.clone());
                    failed.notify_waiters();
                }
                answer
            })
        });
        let mut answer = copies.until(&shared.clock, limit).await;
        // If the first said "not ours" in time, the repeats get as long as it had.
        if answer.is_none() && is_answered.load(Relaxed) && self.state.lock().copies.is_undecided()
        {
            answer = copies
                .until(&shared.clock, limit.after(limit - began))
                .await;
        }
        answer.unwrap_or_else(|| Err(shared.no_answer("the release")))
    }

    /// Sends one copy of the release.
    async fn copy(&self, cx: &CallContext) -> Result<Released, Failure> {
        let Self { shared, state, .. } = *self;
        // A failure makes the hedge wait for the other copies.
        let wait = || Err(Failure::unavailable("nothing to release"));
        let sent = shared.clock.now();
        let (is_retry, min_hold) = {
            let mut inner = state.lock();
            if !inner.copies.send() {
                return wait();
            }
            inner.copies_sent += 1;
            (inner.copies_sent > 1, inner.lifecycle.carried_hold(sent))
        };
        let release = (shared.backend).release(cx, &state.name, &state.owner, min_hold);
        let answer = release.await;
        let now = shared.clock.now();
        if let Ok(released) = answer {
            shared.retry_budget.earn(sent..now, released, is_retry);
        }
        let Inner {
            copies,
            valid_until,
            ..
        } = &mut *state.lock();
        if matches!(answer, Ok(Released::NotOurs)) && now >= *valid_until {
            copies.pass_deadline();
        }
        copies.ended(match &answer {
            Ok(Released::Released | Released::Kept) => Reply::Released,
            Ok(Released::NotOurs) => Reply::NotOurs,
            Err(failure) if failure.sent() == Sent::No => Reply::Unsent,
            Err(_) => Reply::Unanswered,
        });
        if copies.is_undecided() {
            wait()
        } else {
            answer
        }
    }

    /// Backs off, but not beyond `limit` or a reconnect, and not if the release is expedited.
    pub(super) async fn pause(&mut self, limit: Instant) {
        let shared = self.shared;
        let pause = self.backoff.next(shared.random.dice());
        tokio::select! { biased;
            () = shared.pause(pause.min(limit - shared.clock.now())) => {}
            () = self.state.expedited() => {}
        }
    }
}
