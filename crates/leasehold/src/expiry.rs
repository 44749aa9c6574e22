//! A non-blocking attempt that a crashed holder does not defeat.

use std::time::Duration;

use leasehold_core::Ttl;

use crate::{
    client::Client,
    driver::{
        acquire::{acquire, spec::LockSpec},
        caller::Caller,
    },
    error::{ErrorKind, Result},
    jobs::longest_lifetime,
};

/// The longest pause between two attempts.
pub(crate) const MAX_POLL: Duration = Duration::from_secs(1);
const MIN_POLL: Duration = Duration::from_millis(10);

/// Waiting never reduces a minimum hold below this, because callers that poll have to see it.
const VISIBLE_HOLD: Duration = Duration::from_secs(5);

/// [`take_if_free`] with a [crash hold](crate::LockRequest::crash_hold).
pub(crate) async fn take_for_scheduler(
    client: &Client,
    spec: &LockSpec,
    crash_hold: Option<Duration>,
) -> Result<Caller> {
    let mut spec = spec.clone();
    spec.crash_hold = crash_hold
        .filter(|&hold| hold > spec.ttl.get() && client.capabilities().min_hold)
        .map(|hold| hold.min(Ttl::MAX.get()));
    take_if_free(client, &spec, MAX_POLL).await
}

/// Repeats the attempt while the holder seems expired: a store without server-side expiry takes the
/// rest of the old lease to confirm that it is over. It never queues, because a waiter would follow
/// a live holder, and repeat its job.
pub(crate) async fn take_if_free(
    client: &Client,
    spec: &LockSpec,
    poll: Duration,
) -> Result<Caller> {
    let clock = client.clock();
    let began = clock.now();
    let limit = longest_lifetime(spec.ttl.get().max(spec.min_hold.unwrap_or_default()));
    let mut attempt = spec.clone();
    loop {
        let busy = match acquire(client.driver(), &attempt, Duration::ZERO).await {
            Err(error) if error.kind() == ErrorKind::Busy => error,
            taken => return taken,
        };
        let pause = match busy.holder() {
            Some(holder) if holder.seems_expired && clock.now() - began < limit => {
                holder.remaining.unwrap_or(poll).min(poll).max(MIN_POLL)
            }
            _ => return Err(busy),
        };
        clock.sleep_until(clock.now().after(pause)).await;
        // A late start must not reach into the caller's next period.
        let waited = clock.now() - began;
        let rest = |hold: Duration| hold.saturating_sub(waited).max(hold.min(VISIBLE_HOLD));
        attempt.min_hold = spec.min_hold.map(rest);
    }
}
