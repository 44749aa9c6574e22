//! The phases, events and actions of a [`Lifecycle`](super::Lifecycle).

use core::time::Duration;

use crate::{
    FencingToken, Grant, Instant, Mode, Renewed, Ttl,
    lease::{Loss, Outcome, Renew},
    validity::Drift,
};

/// How a lock is to be held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Terms {
    /// A downgrade changes it.
    pub mode: Mode,
    /// The TTL that is asked for.
    pub ttl: Ttl,
    /// The renewal policy.
    pub renew: Renew,
    /// How long the name stays taken after a release, counted from the grant.
    pub min_hold: Option<Duration>,
    /// The allowance for clock drift.
    pub drift: Drift,
}

/// Where an owner stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Phase {
    /// No call has begun.
    New,
    /// A caller attempts the lock or waits for it.
    Acquiring(Stored),
    /// A caller adopts or renews a lease that was handed over.
    Reserved,
    /// The store has granted the lock, and the guard has not reached its caller.
    Granted(Origin),
    /// The caller has a valid guard.
    Held,
    /// The caller has a guard that is no longer valid. The store may still have the lease.
    Lost,
    /// A hand-over or a downgrade is in flight. No guard is valid, and nothing is renewed.
    Converting(Conversion),
    /// A release is sent until the store answers, or until the lease has certainly expired.
    Releasing(Sender),
    /// This client has nothing more to do with the owner.
    Done,
}

impl Phase {
    /// Whether a guard exists that has not been given up.
    #[must_use]
    pub const fn has_guard(self) -> bool {
        matches!(self, Self::Granted(_) | Self::Held | Self::Lost)
    }

    /// Whether a call or a release is in flight, which a shutdown waits for.
    #[must_use]
    pub const fn is_pending(self) -> bool {
        !self.has_guard() && !matches!(self, Self::New | Self::Done)
    }
}

/// Whether an acquisition may have left a grant or a place in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Stored {
    /// Every request was rejected.
    No,
    /// Only the last request may have.
    ByLast,
    /// An earlier request may have, whatever becomes of the last.
    Maybe,
}

/// Where a grant comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Origin {
    /// This client acquired the lock.
    Acquired,
    /// Another process handed the lease over. It is not renewed here before its delivery.
    Adopted,
}

/// A change that keeps the owner and the fencing token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Conversion {
    /// The lease leaves this client.
    HandOver,
    /// The writer becomes a reader.
    Downgrade,
}

/// Who sends a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Sender {
    /// The caller's own task, which saves a context switch.
    Caller,
    /// The client's background task.
    Background,
}

/// What a store pushed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Notification {
    /// A release handed the lock to this owner.
    Granted {
        /// The grant's fencing token.
        token: FencingToken,
        /// The number of the last attempt that the store had processed.
        seq: u32,
    },
    /// A waiter should make another attempt.
    Retry,
    /// The holder was force-released, or is asked to release.
    Revoked,
    /// Notifications may have been lost, and so may the store's last writes.
    Reconnected,
    /// The store or one of its nodes may have deleted this lease, but has not rolled it back.
    Flushed,
    /// The session that the client's leases belong to has ended.
    SessionLost,
}

/// The notifications that a waiter has not read. Only the newest grant counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Inbox {
    /// A hand-off's fencing token and attempt number.
    pub grant: Option<(FencingToken, u32)>,
    /// The last reply may be out of date.
    pub recheck: bool,
}

impl Inbox {
    pub(super) fn is_newer(self, before: Self) -> bool {
        self.grant > before.grant || self.recheck && !before.recheck
    }
}

/// Something that happens to an owner. `sent` is read from the clock before the request is sent,
/// and `dice` are random bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // of the fields, which are explained above
pub enum Event {
    /// A caller begins to acquire under a new owner.
    Acquire,
    /// A caller begins to adopt or renew a lease that was handed over.
    Reserve,
    /// A caller releases a lease that was handed over, or joins the release that is pending. It
    /// does not wait for an adoption or a renewal in flight.
    ReleaseLease,
    /// An acquisition is about to send a request.
    Send,
    /// The last request certainly stored nothing.
    Rejected,
    /// The store has granted the lock or confirmed the adoption.
    Granted {
        grant: Grant,
        sent: Instant,
        dice: u64,
    },
    /// The guard reaches its caller.
    Deliver,
    /// Refused unless the guard is valid. Like every event, it notices a deadline that has passed.
    Check,
    /// The holder reports progress.
    Progress,
    /// The holder relies on having this much validity left.
    Rely(Duration),
    /// The holder replaces its renewal policy.
    SetRenew(Renew),
    /// The holder's work is complete, and has earned this minimum hold.
    Complete(Duration),
    /// The holder raises its minimum hold to this.
    Hold(Duration),
    /// An extension to this TTL is about to be sent.
    Extend(Ttl),
    /// An extension was answered.
    Extended { sent: Instant, answer: Renewed },
    /// A background renewal of the lease in this mode has no reply yet. A later one still counts.
    Overdue(Mode),
    /// A background renewal of the lease in `mode` has ended.
    Renewed {
        mode: Mode,
        sent: Instant,
        outcome: Outcome,
        dice: u64,
    },
    /// A conversion is about to be sent.
    Convert(Conversion),
    /// The conversion has ended.
    Converted {
        sent: Instant,
        outcome: Outcome,
        dice: u64,
    },
    /// The caller releases its lock or withdraws from the queue.
    Release,
    /// The release was answered, or is no longer retried.
    Released,
    /// The guard was dropped, or the call has returned or was cancelled.
    CallerGone,
    /// The store pushed something.
    Notified(Notification),
    /// The client shuts down.
    Shutdown,
}

/// Why a caller may not go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Refusal {
    /// A guard of this client has the owner.
    InUse,
    /// Another call is adopting or renewing the lease. Its end wakes those who wait.
    Busy,
    /// The lease was lost.
    Lost(Loss),
    /// The lease was released or handed over, or there is nothing to release.
    Released,
    /// The client is shutting down.
    Closed,
    /// This lifecycle is over. The call belongs to a new one.
    Forgotten,
}

/// What the driver must do after an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools)] // they are independent
pub struct Actions {
    /// Fail the call.
    pub refusal: Option<Refusal>,
    /// Send the release in the background.
    pub release: bool,
    /// Read [`wake_at`](super::Lifecycle::wake_at) again.
    pub reschedule: bool,
    /// Wake those who wait for a notification, or for the end of the guard or of a reservation.
    pub wake: bool,
    /// Cancel the guard's loss signal.
    pub signal_loss: bool,
    /// Remove the owner from the client.
    pub forget: bool,
}
