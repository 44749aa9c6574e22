//! What is told of one lock, from the first request to its release: to the logs, in a span of its
//! own that nests in the caller's, and to metrics.

use std::{
    io::{self, Write},
    time::Duration,
};

use leasehold_core::{
    FencingToken, Holder, Instant, Name, Renewed,
    lease::{Loss, Renew},
};
use tracing::{
    Span,
    dispatcher::{self, DefaultGuard},
    field::Empty,
    subscriber::NoSubscriber,
};

use self::meter::Meter;
use crate::{backend::Failure, error::Error, task::is_scoped};

pub(crate) mod meter;
pub(super) mod throttle;

/// The cause and the remedy of a [`Blocker::Shutdown`].
pub(super) const LEFT_BY_SHUTDOWN: &str = "a tokio runtime of this process shut down while its task \
    held the lock, so the lock stays for up to its TTL: cancel and await that task before the \
    runtime ends, call shutdown() on its client, or connect with own_thread()";

/// What a waiter knows about the holder that is in its way.
#[derive(Clone, Copy, Debug)]
pub(super) enum Blocker {
    /// A guard of this process that a runtime's shutdown has dropped.
    Shutdown,
    /// A guard of the waiter's own client.
    OwnGuard,
    Other,
}

/// The span and the series of one lock.
///
/// The span has the level of errors, so that it is there for whatever is logged, under any filter.
#[derive(Clone, Debug)]
pub(crate) struct Telemetry {
    pub(super) span: Span,
    has_scoped_subscriber: bool,
    meter: Meter,
    began: Instant,
}

/// Logs an event in the lock's span.
macro_rules! log {
    ($telemetry:ident, $level:ident, $($event:tt)+) => {{
        let _subscriber = $telemetry.enter_subscriber();
        tracing::$level!(target: "leasehold", parent: &$telemetry.span, $($event)+)
    }};
}

impl Telemetry {
    pub(super) fn begin(name: &Name, meter: &Meter, began: Instant) -> Self {
        let span = tracing::error_span!(target: "leasehold", "lock", %name, fencing_token = Empty);
        let meter = meter.of(name);
        Self {
            has_scoped_subscriber: span.with_subscriber(|(_, it)| is_scoped(it)) == Some(true),
            span,
            meter,
            began,
        }
    }

    /// It stands in the queue, `ahead` others in front of it.
    pub(super) fn waits(&self, ahead: Option<u32>, holder: Option<&Holder>, now: Instant) {
        let (holder, waited_ms) = (holder.map(tracing::field::display), self.waited_ms(now));
        log!(self, debug, holder, ahead, waited_ms, "waiting");
        if let Some(ahead) = ahead {
            self.meter.queued(ahead);
        }
    }

    /// It is the first call that a [`Blocker::Shutdown`] refuses. That is usually a test, which
    /// has no subscriber. The test harness captures `eprintln!`, but not a write to the stream.
    pub(super) fn blocked_by_shutdown(&self, name: &Name) {
        let _subscriber = self.enter_subscriber();
        if cfg!(debug_assertions) && dispatcher::get_default(|it| it.is::<NoSubscriber>()) {
            let _ = writeln!(io::stderr(), "leasehold: lock {name:?}: {LEFT_BY_SHUTDOWN}");
        }
        log!(self, warn, "{LEFT_BY_SHUTDOWN}");
    }

    /// It cannot join the holders, because of this `conflict`.
    pub(super) fn waits_for_all(&self, conflict: &str) {
        log!(
            self,
            warn,
            "{conflict}; it waits until all holders have left, and blocks later callers"
        );
    }

    /// It has waited for so long that somebody should look who is in the way.
    pub(super) fn waits_long(&self, holder: Option<&Holder>, blocker: Blocker, now: Instant) {
        let (holder, waited_ms) = (holder.map(tracing::field::display), self.waited_ms(now));
        let cause = match blocker {
            Blocker::Shutdown => {
                " for a lock that stays for up to its TTL: a tokio runtime of this process shut \
                 down while its task held the lock"
            }
            Blocker::OwnGuard => {
                " for a lock that this client holds: the holder is slow, or is blocked by its \
                 waiters (a nested acquire, an open transaction, or a full thread pool)"
            }
            Blocker::Other => "",
        };
        log!(self, warn, holder, waited_ms, "still waiting{cause}");
    }

    /// The store has been failing for so long that somebody should look at it.
    pub(super) fn fails_long(&self, failure: &Failure, now: Instant) {
        let waited_ms = self.waited_ms(now);
        log!(self, warn, error = %failure, waited_ms, "still waiting");
    }

    pub(super) fn failed(&self, failure: &Failure) {
        log!(self, debug, error = %failure, "attempt failed");
    }

    pub(super) fn starts_over(&self) {
        log!(
            self,
            warn,
            "granted too late or not confirmed; released, retrying"
        );
    }

    pub(super) fn acquired(&self, token: FencingToken, now: Instant) {
        let waited_ms = self.waited_ms(now);
        self.span.record("fencing_token", token.get());
        log!(self, debug, waited_ms, "acquired");
        self.meter.acquired(now - self.began);
    }

    pub(super) fn not_acquired(&self, error: &Error, now: Instant) {
        let waited_ms = self.waited_ms(now);
        log!(self, debug, %error, waited_ms, "not acquired");
        self.meter.not_acquired(error.kind(), now - self.began);
    }

    pub(super) fn renewal(&self, answer: &Result<Renewed, Failure>) {
        match answer {
            Ok(answer) => log!(self, trace, ?answer, "renewal"),
            Err(failure) => {
                log!(self, debug, error = %failure, "renewal failed");
            }
        }
        self.meter
            .renewed(matches!(answer, Ok(Renewed::Renewed(_))));
    }

    pub(super) fn renewals_fail(&self, failure: &Failure, left: Duration) {
        log!(
            self, warn,
            error = %failure, left_ms = millis(left), "renewal failing"
        );
    }

    pub(super) fn renewals_recovered(&self) {
        log!(self, warn, "renewal recovered");
    }

    pub(super) fn orphaned(&self) {
        log!(self, warn, "no longer renewed: its runtime has shut down");
    }

    /// The expiry of a lease that was never to be renewed is what its holder asked for.
    pub(super) fn lost(&self, loss: Loss, renew: Renew, reason: &str) {
        if (loss, renew) == (Loss::Expired, Renew::Never) {
            log!(self, debug, "expired");
        } else {
            log!(self, error, %reason, "lost");
        }
        self.meter.lost(loss);
    }

    /// Given up by its holder, who may have lost it before.
    pub(super) fn given_up(&self, held: Duration, too_late: bool) {
        let held_ms = millis(held);
        log!(self, debug, held_ms, too_late, "released");
        self.meter.given_up(held, too_late);
    }

    fn waited_ms(&self, now: Instant) -> u64 {
        millis(now - self.began)
    }

    /// Only the subscriber that made the span knows its id, and this thread may have another.
    fn enter_subscriber(&self) -> Option<DefaultGuard> {
        if !self.has_scoped_subscriber {
            return None;
        }
        self.span
            .with_subscriber(|(_, it)| dispatcher::set_default(it))
    }
}

impl Drop for Telemetry {
    fn drop(&mut self) {
        // `tracing-subscriber` closes the span's parent through the thread's subscriber.
        let _subscriber = self.enter_subscriber();
        self.span = Span::none();
    }
}

pub(crate) fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}
