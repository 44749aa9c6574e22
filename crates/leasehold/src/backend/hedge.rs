//! Hedged requests: a call that is safe to repeat is sent again while its reply is overdue.
//!
//! A slow store and a silent connection look the same until a reply arrives. So the first request
//! stays alive for a late reply, and the backend sends the repeats over another connection.

use std::{future::poll_fn, task::Poll, time::Duration};

use super::{Failure, Reply, Sent};
use crate::clock::Clock;

/// How long a store that is usually fast may take before a call is repeated. It ends no request.
pub(crate) const DELAY: Duration = Duration::from_secs(1);

/// The first success of the calls that `send` makes, or the last failure once none is in flight.
///
/// `delay` says how long to wait after so many calls. It is asked again before each repeat, because
/// other replies may have shown meanwhile that the store is slow.
pub(crate) async fn hedged<'a, T>(
    clock: &Clock,
    delay: impl Fn(u32) -> Duration + Send + Sync,
    mut send: impl FnMut() -> Reply<'a, Result<T, Failure>> + Send,
) -> Result<T, Failure> {
    let (mut last_sent, mut count, mut was_sent) = (clock.now(), 1_u32, false);
    // The oldest call, one that is replaced ever more rarely, and the newest.
    let mut calls = [Some(send()), None, None];
    loop {
        let reply = poll_fn(|context| {
            for slot in &mut calls {
                if let Some(Poll::Ready(reply)) = slot.as_mut().map(|it| it.as_mut().poll(context))
                {
                    *slot = None;
                    return Poll::Ready(reply);
                }
            }
            Poll::Pending
        });
        let reply = tokio::select! { biased;
            reply = reply => Some(reply),
            () = async { clock.sleep_until(last_sent.after(delay(count))).await } => None,
        };
        match reply {
            Some(Err(failure)) if calls.iter().any(Option::is_some) => {
                was_sent |= failure.sent() == Sent::Maybe;
            }
            Some(Err(failure)) if was_sent => return Err(failure.maybe_sent()),
            Some(reply) => return reply,
            None if clock.now() < last_sent.after(delay(count)) => {}
            None => {
                (last_sent, count) = (clock.now(), count + 1);
                let free = calls.iter().position(Option::is_none);
                was_sent |= free.is_none();
                let replaced = if count.is_power_of_two() { 1 } else { 2 };
                calls[free.unwrap_or(replaced)..].rotate_left(1);
                calls[2] = Some(send());
            }
        }
    }
}
