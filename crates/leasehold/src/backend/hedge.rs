//! Decides when a request is repeated. [`stall`](super::common::connection::stall) decides when a connection
//! is replaced.
//!
//! A slow store and a silent connection look the same until a reply arrives. So the first request
//! stays alive for a late reply, and the backend sends the repeats over another connection.
//! Acquires, hand-overs and downgrades are never hedged, because their order matters.

// Each store uses its own subset.
#![cfg_attr(not(all(feature = "etcd", feature = "mysql-store")), allow(dead_code))]

use std::{
    collections::VecDeque,
    future::poll_fn,
    mem,
    task::{self, Poll},
    time::Duration,
};

use leasehold_core::Instant;
use tokio::sync::Mutex;

use super::{BoxFuture, CallContext, Failure, Sent};
use crate::clock::Clock;

/// How long a store that is usually fast may take before a call is repeated. It ends no request.
pub(crate) const DELAY: Duration = Duration::from_secs(1);

/// A reply that takes this long shows a slow store. Below it, not even twice the load causes repeats.
pub(crate) const SLOW: Duration = Duration::from_millis(500);

/// How long a client gets to reconnect before the second attempt of a call.
pub(crate) const RECONNECT: Duration = Duration::from_millis(250);

/// How soon a store removes what a failed request may have left behind.
pub(crate) const CLEANUP: Duration = Duration::from_millis(500);

/// How long to wait after `count` copies of a request that usually takes `latency`.
pub(crate) fn delay(count: u32, latency: Duration) -> Duration {
    DELAY.max(latency * 2) * count.min(2)
}

/// How far the repeats of a silent renewal back off. On a slow compare-and-swap store, more
/// frequent writes defeat each other.
pub(crate) fn renewal_spacing(ttl: Duration) -> Duration {
    ttl / 20
}

/// Whether the call repeats a renewal whose repeats are too far apart to notice an outage's end.
pub(crate) fn is_rare_repeat(cx: &CallContext) -> bool {
    cx.is_repeat() && renewal_spacing(cx.lifetime().unwrap_or_default()) > DELAY * 2
}

/// The copies of one request, which is repeated while its reply is overdue.
pub(crate) struct Hedged<'a, T, D, S> {
    cx: &'a CallContext,
    delay: D,
    send: S,
    /// The oldest call, one that is replaced ever more rarely, and the newest.
    calls: [Option<BoxFuture<'a, Result<T, Failure>>>; 3],
    count: u32,
    last_sent: Instant,
    was_sent: bool,
}

impl<'a, T: 'a, D, S> Hedged<'a, T, D, S>
where
    D: Fn(u32) -> Duration + Send + Sync,
    S: FnMut(CallContext) -> BoxFuture<'a, Result<T, Failure>> + Send,
{
    /// `send` makes each call, with `cx` or with that of a repeat. `delay` says how long to wait after so
    /// many. It is asked again before each repeat, because other replies may have shown meanwhile that
    /// the store is slow.
    pub(crate) fn new(cx: &'a CallContext, now: Instant, delay: D, mut send: S) -> Self {
        Self {
            calls: [Some(send(cx.clone())), None, None],
            cx,
            delay,
            send,
            count: 1,
            last_sent: now,
            was_sent: false,
        }
    }

    /// The first success, or the last failure once no call is in flight. If neither comes by
    /// `limit`, it returns `None`, and can be called again with a later limit.
    pub(crate) async fn until(
        &mut self,
        clock: &Clock,
        limit: Instant,
    ) -> Option<Result<T, Failure>> {
        loop {
            // One timer serves the repeat and the limit, because timers are costly.
            let due = self.next_repeat();
            let reply = tokio::select! { biased;
                reply = poll_fn(|context| self.poll_reply(context)) => Some(reply),
                () = clock.sleep_until(due.min(limit)) => None,
            };
            match reply {
                Some(Err(failure)) if self.calls.iter().any(Option::is_some) => {
                    self.was_sent |= failure.sent() == Sent::Maybe;
                }
                Some(Err(failure)) if self.was_sent => return Some(Err(failure.maybe_sent())),
                Some(reply) => return Some(reply),
                None if limit < due => return None,
                None if clock.now() < self.next_repeat() => {}
                None => self.repeat(clock.now()),
            }
        }
    }

    fn next_repeat(&self) -> Instant {
        self.last_sent.after((self.delay)(self.count))
    }

    fn poll_reply(&mut self, context: &mut task::Context<'_>) -> Poll<Result<T, Failure>> {
        for slot in &mut self.calls {
            if let Some(Poll::Ready(reply)) = slot.as_mut().map(|it| it.as_mut().poll(context)) {
                *slot = None;
                return Poll::Ready(reply);
            }
        }
        Poll::Pending
    }

    fn repeat(&mut self, now: Instant) {
        self.last_sent = now;
        self.count += 1;
        let free = self.calls.iter().position(Option::is_none);
        self.was_sent |= free.is_none();
        let replaced = if self.count.is_power_of_two() { 1 } else { 2 };
        self.calls[free.unwrap_or(replaced)..].rotate_left(1);
        self.calls[2] = Some((self.send)(self.cx.repeated()));
    }
}

