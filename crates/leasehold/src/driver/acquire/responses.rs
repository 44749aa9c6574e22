//! What the store has said to one acquire, and which error follows from that.

use std::{sync::Arc, time::Duration};

use leasehold_core::{Attempt, Holder, Instant, Mode, Owner, Ttl, acquisition::Stop};

use super::withdrawal::Withdrawal;
use crate::{
    backend::{Failure, common::settings::duration::rounded},
    error::{Error, ErrorKind},
};

#[cfg(test)]
mod tests;

/// How long a waiter retries when the store denies it after it has answered before. In a rotation
/// the server can have the new credentials before the client does.
const ROTATION_GRACE: Duration = Duration::from_secs(30);

/// The remedy for a [`conflict`].
pub(super) const SAME_LIMIT: &str =
    "give every caller of this name the same limit, or use another name";

/// What the store has said to one acquire, and what it has left unanswered. It does no I/O.
///
/// The core only says why a call stops, such as "the time is up". The caller needs to know more:
/// whether somebody holds the lock (`Busy`), whether its writes have lost to others (`Contended`), or
/// whether the store has failed (`Unavailable` or `Ambiguous`).
/// So the driver records each response here, and [`into_error`](Self::into_error)
/// weighs them at the end. To change which error a call gets, add a row to that function's test.
///
/// Earlier responses also decide whether a denial is retried, and whether an attempt is a heartbeat.
#[derive(Debug, Default)]
pub(super) struct Responses {
    last_answer: Option<Answer>,
    /// A later answer does not clear it.
    pub(super) last_failure: Option<Failure>,
    /// The call has had a place in the store's queue.
    has_queued: bool,
    /// The wait ended while a request was in flight.
    pub(super) is_cut_off: bool,
    /// The first attempt has outlasted the wait, so the call had no time to join the queue. The
    /// driver then asks the backend for [`ErrorContext::read_holder`].
    pub(super) is_join_unfinished: bool,
    grace: Grace,
}

#[derive(Debug)]
enum Answer {
    Granted,
    /// The attempt has lost its writes to concurrent ones, and has seen no holder in its way.
    BackedOff,
    /// Any other answer, with the holder if the store has named one.
    Refused(Option<Holder>),
}

/// The grace period in which denials are retried.
#[derive(Clone, Copy, Debug, Default)]
enum Grace {
    /// The store has never accepted the credentials, or the period is over.
    #[default]
    Closed,
    /// The next denial starts it.
    Unused,
    Until(Instant),
}

/// What a waiter does after the store has denied its credentials or its permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AfterDenial {
    Retry,
    /// While logins back off, a denial only repeats an earlier one. So the last attempt is a login.
    RetryWithLogin,
    Fail,
}

/// What an error needs to know besides the responses.
#[derive(Debug)]
pub(super) struct ErrorContext<'a> {
    pub(super) mode: Mode,
    pub(super) ttl: Ttl,
    pub(super) store: Option<&'a Arc<str>>,
    /// How long the call had run before its withdrawal.
    pub(super) elapsed: Duration,
    /// The owner of a failed first attempt, if a call without a wait has made a second.
    pub(super) first_owner: Option<&'a Owner>,
    /// A holder that an unfinished join has read before it was cancelled.
    pub(super) read_holder: Option<Holder>,
}

impl Responses {
    /// On a store with `fresh_owners`, an undecided attempt has met rivals, and so counts as refused.
    pub(super) fn answered(&mut self, answer: &Attempt, fresh_owners: bool) {
        self.last_answer = Some(match answer {
            Attempt::Granted(_) => Answer::Granted,
            Attempt::Queued(queued) => Answer::Refused(queued.holder.clone()),
            Attempt::Busy(held) => Answer::Refused(held.holder.clone()),
            Attempt::Undecided(_) if !fresh_owners => Answer::BackedOff,
            _ => Answer::Refused(None),
        });
        self.has_queued |= matches!(answer, Attempt::Queued(_));
        self.grace = Grace::Unused;
    }

