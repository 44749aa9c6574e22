//! What a store tells a client without being asked.

use std::fmt;

use leasehold_core::{FencingToken, Name, Owner, acquisition::DOUBTED};
use tokio::sync::mpsc;

/// Where a store's events for one client arrive. A store makes it from a channel's receiver.
///
/// Events are hints: they may be late, repeated or lost. A client that does not read them must never
/// block the store.
pub struct Events {
    receiver: mpsc::Receiver<Event>,
    changes: Vec<Box<dyn Fn(Event) -> Event + Send + Sync>>,
}

/// How many events are buffered for a client that does not read them; more are dropped.
pub const EVENT_BUFFER: usize = 4096;

/// Something that happened in the store without being asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// A waiter was granted the lock by another's release.
    Granted {
        /// The lock.
        name: Name,
        /// The waiter.
        owner: Owner,
        /// Its fencing token.
        token: FencingToken,
        /// The number of its last attempt that the store had processed: the lease counts from when
        /// that one was sent. If no attempt had this number, the waiter confirms the grant first.
        seq: u32,
    },
    /// A waiter should ask again at once.
    Again {
        /// The waiter.
        owner: Owner,
    },
    /// A holder was force-released.
    Revoked {
        /// The former holder.
        owner: Owner,
    },
    /// The connection was lost and is back: everything held and waited for is to be checked.
    Reconnected,
    /// The same for one node of a quorum, which cannot have lost what a majority has confirmed.
    #[doc(hidden)]
    NodeReconnected,
    /// The session that this client's leases hung on is over.
    SessionLost,
    /// The store has emptied a database, perhaps another one. Held leases are to be checked.
    #[doc(hidden)]
    Flushed,
}

impl Event {
    /// The same as a mere hint, if it is a grant: its waiter renews the lease before it holds it.
    pub(crate) fn doubted(mut self) -> Self {
        if let Self::Granted { seq, .. } = &mut self {
            *seq = DOUBTED;
        }
        self
    }
}

impl Events {
    /// The next event; `None` once the store sends no more. Cancel safe.
    pub async fn recv(&mut self) -> Option<Event> {
        let event = self.receiver.recv().await?;
        Some(self.changed(event))
    }

    /// The next event, if it has arrived.
    ///
    /// # Errors
    ///
    /// There is none.
    pub fn try_recv(&mut self) -> Result<Event, mpsc::error::TryRecvError> {
        self.receiver.try_recv().map(|it| self.changed(it))
    }

    /// Passes each event through `change` when the client reads it. So a wrapper needs no task of its
    /// own, which a blocked runtime would stop.
    #[must_use]
    pub fn map(mut self, change: impl Fn(Event) -> Event + Send + Sync + 'static) -> Self {
        self.changes.push(Box::new(change));
        self
    }

    fn changed(&self, event: Event) -> Event {
        self.changes.iter().fold(event, |it, change| change(it))
    }
}

impl From<mpsc::Receiver<Event>> for Events {
    fn from(receiver: mpsc::Receiver<Event>) -> Self {
        let changes = Vec::new();
        Self { receiver, changes }
    }
}

impl fmt::Debug for Events {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Events").finish_non_exhaustive()
    }
}
