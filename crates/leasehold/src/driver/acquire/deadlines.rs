//! How long each step of an acquire may take.

use std::time::Duration;

use leasehold_core::Instant;

use super::LONGEST_WAIT;
use crate::driver::admission::FIRST_ANSWER;

#[cfg(test)]
mod tests;

/// How long a waiter backs off from contended writes at most.
const MAX_BACKOFF: Duration = Duration::from_secs(4);

/// How long a waiter stays in a long queue after its wait at most.
const MAX_OVERSTAY: Duration = Duration::from_millis(500);

/// How long a caller whose wait has ended still waits for its withdrawal.
const OVERTIME: Duration = Duration::from_secs(1);

/// Why an attempt is sent. That decides whether it may outlast the wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AttemptKind {
    /// Nothing was sent yet, or not since a grace period, so nobody knows whether the lock is free.
    First,
    /// It is a heartbeat, a poll or a retry.
    Repeat,
    /// A notification has prompted it, so it may complete a hand-off.
    Woken,
    /// The lock is granted, and this attempt adds its minimum hold.
    MinHold,
}

/// The time limits of one acquire. It reads no clock and does no I/O.
///
/// Two settings limit a call: the caller's *wait* limits all of it, and the client's *call timeout*
/// limits each request. Most steps end with the wait. A few may go on for a second, because a short
/// wait could otherwise never get a free lock, or would leave a grant behind. For example, a call
/// that waits for 10 ms can spend a second each on its admission, its first attempt and its
/// withdrawal. That is the worst case, and the reason for the documented bound: a call returns
/// within 3 seconds of the end of its wait, or within 4 if it has a minimum hold. A grace period
/// extends the wait itself.
/// A client that awaits its clean-up, as the CLI does, sets no limit on the withdrawal.
///
/// A call without a wait has no such end, so only the call timeout limits its steps.
#[derive(Debug)]
pub(super) struct Deadlines {
    began: Instant,
    /// The end of the wait, if the call has one.
    give_up: Option<Instant>,
    call_timeout: Duration,
    /// The time that grace periods have added to the call.
    extension: Duration,
    /// How long after its wait the call still waits for its withdrawal.
    overtime: Duration,
    /// How long after its wait the call still takes a hand-off, once it has met a long queue.
    overstay: Option<Duration>,
}

impl Deadlines {
    pub(super) fn new(
        began: Instant,
        wait: Duration,
        call_timeout: Duration,
        bounds_waits: bool,
    ) -> Self {
        Self {
            began,
            give_up: (!wait.is_zero()).then(|| began.after(wait.min(LONGEST_WAIT))),
            call_timeout,
            extension: Duration::ZERO,
            overtime: if bounds_waits {
                OVERTIME
            } else {
                Duration::MAX
            },
            overstay: None,
        }
    }

    pub(super) const fn began(&self) -> Instant {
        self.began
    }

    /// Whether the call waits for a lock that is held.
    pub(super) const fn waits(&self) -> bool {
        self.give_up.is_some()
    }

    /// The end of the wait. A call without a wait never reaches it.
    pub(super) fn give_up(&self) -> Instant {
        self.give_up.unwrap_or(Instant::MAX)
    }

    /// Moves every limit by `span`.
    pub(super) fn extend(&mut self, span: Duration) {
        self.extension += span;
        self.give_up = self.give_up.map(|it| it.after(span));
    }

    /// Until when an attempt may wait in the client for its admission.
    pub(super) fn admission(&self, kind: AttemptKind) -> Instant {
        let began = self.began.after(self.extension);
        match (self.give_up, kind) {
            (Some(give_up), AttemptKind::First) => give_up.max(began.after(FIRST_ANSWER)),
            (Some(give_up), _) => give_up,
            (None, _) => began.after(self.call_timeout),
        }
    }

    /// Until when the store may answer an attempt that is `sent` now.
    pub(super) fn attempt(&self, kind: AttemptKind, sent: Instant) -> Instant {
        let limit = match kind {
            AttemptKind::First | AttemptKind::MinHold => sent.after(FIRST_ANSWER),
            AttemptKind::Woken => self.hand_off(sent),
            AttemptKind::Repeat => self.give_up(),
        };
        limit.max(self.give_up()).min(sent.after(self.call_timeout))
    }

    /// The timeout of an attempt that is sent at the start of the call.
    pub(super) fn first_timeout(&self) -> Duration {
        self.attempt(AttemptKind::First, self.began) - self.began
    }

    /// Until when the store may answer a renewal that is `sent` now to confirm a grant.
    pub(super) fn confirmation(&self, sent: Instant) -> Instant {
        self.hand_off(sent).min(sent.after(self.call_timeout))
    }

    /// The end of the wait for a request that is `sent` now to complete a hand-off. If the wait cut
    /// it off, the lock would pass to the next waiter, whose deadline is just as near.
    pub(super) fn hand_off(&self, sent: Instant) -> Instant {
        let give_up = self.give_up();
        give_up.max(sent.min(give_up).after(FIRST_ANSWER))
    }

    /// Until when an attempt may back off from contended writes. That leaves the store at least
    /// [`FIRST_ANSWER`] and three quarters of the wait.
    pub(super) fn backoff(&self) -> Instant {
        let spare = (self.give_up() - self.began).saturating_sub(FIRST_ANSWER);
        self.began.after((spare / 4).min(MAX_BACKOFF))
    }

    /// Extends the wait by a small random amount, once.
    ///
    /// In a queue whose waits expire, the head is always about to leave, so each hand-off would
    /// cross a withdrawal. The distribution is geometric: however long the head has stayed, it
    /// probably stays for another hand-off.
    pub(super) fn allow_overstay(&mut self, dice: u64) {
        const MAX_STEPS: u32 = 6;
        let step = ((self.give_up() - self.began) / 5).min(MAX_OVERSTAY) / MAX_STEPS;
        let overstay = step * dice.trailing_zeros().min(MAX_STEPS);
        self.overstay.get_or_insert(overstay);
    }

    /// The end of a sleep that is planned to last `until` then. The last one includes the overstay.
    pub(super) fn wake_at(&self, until: Instant) -> Instant {
        match self.overstay {
            Some(overstay) if until == self.give_up() => until.after(overstay),
            _ => until,
        }
    }

    /// How long the caller may wait for a withdrawal that begins `now`.
    pub(super) fn withdrawal_timeout(&self, now: Instant) -> Duration {
        (self.give_up() - now).saturating_add(self.overtime)
    }
}