    pub(super) fn denied(&mut self, now: Instant) -> AfterDenial {
        let (grace, next) = match self.grace {
            Grace::Closed => (Grace::Closed, AfterDenial::Fail),
            Grace::Unused => (Grace::Until(now.after(ROTATION_GRACE)), AfterDenial::Retry),
            Grace::Until(end) if now < end => (self.grace, AfterDenial::Retry),
            Grace::Until(_) => (Grace::Closed, AfterDenial::RetryWithLogin),
        };
        self.grace = grace;
        next
    }

    pub(super) const fn has_queued(&self) -> bool {
        self.has_queued
    }

    /// The holder that the last answer has named.
    pub(super) const fn holder(&self) -> Option<&Holder> {
        match &self.last_answer {
            Some(Answer::Refused(holder)) => holder.as_ref(),
            _ => None,
        }
    }

    /// The error of a call that has ended without the lock. The first rule that applies decides.
    pub(super) fn into_error(
        self,
        stop: Stop,
        withdrawal: Withdrawal,
        context: ErrorContext<'_>,
    ) -> Error {
        let waited = rounded(context.elapsed);
        let busy = |holder| Error::busy(context.elapsed, holder).with_store(context.store);
        let failed = |failure| Error::from(failure).of_acquire().with_store(context.store);
        let was_refused = matches!(self.last_answer, Some(Answer::Refused(_)));
        let is_silent = match withdrawal {
            Withdrawal::Needless | Withdrawal::Confirmed => false,
            Withdrawal::Failed => true,
            // If a slow store has said that the lock is held, that answer still stands.
            Withdrawal::Pending => stop != Stop::TimedOut || !was_refused,
        };
        let is_holder = |it: &Owner| self.holder().and_then(Holder::owner).as_ref() == Some(it);
        match stop {
            _ if context.read_holder.is_some() && withdrawal != Withdrawal::Failed => {
                busy(context.read_holder)
            }
            // Neither the last request nor the withdrawal was answered, so the lock may be free.
            _ if self.is_cut_off && is_silent => failed(unanswered(waited, self.last_failure)),
            // The holder is this call's own first attempt, whose grant came late. After `Busy`, a
            // scheduled job would believe that another host runs it.
            Stop::Busy if context.first_owner.is_some_and(is_holder) => {
                failed(unanswered(waited, self.last_failure))
            }
            Stop::TimedOut if matches!(self.last_answer, Some(Answer::BackedOff)) => {
                failed(self.last_failure.unwrap_or_else(Failure::contended))
            }
            Stop::Busy | Stop::TimedOut => busy(self.holder().cloned()),
            Stop::Conflict(limit) => {
                Error::new(ErrorKind::Conflict, conflict(context.mode, limit)).with_hint(SAME_LIMIT)
            }
            Stop::TooSlow => too_slow(waited, context.ttl),
            Stop::Failed => failed((self.last_failure).unwrap_or_else(|| unanswered(waited, None))),
        }
    }
}

/// The wait ended during a request. An `earlier` failure, such as throttling, may be the reason.
fn unanswered(waited: Duration, earlier: Option<Failure>) -> Failure {
    let Some(earlier) = earlier else {
        return Failure::no_answer(format!("no response within {waited:?}"));
    };
    let failure = Failure::no_answer(format!("gave up after {waited:?}: {earlier}"));
    let failure = failure.with_cause(earlier.known_cause());
    earlier.hint().into_iter().fold(failure, Failure::with_hint)
}

/// Says that the name is held in permits of another `limit`. That of a read lock is 0.
pub(super) fn conflict(wanted: Mode, limit: u32) -> String {
    match (limit, wanted.limit()) {
        (0, _) => "in use as a read lock, which cannot be shared with a semaphore".into(),
        (_, 0) => format!("in use as a semaphore of {limit} permits, which admits no readers"),
        (_, own) => format!(
            "in use as a semaphore of {limit} permits instead of {own}, and the limits must match"
        ),
    }
}

fn too_slow(waited: Duration, ttl: Ttl) -> Error {
    let reason = format!("granted too late: {waited:?} of a TTL of {ttl:?} had passed");
    Error::new(ErrorKind::Unavailable, reason)
        .with_hint("the lock was released; increase the TTL or check network latency")
}
