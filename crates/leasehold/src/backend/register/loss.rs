//! Dates what a failover of a SQL database may have lost, for scheduled jobs.
//!
//! A promoted standby does not tell when its primary ended, and it may be first used much later. So a
//! new epoch alone is no loss, or a failover of last night would cost the next job that is called late.
//! Its first use counts as the failover's time only if a client has just heard from the former primary,
//! or a crontab's runner wants to start a job late. The key [`LOST`] tells all other clients.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use super::{
    interface::{Change, Found, Register, Written},
    store::Shared,
};
use crate::{
    backend::{CallContext, Failure, Status, common::warnings::is_reserved},
    task::spawn_on,
};

/// Its value is the microseconds from the end of the loss to the value's write.
const LOST: &str = "~lost";

/// A client that was silent for longer than this before the first use has not seen the failover.
const MAX_SILENCE: Duration = Duration::from_secs(120);

/// A call that is this late may itself be the first use.
const CALL_DELAY: Duration = Duration::from_secs(5);

/// The first attempt creates no value, because most calls have nothing to store.
const ATTEMPTS: u32 = 8;

/// What a process knows of the store's last change of server. Each field is a time until now.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Failover {
    /// Since a client began the epoch, unless the store was new or emptied.
    pub since_first_use: Option<Duration>,
    /// Since the last reply that this process had from another server.
    pub since_former_reply: Option<Duration>,
}

impl Failover {
    /// How long ago the loss ended, by what this process knows.
    fn since_loss(self, is_late_start: bool) -> Option<Duration> {
        let first_use = self.since_first_use?;
        let is_seen = (self.since_former_reply).is_some_and(|it| it <= first_use + MAX_SILENCE);
        (is_seen || is_late_start).then_some(first_use + CALL_DELAY)
    }
}

impl<R: Register> Shared<R> {
    /// Adds the time of a loss to those `statuses` that belong to jobs. It writes nothing.
    pub(super) async fn add_loss(
        &self,
        cx: &CallContext,
        statuses: &mut [Status],
    ) -> Result<(), Failure> {
        if !statuses.iter().any(|it| is_reserved(&it.name)) || self.register.failover().is_none() {
            return Ok(());
        }
        // On MySQL a read can begin an epoch, which a listing must not do.
        let found = match self.register.scan(cx, LOST, None).await?.0.pop() {
            Some((_, None)) => self.fetch(cx, LOST, false).await?,
            listed => listed.and_then(|it| it.1),
        };
        let lost_before = self.date(since_stored_loss(found.as_ref()));
        for status in statuses {
            status.lost_before = lost_before;
        }
        Ok(())
    }

    /// The time of a loss, after storing this process's own evidence if that is later.
    pub(super) async fn share_loss(&self, cx: &CallContext) -> Result<Option<Duration>, Failure> {
        if self.register.failover().is_none() {
            return Ok(None);
        }
        for attempt in 0..ATTEMPTS {
            let found = self.fetch(cx, LOST, attempt > 0).await?;
            let stored = since_stored_loss(found.as_ref());
            let own = self.since_own_loss(cx.is_late_start());
            let Some(own) = own.filter(|own| stored.is_none_or(|it| *own < it)) else {
                return Ok(self.date(stored));
            };
            let lost_before = self.date(Some(own));
            let change = Change {
                key: LOST,
                seen: found.as_ref().map(|it| &it.version),
                text: &own.as_micros().to_string(),
                is_free: false,
                last_token: 0,
                notifications: &[],
            };
            if self.register.write(cx, &[change]).await? != Written::Changed {
                return Ok(lost_before);
            }
        }
        Err(Failure::contended())
    }

    /// Stores this process's evidence of a new failover, before half of what is left of the grace
    /// period has passed. Reclaims go first, and the clients take turns, so that few have to write.
    pub(super) fn share_loss_soon(self: &Arc<Self>) {
        if self.since_own_loss(false).is_none() {
            return;
        }
        let base = self.register.base();
        if self.reported_base.swap(base, Relaxed) == base {
            return;
        }
        let now = self.clock.now();
        let left = self.grace(&[]).map_or(Duration::ZERO, |it| it.end - now);
        let pause = (left / 2).mul_f64(self.random.bits() as f64 / u64::MAX as f64);
        let shared = Arc::clone(self);
        spawn_on(&self.runtime, async move {
            shared.clock.sleep_until(now.after(pause)).await;
            if let Err(failure) = shared.share_loss(CallContext::NORMAL).await {
                tracing::debug!(%failure, "the time of the failover is not stored yet");
                shared.reported_base.store(0, Relaxed);
            }
        });
    }

    fn since_own_loss(&self, is_late_start: bool) -> Option<Duration> {
        self.register.failover()?.since_loss(is_late_start)
    }

    /// The time since 1970 that was so long `ago`.
    fn date(&self, ago: Option<Duration>) -> Option<Duration> {
        Duration::from_micros(self.clock.wall_micros()).checked_sub(ago?)
    }
}

fn since_stored_loss<V>(found: Option<&Found<V>>) -> Option<Duration> {
    let Found { text, age, .. } = found?;
    Some(Duration::from_micros(text.parse().ok()?) + (*age)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_needs_a_recent_reply_from_the_former_primary_or_a_late_start() {
        for (first_use, former_reply, is_late_start, expected) in [
            (Some(10), None, false, None),
            (Some(10), Some(130), false, Some(15)),
            (Some(10), Some(131), false, None),
            (Some(10), None, true, Some(15)),
            (None, Some(1), true, None),
        ] {
            let failover = Failover {
                since_first_use: first_use.map(Duration::from_secs),
                since_former_reply: former_reply.map(Duration::from_secs),
            };
            let expected = expected.map(Duration::from_secs);
            assert_eq!(failover.since_loss(is_late_start), expected, "{failover:?}");
        }
    }
}
