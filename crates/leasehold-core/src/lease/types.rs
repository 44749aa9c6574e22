//! The renewal policies of a [`Lease`](super::Lease), and its states.

use core::{fmt, time::Duration};

use crate::{Instant, Renewed};

/// Whether and for how long a lease is renewed in the background.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Renew {
    /// Until it is released or lost.
    #[default]
    UntilReleased,
    /// Until this long after the grant, 100 ms at least. Then the guard is lost and the lock is
    /// released, whatever its TTL or extension.
    AtMost(Duration),
    /// Not at all: the lease lasts one TTL, or what `extend` makes of it.
    Never,
    /// As long as the holder reports progress at least this often; a holder that hangs loses the
    /// lock, at the latest this long and one TTL after its last report.
    WhileProgress(Duration),
}

impl Renew {
    pub(super) fn cap(self, start: Instant) -> Instant {
        match self {
            Self::AtMost(span) => start.after(span),
            Self::UntilReleased | Self::Never | Self::WhileProgress(_) => Instant::MAX,
        }
    }

    pub(super) const fn progress(self, start: Instant) -> Option<(Duration, Instant)> {
        match self {
            Self::WhileProgress(span) => Some((span, start)),
            Self::UntilReleased | Self::Never | Self::AtMost(_) => None,
        }
    }
}

/// Why a lease ended before it was released.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Loss {
    /// Its deadline passed without a renewal having succeeded, or its cap was reached.
    Expired,
    /// The store no longer has it: deleted, evicted, or forgotten in a failover.
    Missing,
    /// An operator ended it by force.
    Revoked,
    /// The session it hung on is over.
    SessionEnded,
    /// Another holds the lock.
    Taken,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Expired => "its deadline passed without a successful renewal",
            Self::Missing => "the store no longer has it",
            Self::Revoked => "it was released by force",
            Self::SessionEnded => "the session with the store ended",
            Self::Taken => "another holds the lock",
        })
    }
}

impl core::error::Error for Loss {}

/// Where a lease stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum State {
    /// The holder may claim the lock.
    Held,
    /// The holder may claim the lock, but the last renewal failed and the deadline still runs.
    Suspect {
        /// When the first renewal that failed was sent.
        since: Instant,
    },
    /// The holder may no longer claim the lock.
    Lost(Loss),
    /// The holder gave the lock up.
    Released,
}

impl State {
    /// Whether the holder may claim the lock.
    #[must_use]
    pub const fn is_held(self) -> bool {
        matches!(self, Self::Held | Self::Suspect { .. })
    }
}

/// What a renewal came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)] // the two ways a call can end
pub enum Outcome {
    /// The store answered.
    Answered(Renewed),
    /// No answer, or a refusal that says nothing about the lease: maybe lost, so the deadline
    /// stays.
    Failed,
}
