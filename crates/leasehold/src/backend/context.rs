//! What a store must know about a call besides its arguments.

// Each store uses its own subset.
#![cfg_attr(not(all(feature = "etcd", feature = "kubernetes")), allow(dead_code))]

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use leasehold_core::Instant;

use super::register::permit::Permit;

/// How urgent a call is, how long it may take, and whether it repeats another.
///
/// A store passes it on to everything that it sends for the call, also from another task. A request
/// that serves several calls gets the context of the most urgent one.
#[derive(Clone, Debug)]
pub struct CallContext {
    priority: Priority,
    is_repeat: bool,
    is_late_start: bool,
    lifetime: Option<Duration>,
    shortest_ttl: Option<Duration>,
    send_by: Option<Instant>,
    permit: Weak<Permit>,
}

/// What depends on a call. A store that has to hold calls back can choose by this.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Priority {
    /// A read that only checks the connection, so nobody looks at its result.
    ConnectionCheck,
    /// An acquire whose caller has neither a lock nor a place in a queue to lose.
    NewAcquire,
    /// Any other call.
    Normal,
    /// A renewal, or another call that must not wait behind the rest.
    Urgent,
}

impl CallContext {
    /// The context of an ordinary call, and of a store's own work in the background.
    pub const NORMAL: &'static Self = &Self {
        priority: Priority::Normal,
        is_repeat: false,
        is_late_start: false,
        lifetime: None,
        shortest_ttl: None,
        send_by: None,
        permit: Weak::new(),
    };

    /// What depends on the call.
    #[must_use]
    pub const fn priority(&self) -> Priority {
        self.priority
    }

    /// Whether an earlier copy of the call is still unanswered. Its connection may be dead, so this
    /// copy should take another.
    #[must_use]
    pub const fn is_repeat(&self) -> bool {
        self.is_repeat
    }

    /// Whether the call stores the run marker for a crontab's late start, which must never repeat a
    /// run. A promoted replica then [reports a loss](super::Grant::lost_before) from now on, even if
    /// no client has seen the failover.
    #[must_use]
    pub const fn is_late_start(&self) -> bool {
        self.is_late_start
    }

    /// The timeout of a request for which the user has `configured` one. It is longer if a later
    /// reply is still useful, as a renewal's is until its lease ends.
    #[must_use]
    pub fn timeout(&self, configured: Duration) -> Duration {
        configured.max(self.lifetime.unwrap_or_default())
    }

    /// When the caller gives up. A store that has no connection by then should fail with
    /// [`Sent::No`](super::Sent::No), because a call that is dropped counts as sent.
    #[must_use]
    pub const fn send_by(&self) -> Option<Instant> {
        self.send_by
    }

    /// How long a reply stays useful, whatever the configured timeouts are. A call that has a
    /// lifetime is repeated by its caller, so the store need not repeat its steps.
    pub(crate) const fn lifetime(&self) -> Option<Duration> {
        self.lifetime
    }

    /// The shortest TTL that the call renews.
    pub(crate) const fn shortest_ttl(&self) -> Option<Duration> {
        self.shortest_ttl
    }

    pub(crate) fn is_urgent(&self) -> bool {
        self.priority == Priority::Urgent
    }

    pub(crate) fn is_urgent_repeat(&self) -> bool {
        self.is_repeat && self.is_urgent()
    }

    /// Lets another name's round go ahead, because this one is about to pause.
    pub(crate) fn give_back_permit(&self) {
        if let Some(permit) = self.permit.upgrade() {
            permit.give_back();
        }
    }

    /// For the requests of a client that is connecting. They include the handshakes, so they may
    /// outlast the call timeout. They end before `connect_timeout`, because their errors say more.
    pub(crate) fn connecting(connect_timeout: Duration) -> Self {
        Self::NORMAL.urgent(connect_timeout / 10 * 9)
    }

    /// The same for the renewal of leases with these `ttls`.
    pub(crate) fn renewing(&self, ttls: impl Iterator<Item = Duration> + Clone) -> Self {
        Self {
            shortest_ttl: ttls.clone().min(),
            ..self.urgent(ttls.max().unwrap_or_default())
        }
    }

    /// The same for an urgent call whose reply is useful for `lifetime`.
    pub(crate) fn urgent(&self, lifetime: Duration) -> Self {
        self.lasting(lifetime).with_priority(Priority::Urgent)
    }

    /// The same for a call whose reply is useful for `lifetime`.
    pub(crate) fn lasting(&self, lifetime: Duration) -> Self {
        Self {
            lifetime: Some(lifetime),
            ..self.clone()
        }
    }

    /// The same for a further copy of the call.
    pub(crate) fn repeated(&self) -> Self {
        Self {
            is_repeat: true,
            ..self.clone()
        }
    }

    pub(crate) fn with_late_start(&self, is_late_start: bool) -> Self {
        Self {
            is_late_start,
            ..self.clone()
        }
    }

    pub(crate) fn with_priority(&self, priority: Priority) -> Self {
        Self {
            priority,
            ..self.clone()
        }
    }

    pub(crate) fn with_send_by(&self, deadline: Instant) -> Self {
        Self {
            send_by: Some(deadline),
            ..self.clone()
        }
    }

    pub(super) fn with_permit(&self, permit: &Arc<Permit>) -> Self {
        Self {
            permit: Arc::downgrade(permit),
            ..self.clone()
        }
    }
}
