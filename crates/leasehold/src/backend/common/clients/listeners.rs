//! The clients of this process that are told of events.

use std::collections::BTreeMap;

use leasehold_core::{
    ClientId, Name, Owner,
    entry::{Notice, NoticeKind},
};
use tokio::sync::mpsc;

use crate::{
    backend::{EVENT_BUFFER, Event, Events},
    sync::Mutex,
};

/// In order, so that a simulation is the same at every run.
#[derive(Debug, Default)]
pub(crate) struct Listeners(Mutex<BTreeMap<ClientId, mpsc::Sender<Event>>>);

impl Listeners {
    /// Where events for `client` arrive from now on.
    pub(crate) fn attach(&self, client: &ClientId) -> Events {
        let (sender, events) = mpsc::channel(EVENT_BUFFER);
        let mut listeners = self.0.lock();
        listeners.retain(|_, sender| !sender.is_closed());
        listeners.insert(client.clone(), sender);
        events.into()
    }

    /// Tells those whom `event` is about. A client that does not read loses it: events are hints,
    /// and what they say is found out by asking.
    pub(crate) fn tell(&self, event: Event) {
        let listeners = self.0.lock();
        let send = |sender: &mpsc::Sender<Event>, event| {
            if let Err(mpsc::error::TrySendError::Full(event)) = sender.try_send(event) {
                tracing::debug!(?event, "dropped an event: the client does not read");
            }
        };
        match &event {
            Event::Granted { owner, .. } | Event::Again { owner } => {
                if let Some(sender) = listeners.get(&owner.client()) {
                    send(sender, event);
                }
            }
            // Another client than the one that made the owner may have adopted its lease.
            Event::Revoked { .. }
            | Event::Reconnected
            | Event::NodeReconnected
            | Event::SessionLost => {
                for sender in listeners.values() {
                    send(sender, event.clone());
                }
            }
            // A flood of these must leave room for the other events.
            Event::Flushed => {
                let has_room = |it: &&mpsc::Sender<Event>| it.capacity() > EVENT_BUFFER / 2;
                for sender in listeners.values().filter(has_room) {
                    send(sender, Event::Flushed);
                }
            }
        }
    }

    /// Whether a client of this process made `owner`.
    pub(crate) fn knows(&self, owner: &Owner) -> bool {
        self.0.lock().contains_key(&owner.client())
    }

    /// Whether an event for the client of `owner` would arrive.
    pub(crate) fn can_hear(&self, owner: &Owner) -> bool {
        let listeners = self.0.lock();
        let sender = listeners.get(&owner.client());
        sender.is_some_and(|it| !it.is_closed() && it.capacity() > 0)
    }

    /// Whether every client has read all of its events.
    #[cfg(feature = "file")]
    pub(crate) fn is_drained(&self) -> bool {
        let has_read = |it: &mpsc::Sender<Event>| it.is_closed() || it.capacity() == EVENT_BUFFER;
        self.0.lock().values().all(has_read)
    }
}

/// What an operation on the entry of `name` has to tell, as an event.
pub(crate) fn event(name: Name, notice: Notice) -> Event {
    let owner = notice.owner;
    match notice.kind {
        NoticeKind::Granted { token, seq } => Event::Granted {
            name,
            owner,
            token,
            seq,
        },
        NoticeKind::Again => Event::Again { owner },
        NoticeKind::Revoked => Event::Revoked { owner },
    }
}
