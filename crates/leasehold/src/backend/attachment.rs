//! What a store gives each client that attaches to it.

#[cfg(unix)]
use std::os::fd::OwnedFd;
use std::{fmt, time::Duration};

use tokio::runtime::Handle;

use super::{Events, common::warnings::Acknowledged};
use crate::{clock::Clock, runtime::Placement};

/// The result of [`Backend::attach`](super::Backend::attach).
///
/// A wrapper returns the attachment of the store that it wraps, and changes only what it must.
#[derive(Debug)]
pub struct Attachment {
    /// Where the events for the client's owners arrive.
    pub events: Events,
    /// The client's clock, by default the system's. A store with a virtual clock puts that here, so
    /// that holder and store agree on the time.
    pub clock: Clock,
    /// Where the client's tasks run, unless its builder says otherwise.
    pub(crate) placement: Placement,
    pub(crate) session: Session,
    /// The findings that the store's URL acknowledges.
    pub(crate) acknowledged: Acknowledged,
}

type Getter<T> = Box<dyn Fn() -> Option<T> + Send + Sync>;

/// What a client's leases depend on besides their TTLs.
pub(crate) struct Session {
    pub(crate) timeout: Getter<Duration>,
    #[cfg(unix)]
    pub(crate) descriptor: Getter<OwnedFd>,
}

impl Attachment {
    /// For a store that has nothing but these `events`. The client's tasks run on the caller's runtime.
    #[must_use]
    pub fn new(events: impl Into<Events>) -> Self {
        Self {
            events: events.into(),
            clock: Clock::system(),
            placement: Placement::Caller,
            session: Session {
                timeout: Box::new(|| None),
                #[cfg(unix)]
                descriptor: Box::new(|| None),
            },
            acknowledged: Acknowledged::default(),
        }
    }

    /// Sets the [`clock`](Self::clock).
    #[must_use]
    pub fn with_clock(mut self, clock: Clock) -> Self {
        self.clock = clock;
        self
    }

    /// The runtime that has the store's connections. The client renews its leases there by default, so
    /// that a caller who blocks its own runtime loses no lock.
    #[must_use]
    pub fn with_runtime(self, runtime: Handle) -> Self {
        self.with_placement(Placement::Thread(runtime))
    }

    /// How long the store keeps the client's leases after it has last heard from it, if their TTLs do
    /// not determine that.
    #[must_use]
    pub fn with_session_timeout(
        mut self,
        timeout: impl Fn() -> Option<Duration> + Send + Sync + 'static,
    ) -> Self {
        self.session.timeout = Box::new(timeout);
        self
    }

    /// Makes the descriptors that [`Client::session`](crate::Client::session) returns, for a store that
    /// binds leases to processes.
    #[cfg(unix)]
    #[must_use]
    pub fn with_session(
        mut self,
        descriptor: impl Fn() -> Option<OwnedFd> + Send + Sync + 'static,
    ) -> Self {
        self.session.descriptor = Box::new(descriptor);
        self
    }

    /// The runtime on which the client renews its leases by default; `None` for the caller's.
    #[doc(hidden)] // for the tests
    #[must_use]
    pub fn runtime(&self) -> Option<Handle> {
        self.placement.runtime(&self.clock)
    }

    /// A new descriptor, if the store [binds leases to processes](Self::with_session).
    #[doc(hidden)] // for the tests
    #[cfg(unix)]
    #[must_use]
    pub fn session(&self) -> Option<OwnedFd> {
        (self.session.descriptor)()
    }

    pub(super) fn with_placement(mut self, placement: Placement) -> Self {
        self.placement = placement;
        self
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Session")
    }
}