/// The result of a [`Hedged`] request without a time limit.
pub(crate) async fn hedged<'a, T: 'a>(
    cx: &'a CallContext,
    clock: &Clock,
    delay: impl Fn(u32) -> Duration + Send + Sync,
    send: impl FnMut(CallContext) -> BoxFuture<'a, Result<T, Failure>> + Send,
) -> Result<T, Failure> {
    let mut copies = Hedged::new(cx, clock.now(), delay, send);
    let reply = copies.until(clock, Instant::MAX).await;
    reply.unwrap_or_else(|| Err(Failure::no_answer("the request was never answered")))
}

/// [`hedged`] for a read or a login, which also ends when its first attempt fails. If the requests
/// take a context, the `backup` needs a [repeated](CallContext::repeated) one.
pub(crate) async fn backed_up<T, E, F>(
    clock: &Clock,
    latency: Duration,
    first: impl Future<Output = Result<T, E>> + Send,
    mut backup: impl FnMut() -> F + Send,
) -> Result<T, E>
where
    T: Send,
    E: From<Failure> + Into<Failure> + Send,
    F: Future<Output = Result<T, E>> + Send,
{
    let mut first = Some(first);
    let send = |_| -> BoxFuture<'_, Result<Result<T, E>, Failure>> {
        if let Some(first) = first.take() {
            return Box::pin(async { Ok(first.await) });
        }
        let backup = backup();
        Box::pin(async { backup.await.map(Ok).map_err(Into::into) })
    };
    hedged(
        CallContext::NORMAL,
        clock,
        |count| delay(count, latency),
        send,
    )
    .await?
}

/// The result of a rare repeat's `first` read, or of a brief `probe` that passes it. A store's probes
/// take a `turn` each, so that they leave its connections to the repeats.
pub(crate) async fn probed<T: Send, F: Future<Output = Result<T, Failure>> + Send>(
    clock: &Clock,
    turn: &Mutex<()>,
    first: impl Future<Output = Result<T, Failure>> + Send,
    probe: impl Fn() -> F + Send + Sync,
) -> Result<T, Failure> {
    let probes = async {
        // The first repeats are frequent, and a store that is merely slow needs no more load.
        clock.sleep_until(clock.now().after(DELAY * 4)).await;
        loop {
            let _turn = turn.lock().await;
            let next = clock.now().after(DELAY * 2);
            if let Some(Ok(found)) = clock.within(DELAY * 2, Box::pin(probe())).await {
                return found;
            }
            clock.sleep_until(next).await;
        }
    };
    tokio::select! { biased;
        found = first => found,
        found = probes => Ok(found),
    }
}

/// The first success among `count` targets, or the last error once all have failed. The next
/// attempt starts when one fails, or after `delay`. While one is silent, the failed ones are tried
/// again. The caller sets the timeout.
pub(crate) async fn staggered<T, E: Send, F: Future<Output = Result<T, E>> + Send>(
    clock: &Clock,
    delay: Duration,
    count: usize,
    attempt: impl Fn(usize) -> F + Send,
) -> Result<T, Option<E>> {
    let mut fresh = 0..count;
    let mut failed = VecDeque::new();
    let mut running = Vec::new();
    let mut error = None;
    let mut is_due = false;
    loop {
        let next = (fresh.next()).or_else(|| mem::take(&mut is_due).then(|| failed.pop_front())?);
        running.extend(next.map(|at| (at, Box::pin(attempt(at)))));
        if running.is_empty() {
            return Err(error);
        }
        let ended = poll_fn(|context| {
            for slot in 0..running.len() {
                if let Poll::Ready(result) = running[slot].1.as_mut().poll(context) {
                    return Poll::Ready((running.remove(slot).0, result));
                }
            }
            Poll::Pending
        });
        let pause = if fresh.is_empty() { DELAY } else { delay };
        tokio::select! { biased;
            (at, result) = ended => match result {
                Ok(found) => return Ok(found),
                Err(cause) => {
                    error = Some(cause);
                    failed.push_back(at);
                }
            },
            () = clock.sleep_until(clock.now().after(pause)) => is_due = fresh.is_empty(),
        }
    }
}

/// Whether a call that fails after `elapsed`, and has left nothing in the store, is worth a second
/// attempt. An idle connection may have been dropped, but a timeout must not be spent twice.
pub(crate) fn is_worth_a_retry(failure: &Failure, elapsed: Duration, timeout: Duration) -> bool {
    failure.is_transient() && elapsed + failure.retry_after() < timeout / 4 * 3
}

/// How soon a failed clean-up is retried. A denial lasts until a password or certificate is
/// rotated, and each try may ask the source of the password.
pub(crate) fn cleanup_pause(failure: &Failure) -> Duration {
    CLEANUP * if failure.is_transient() { 1 } else { 4 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_silent_target_does_not_hide_one_that_recovers() {
        let clock = Clock::virtual_time();
        let back = clock.now().after(10 * DELAY);
        let attempt = |at| {
            let is_back = clock.now() >= back;
            async move {
                match at {
                    0 => is_back.then_some(()).ok_or(()),
                    _ => std::future::pending().await,
                }
            }
        };
        let found = clock.within(12 * DELAY, staggered(&clock, DELAY / 4, 2, attempt));
        assert_eq!(found.await, Some(Ok(())));
    }
}
